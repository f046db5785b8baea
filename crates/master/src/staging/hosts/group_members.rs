//! Chooses the hosts of a class for commands, by the rules with which the server chooses their files.

use super::access::Site;
use super::names::{LOOKUP_TIME, is_address};
use crate::Master;
use crate::groups::{Groups, addresses_of};
use crate::staging::Targets;
use dsau_base::sys::Paths;
use dsau_base::text::normalized_host_name;
use dsau_policy::{KnownHost, Membership};
use dsau_transfer::dns;

/// A class that depends on something that only the hosts know.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
#[error("the master cannot determine whether {host} has the class {class}")]
pub struct Undecidable {
    pub class: String,
    pub host: String,
}

/// Those of `hosts` that have a class. The names and addresses that a master with staging has recorded count too, if this user can
/// read them.
pub fn group_members(
    paths: &Paths,
    groups: &Groups,
    class: &str,
    hosts: &[impl AsRef<str>],
) -> Result<Vec<String>, Undecidable> {
    let master = Master::find(paths).ok();
    let targets = master.and_then(|master| Targets::read_stored(&master).ok()?);
    let (targets, names) = (targets.unwrap_or_default(), groups.names());
    let site = Site::new(&groups.0, &names, &targets);
    let (mut members, mut is_answering) = (Vec::new(), true);
    for host in hosts.iter().map(AsRef::as_ref) {
        let name = normalized_host_name(host);
        let known = targets.known_host(&name);
        let (mut aliases, mut addresses) = (known.aliases.to_vec(), known.addresses.to_vec());
        if site.outline.uses_addresses() {
            let current = addresses_of(host);
            if !current.is_empty() {
                addresses = current;
            } else if addresses.is_empty() {
                ::log::warn!("{host} does not resolve, so it is in no group of addresses");
            }
        }
        // With staging, a push looks up the names of a new host before it serves any file.
        if known.addresses.is_empty() && (is_address(host) || !targets.identities.is_empty()) && is_answering {
            for names in addresses_of(host)
                .into_iter()
                .map(|address| dns::names_of(address, LOOKUP_TIME))
            {
                is_answering &= names.is_complete;
                aliases.extend(names.confirmed);
            }
        }
        let known = KnownHost {
            name: if known.addresses.is_empty() { host } else { &name },
            aliases: &aliases,
            addresses: &addresses,
        };
        match site.has_class(known, class.into()) {
            Membership::Yes => members.push(host.to_string()),
            Membership::No => {}
            Membership::Unknown => {
                let (class, host) = (class.to_string(), host.to_string());
                return Err(Undecidable { class, host });
            }
        }
    }
    Ok(members)
}

//! Chooses the hosts of a class for commands, by the rules with which the server chooses their files.

use super::access::Site;
use super::listed_hosts;
use super::names::is_address;
use crate::Master;
use crate::groups::{Groups, addresses_of};
use crate::staging::Targets;
use dsau_base::sys::Paths;
use dsau_base::text::normalized_host_name;
use dsau_policy::Membership;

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
    let hosts = Vec::from_iter(hosts.iter().map(AsRef::as_ref));
    let stored = Master::find(paths).ok().and_then(|master| {
        let targets = Targets::read_stored(&master).ok()??;
        Some((listed_hosts(&master, &targets).ok()?, targets))
    });
    let is_staged = stored.is_some();
    let (mut listed, mut targets) = stored.unwrap_or_default();
    // New hosts get their names as in a push. Without staging, only a host that is listed by an address needs any.
    let named = hosts.iter().copied().filter(|host| is_staged || is_address(host));
    named.for_each(|host| _ = listed.entry(normalized_host_name(host).into_owned()).or_default());
    let called = if groups.0.uses_addresses() && is_staged {
        &hosts[..]
    } else {
        &[]
    };
    targets.register(paths, &listed, called);
    let (names, none) = (groups.names(), Targets::default());
    let site = Site::new(&groups.0, &names, if is_staged { &targets } else { &none });
    let mut members = Vec::new();
    for host in hosts {
        let name = normalized_host_name(host);
        let mut known = targets.known_host(&name);
        let mut current = Vec::new();
        if site.outline.uses_addresses() && !is_staged {
            current = addresses_of(host);
        }
        if !current.is_empty() {
            known.addresses = &current;
        }
        if site.outline.uses_addresses() && known.addresses.is_empty() {
            ::log::warn!("{host} does not resolve, so it is in no group of addresses");
        }
        if !is_staged {
            known.name = host;
        }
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

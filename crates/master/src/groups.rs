//! The groups of a policy and their members, as the master decides them.

mod inputs;

use std::collections::BTreeSet;
use std::net::IpAddr;
use std::path::Path;
use std::time::Duration;

use dsau_policy::{KnownHost, Membership, Outline};
use dsau_transfer::{dns, sync};
pub(crate) use inputs::Inputs;

/// How long the master waits for name servers that answer about no host.
pub(crate) const LOOKUP_TIME: Duration = Duration::from_secs(3);

/// The classes that `classes:` and `groups:` define in a policy.
#[derive(Debug)]
pub struct Groups(Outline);

/// A class that depends on something that only the hosts know.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
#[error("the master cannot determine whether {host} has the class {class}")]
pub struct Undecidable {
    pub class: String,
    pub host: String,
}

impl Groups {
    /// Reads the policy in a directory. Nothing in it is executed.
    pub fn read(inputs: &Path) -> Groups {
        Groups(outline_in(inputs, "cfagent.conf"))
    }

    pub fn names(&self) -> BTreeSet<String> {
        self.0.groups()
    }

    /// Those of `hosts` that have a class. `known` gives what a master with staging has recorded about a host.
    pub(crate) fn members<'a>(
        &self,
        class: &str,
        hosts: &'a [impl AsRef<str>],
        known: impl Fn(&'a str) -> Option<KnownHost<'a>>,
    ) -> Result<Vec<String>, Undecidable> {
        let (mut members, mut is_answering) = (Vec::new(), true);
        for host in hosts.iter().map(AsRef::as_ref) {
            let (mut aliases, mut addresses) = (Vec::new(), Vec::new());
            if self.0.uses_addresses() {
                addresses = addresses_of(host);
            }
            if let Some(known) = known(host) {
                aliases = known.aliases.to_vec();
                if addresses.is_empty() {
                    addresses = known.addresses.to_vec();
                }
            } else if let Ok(address) = host.parse() {
                let names = dns::names_of(address, if is_answering { LOOKUP_TIME } else { Duration::ZERO });
                (aliases, is_answering) = (names.confirmed, is_answering && names.is_complete);
            }
            if self.0.uses_addresses() && addresses.is_empty() {
                ::log::warn!("{host} does not resolve, so it is in no group of addresses");
            }
            let known = KnownHost {
                name: host,
                aliases: &aliases,
                addresses: &addresses,
            };
            match self.0.classes_with(known, &|_| None).has(class.into()) {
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
}

pub(crate) fn outline_in(inputs: &Path, entry: &str) -> Outline {
    Outline::read(entry, &mut Inputs::directory(inputs))
}

/// Empty if the name does not resolve.
pub(crate) fn addresses_of(host: &str) -> Vec<IpAddr> {
    let addresses = sync::resolve(host, 0).unwrap_or_default();
    addresses.iter().map(std::net::SocketAddr::ip).collect()
}

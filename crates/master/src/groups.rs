//! The groups of a policy and their members, as the master decides them.

mod inputs;

use std::collections::BTreeSet;
use std::net::IpAddr;
use std::path::Path;

use dsau_policy::{Membership, Outline};
use dsau_transfer::sync;
pub(crate) use inputs::Inputs;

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

    /// Those of `hosts` that have a class.
    pub fn members(&self, class: &str, hosts: &[impl AsRef<str>]) -> Result<Vec<String>, Undecidable> {
        let mut members = Vec::new();
        for host in hosts.iter().map(AsRef::as_ref) {
            let addresses = if self.0.uses_addresses() {
                addresses_of(host)
            } else {
                Vec::new()
            };
            match self.0.classes_of(host, &addresses).has(class.into()) {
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

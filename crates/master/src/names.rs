//! Matches a name against the listed hosts, of which several may have one short name.

use std::collections::{BTreeSet, HashMap};
use std::net::IpAddr;

use dsau_base::hosts::{HostName, ThisMachine};
use dsau_base::sys::Paths;
use dsau_base::text::{normalized_host_name, same_host};
use dsau_policy::facts::HostFacts;
use dsau_transfer::keys::KeyStore;
use dsau_transfer::sync;

/// The name, addresses and key by which this machine finds itself in a list.
pub fn this_machine(host: &HostFacts) -> ThisMachine {
    ThisMachine {
        name: host.full.clone(),
        addresses: host.interfaces.iter().map(|interface| interface.address).collect(),
        has_own_key: Some(has_own_key),
    }
}

/// `None` if no key is pinned for the host, or if the keys cannot be read.
pub fn has_own_key(host: &str, addresses: &[IpAddr]) -> Option<bool> {
    let store = KeyStore::at(Paths::from_env().ppkeys());
    Some(store.key_of(host, addresses)? == store.load_local().ok()?.public())
}

/// Empty if the name does not resolve.
pub(crate) fn addresses_of(host: &str) -> Vec<IpAddr> {
    let addresses = sync::resolve(host, 0).unwrap_or_default();
    addresses.iter().map(std::net::SocketAddr::ip).collect()
}

/// The only item; `None` if there are several.
pub(crate) fn single<T>(mut items: impl Iterator<Item = T>) -> Option<T> {
    let first = items.next()?;
    items.next().is_none().then_some(first)
}

/// The listed host with this very name, or else the only one that has it with or without a domain.
pub fn find_listed<'a>(name: &str, listed: &'a [String]) -> Option<&'a String> {
    let exact = listed.iter().find(|host| same_host(host, name));
    exact.or_else(|| single(listed.iter().filter(|host| HostName::new(host).is_alike(name))))
}

/// Equal for all names that are alike.
pub(crate) fn index_key(name: &str) -> String {
    HostName::new(name).short().to_ascii_lowercase()
}

/// The hosts that share their short name with another, by [`index_key`].
#[derive(Debug, Default)]
pub(crate) struct Namesakes(HashMap<String, BTreeSet<String>>);

impl Namesakes {
    pub fn among<'a>(hosts: impl IntoIterator<Item = &'a String>) -> Namesakes {
        let mut groups = HashMap::<_, BTreeSet<_>>::new();
        for host in hosts {
            groups
                .entry(index_key(host))
                .or_default()
                .insert(normalized_host_name(host).into_owned());
        }
        Namesakes(groups.into_iter().filter(|(_, hosts)| hosts.len() > 1).collect())
    }

    /// Whether the name in a record means this host. Another spelling counts only if it fits none of its namesakes.
    pub fn means(&self, recorded: &str, host: &str) -> bool {
        let fits = |name: &str| HostName::new(recorded).is_alike(name);
        let mut namesakes = self.0.get(&index_key(host)).into_iter().flatten();
        fits(host) && (same_host(recorded, host) || namesakes.all(|other| same_host(other, host) || !fits(other)))
    }
}

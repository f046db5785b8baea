//! Matches a name against the listed hosts, of which several may have one short name.

use std::collections::{BTreeSet, HashMap};
use std::net::IpAddr;

use dsau_base::hosts::{CfrunHosts, HostName, ThisMachine};
use dsau_base::sys::Paths;
use dsau_base::text::{normalized_host_name, same_host};
use dsau_policy::facts::HostFacts;
use dsau_transfer::keys::KeyStore;

/// The name, addresses and key by which this machine finds itself in a list.
pub fn this_machine(host: &HostFacts) -> ThisMachine {
    ThisMachine {
        name: host.full.clone(),
        addresses: host.interfaces.iter().map(|interface| interface.address).collect(),
        has_own_key: Some(has_own_key),
    }
}

/// Whether the key that is pinned for `host` is the key of this machine. `None` if no key is pinned, or if the keys cannot be read.
pub fn has_own_key(host: &str, addresses: &[IpAddr]) -> Option<bool> {
    let store = KeyStore::at(Paths::from_env().ppkeys());
    Some(store.key_of(host, addresses)? == store.load_local().ok()?.public())
}

/// The only item; `None` if there are several.
pub(crate) fn single<T>(mut items: impl Iterator<Item = T>) -> Option<T> {
    let first = items.next()?;
    items.next().is_none().then_some(first)
}

/// The listed host with this very name, or else the only one that has it with or without a domain.
pub fn find_listed<'a>(name: &str, listed: &'a [String]) -> Option<&'a String> {
    listed
        .iter()
        .find(|host| same_host(host, name))
        .or_else(|| single(listed.iter().filter(|host| HostName::new(name).can_mean(host))))
}

/// The short name in lower case. `web1` and `Web1.example.com` have the same key, so a map finds a host by either.
pub(crate) fn index_key(name: &str) -> String {
    HostName::new(name).short().to_ascii_lowercase()
}

/// The hosts that share their short name with another, by that name in lower case.
#[derive(Debug, Default)]
pub struct Namesakes(HashMap<String, BTreeSet<String>>);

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

    /// Among this master and the hosts in its `cfrun.hosts`.
    pub fn of_site(paths: &Paths) -> Namesakes {
        let listed = CfrunHosts::read(&paths.cfrun_hosts()).unwrap_or_default().hosts;
        let mut names: Vec<_> = listed.into_iter().map(|host| host.name).collect();
        // The master matters only if a listed host has its short name. It then counts once, by its full name, however it is listed.
        if names.iter().any(|name| HostName::new(name).has_own_label()) {
            let machine = this_machine(&HostFacts::detect());
            names.retain(|name| !HostName::new(name).is_this_machine(&machine));
            names.push(machine.name);
        }
        Namesakes::among(&names)
    }

    /// Whether several hosts have the short name of this one.
    pub fn contains(&self, host: &str) -> bool {
        self.0.contains_key(&index_key(host))
    }

    /// Whether the name in a record means this host. Another spelling counts only if it fits no namesake of the host: `web1` means
    /// `web1.a.org`, but not if `web1.b.org` is listed too.
    pub fn means(&self, recorded: &str, host: &str) -> bool {
        let fits = |name: &str| HostName::new(recorded).is_alike(name);
        let mut namesakes = self.0.get(&index_key(host)).into_iter().flatten();
        fits(host) && (same_host(recorded, host) || namesakes.all(|other| same_host(other, host) || !fits(other)))
    }
}

//! Finds the addresses and keys of the listed hosts.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;

use super::aliases::Renewals;
use super::names::{is_address, look_up};
use crate::groups::addresses_of;
use crate::staging::targets::Targets;
use dsau_base::sys::Paths;
use dsau_transfer::keys::{KeyStore, Location, NamedKey};

/// What the name servers and the key files say about a listed name.
struct Found {
    name: String,
    addresses: Vec<IpAddr>,
    named: Option<NamedKey>,
    location: Option<Location>,
    /// The name has led to the address of another host.
    is_misdirected: bool,
}

impl Found {
    /// Whether its key has been at an address. Without a key by name, the host is whichever machine has the address.
    fn was_seen_at(&self, address: &IpAddr) -> bool {
        self.is_at(address)
            || self
                .named
                .as_ref()
                .is_some_and(|named| named.addresses.contains(address))
    }

    /// Whether it has not been seen elsewhere since.
    fn is_at(&self, address: &IpAddr) -> bool {
        let Some(named) = &self.named else { return true };
        match self
            .location
            .filter(|location| !named.addresses.contains(&location.address))
        {
            Some(location) => location.address == *address,
            None => named.addresses.contains(address),
        }
    }
}

impl Targets {
    /// Looks up the addresses and keys of hosts. Returns those whose other names are to be looked up.
    pub(super) fn resolve(&mut self, paths: &Paths, due: Vec<String>) -> Renewals {
        let (store, mut stale) = (KeyStore::at(paths.ppkeys()), BTreeMap::new());
        let mut due = Vec::from_iter(due.into_iter().map(|name| Found {
            name,
            addresses: Vec::new(),
            named: None,
            location: None,
            is_misdirected: false,
        }));
        look_up(due.iter_mut(), |host| {
            host.addresses = addresses_of(&host.name);
            host.named = store.named(&host.name).or_else(|| {
                let known = self.identities.get(&host.name)?;
                let named = store.named(known.key_name.as_ref()?)?;
                known.keys.contains(&named.key.fingerprint()).then_some(named)
            });
            host.location = host.named.as_ref().and_then(|named| Location::read(paths, &named.name));
        });
        self.drop_foreign_addresses(paths, &mut due);
        let resolved: BTreeSet<IpAddr> = due.iter().flat_map(|host| host.addresses.clone()).collect();
        let has_new = due.iter().any(|host| !self.identities.contains_key(&host.name));
        let owners = if has_new { self.owners() } else { BTreeMap::new() };
        for host in due {
            let (name, mut addresses) = (host.name.clone(), host.addresses.clone());
            let at = |address: &IpAddr| store.trusted("root", *address).ok().flatten();
            let keys: BTreeSet<String> = match &host.named {
                Some(named) => [named.key.fingerprint()].into(),
                None => addresses.iter().filter_map(at).map(|key| key.fingerprint()).collect(),
            };
            if host.named.is_none() && !self.identities.contains_key(&name) {
                let places = keys
                    .iter()
                    .flat_map(|key| addresses.iter().map(|address| (key.clone(), *address)));
                let mut first = places.filter_map(|place| owners.get(&place));
                // The server recognizes no machine that has two entries.
                if let Some(first) = first.find(|first| store.named(first).is_some()) {
                    ::log::warn!(
                        "{name} is the same machine as {first}, and is served as that; remove one from cfrun.hosts"
                    );
                    continue;
                }
            }
            let known = self.identities.entry(name.clone()).or_default();
            let is_resolved = !addresses.is_empty();
            if let Some(named) = host.named.as_ref().filter(|_| !is_resolved) {
                known.keys.clone_from(&keys);
                addresses.extend(named.addresses.iter().filter(|_| known.addresses.is_empty()));
            }
            let is_same_machine = known.aliases.is_some() && known.keys == keys;
            // A name server that is down does not make a host a stranger.
            if !addresses.is_empty() {
                if !is_same_machine && addresses != known.addresses {
                    known.doubt_aliases();
                }
                (known.addresses, known.keys) = (addresses, keys);
            }
            // Its old address is now that of another host.
            known
                .addresses
                .retain(|address| is_resolved || !resolved.contains(address));
            // The names of an address that a host has left say nothing about it.
            let has_left = host
                .location
                .is_some_and(|location| !known.addresses.contains(&location.address));
            let is_elsewhere = has_left && (is_address(&name) || !is_resolved) || host.is_misdirected && !is_resolved;
            let keeps_aliases = is_elsewhere && is_same_machine;
            if !keeps_aliases && !known.addresses.is_empty() {
                // An address that the name no longer leads to, or that the host has never used, may be another machine's.
                let is_own = |address: &IpAddr| known.aliases.is_none() || is_resolved && host.was_seen_at(address);
                stale.insert(name, known.addresses.iter().copied().filter(is_own).collect());
            }
        }
        stale
    }

    /// The listed hosts by key and address.
    fn owners(&self) -> BTreeMap<(String, IpAddr), String> {
        let mut owners = BTreeMap::new();
        for (name, known) in &self.identities {
            for key in &known.keys {
                owners.extend(
                    known
                        .addresses
                        .iter()
                        .map(|address| ((key.clone(), *address), name.clone())),
                );
            }
        }
        owners
    }

    /// An address is that of the listed host that was last seen there. A name may lead to it by an old record, or because it was
    /// pointed at a successor while the machine with its key still runs.
    fn drop_foreign_addresses(&self, paths: &Paths, due: &mut [Found]) {
        if due
            .iter()
            .all(|host| host.addresses.iter().all(|address| host.is_at(address)))
        {
            return;
        }
        let store = KeyStore::at(paths.ppkeys());
        let known = self.identities.iter();
        let mut listed =
            BTreeMap::from_iter(known.map(|(name, known)| (name, (known.keys.clone(), known.key_name.as_ref()))));
        for host in due.iter() {
            listed.extend(
                host.named
                    .iter()
                    .map(|named| (&host.name, ([named.key.fingerprint()].into(), Some(&named.name)))),
            );
        }
        let (mut by_location, mut by_key) = (BTreeMap::new(), BTreeMap::new());
        for (name, (keys, key_name)) in listed {
            match Location::read(paths, key_name.unwrap_or(name)) {
                Some(location) => drop(by_location.insert(location.address, name.clone())),
                None => by_key.extend(keys.into_iter().map(|key| (key, name.clone()))),
            }
        }
        let owner_of = |address: &IpAddr| {
            let key = || Some(store.trusted("root", *address).ok()??.fingerprint());
            by_location.get(address).or_else(|| by_key.get(&key()?))
        };
        for host in due {
            for address in host.addresses.clone() {
                if !host.is_at(&address)
                    && let Some(owner) = owner_of(&address).filter(|owner| **owner != host.name)
                {
                    let name = &host.name;
                    ::log::warn!(
                        "{name} resolves to {address}, the address of {owner}; it gets no files or groups by it"
                    );
                    host.addresses.retain(|own| *own != address);
                    host.is_misdirected = true;
                }
            }
        }
    }
}

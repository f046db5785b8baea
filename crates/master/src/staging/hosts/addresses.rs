//! Finds the addresses and keys of the listed hosts.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;

use super::aliases::Renewal;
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
        self.named
            .as_ref()
            .is_none_or(|named| named.addresses.contains(address))
            || self.location.is_some_and(|location| location.address == *address)
    }
}

impl Targets {
    /// Looks up the addresses and keys of hosts. Returns those whose other names are to be looked up.
    pub(super) fn resolve(&mut self, paths: &Paths, due: Vec<String>) -> BTreeMap<String, Renewal> {
        let (store, mut stale) = (KeyStore::at(paths.ppkeys()), BTreeMap::new());
        let mut due = Vec::from_iter(due.into_iter().map(|name| Found {
            name,
            addresses: Vec::new(),
            named: None,
            location: None,
            is_misdirected: false,
        }));
        look_up(due.iter_mut(), |host| {
            (host.addresses, host.named) = (addresses_of(&host.name), store.named(&host.name));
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
                let may_gain =
                    host.addresses.iter().any(|address| host.was_seen_at(address)) || known.aliases.is_none();
                stale.insert(name, if may_gain { Renewal::Full } else { Renewal::Confirm });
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

    /// A name may be pointed at a successor while the machine with its key still runs.
    fn drop_foreign_addresses(&self, paths: &Paths, due: &mut [Found]) {
        let store = KeyStore::at(paths.ppkeys());
        let mut foreign = Vec::new();
        for (at, host) in due.iter().enumerate() {
            for address in host.addresses.iter().filter(|address| !host.was_seen_at(address)) {
                let key = store.trusted("root", *address).ok().flatten();
                let Some(key) = key.filter(|key| host.named.as_ref().is_some_and(|own| own.key != *key)) else {
                    continue;
                };
                let fingerprint = key.fingerprint();
                let known = self
                    .identities
                    .iter()
                    .filter(|(_, known)| known.keys.contains(&fingerprint));
                let new = due
                    .iter()
                    .filter(|other| other.named.as_ref().is_some_and(|named| named.key == key));
                let has_stayed =
                    |name: &&String| Location::read(paths, name).is_none_or(|last| last.address == *address);
                if let Some(owner) = known
                    .map(|(name, _)| name)
                    .chain(new.map(|other| &other.name))
                    .find(has_stayed)
                {
                    ::log::warn!(
                        "{} resolves to {address}, the address of {owner}; it gets no files or groups by it",
                        host.name
                    );
                    foreign.push((at, *address));
                }
            }
        }
        for (at, address) in foreign {
            due[at].addresses.retain(|own| *own != address);
            due[at].is_misdirected = true;
        }
    }
}

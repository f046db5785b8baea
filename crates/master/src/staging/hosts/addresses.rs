//! Finds the addresses and keys of the listed hosts.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;

use super::Identity;
use super::aliases::Renewal;
use super::names::{is_address, look_up};
use crate::groups::addresses_of;
use crate::staging::targets::Targets;
use dsau_base::sys::Paths;
use dsau_transfer::keys::{KeyStore, Location};

impl Targets {
    /// Looks up the addresses and keys of hosts. Returns those whose other names are to be looked up.
    pub(super) fn resolve(&mut self, paths: &Paths, due: Vec<String>) -> BTreeMap<String, Renewal> {
        let (store, mut stale) = (KeyStore::at(paths.ppkeys()), BTreeMap::new());
        let mut due = Vec::from_iter(due.into_iter().map(|name| (name, Vec::new(), None)));
        look_up(due.iter_mut(), |(name, addresses, named)| {
            (*addresses, *named) = (addresses_of(name), store.named(name));
        });
        // The number of names that lead to each address.
        let mut resolved: BTreeMap<IpAddr, usize> = BTreeMap::new();
        for address in due.iter().flat_map(|(_, addresses, _)| addresses) {
            *resolved.entry(*address).or_default() += 1;
        }
        for (name, mut addresses, named) in due {
            let at = |address: &IpAddr| store.trusted("root", *address).ok().flatten();
            let keys: BTreeSet<String> = match &named {
                Some(named) => [named.key.fingerprint()].into(),
                None => addresses.iter().filter_map(at).map(|key| key.fingerprint()).collect(),
            };
            let location = named.as_ref().and_then(|named| Location::read(paths, &named.name));
            // A name may be pointed at a successor while the machine with its key still runs.
            let may_be_foreign = |address: &IpAddr| {
                named.as_ref().is_some_and(|named| !named.addresses.contains(address))
                    && location.is_none_or(|location| location.address != *address)
            };
            for address in addresses.clone().into_iter().filter(may_be_foreign) {
                let Some(key) = at(&address)
                    .map(|key| key.fingerprint())
                    .filter(|key| !keys.contains(key))
                else {
                    continue;
                };
                let is_there = |(other, known): (&String, &Identity)| {
                    known.keys.contains(&key) && addresses_of(other).contains(&address)
                };
                if resolved[&address] > 1 || self.identities.iter().any(is_there) {
                    ::log::warn!(
                        "{name} resolves to {address}, the address of another host; it gets no files or groups by it"
                    );
                    addresses.retain(|own| *own != address);
                }
            }
            let known = self.identities.entry(name.clone()).or_default();
            let is_resolved = !addresses.is_empty();
            if let Some(named) = named.as_ref().filter(|_| !is_resolved) {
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
                .retain(|address| is_resolved || !resolved.contains_key(address));
            // The names of an address that a host has left say nothing about it.
            let has_left = location.is_some_and(|location| !known.addresses.contains(&location.address));
            let keeps_aliases = has_left && is_same_machine && (is_address(&name) || !is_resolved);
            if !keeps_aliases && !known.addresses.is_empty() {
                // An address that the name no longer leads to may be another host's.
                let may_gain = is_resolved || known.aliases.is_none();
                stale.insert(name, if may_gain { Renewal::Full } else { Renewal::Confirm });
            }
        }
        stale
    }
}

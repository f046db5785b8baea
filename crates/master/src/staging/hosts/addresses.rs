//! Finds the addresses and keys of the listed hosts.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;

use super::aliases::Renewals;
use super::names::{is_address, look_up};
use crate::groups::addresses_of;
use crate::staging::targets::Targets;
use dsau_base::sys::Paths;
use dsau_transfer::keys::{KeyStore, Location, NamedKey};

/// The last locations of hosts, by the names of their keys.
type Moved = BTreeMap<String, Location>;
type Occupants = BTreeMap<IpAddr, BTreeSet<String>>;
/// The listed hosts by key and address.
type Owners = BTreeMap<(String, IpAddr), String>;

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
        let moved = BTreeMap::from_iter(Location::all(paths));
        look_up(due.iter_mut(), |host| {
            host.addresses = addresses_of(&host.name);
            host.named = store.named(&host.name).or_else(|| {
                let known = self.identities.get(&host.name)?;
                let named = store.named(known.key_name.as_ref()?)?;
                known.keys.contains(&named.key.fingerprint()).then_some(named)
            });
            host.location = host.named.as_ref().and_then(|named| moved.get(&named.name).copied());
        });
        let occupants = self.occupants(&moved, &due);
        self.drop_foreign_addresses(&store, (&moved, &occupants), &mut due);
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
            if host.named.is_none()
                && !self.identities.contains_key(&name)
                && let Some(obstacle) = borrowed_key(&store, (&owners, &moved), &keys, &addresses)
            {
                ::log::warn!("{name} {obstacle}");
                continue;
            }
            let known = self.identities.entry(name.clone()).or_default();
            known.key_name = host
                .named
                .as_ref()
                .map(|named| named.name.clone())
                .filter(|old| *old != name);
            if let Some(old) = &known.key_name {
                ::log::warn!(
                    "cannot check that {name} is the right machine: rename ppkeys/host-key@{old}.pub as the host was renamed"
                );
            }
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
                let is_own = |address: &IpAddr| {
                    let is_taken = occupants
                        .get(address)
                        .is_some_and(|others| others.iter().any(|other| *other != name));
                    known.aliases.is_none() || is_resolved && host.was_seen_at(address) && !is_taken
                };
                stale.insert(name.clone(), known.addresses.iter().copied().filter(is_own).collect());
            }
        }
        stale
    }

    fn owners(&self) -> Owners {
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

    /// The listed hosts that have moved, by the address from which they have last connected.
    fn occupants(&self, moved: &Moved, due: &[Found]) -> Occupants {
        let mut occupants = Occupants::new();
        let known = self
            .identities
            .iter()
            .map(|(name, known)| (name, known.key_name.as_ref()));
        for (name, key_name) in known.chain(due.iter().map(|host| (&host.name, None))) {
            if let Some(location) = moved.get(key_name.unwrap_or(name)) {
                occupants.entry(location.address).or_default().insert(name.clone());
            }
        }
        occupants
    }

    /// An address is that of the listed host that was last seen there. A name may lead to it by an old record, or because it was
    /// pointed at a successor while the machine with its key still runs.
    fn drop_foreign_addresses(&self, store: &KeyStore, (moved, occupants): (&Moved, &Occupants), due: &mut [Found]) {
        if due
            .iter()
            .all(|host| host.addresses.iter().all(|address| host.is_at(address)))
        {
            return;
        }
        let mut unmoved = BTreeMap::new();
        for (name, known) in &self.identities {
            if !moved.contains_key(known.key_name.as_ref().unwrap_or(name)) {
                unmoved.extend(known.keys.iter().map(|key| (key.clone(), name.clone())));
            }
        }
        for host in due.iter().filter(|host| host.location.is_none()) {
            unmoved.extend(
                host.named
                    .iter()
                    .map(|named| (named.key.fingerprint(), host.name.clone())),
            );
        }
        let owner_of = |address: &IpAddr| {
            let key = || Some(store.trusted("root", *address).ok()??.fingerprint());
            occupants
                .get(address)
                .and_then(BTreeSet::first)
                .or_else(|| unmoved.get(&key()?))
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

/// Why a new line in `cfrun.hosts` must not get the keys that are trusted for its addresses.
fn borrowed_key(
    store: &KeyStore,
    (owners, moved): (&Owners, &Moved),
    keys: &BTreeSet<String>,
    addresses: &[IpAddr],
) -> Option<String> {
    let places = keys
        .iter()
        .flat_map(|key| addresses.iter().map(|address| (key.clone(), *address)));
    // The server recognizes no machine that has two entries.
    if let Some(first) = places
        .filter_map(|place| owners.get(&place))
        .find(|first| store.named(first).is_some())
    {
        return Some(format!(
            "is the same machine as {first}, and is served as that; remove one from cfrun.hosts"
        ));
    }
    let mut elsewhere = moved
        .iter()
        .filter(|(_, last)| !keys.is_empty() && !addresses.contains(&last.address));
    let (former, _) = elsewhere.find(|(name, last)| {
        store
            .named(name)
            .is_some_and(|named| keys.contains(&named.key.fingerprint()) && !named.addresses.contains(&last.address))
    })?;
    Some(format!(
        "has the former address of {former}, whose key is still trusted there; add it with csync_wizard"
    ))
}

//! Finds the keys and addresses of listed hosts. A name server says where to look; an address counts once the host's key was seen there.

use std::cell::LazyCell;
use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::time::Duration;

use super::names::look_up;
use super::{Record, Registry};
use dsau_base::sys::Paths;
use dsau_base::sys::names::addresses_of;
use dsau_base::sys::names::{is_reachable_by_others, source_address};
use dsau_transfer::keys::{KeyStore, Location, NamedKey};
use dsau_transfer::sync;

/// How long a host may take to prove its key at a new address.
const PROOF_TIME: Duration = Duration::from_secs(2);

#[derive(Debug, Default)]
pub(super) struct Found {
    pub keys: BTreeSet<String>,
    pub addresses: Vec<IpAddr>,
}

#[derive(Debug, Default)]
pub(super) struct Observed {
    pub hosts: BTreeMap<String, Found>,
    /// What the name servers have answered for each name.
    pub resolved: BTreeMap<String, Vec<IpAddr>>,
    /// The listed names that have passed from one machine to another, together with a key file.
    pub renamed: BTreeSet<String>,
    /// The fingerprint of the master's key, which the members of its cluster share.
    pub shared_key: Option<String>,
}

/// The lookup of one line of `cfrun.hosts`.
struct Lookup {
    name: String,
    resolved: Vec<IpAddr>,
    /// `None` if no key file has the name of the host.
    found: Option<Found>,
}

impl Observed {
    /// Whether one of `keys` is that of this host alone.
    pub fn has_own_key_in(&self, name: &str, keys: &BTreeSet<String>) -> bool {
        self.hosts
            .get(name)
            .into_iter()
            .flat_map(|host| &host.keys)
            .any(|key| keys.contains(key) && self.shared_key.as_ref() != Some(key))
    }
}

impl Registry {
    /// Finds the keys and addresses of the hosts that are `due`. The result leaves out a host that is to keep its record as it is, or that
    /// cannot be registered.
    pub(super) fn observe(&self, paths: &Paths, mut due: BTreeSet<String>) -> Observed {
        let store = KeyStore::at(paths.ppkeys());
        let renamed = self.renamed(&store, &due);
        due.extend(renamed.iter().cloned());

        // First the hosts whose keys are stored under their names.
        let pending = |name| Lookup {
            name,
            resolved: Vec::new(),
            found: None,
        };
        let mut lines: Vec<_> = due.into_iter().map(pending).collect();
        look_up(lines.iter_mut(), |Lookup { name, resolved, found }| {
            *resolved = addresses_of(name);
            resolved.retain(|address| address.is_loopback() || is_reachable_by_others(*address));
            let known = if renamed.contains(name) {
                None
            } else {
                self.identities.get(name)
            };
            *found = store.named(name).map(|named| by_name(paths, &named, resolved, known));
        });

        let mut observed = Observed {
            hosts: BTreeMap::new(),
            resolved: BTreeMap::from_iter(lines.iter().map(|line| (line.name.clone(), line.resolved.clone()))),
            renamed,
            shared_key: store.load_local().ok().map(|key| key.public().fingerprint()),
        };
        // All key files that have a host name, by fingerprint. They are read only if needed.
        let named = LazyCell::new(|| {
            store
                .all_named()
                .into_iter()
                .filter_map(|named| store.named(&named.name))
                .map(|named| (named.key.fingerprint(), named))
                .collect::<BTreeMap<_, _>>()
        });

        // Then the others, by an old key file or by their addresses.
        let is_listed = |name: &String| {
            self.identities.contains_key(name) || lines.binary_search_by(|line| line.name.cmp(name)).is_ok()
        };
        let mut unnamed = Vec::new();
        for Lookup { name, resolved, .. } in lines.iter().filter(|line| line.found.is_none()) {
            let known = self.identities.get(name);
            // The line of the host was renamed, and its key file was not.
            let old_file = known.and_then(|known| known.keys.iter().find_map(|key| named.get(key)));
            if let Some(old) = old_file.filter(|old| !is_listed(&old.name)) {
                ::log::warn!(
                    "the key of {name} is stored as that of {}; use 'csync_wizard --rename {0} {name}'",
                    old.name
                );
                unnamed.push((name.clone(), by_name(paths, old, resolved, known)));
                continue;
            }

            let found = by_address(&store, resolved);
            // The key that is trusted at the address of this host may belong to another host. That is so if the key file has the name of
            // another listed host, or of a host that has left this address and connected from a new one.
            let has_left = |other: &NamedKey| {
                Location::read(paths, &other.name)
                    .map(|location| location.address)
                    .is_some_and(|address| !resolved.contains(&address) && !other.addresses.contains(&address))
            };
            let other_owner = found
                .keys
                .iter()
                .filter_map(|key| named.get(key))
                .find(|other| is_listed(&other.name) || has_left(other));
            match other_owner {
                Some(other) => ::log::warn!(
                    "{name} has an address at which the key of {} is trusted; remove one of them, or add {name} with csync_wizard",
                    other.name
                ),
                // The name did not resolve, perhaps because the name server is down. A known host then keeps its record.
                None if resolved.is_empty() && known.is_some() => {}
                None => unnamed.push((name.clone(), found)),
            }
        }

        observed.hosts.extend(
            lines
                .into_iter()
                .filter_map(|line| Some((line.name, line.found?)))
                .chain(unnamed),
        );
        self.locate_master(&store, &mut observed);
        observed
    }

    /// Finds the hosts between which a key file has moved: the file of `web2` has the key that is recorded for `web1`, and that of `web1`
    /// no longer has it. Both names are returned. The search starts at `names`, and goes on with each former owner of a key.
    fn renamed(&self, store: &KeyStore, names: &BTreeSet<String>) -> BTreeSet<String> {
        let key_of = |name: &str| store.named(name).map(|named| named.key.fingerprint());
        let by_key = LazyCell::new(|| {
            self.identities
                .iter()
                .flat_map(|(name, known)| known.keys.iter().map(move |key| (key, name)))
                .collect::<BTreeMap<_, _>>()
        });
        let mut renamed = BTreeSet::new();
        let mut pending: Vec<_> = names.iter().cloned().collect();

        while let Some(name) = pending.pop() {
            let is_new = |key: &String| self.identities.get(&name).is_none_or(|known| !known.keys.contains(key));
            if let Some(key) = key_of(&name).filter(is_new)
                && let Some(&old) = by_key.get(&key)
                && key_of(old) != Some(key)
            {
                if renamed.insert(old.clone()) {
                    pending.push(old.clone());
                }
                renamed.insert(name);
            }
        }
        renamed
    }

    /// Gives the master a real address. Debian and cloud-init resolve a machine's own name to a loopback address, so the master also gets
    /// the local addresses from which it reaches its hosts.
    fn locate_master(&self, store: &KeyStore, observed: &mut Observed) {
        let is_loopback = |host: &Found| !host.addresses.is_empty() && host.addresses.iter().all(IpAddr::is_loopback);
        if !observed.hosts.values().any(is_loopback) {
            return;
        }

        // Find the local addresses from which the other hosts are reached, and keep those at which the master's key is trusted.
        let known = self.identities.values().map(|host| &host.addresses);
        let sources: BTreeSet<_> = observed
            .hosts
            .values()
            .map(|host| &host.addresses)
            .chain(known)
            .flatten()
            .filter(|address| !address.is_loopback())
            .filter_map(|address| source_address(*address))
            .collect();
        let mut master_addresses = Vec::from_iter(sources);
        master_addresses.retain(|address| by_address(store, &[*address]).keys.first() == observed.shared_key.as_ref());

        if let Some(key) = observed.shared_key.as_ref()
            && !master_addresses.is_empty()
        {
            for host in observed
                .hosts
                .values_mut()
                .filter(|host| is_loopback(host) && host.keys.iter().all(|its| its == key))
            {
                host.keys.insert(key.clone());
                host.addresses.extend(&master_addresses);
            }
        }
    }
}

/// Without a key by name, the host is whichever machine has its addresses.
fn by_address(store: &KeyStore, addresses: &[IpAddr]) -> Found {
    let keys = addresses
        .iter()
        .filter_map(|address| store.trusted("root", *address).ok()?);
    Found {
        keys: keys.map(|key| key.fingerprint()).collect(),
        addresses: addresses.to_vec(),
    }
}

/// The key and addresses of a host that has a key file. A resolved address counts if the key has been seen there, if it is recorded, or if
/// the host proves its key there now. Otherwise the host keeps the addresses that are known.
fn by_name(paths: &Paths, named: &NamedKey, resolved: &[IpAddr], known: Option<&Record>) -> Found {
    let keys = [named.key.fingerprint()].into();
    // The name of a host on the route ssh may lead to a router, so only the address that the wizard has recorded counts.
    if let Ok(Some(link)) = KeyStore::at(paths.ppkeys()).link(&named.name) {
        let addresses = Vec::from_iter(link.address);
        return Found { keys, addresses };
    }

    let location = Location::read(paths, &named.name).map(|location| location.address);
    let seen: Vec<_> = named.addresses.iter().copied().chain(location).collect();
    let recorded = known.map_or(&[][..], |known| &known.addresses);
    let among = |all: &[IpAddr], is_kept: &dyn Fn(&IpAddr) -> bool| Vec::from_iter(all.iter().copied().filter(is_kept));
    let mut addresses = among(resolved, &|address| {
        seen.contains(address) || recorded.contains(address)
    });
    if addresses.is_empty() && !resolved.is_empty() {
        addresses.extend(proved_address(paths, &named.name).filter(|address| resolved.contains(address)));
        if addresses.is_empty() {
            let name = &named.name;
            let address = resolved[0];
            ::log::warn!(
                "{name} resolves to {address}, where its key has not been seen; it keeps its recorded address"
            );
        }
    }

    // The first of these lists that is not empty is used if no resolved address counts.
    let fallbacks = [
        among(recorded, &|address| seen.contains(address)),
        named.addresses.clone(),
        seen,
    ];
    Found {
        keys,
        addresses: [addresses]
            .into_iter()
            .chain(fallbacks)
            .find(|addresses| !addresses.is_empty())
            .unwrap_or_default(),
    }
}

/// Where a host answers with its key.
fn proved_address(paths: &Paths, name: &str) -> Option<IpAddr> {
    let options = sync::Options {
        paths: paths.clone(),
        connect: PROOF_TIME,
        timeout: PROOF_TIME,
        ..sync::Options::default()
    };
    sync::connect(name, &options).ok().map(|remote| remote.address().ip())
}

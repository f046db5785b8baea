//! Recognizes a client in one version of the targets, and assigns it its revision.

use std::collections::HashMap;
use std::net::IpAddr;
use std::path::PathBuf;
use std::sync::{Arc, Mutex, PoisonError};

use super::frozen::FrozenTree;
use super::stack::Target;
use super::targets::{Targets, is_active};
use super::value_index::ValueIndex;
use crate::Master;
use crate::history::FileStamp;
use crate::names::{single, this_machine};
use crate::registry::Record;
use crate::registry::access::Site;
use dsau_policy::facts::HostFacts;
use dsau_transfer::fsx::Revision;

/// Revisions that a server keeps in memory.
pub(super) const MAX_TREES: usize = 16;

/// Who asks.
#[derive(Clone, Copy, Debug)]
pub enum Client<'a> {
    /// Root on another host: the address in the name of the key file that matched, and the fingerprint of that key.
    Remote(IpAddr, &'a str),
    /// The agent of the master.
    Local(&'a HostFacts),
    /// Anybody else gets the default revision and nothing private.
    Unknown,
}

/// One version of the file of targets.
pub(super) struct Snapshot {
    pub stamp: FileStamp,
    pub master: Master,
    /// The working tree and the records, with links resolved.
    pub real: [PathBuf; 2],
    pub targets: Targets,
    by_address: Index<IpAddr>,
    by_key: Index<String>,
    /// By the ID of the revision.
    value_indexes: Mutex<HashMap<String, Arc<ValueIndex>>>,
}

/// The names of hosts by a property that few of them share. It takes less than half the memory of a map of lists.
struct Index<K>(Vec<(K, String)>);

impl<K: Clone + Ord> Index<K> {
    fn of<'a, I: IntoIterator<Item = &'a K>>(targets: &'a Targets, keys: fn(&'a Record) -> I) -> Self
    where
        K: 'a,
    {
        let mut pairs = Vec::with_capacity(targets.registry.identities.len());
        for (name, record) in &targets.registry.identities {
            pairs.extend(keys(record).into_iter().map(|key| (key.clone(), name.clone())));
        }
        pairs.sort_unstable();
        Index(pairs)
    }

    fn names(&self, key: K) -> impl Iterator<Item = &String> {
        let rest = &self.0[self.0.partition_point(|(other, _)| *other < key)..];
        rest.iter()
            .map_while(move |(other, name)| (*other == key).then_some(name))
    }
}

impl Snapshot {
    pub fn new(stamp: FileStamp, master: Master, real: [PathBuf; 2], targets: Targets) -> Snapshot {
        Snapshot {
            stamp,
            master,
            real,
            by_address: Index::of(&targets, |record| &record.addresses),
            by_key: Index::of(&targets, |record| &record.keys),
            targets,
            value_indexes: Mutex::default(),
        }
    }

    /// The index of the values in `tree`, which is the revision with this ID.
    pub fn value_index(&self, id: &str, tree: &FrozenTree) -> Arc<ValueIndex> {
        let mut indexes = self.value_indexes.lock().unwrap_or_else(PoisonError::into_inner);
        if indexes.len() >= MAX_TREES && !indexes.contains_key(id) {
            indexes.clear();
        }
        let build = || {
            Arc::new(ValueIndex::of(
                tree,
                &Site::new(&tree.outline, &tree.groups, &self.targets.registry),
            ))
        };
        Arc::clone(indexes.entry(id.into()).or_insert_with(build))
    }

    /// The name of a client. Members of a cluster share a key, and hosts may share an address. So a client is recognized only if exactly
    /// one host matches.
    fn identify(&self, client: Client<'_>) -> Option<&str> {
        let identities = &self.targets.registry.identities;
        match client {
            Client::Remote(address, key) => {
                let has_key = |name: &&String| {
                    let keys = identities.get(*name).map(|identity| &identity.keys);
                    keys.is_some_and(|keys| keys.is_empty() || keys.contains(key))
                };
                // First by the address, among the hosts that have this key or no recorded one. Then by the key alone, for a host
                // that has moved.
                single(self.by_address.names(address).filter(has_key))
                    .or_else(|| single(self.by_key.names(key.into())))
                    .map(String::as_str)
            }
            Client::Local(host) => self.targets.registry.own_name(&this_machine(host)),
            Client::Unknown => None,
        }
    }
}

/// The revision of one client, for one connection or run.
#[derive(Clone)]
pub struct Assignment {
    pub(super) snapshot: Arc<Snapshot>,
    /// Empty for an unknown client.
    pub(super) host: String,
    pub(super) target: Target,
    pub(super) revision: Revision,
}

impl Assignment {
    pub(super) fn of(snapshot: Arc<Snapshot>, client: Client<'_>) -> Assignment {
        let host = snapshot.identify(client).unwrap_or_default().to_string();
        let mut target = snapshot.targets.target_of(&host).clone();
        // A trial is valid only while the `cfrun` of its rollout is running.
        if target.trial.is_some() && !is_active(&snapshot.master) {
            target.expire();
        }
        Assignment {
            revision: snapshot.targets.revision(&target),
            snapshot,
            host,
            target,
        }
    }

    /// The name in `cfrun.hosts`; `None` for a client that the master does not recognize.
    pub fn host(&self) -> Option<&str> {
        (!self.host.is_empty()).then_some(self.host.as_str())
    }

    pub fn revision(&self) -> &Revision {
        &self.revision
    }

    /// The revisions that the host had before, the latest first.
    pub fn earlier(&self) -> impl Iterator<Item = Assignment> + '_ {
        (0..self.target.earlier.len()).map(|at| {
            let (revision, _) = self.target.earlier[at];
            let target = Target {
                revision,
                earlier: self.target.earlier[at + 1..].to_vec(),
                ..Target::default()
            };
            Assignment {
                revision: self.snapshot.targets.revision(&target),
                target,
                ..self.clone()
            }
        })
    }

    /// The revision with this ID, if the host was given it by one of the pushes that its target remembers.
    pub fn former(&self, id: &str) -> Option<Assignment> {
        let earlier = self.target.earlier.iter().map(|(revision, _)| *revision);
        let stacked = self.target.stack.iter().map(|entry| entry.revision);
        earlier.chain(stacked).find_map(|revision| {
            let target = Target {
                revision,
                ..Target::default()
            };
            let revision = self.snapshot.targets.revision(&target);
            (revision.id == id).then(|| Assignment {
                revision,
                target,
                ..self.clone()
            })
        })
    }
}

//! Finds the revision of a client. A server keeps one [`Catalog`]: an unchanged client costs a few calls of stat(2).

use std::collections::{HashMap, VecDeque};
use std::io;
use std::net::IpAddr;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, PoisonError};

use super::frozen::FrozenTree;
use super::registry::Record;
use super::registry::access::Site;
use super::stack::Target;
use super::targets::{Targets, is_active};
use super::value_index::ValueIndex;
use super::{PREVIEW, RevisionView, StagingError, mark};
use crate::Master;
use crate::pushes::{FileStamp, stamp_of};
use crate::records::TARGETS;
use dsau_base::sys::Paths;
use dsau_base::sys::memory::release_free_heap;
use dsau_policy::facts::HostFacts;
use dsau_transfer::fsx::Revision;
use dsau_transfer::state::Store;

/// Entries of all cached revisions, beyond the two that were used last.
const MAX_ENTRIES: usize = 250_000;
const MAX_TREES: usize = 16;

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

/// The revisions of this machine, if it is a master with staging.
pub struct Catalog {
    paths: Paths,
    snapshot: Mutex<Option<Arc<Snapshot>>>,
    /// The targets that a preview would set.
    preview: Mutex<Option<Arc<Snapshot>>>,
    /// By number and ID; the one that was used last comes first.
    trees: Mutex<VecDeque<(u64, String, Arc<FrozenTree>)>>,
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
        let mut pairs = Vec::with_capacity(targets.identities.len());
        for (name, record) in &targets.identities {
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
    /// The index of the values in `tree`, which is the revision with this ID.
    pub fn value_index(&self, id: &str, tree: &FrozenTree) -> Arc<ValueIndex> {
        let mut indexes = self.value_indexes.lock().unwrap_or_else(PoisonError::into_inner);
        if indexes.len() >= MAX_TREES && !indexes.contains_key(id) {
            indexes.clear();
        }
        let build = || {
            Arc::new(ValueIndex::of(
                tree,
                &Site::new(&tree.outline, &tree.groups, &self.targets),
            ))
        };
        Arc::clone(indexes.entry(id.into()).or_insert_with(build))
    }

    /// The name of a client. Members of a cluster share a key, and hosts behind one address may too: only a single match counts.
    fn identify(&self, client: Client<'_>) -> Option<&str> {
        fn single<'a>(mut names: impl Iterator<Item = &'a String>) -> Option<&'a str> {
            names.next().filter(|_| names.next().is_none()).map(String::as_str)
        }
        let identities = &self.targets.identities;
        match client {
            Client::Remote(address, key) => {
                let has_key = |name: &&String| {
                    let keys = identities.get(*name).map(|identity| &identity.keys);
                    keys.is_some_and(|keys| keys.is_empty() || keys.contains(key))
                };
                single(self.by_address.names(address).filter(has_key)).or_else(|| single(self.by_key.names(key.into())))
            }
            Client::Local(host) => {
                let named = |is_own: &dyn Fn(&str) -> bool| single(identities.keys().filter(|name| is_own(name)));
                let at_own_address = host
                    .interfaces
                    .iter()
                    .flat_map(|own| self.by_address.names(own.address));
                named(&|name| name.eq_ignore_ascii_case(&host.full))
                    .or_else(|| single(at_own_address))
                    .or_else(|| named(&is_localhost))
                    .or_else(|| {
                        named(&|name| {
                            name.split('.')
                                .next()
                                .is_some_and(|short| short.eq_ignore_ascii_case(&host.short))
                        })
                    })
            }
            Client::Unknown => None,
        }
    }
}

pub(super) fn is_localhost(name: &str) -> bool {
    matches!(name, "localhost" | "127.0.0.1" | "::1")
}

/// The revision of one client, for one connection or run.
#[derive(Clone)]
pub struct Assignment {
    pub(super) snapshot: Arc<Snapshot>,
    /// Empty for an unknown client.
    pub(super) host: String,
    pub(super) target: Target,
    revision: Revision,
}

impl Assignment {
    fn of(snapshot: Arc<Snapshot>, client: Client<'_>) -> Assignment {
        let host = snapshot.identify(client).unwrap_or_default().to_string();
        let mut target = snapshot.targets.target_of(&host).clone();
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
        Some(self.host.as_str()).filter(|host| !host.is_empty())
    }

    pub fn revision(&self) -> &Revision {
        &self.revision
    }

    /// The revisions that the host had before, the latest first.
    pub fn earlier(&self) -> impl Iterator<Item = Assignment> + '_ {
        (0..self.target.earlier.len()).map(|at| {
            let target = Target {
                revision: self.target.earlier[at].0,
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
}

impl Catalog {
    pub fn new(paths: &Paths) -> Catalog {
        Catalog {
            paths: paths.clone(),
            snapshot: Mutex::default(),
            preview: Mutex::default(),
            trees: Mutex::default(),
        }
    }

    /// The revision that a client gets now; `None` if this machine serves its working tree, or is not a master.
    pub fn assign(&self, client: Client<'_>) -> Result<Option<Assignment>, StagingError> {
        Ok(self
            .snapshot(TARGETS, &self.snapshot)?
            .map(|snapshot| Assignment::of(snapshot, client)))
    }

    /// Another revision that the client may ask for: that of a preview, or the one before, with which its run began.
    pub fn pin(&self, assignment: &Assignment, client: Client<'_>, id: &str) -> Result<Assignment, StagingError> {
        if assignment.revision.id == id {
            return Ok(assignment.clone());
        }
        let preview = if is_active(&assignment.snapshot.master) {
            self.snapshot(PREVIEW, &self.preview)?
        } else {
            None
        };
        let preview = preview.map(|snapshot| Assignment::of(snapshot, client));
        let mut offered = preview.into_iter().chain(assignment.earlier().next());
        offered
            .find(|offered| offered.revision.id == id)
            .ok_or(StagingError::Withdrawn)
    }

    fn snapshot(
        &self,
        file: &str,
        cache: &Mutex<Option<Arc<Snapshot>>>,
    ) -> Result<Option<Arc<Snapshot>>, StagingError> {
        let Ok(master) = Master::find(&self.paths) else {
            return Ok(None);
        };
        let path = master.records().join(file);
        let unreadable = |source| StagingError::Read {
            path: path.clone(),
            source,
        };
        let stamp = match stamp_of(&path) {
            Ok(stamp) => stamp,
            Err(error) if error.kind() == io::ErrorKind::NotFound && file == TARGETS => {
                return mark::check_disabled(&master).map(|()| None);
            }
            // A server that runs as another user is not that of the master.
            Err(error) if matches!(error.kind(), io::ErrorKind::NotFound | io::ErrorKind::PermissionDenied) => {
                return Ok(None);
            }
            Err(error) => return Err(unreadable(error)),
        };
        let mut cached = cache.lock().unwrap_or_else(PoisonError::into_inner);
        if cached
            .as_ref()
            .is_some_and(|cached| cached.stamp == stamp && cached.master == master)
        {
            return Ok(cached.clone());
        }
        // Unless a connection still uses the old version, the two are not in memory together.
        *cached = None;
        release_free_heap();
        let Some(targets) = Store::peek::<Targets>(&path).map_err(unreadable)? else {
            return Ok(None);
        };
        // For a master that was upgraded. If this fails, the next push sets the mark.
        let _ = mark::mark(&master);
        let real = |path: &Path| path.canonicalize().map_err(unreadable);
        *cached = Some(Arc::new(Snapshot {
            stamp,
            real: [real(master.tree())?, real(master.records())?],
            master,
            by_address: Index::of(&targets, |record| &record.addresses),
            by_key: Index::of(&targets, |record| &record.keys),
            targets,
            value_indexes: Mutex::default(),
        }));
        release_free_heap();
        Ok(cached.clone())
    }

    /// The files of an assignment. With `by_time`, for clients that compare times: see [`RevisionView::list`].
    pub fn view(&self, assignment: &Assignment, by_time: bool) -> Result<RevisionView, StagingError> {
        let tree = self.tree(assignment)?;
        let ends = assignment.target.earlier.iter().map(|(_, end)| *end);
        let earlier = assignment.earlier().zip(ends).filter(|_| by_time);
        let earlier = earlier.filter_map(|(earlier, end)| Some((self.tree(&earlier).ok()?, end)));
        Ok(RevisionView::new(assignment.clone(), tree, earlier.collect()))
    }

    fn tree(&self, assignment: &Assignment) -> Result<Arc<FrozenTree>, StagingError> {
        let Revision { number, id, .. } = &assignment.revision;
        // Held while a tree is loaded: after a push all clients ask for the same one.
        let mut trees = self.trees.lock().unwrap_or_else(PoisonError::into_inner);
        let cached = trees.iter().position(|known| (&known.0, &known.1) == (number, id));
        let tree = match cached.and_then(|at| trees.remove(at)) {
            Some((_, _, tree)) if !tree.is_stale() => tree,
            _ => {
                let tree = FrozenTree::load(&assignment.snapshot.master, &assignment.revision)?;
                release_free_heap();
                Arc::new(tree)
            }
        };
        trees.push_front((*number, id.clone(), Arc::clone(&tree)));
        while trees.len() > MAX_TREES
            || trees
                .iter()
                .skip(2)
                .map(|(_, _, tree)| tree.entries.len())
                .sum::<usize>()
                > MAX_ENTRIES
        {
            trees.pop_back();
        }
        Ok(tree)
    }
}

//! Finds the revision of a client. A server keeps one [`Catalog`]: an unchanged client costs a few calls of stat(2).

use std::collections::VecDeque;
use std::io;
use std::path::Path;
use std::sync::{Arc, Mutex, PoisonError};

use super::assignment::{Assignment, Client, MAX_TREES, Snapshot};
use super::frozen::FrozenTree;
use super::targets::{Targets, is_active};
use super::{PREVIEW, RevisionView, StagingError, mark};
use crate::Master;
use crate::history::stamp_of;
use crate::records::TARGETS;
use dsau_base::sys::Paths;
use dsau_base::sys::memory::release_free_heap;
use dsau_transfer::fsx::Revision;
use dsau_transfer::state::Store;

/// The most entries (files, directories and links) in all cached revisions. The two revisions that were used last do not count.
const MAX_ENTRIES: usize = 250_000;

/// The revisions of this machine, if it is a master with staging.
pub struct Catalog {
    paths: Paths,
    is_dry: bool,
    snapshot: Mutex<Option<Arc<Snapshot>>>,
    /// The targets that a preview would set.
    preview: Mutex<Option<Arc<Snapshot>>>,
    /// The cached revisions by number and ID. The one that was used last comes first.
    trees: Mutex<VecDeque<(u64, String, Arc<FrozenTree>)>>,
}

impl Catalog {
    pub fn new(paths: &Paths) -> Catalog {
        Catalog {
            paths: paths.clone(),
            is_dry: false,
            snapshot: Mutex::default(),
            preview: Mutex::default(),
            trees: Mutex::default(),
        }
    }

    /// For a dry run, which reads the records of an earlier release as they are, and writes nothing.
    pub(super) fn dry(self, is_dry: bool) -> Catalog {
        Catalog { is_dry, ..self }
    }

    /// The revision that a client gets now; `None` if this machine serves its working tree, or is not a master.
    pub fn assign(&self, client: Client<'_>) -> Result<Option<Assignment>, StagingError> {
        let Ok(master) = Master::find(&self.paths) else {
            return Ok(None);
        };
        self.prepare(&master)?;
        Ok(self
            .snapshot(master, TARGETS, &self.snapshot)?
            .map(|snapshot| Assignment::of(snapshot, client)))
    }

    /// Fails unless the records may be served. Those of a single master are migrated first; a server cannot write those of a package.
    fn prepare(&self, master: &Master) -> Result<(), StagingError> {
        let is_gated = master.is_gated().map_err(|source| StagingError::Read {
            path: master.records().into(),
            source,
        })?;
        if self.is_dry {
            return Ok(());
        }
        if is_gated {
            return Err(StagingError::Gated);
        }
        if !master.is_package() {
            master.migrate()?;
        }
        Ok(())
    }

    /// Assigns the revision with this ID, if the client may ask for it. Besides its own revision, a client may ask for that of a preview,
    /// and for its previous one, with which its run may have begun.
    pub fn pin(&self, assignment: &Assignment, client: Client<'_>, id: &str) -> Result<Assignment, StagingError> {
        if assignment.revision.id == id {
            return Ok(assignment.clone());
        }

        let master = &assignment.snapshot.master;
        let preview = if is_active(master) {
            self.snapshot(master.clone(), PREVIEW, &self.preview)?
        } else {
            None
        };
        let mut offered = preview
            .map(|snapshot| Assignment::of(snapshot, client))
            .into_iter()
            .chain(assignment.earlier().next());
        offered
            .find(|offered| offered.revision.id == id)
            .ok_or(StagingError::Withdrawn)
    }

    /// The targets in `file` of the records. They are read again only if the file has changed since they were put in `cache`.
    fn snapshot(
        &self,
        master: Master,
        file: &str,
        cache: &Mutex<Option<Arc<Snapshot>>>,
    ) -> Result<Option<Arc<Snapshot>>, StagingError> {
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
            // There is no preview, or this user may not read the records. In the second case, this server is not that of the master.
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

        // Free the old targets before the new ones are read, to save memory. A connection that still uses the old ones keeps them.
        *cached = None;
        release_free_heap();
        let Some(targets) = Store::peek::<Targets>(&path).map_err(unreadable)? else {
            return Ok(None);
        };

        // Targets exist, so staging is on. An upgrade, a restore or a conversion may leave a master without the mark that says so. If this
        // fails, the next push sets it.
        if !self.is_dry {
            let _ = mark::mark(&master);
        }
        let real = |path: &Path| path.canonicalize().map_err(unreadable);
        let real = [real(master.tree())?, real(master.records())?];
        *cached = Some(Arc::new(Snapshot::new(stamp, master, real, targets)));
        release_free_heap();
        Ok(cached.clone())
    }

    /// The files of an assignment.
    pub fn view(&self, assignment: &Assignment) -> Result<RevisionView, StagingError> {
        Ok(RevisionView::new(assignment.clone(), self.tree(assignment)?))
    }

    fn tree(&self, assignment: &Assignment) -> Result<Arc<FrozenTree>, StagingError> {
        let Revision { number, id, .. } = &assignment.revision;
        // The lock is held while a tree is loaded, because after a push all clients ask for the same one.
        let mut trees = self.trees.lock().unwrap_or_else(PoisonError::into_inner);
        let cached = trees
            .iter()
            .position(|(cached_number, cached_id, _)| cached_number == number && cached_id == id);
        let tree = match cached.and_then(|at| trees.remove(at)) {
            Some((_, _, tree)) if !tree.is_stale() => tree,
            _ => {
                let tree = FrozenTree::load(&assignment.snapshot.master, &assignment.revision)?;
                release_free_heap();
                Arc::new(tree)
            }
        };
        trees.push_front((*number, id.clone(), Arc::clone(&tree)));

        while is_overfull(&trees) {
            trees.pop_back();
        }
        Ok(tree)
    }
}

fn is_overfull(trees: &VecDeque<(u64, String, Arc<FrozenTree>)>) -> bool {
    let older_entries: usize = trees.iter().skip(2).map(|(_, _, tree)| tree.entries.len()).sum();
    trees.len() > MAX_TREES || older_entries > MAX_ENTRIES
}

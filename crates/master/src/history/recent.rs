//! The trees of the history that were read last. The steps of a push compare the same few trees again and again.

use std::collections::VecDeque;
use std::fmt;
use std::io;
use std::path::Path;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use super::TreeState;
use super::stamp::{FileStamp, stamp_of};
use dsau_transfer::state::Store;

/// Enough for the pushed tree, the newest one before it, and that of the hosts. The cached stamps of the working tree count as a tree.
const MAX_TREES: usize = 3;

/// Clones share one cache. The tree that was used last comes first.
#[derive(Clone, Default)]
pub(crate) struct RecentTrees(Arc<Mutex<VecDeque<(FileStamp, TreeState)>>>);

impl RecentTrees {
    /// The tree in a file of the history; `None` if the file does not exist.
    pub fn read(&self, path: &Path) -> io::Result<Option<TreeState>> {
        let stamp = match stamp_of(path) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
            stamp => stamp?,
        };
        let cached = self.trees().iter().find(|(known, _)| *known == stamp).cloned();
        let tree = match cached {
            Some((_, tree)) => Some(tree),
            None => Store::peek(path)?,
        };
        if let Some(tree) = &tree {
            self.insert(stamp, tree);
        }
        Ok(tree)
    }

    /// Takes the tree that has just been written to a file.
    pub fn note_written(&self, path: &Path, tree: &TreeState) {
        if let Ok(stamp) = stamp_of(path) {
            self.insert(stamp, tree);
        }
    }

    /// Drops all but the tree that was used last.
    pub fn shrink(&self) {
        self.trees().truncate(1);
    }

    fn insert(&self, stamp: FileStamp, tree: &TreeState) {
        let mut trees = self.trees();
        trees.retain(|(known, _)| *known != stamp);
        trees.push_front((stamp, tree.clone()));
        trees.truncate(MAX_TREES);
    }

    fn trees(&self) -> MutexGuard<'_, VecDeque<(FileStamp, TreeState)>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// A cache is no part of the value that holds it.
impl PartialEq for RecentTrees {
    fn eq(&self, _: &Self) -> bool {
        true
    }
}

impl Eq for RecentTrees {}

impl fmt::Debug for RecentTrees {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("RecentTrees").finish_non_exhaustive()
    }
}

#[cfg(test)]
mod tests {
    use crate::history::file_of;
    use crate::testing::Site;

    #[test]
    fn cached_tree_follows_its_file() {
        let site = Site::new();
        let first = site.record();
        site.write("master_files/all/etc/new", "text");
        let second = site.record();
        let log = site.master.push_log().unwrap();
        let [old, new] = [first, second].map(|number| log.store.dir().join(file_of(number)));
        assert_ne!(log.tree(first).unwrap(), log.tree(second).unwrap());
        std::fs::copy(&new, &old).unwrap();
        assert_eq!(log.tree(first).unwrap(), log.tree(second).unwrap());
        std::fs::write(&new, "damaged").unwrap();
        assert!(log.tree(second).is_err());
        std::fs::remove_file(&old).unwrap();
        assert_eq!(log.tree(first).unwrap(), None);
    }
}

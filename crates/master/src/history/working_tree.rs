//! Reads, stores and restores the working tree.
//!
//! A file is read only if its stamp differs from that in the newest tree. A push that reuses an earlier revision stores no tree, although
//! the stamps may be new, as after a rollback or a checkout. It keeps them in a cache instead, or every later push would read those files.

use std::io;

use bstr::BString;

use super::content::Retention;
use super::log::PushLog;
use super::restore::restore;
use super::tree::{MASTER_ONLY, MEMBERS, ObjectKind, TreeState};
use dsau_base::sys::threads::FILES_PER_PART;

/// A cache in the history: the files whose stamps differ from those in the newest tree. A stale entry is harmless, because it is used only
/// for a file with exactly its stamp.
const STAMPS: &str = "stamps";

/// The working tree at one moment. Its contents are not stored.
pub struct WorkingTree(TreeState);

impl WorkingTree {
    /// The tree as a restore of `wanted` would leave it. The restore keeps the files that only the master reads.
    fn restored(&self, wanted: &TreeState) -> TreeState {
        let mut wanted = wanted.clone().without_additions();
        wanted.objects.extend(
            MASTER_ONLY
                .iter()
                .chain([&MEMBERS])
                .filter_map(|key| self.0.objects.get_key_value(*key))
                .map(|(key, object)| (key.clone(), object.clone())),
        );
        wanted
    }

    /// The paths that [`PushLog::restore`] would change.
    pub fn would_restore(&self, wanted: &TreeState) -> Vec<BString> {
        let changes = self.0.changes(&self.restored(wanted));
        changes.into_iter().map(|(path, _)| path).collect()
    }
}

impl PushLog {
    pub fn working_tree(&self) -> io::Result<WorkingTree> {
        TreeState::read(&self.tree, &self.last_seen()?).map(WorkingTree)
    }

    /// Stores the contents of the working tree as it is now.
    pub fn freeze(&self, retention: Retention) -> io::Result<TreeState> {
        TreeState::freeze(&self.tree, || self.last_seen(), &self.contents, retention)
    }

    /// Whether the working tree has edits that are in neither the last push nor the wizard's entries since. The list of clients
    /// does not count.
    pub fn has_unpushed_edits(&self, now: &WorkingTree) -> io::Result<bool> {
        let pushes = self.pushes()?;
        let Some(last) = pushes.iter().rposition(|push| !push.outcome.is_amendment()) else {
            return Ok(!pushes.is_empty());
        };
        Ok(!pushes[last..]
            .iter()
            .filter_map(|push| self.tree(push.tree).ok().flatten())
            .any(|tree| tree.without_command_secrets().differs_only_in_clients(&now.0)))
    }

    /// Makes the working tree an earlier one; returns the changed paths.
    pub fn restore(&self, now: &WorkingTree, wanted: &TreeState) -> io::Result<Vec<BString>> {
        restore(&self.tree, &now.0, &now.restored(wanted), &self.contents)
    }

    /// The newest tree, with the stamps that its files had at the last push.
    fn last_seen(&self) -> io::Result<TreeState> {
        let mut tree = self.newest()?;
        let restamped = self.cached_stamps();
        if !restamped.objects.is_empty() {
            let files = restamped.objects.iter().map(|(key, file)| (key.clone(), file.clone()));
            tree.objects.extend(files);
        }
        Ok(tree)
    }

    fn cached_stamps(&self) -> TreeState {
        let path = self.store.dir().join(STAMPS);
        self.recent.read(&path).ok().flatten().unwrap_or_default()
    }

    /// Updates the cache after `frozen` was recorded as a revision whose stored tree is `stored`.
    pub(super) fn cache_stamps(&self, frozen: &TreeState, stored: &TreeState) -> io::Result<()> {
        let restamped = TreeState {
            rebuild: None,
            expands_ranges: false,
            objects: frozen
                .objects
                .iter()
                .zip(stored.objects.values())
                .filter(|((key, file), old)| file.kind == ObjectKind::File && file != old && *key != MEMBERS)
                .map(|((key, file), _)| (key.clone(), file.clone()))
                .collect(),
        };

        // A few files are read faster than the cache is written.
        if restamped.objects.len() <= FILES_PER_PART {
            return self.store.remove(STAMPS);
        }
        if restamped != self.cached_stamps() {
            self.store.put(STAMPS, &restamped)?;
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::Site;

    #[test]
    fn rewritten_files_are_read_only_once() {
        let site = Site::new();
        let paths = Vec::from_iter((0..=FILES_PER_PART).map(|number| format!("master_files/all/{number}")));
        let rewrite_and_push = || {
            paths.iter().for_each(|path| site.write(path, path));
            // A file is read in any case while its stamp is new.
            std::thread::sleep(std::time::Duration::from_millis(150));
            site.record()
        };
        let first = rewrite_and_push();
        let second = rewrite_and_push();
        assert_eq!(site.master.push_log().unwrap().pushes().unwrap()[1].tree, first);

        // Only a content that is read can be known to be harmless.
        let master = crate::Master::single(site.master.paths());
        site.write(&paths[0], "edited");
        let log = master.push_log().unwrap();
        let frozen = log.freeze(Retention::History).unwrap();
        let was_read = |path: &&String| log.contents.harmless.contains(&frozen.objects[*path].digest);
        assert_eq!(Vec::from_iter(paths.iter().filter(was_read)), [&paths[0]]);
        assert_eq!(log.tree_at(second).unwrap().changes(&frozen).len(), 1);

        log.record(crate::history::Push::default(), &frozen).unwrap();
        assert!(!log.store.dir().join(STAMPS).exists());
    }
}

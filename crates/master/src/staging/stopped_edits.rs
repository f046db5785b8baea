//! The objects that a stopped change consists of. Every push asks for them, and finding them takes two whole trees, so they are cached.

use std::collections::{BTreeSet, HashMap};
use std::sync::{Arc, Mutex, PoisonError};
use std::{fs, io};

use bstr::BString;
use serde::{Deserialize, Serialize};

use super::targets::Stopped;
use crate::history::{MASTER_ONLY, MEMBERS, ObjectKind, PushLog, TreeObject, file_of, stamp_of};
use dsau_transfer::state::key_of;

/// The directory in the history that has one cache file for each stopped change.
const DIR: &str = "stopped";

/// What a change has done to one object. `None` means that it did not exist.
#[derive(Serialize, Deserialize)]
pub(super) struct Edit {
    /// The escaped path.
    pub key: String,
    pub old: Option<TreeObject>,
    pub new: Option<TreeObject>,
}

/// The edits that this process has read, by the names of their cache files.
#[derive(Default)]
pub(super) struct KnownEdits(Mutex<HashMap<String, Arc<[Edit]>>>);

impl KnownEdits {
    /// Returns `None` if one of the two revisions is no longer kept.
    pub(super) fn of(&self, stopped: &Stopped, log: &PushLog) -> Option<Arc<[Edit]>> {
        let name = cache_name(stopped, log)?;
        let mut known = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some(edits) = known.get(&name) {
            return Some(Arc::clone(edits));
        }

        let cached = log
            .store
            .cached(&format!("{DIR}/{name}"))
            .and_then(|(text, _)| serde_json::from_slice(&text).ok());
        let edits: Arc<[Edit]> = cached.or_else(|| compare(stopped, log))?.into();
        known.insert(name, Arc::clone(&edits));
        Some(edits)
    }

    /// Makes the cache on the disk hold exactly these changes.
    pub(super) fn save(&self, all: &[Stopped], log: &PushLog) -> io::Result<()> {
        let dir = log.store.dir().join(DIR);
        let mut unused = BTreeSet::from_iter(
            fs::read_dir(&dir)
                .into_iter()
                .flatten()
                .flatten()
                .map(|file| file.path()),
        );
        for stopped in all {
            let Some(name) = cache_name(stopped, log) else { continue };
            if !unused.remove(&dir.join(&name))
                && let Some(edits) = self.of(stopped, log)
            {
                log.store
                    .cache(&format!("{DIR}/{name}"), &serde_json::to_vec(&*edits)?)?;
            }
        }
        unused.into_iter().try_for_each(fs::remove_file)
    }
}

/// The name has the stamps of both trees, because a master that was restored from a backup uses their numbers again.
fn cache_name(stopped: &Stopped, log: &PushLog) -> Option<String> {
    let stamp = |revision| stamp_of(&log.store.dir().join(file_of(revision))).ok();
    let stamps = blake3::hash(format!("{:?} {:?}", stamp(stopped.base)?, stamp(stopped.revision)?).as_bytes());
    Some(format!("{}-{}-{:.16}", stopped.base, stopped.revision, stamps.to_hex()))
}

fn compare(stopped: &Stopped, log: &PushLog) -> Option<Vec<Edit>> {
    let base = log.tree(stopped.base).ok()??;
    let changed = log.tree(stopped.revision).ok()??;
    let mut paths: Vec<BString> = base.changes(&changed).into_iter().map(|(path, _)| path).collect();
    paths.retain(|path| path != MEMBERS && MASTER_ONLY.iter().all(|file| path != file));
    let is_directory = |path: &BString| {
        [&base, &changed]
            .into_iter()
            .filter_map(|tree| tree.get(path))
            .all(|object| object.kind == ObjectKind::Dir)
    };

    // Only the paths that count are kept, or the change would seem partial in a tree that has all that matters. A path that no host gets
    // does not count. Nor does a directory, which git does not store, unless the change has only directories.
    let base_delivers = base.delivered(&log.contents);
    let changed_delivers = changed.delivered(&log.contents);
    paths.retain(|path| base_delivers(path) || changed_delivers(path));
    if !paths.iter().all(is_directory) {
        paths.retain(|path| !is_directory(path));
    }

    let edit = |path: &BString| Edit {
        key: key_of(path),
        old: base.get(path).cloned(),
        new: changed.get(path).cloned(),
    };
    Some(paths.iter().map(edit).collect())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::staging::StopCause;
    use crate::testing::Site;

    #[test]
    fn cache_follows_the_trees_and_the_marks() {
        let site = Site::new();
        for text in ["one", "two", "three"] {
            site.write("inputs/cfagent.conf", &format!("# {text}"));
            site.record();
        }
        let log = site.master.push_log().unwrap();
        let marks = [Stopped {
            base: 1,
            revision: 2,
            cause: StopCause::Rollback,
            hosts: BTreeSet::new(),
        }];
        let new_size = || Some(KnownEdits::default().of(&marks[0], &log)?[0].new.as_ref()?.size);
        let cache_files = || Vec::from_iter(fs::read_dir(log.store.dir().join(DIR)).unwrap().flatten());
        let tree_file = |revision| log.store.dir().join(file_of(revision));

        KnownEdits::default().save(&marks, &log).unwrap();
        assert_eq!(new_size(), Some(5));
        fs::write(cache_files()[0].path(), "damaged").unwrap();
        assert_eq!(new_size(), Some(5));

        KnownEdits::default().save(&[], &log).unwrap();
        assert!(cache_files().is_empty());
        KnownEdits::default().save(&marks, &log).unwrap();
        fs::copy(tree_file(3), tree_file(2)).unwrap();
        assert_eq!(new_size(), Some(7));
        fs::remove_file(tree_file(1)).unwrap();
        assert_eq!(new_size(), None);
    }
}

//! Paths that a log has both as a directory and as a link. While the link is there, the path of an object that was changed in the
//! directory leads to another object, which must be neither compared nor restored.
//!
//! For example, a run removes `/srv/app/a` and `/srv/app`, and then makes `/srv/app` a link to `/srv/v2`. The path `/srv/app/a` then
//! names `/srv/v2/a`, which the run has never changed.

use std::collections::{HashMap, HashSet};
use std::ops::Range;

use bstr::{BStr, BString, ByteSlice};

use crate::rules::promise::BytesPath;

/// Finds such paths while a log is read. A *time* here is a position in the log's list of changed objects, which are in the order of
/// their first change.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Retyped {
    links: HashSet<BString>,
    /// For each directory: the time from its creation to its removal.
    directories: HashMap<BString, Range<usize>>,
    /// The result. For each object that was changed in a directory that is a link at another time: the path of that directory.
    parents: HashMap<BString, BString>,
}

impl Retyped {
    pub fn note_link(&mut self, path: &BString) {
        self.links.insert(path.clone());
    }

    pub fn note_new_directory(&mut self, path: &BString, now: usize) {
        // The range starts now, unless the log has seen the directory before. In either case it stays open until a removal is noted.
        self.directories.entry(path.clone()).or_insert(now..now).end = usize::MAX;
    }

    pub fn note_removed_directory(&mut self, path: &BString, now: usize) {
        // A directory that the log has not created has existed from time 0.
        self.directories.entry(path.clone()).or_default().end = now;
    }

    /// Finds the objects that were changed in a directory that is also a link. `paths` are those of all objects of the log, in order.
    pub fn finish<'p>(&mut self, paths: impl Iterator<Item = &'p BString>) {
        let mut directories = std::mem::take(&mut self.directories);
        let links = std::mem::take(&mut self.links);
        directories.retain(|path, _| links.contains(path));
        if directories.is_empty() {
            return;
        }

        for (position, path) in paths.enumerate() {
            let mut above = path.find_iter("/").map(|end| path[..end].as_bstr());
            if let Some(parent) = above.find(|dir| directories.get(*dir).is_some_and(|time| time.contains(&position))) {
                self.parents.insert(path.clone(), parent.into());
            }
        }
    }

    pub fn is_behind_link(&self, path: &BStr) -> bool {
        self.parents
            .get(path)
            .is_some_and(|parent| parent.as_path().is_symlink())
    }
}

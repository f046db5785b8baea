//! Paths that a log has both as a directory and as a link. While the link is there, the path of an object that was changed in the
//! directory leads to another object, which must be neither compared nor restored.

use std::collections::{HashMap, HashSet};
use std::ops::Range;

use bstr::{BStr, BString, ByteSlice};

use crate::rules::promise::BytesPath;

/// Times are counted in changed objects: each has the position of its first change in the log.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Retyped {
    links: HashSet<BString>,
    /// For each directory: the time from its creation to its removal.
    directories: HashMap<BString, Range<usize>>,
    /// By the path of an object: the directory above it that is also a link.
    parents: HashMap<BString, BString>,
}

impl Retyped {
    pub fn note_link(&mut self, path: &BString) {
        self.links.insert(path.clone());
    }

    pub fn note_new_directory(&mut self, path: &BString, now: usize) {
        self.directories.entry(path.clone()).or_insert(now..now).end = usize::MAX;
    }

    pub fn note_removed_directory(&mut self, path: &BString, now: usize) {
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

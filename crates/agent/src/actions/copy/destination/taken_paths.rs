//! The paths for which a more specific directory of `classdirs=true` has already provided a file or directory.

use std::collections::HashMap;
use std::collections::hash_map::Entry;

use bstr::{BStr, BString, ByteSlice};

use dsau_transfer::fsx::split_name;

/// An object has two paths below the destination. Its golden path (`rel`) is the one in the class directory. Its `real` path is
/// where it ends up, after the host's links to directories are followed. The keys here are real paths.
#[derive(Debug, Default)]
pub struct TakenPaths {
    /// For each taken path: whether it is a directory, in which less specific classes may still have files.
    is_dir: HashMap<BString, bool>,
    /// The golden path for each real path, where the two differ.
    aliases: HashMap<BString, BString>,
    /// The last directory that was found not to be covered (see [`TakenPaths::is_covered`]). This saves checks, because the next path is
    /// usually in the same directory.
    uncovered: BString,
}

impl TakenPaths {
    pub fn reserve(&mut self, paths: usize) {
        self.is_dir.reserve(paths);
    }

    /// The golden path of the object that has taken a real path.
    pub fn provider<'a>(&'a self, real: &'a BStr) -> Option<&'a BStr> {
        let golden = self.aliases.get(real).map_or(real, |rel| rel.as_bstr());
        self.is_dir.contains_key(real).then_some(golden)
    }

    /// Keeps less specific directories away from a path, and from all below it, because its source could not be read.
    pub fn block(&mut self, real: &[u8]) {
        self.uncovered.clear();
        self.is_dir.insert(real.into(), false);
    }

    /// Whether a whole class directory could not be read.
    pub fn is_all_blocked(&self) -> bool {
        // The empty path is the top of the destination, and `TakenPaths::block` enters a path as if it were a file.
        self.is_dir.get(BStr::new("")) == Some(&false)
    }

    /// Whether a file or link has taken the place of a directory above a path.
    pub fn is_covered(&self, path: &BStr) -> bool {
        path.find_iter(b"/")
            .map(|end| path[..end].as_bstr())
            .any(|dir| self.is_dir.get(dir) == Some(&false))
    }

    /// Whether the object with the golden path `rel` is to be copied. If so, its path is taken from then on.
    pub fn take(&mut self, rel: &BStr, real: &BStr, is_dir: bool) -> bool {
        // Nothing is copied below a file or link of a more specific class, by either of its two paths.
        let (parent, _) = split_name(real);
        let is_known_uncovered = parent == self.uncovered;
        if !is_known_uncovered && self.is_covered(real) {
            return false;
        }
        if rel != real && self.is_covered(rel) {
            return false;
        }
        self.uncovered.clear();
        self.uncovered.extend_from_slice(parent);

        // A path that is taken can be shared only by two directories.
        match self.is_dir.entry(real.into()) {
            Entry::Occupied(taken_as_dir) => return *taken_as_dir.get() && is_dir,
            Entry::Vacant(free) => free.insert(is_dir),
        };
        if rel != real {
            self.aliases.insert(real.into(), rel.into());
        }
        true
    }
}

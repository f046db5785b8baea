//! The paths for which a more specific directory of `classdirs=true` has already provided a file or directory.

use std::collections::HashMap;

use bstr::{BStr, BString, ByteSlice};

use super::context::Item;
use dsau_transfer::fsx::Kind;

/// The path below the destination, and whether it is a directory.
#[derive(Debug, Default)]
pub(super) struct TakenPaths(HashMap<BString, bool>);

impl TakenPaths {
    pub fn has(&self, rel: &BStr) -> bool {
        self.0.contains_key(rel)
    }

    /// Keeps less specific directories away from a path, and from all below it, because its source could not be read.
    pub fn block(&mut self, rel: &[u8]) {
        self.0.insert(rel.into(), false);
    }

    /// Whether a whole class directory could not be read.
    pub fn is_all_blocked(&self) -> bool {
        self.0.get(BStr::new("")) == Some(&false)
    }

    /// Whether an object is to be copied. If so, its path is taken from then on.
    pub fn take(&mut self, item: &Item) -> bool {
        let (rel, is_dir) = (&item.rel, item.entry.kind == Kind::Dir);
        let mut above = rel.find_iter(b"/").map(|end| rel[..end].as_bstr());
        if above.any(|dir| self.0.get(dir) == Some(&false)) {
            return false;
        }
        match self.0.get(rel) {
            Some(taken_as_dir) => *taken_as_dir && is_dir,
            None => {
                self.0.insert(rel.clone(), is_dir);
                true
            }
        }
    }
}

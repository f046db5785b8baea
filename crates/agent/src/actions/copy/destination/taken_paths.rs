//! The paths for which a more specific directory of `classdirs=true` has already provided a file or directory.

use std::collections::HashMap;

use bstr::{BStr, BString, ByteSlice};

/// By the path below the destination, without the links that are followed.
#[derive(Debug, Default)]
pub struct TakenPaths {
    is_dir: HashMap<BString, bool>,
    /// The golden paths that lead through such a link.
    aliases: HashMap<BString, BString>,
}

impl TakenPaths {
    /// The golden path that provides a path.
    pub fn provider<'a>(&'a self, real: &'a BStr) -> Option<&'a BStr> {
        let golden = self.aliases.get(real).map_or(real, |rel| rel.as_bstr());
        self.is_dir.contains_key(real).then_some(golden)
    }

    /// Keeps less specific directories away from a path, and from all below it, because its source could not be read.
    pub fn block(&mut self, real: &[u8]) {
        self.is_dir.insert(real.into(), false);
    }

    /// Whether a whole class directory could not be read.
    pub fn is_all_blocked(&self) -> bool {
        self.is_dir.get(BStr::new("")) == Some(&false)
    }

    /// Whether a file or link has taken the place of a directory above a path.
    pub fn is_covered(&self, path: &BStr) -> bool {
        let mut above = path.find_iter(b"/").map(|end| path[..end].as_bstr());
        above.any(|dir| self.is_dir.get(dir) == Some(&false))
    }

    /// Whether the object with the golden path `rel` is to be copied. If so, its path is taken from then on.
    pub fn take(&mut self, rel: &BStr, real: &BStr, is_dir: bool) -> bool {
        if self.is_covered(real) || rel != real && self.is_covered(rel) {
            return false;
        }
        if let Some(taken_as_dir) = self.is_dir.get(real) {
            return *taken_as_dir && is_dir;
        }
        self.is_dir.insert(real.into(), is_dir);
        if rel != real {
            self.aliases.insert(real.into(), rel.into());
        }
        true
    }
}

//! The order of the entries in a manifest.

use bstr::{BString, ByteSlice};

use crate::fsx::{Entry, Kind};

/// Checks the order: the root first, then each directory before its entries, which are sorted as bytes. So no path comes
/// twice, and no entry lies in anything but a directory.
#[derive(Default)]
pub(super) struct EntryOrder {
    last: Option<BString>,
    /// The directories that hold the last entry, and the entry itself if it is one.
    dirs: Vec<BString>,
}

impl EntryOrder {
    /// Takes the next entry; false where it must not come here.
    pub fn takes(&mut self, entry: &Entry) -> bool {
        let path = entry.path.as_bstr();
        let fits = match &self.last {
            None => path.is_empty(),
            Some(last) => last.split(|b| *b == b'/').lt(path.split(|b| *b == b'/')),
        };
        let parent = match path.rfind_byte(b'/') {
            Some(at) => path.get(..at).unwrap_or_default(),
            None => b"",
        };
        if self.last.is_some() {
            while self.dirs.last().is_some_and(|dir| dir.as_slice() != parent) {
                self.dirs.pop();
            }
            if self.dirs.is_empty() {
                return false;
            }
        }
        if entry.kind == Kind::Dir {
            self.dirs.push(entry.path.clone());
        }
        self.last = Some(entry.path.clone());
        fits
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn taken(paths: &[&str]) -> bool {
        let mut order = EntryOrder::default();
        paths.iter().all(|path| {
            let kind = if path.is_empty() || path.ends_with('/') {
                Kind::Dir
            } else {
                Kind::Link
            };
            order.takes(&Entry::bare(path.trim_end_matches('/'), kind))
        })
    }

    #[test]
    fn order_of_a_walk_is_accepted() {
        assert!(taken(&["", "a/", "a/x/", "a/x/1", "a/y", "a.b", "b"]));
        assert!(taken(&["", "\u{1}", " ", "a/", "a/ "]));
    }

    #[test]
    fn duplicate_or_misplaced_entry_is_refused() {
        for paths in [
            &["a"][..],
            &["", ""],
            &["", "a", "a"],
            &["", "a", "a/"],
            &["", "a", "a/passwd"],
            &["", "a/", "b", "a/x"],
            &["", "b/", "a"],
            &["", "a/", "a/x", "a/x"],
            &["", "nowhere/x"],
        ] {
            assert!(!taken(paths), "{paths:?}");
        }
    }
}

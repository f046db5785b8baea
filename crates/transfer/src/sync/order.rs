//! The order of the entries in a manifest.

use bstr::ByteSlice;

use crate::fsx::{EntryRef, Kind, manifest_order};

/// Checks the order: the root first, then each directory before its entries, which are sorted as bytes. So no path comes
/// twice, and no entry lies in anything but a directory.
#[derive(Default)]
pub(super) struct EntryOrder {
    last: Option<Vec<u8>>,
    /// The directories that hold the last entry, and the entry itself if it is one, as lengths of prefixes of its path. For the
    /// file `etc/ssh/config` they are 0, 3 and 7: the root, `etc` and `etc/ssh`.
    dirs: Vec<usize>,
}

impl EntryOrder {
    /// Takes the next entry, and returns whether it may follow the previous ones.
    pub fn accepts(&mut self, entry: &EntryRef<'_>) -> bool {
        let path = entry.path.as_bytes();
        let fits = match &self.last {
            None => path.is_empty(),
            Some(last) => {
                // Leave directories until the parent of this entry is the innermost. If it is none of them, the entry is misplaced.
                let parent = &path[..path.rfind_byte(b'/').unwrap_or(0)];
                while self.dirs.last().is_some_and(|end| last.get(..*end) != Some(parent)) {
                    self.dirs.pop();
                }
                !self.dirs.is_empty() && manifest_order(last, path).is_lt()
            }
        };

        if entry.kind == Kind::Dir {
            self.dirs.push(path.len());
        }
        path.clone_into(self.last.get_or_insert_default());
        fits
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::fsx::Entry;

    fn taken(paths: &[&str]) -> bool {
        let mut order = EntryOrder::default();
        paths.iter().all(|path| {
            let kind = if path.is_empty() || path.ends_with('/') {
                Kind::Dir
            } else {
                Kind::Link
            };
            order.accepts(&Entry::bare(path.trim_end_matches('/'), kind).as_ref())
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

//! The difference between two manifests of a tree.

use std::collections::HashSet;
use std::io;

use bstr::{BStr, BString, ByteSlice};

use crate::fsx::{Manifest, manifest_order};

/// The changes that turn one manifest into another.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct Delta {
    pub removed: Vec<BString>,
    /// New and changed entries, in the order of the manifest.
    pub changed: Manifest,
}

impl Delta {
    /// `None` if there are more than `limit` changes.
    pub fn between(old: &Manifest, new: &Manifest, limit: usize) -> Option<Delta> {
        let mut delta = Delta::default();
        let mut old = old.iter().peekable();
        for entry in new.iter() {
            // Both lists are sorted, so old entries before this path are gone. Equality is tested first only because it is faster.
            while let Some(gone) =
                old.next_if(|old| old.path != entry.path && manifest_order(old.path, entry.path).is_lt())
            {
                delta.removed.push(gone.path.into());
            }
            let old_version = old.next_if(|old| old.path == entry.path);
            if old_version != Some(entry) {
                delta.changed.push(entry).ok()?;
            }
            if delta.len() > limit {
                return None;
            }
        }
        delta.removed.extend(old.map(|gone| gone.path.into()));
        (delta.len() <= limit).then_some(delta)
    }

    /// The number of changes.
    pub fn len(&self) -> usize {
        self.removed.len() + self.changed.len()
    }

    /// Makes the new manifest of the old one, in place. The caller must check its order and digest.
    pub fn apply(&self, manifest: &mut Manifest) -> io::Result<()> {
        let outdated: HashSet<&BStr> = self
            .removed
            .iter()
            .map(|path| path.as_bstr())
            .chain(self.changed.iter().map(|entry| entry.path))
            .collect();
        manifest.retain(|entry| !outdated.contains(entry.path));
        manifest.merge(&self.changed)
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;
    use crate::fsx::{Entry, Kind};

    fn manifest() -> impl Strategy<Value = Manifest> {
        proptest::collection::btree_map("[ab.]{1,2}(/[ab]){0,2}", 0..3u64, 0..12).prop_map(|files| {
            let entry = |(path, size): (String, u64)| Entry {
                size,
                ..Entry::bare(&path, Kind::File)
            };
            let mut entries: Vec<Entry> = files.into_iter().map(entry).collect();
            entries.sort_by(|a, b| {
                a.path
                    .split(|byte| *byte == b'/')
                    .cmp(b.path.split(|byte| *byte == b'/'))
            });
            Manifest::of(&entries).unwrap()
        })
    }

    proptest! {
        #[test]
        fn delta_gives_the_new_manifest(mut old in manifest(), new in manifest()) {
            let delta = Delta::between(&old, &new, usize::MAX).unwrap();
            prop_assert!(delta.changed.iter().all(|entry| old.iter().all(|known| known != entry)));
            delta.apply(&mut old).unwrap();
            prop_assert_eq!(old, new);
        }

        #[test]
        fn delta_keeps_its_limit(old in manifest(), new in manifest(), limit in 0..20usize) {
            let delta = Delta::between(&old, &new, usize::MAX).filter(|delta| delta.len() <= limit);
            prop_assert_eq!(Delta::between(&old, &new, limit), delta);
        }
    }
}

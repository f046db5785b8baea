//! The difference between two manifests of a tree.

use std::cmp::Ordering;
use std::collections::HashSet;

use bstr::BString;

use crate::fsx::Entry;

/// The order of the paths in a manifest: by components, each as bytes.
pub fn manifest_order(one: &[u8], other: &[u8]) -> Ordering {
    let rank = |byte: &u8| if *byte == b'/' { 0 } else { u16::from(*byte) + 1 };
    one.iter().map(rank).cmp(other.iter().map(rank))
}

/// What makes one manifest of another.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct Delta {
    pub removed: Vec<BString>,
    /// New and changed entries, in the order of the manifest.
    pub changed: Vec<Entry>,
}

impl Delta {
    pub fn between(old: &[Entry], new: &[Entry]) -> Delta {
        let (mut delta, mut old) = (Delta::default(), old.iter().peekable());
        for entry in new {
            while let Some(gone) = old.next_if(|old| manifest_order(&old.path, &entry.path).is_lt()) {
                delta.removed.push(gone.path.clone());
            }
            if old.next_if(|old| old.path == entry.path) != Some(entry) {
                delta.changed.push(entry.clone());
            }
        }
        delta.removed.extend(old.map(|gone| gone.path.clone()));
        delta
    }

    /// The new manifest. The caller must check its order and digest.
    pub fn apply(self, old: Vec<Entry>) -> Vec<Entry> {
        let removed: HashSet<BString> = self.removed.into_iter().collect();
        let (mut new, mut changed) = (Vec::with_capacity(old.len()), self.changed.into_iter().peekable());
        for entry in old.into_iter().filter(|entry| !removed.contains(&entry.path)) {
            while let Some(added) = changed.next_if(|added| manifest_order(&added.path, &entry.path).is_lt()) {
                new.push(added);
            }
            new.push(changed.next_if(|other| other.path == entry.path).unwrap_or(entry));
        }
        new.extend(changed);
        new
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;
    use crate::fsx::Kind;

    fn manifest() -> impl Strategy<Value = Vec<Entry>> {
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
            entries
        })
    }

    proptest! {
        #[test]
        fn delta_gives_the_new_manifest(old in manifest(), new in manifest()) {
            let delta = Delta::between(&old, &new);
            prop_assert!(delta.changed.iter().all(|entry| !old.contains(entry)));
            prop_assert_eq!(delta.apply(old), new);
        }
    }
}

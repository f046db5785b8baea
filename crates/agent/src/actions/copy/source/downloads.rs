//! A download counts as one object. Directories of two classes are merged, but two releases must not be.

use std::collections::HashSet;

use bstr::{BStr, BString, ByteSlice};

use dsau_transfer::fsx::{EntryRef, Manifest};

/// The path of the download that has an entry, below the root of the manifest.
fn top_of<'a>(entry: &EntryRef<'a>) -> Option<&'a BStr> {
    let depth = usize::try_from(entry.download_depth()?).ok()?;
    Some(
        entry
            .path
            .rsplitn_str(depth.saturating_add(1), "/")
            .nth(depth)?
            .as_bstr(),
    )
}

/// Gets the manifests of class directories, the most specific one first. Drops the members of each download whose path a more specific
/// download has, and returns their paths.
pub fn drop_replaced<'a>(manifests: impl Iterator<Item = &'a mut Manifest>) -> HashSet<BString> {
    let (mut tops, mut dropped) = (HashSet::<BString>::new(), HashSet::new());
    for entries in manifests {
        let own = entries.iter().filter(|entry| entry.download_depth() == Some(0));
        let own = Vec::from_iter(own.map(|entry| entry.path.to_owned()));
        if own.iter().any(|top| tops.contains(top)) {
            entries.retain(|entry| {
                let is_replaced = top_of(&entry).is_some_and(|top| top != entry.path && tops.contains(top));
                if is_replaced {
                    dropped.insert(entry.path.to_owned());
                }
                !is_replaced
            });
        }
        tops.extend(own);
    }
    dropped
}

//! The members of downloads among the class directories of a rule. Directories are merged, but two releases must not be. And the sample
//! configuration in a release must not replace a golden file.

use std::collections::HashSet;

use bstr::{BStr, BString, ByteSlice};

use super::tree::Listing;
use dsau_policy::download::installed_name;
use dsau_transfer::fsx::{EntryRef, Kind, SourceError};

/// The path of the download of which an entry is a member.
fn top_of<'a>(entry: &EntryRef<'a>) -> Option<&'a BStr> {
    let depth = usize::try_from(entry.download_depth()?).ok()?;
    let end = entry.path.rfind_iter("/").nth(depth.checked_sub(1)?)?;
    Some(&entry.path[..end])
}

fn tops_in(listing: &Listing) -> impl Iterator<Item = BString> {
    let tops = listing.entries.iter().filter(|entry| entry.download_depth() == Some(0));
    tops.map(|entry| entry.path.into())
}

/// The paths of all downloads.
pub(super) fn tops(listings: &[Result<Listing, SourceError>]) -> Vec<BString> {
    listings.iter().flatten().flat_map(tops_in).collect()
}

fn is_within(path: &BStr, tops: &HashSet<BString>) -> bool {
    path.find_iter("/")
        .chain([path.len()])
        .any(|end| tops.contains(&path[..end]))
}

/// Drops the members whose place a golden file or link of any class has, even one that cannot be read.
pub(super) fn drop_overridden(listings: &mut [Result<Listing, SourceError>], tops: &[BString]) {
    if tops.is_empty() {
        return;
    }
    let mut golden = HashSet::<BString>::new();
    for listing in listings.iter().flatten() {
        let files = listing
            .entries
            .iter()
            .filter(|entry| entry.kind != Kind::Dir && top_of(entry).is_none());
        let unread = listing.unread.iter().map(|path| installed_name(path).as_bstr());
        let is_inside = |path: &&BStr| {
            tops.iter()
                .any(|top| matches!(path.strip_prefix(top.as_slice()), Some([b'/', ..])))
        };
        golden.extend(
            files
                .map(|entry| entry.path)
                .chain(unread)
                .filter(is_inside)
                .map(BString::from),
        );
    }
    for listing in listings.iter_mut().flatten().filter(|_| !golden.is_empty()) {
        listing
            .entries
            .retain(|entry| top_of(&entry).is_none() || !is_within(entry.path, &golden));
    }
}

/// The most specific listing comes first. Drops the members of each download whose path a more specific download has, and returns their
/// paths.
pub(super) fn drop_replaced(listings: &mut [Result<Listing, SourceError>]) -> HashSet<BString> {
    let (mut tops, mut dropped) = (HashSet::<BString>::new(), HashSet::new());
    for listing in listings.iter_mut().flatten() {
        let own = Vec::from_iter(tops_in(listing));
        if own.iter().any(|top| tops.contains(top)) {
            listing.entries.retain(|entry| {
                let is_replaced = top_of(&entry).is_some_and(|top| tops.contains(top));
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

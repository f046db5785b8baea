//! The members of downloads among the class directories of a rule. Directories are merged, but two releases must not be. And the sample
//! configuration in a release must not replace a golden file.

use std::collections::{HashMap, HashSet};

use bstr::{BStr, BString, ByteSlice};

use super::tree::Listing;
use dsau_policy::download::installed_name;
use dsau_transfer::fsx::{EntryRef, Kind, Manifest, SourceError};

/// The path of the download of which an entry is a member.
fn top_of<'a>(entry: &EntryRef<'a>) -> Option<&'a BStr> {
    let depth = usize::try_from(entry.download_depth()?).ok()?;
    let end = entry.path.rfind_iter("/").nth(depth.checked_sub(1)?)?;
    Some(&entry.path[..end])
}

fn tops_in(listing: &Listing) -> impl Iterator<Item = BString> {
    listing
        .entries
        .iter()
        .filter(|entry| entry.download_depth() == Some(0))
        .map(|entry| entry.path.into())
}

/// The paths of all downloads.
pub(super) fn tops(listings: &[Result<Listing, SourceError>]) -> Vec<BString> {
    listings.iter().flatten().flat_map(tops_in).collect()
}

/// What the site itself has in downloads, in any class.
#[derive(Default)]
struct OwnObjects {
    /// Files, links, other downloads, and what cannot be read.
    whole: HashSet<BString>,
    /// With mode, owner and group.
    directories: HashMap<BString, [u32; 3]>,
}

impl OwnObjects {
    fn of(listings: &[Result<Listing, SourceError>], tops: &[BString]) -> OwnObjects {
        let is_inside = |path: &[u8]| {
            tops.iter()
                .any(|top| matches!(path.strip_prefix(top.as_slice()), Some([] | [b'/', ..])))
        };
        let mut own = OwnObjects::default();
        for listing in listings.iter().flatten() {
            own.whole
                .extend(listing.unread.iter().map(|path| installed_name(path).into()));
            for entry in listing
                .entries
                .iter()
                .filter(|entry| entry.download_depth() <= Some(0) && is_inside(entry.path))
            {
                if entry.kind != Kind::Dir || entry.download_depth().is_some() {
                    own.whole.insert(entry.path.into());
                }
                if entry.kind == Kind::Dir && !is_unpacked_directory(&entry) {
                    own.directories
                        .entry(entry.path.into())
                        .or_insert([entry.mode, entry.uid, entry.gid]);
                }
            }
        }
        own
    }

    fn overrides(&self, entry: &EntryRef<'_>) -> bool {
        let Some(top) = top_of(entry) else { return false };
        let ends = [entry.path.len()].into_iter().chain(entry.path.rfind_iter("/"));
        ends.take_while(|end| *end > top.len())
            .any(|end| self.whole.contains(&entry.path[..end]))
            || entry.kind != Kind::Dir && self.directories.contains_key(entry.path)
    }
}

/// The top of a download has another mode if its own class has given it one.
fn is_unpacked_directory(entry: &EntryRef<'_>) -> bool {
    entry.kind == Kind::Dir && entry.download_depth().is_some() && entry.mode == 0o755
}

/// Lets the objects of the site win over members, and returns the paths of those. Within one class, the master has done so.
pub(super) fn drop_overridden(listings: &mut [Result<Listing, SourceError>], tops: &[BString]) -> HashSet<BString> {
    let mut dropped = HashSet::new();
    if tops.is_empty() {
        return dropped;
    }

    let own = OwnObjects::of(listings, tops);
    for Listing { entries, .. } in listings.iter_mut().flatten() {
        drop_where(entries, &mut dropped, |entry| own.overrides(entry));
        for number in 0..entries.len() {
            let entry = entries.at(number);
            if is_unpacked_directory(&entry)
                && let Some([mode, uid, gid]) = own.directories.get(entry.path)
            {
                entries.set_perms(number, *mode, *uid, *gid);
            }
        }
    }
    dropped
}

fn drop_where(entries: &mut Manifest, dropped: &mut HashSet<BString>, loses: impl Fn(&EntryRef<'_>) -> bool) {
    entries.retain(|entry| {
        let has_lost = loses(&entry);
        if has_lost {
            dropped.insert(entry.path.into());
        }
        !has_lost
    });
}

/// The most specific listing comes first. Drops the members of each download whose path a more specific download has, and returns their
/// paths.
pub(super) fn drop_replaced(listings: &mut [Result<Listing, SourceError>]) -> HashSet<BString> {
    let mut tops = HashSet::<BString>::new();
    let mut dropped = HashSet::new();
    for listing in listings.iter_mut().flatten() {
        let own = Vec::from_iter(tops_in(listing));
        if own.iter().any(|top| tops.contains(top)) {
            drop_where(&mut listing.entries, &mut dropped, |entry| {
                top_of(entry).is_some_and(|top| tops.contains(top))
            });
        }
        tops.extend(own);
    }
    dropped
}

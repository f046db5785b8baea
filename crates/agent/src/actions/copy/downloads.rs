//! Settles conflicts between downloads and other objects in the class directories of a rule. A download is an archive or a commit
//! that the master has unpacked. Its top is the directory that it became, and its members are the objects below that.
//!
//! Ordinary directories of several classes are merged, but two downloads at one path must not be. And a member, such as the sample
//! configuration of a release, must not replace a golden file of the site.

use std::collections::{HashMap, HashSet};

use bstr::{BStr, BString, ByteSlice};

use super::listing::Listing;
use dsau_policy::download::installed_name;
use dsau_transfer::fsx::{EntryRef, Kind, Manifest, SourceError};

/// The path of the download of which an entry is a member. The depth of a member is its number of components below the top, so that many
/// are cut off: `opt/shop/bin/run` at depth 2 gives `opt/shop`. `None` for the top itself, at depth 0.
pub(super) fn top_of<'a>(entry: &EntryRef<'a>) -> Option<&'a BStr> {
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

/// The site's own objects at paths inside downloads, from all classes.
#[derive(Default)]
struct SiteObjects {
    /// The objects that replace a member with all below it: files, links, other downloads, and what cannot be read.
    whole: HashSet<BString>,
    /// The directories, each with its mode, owner and group.
    directories: HashMap<BString, [u32; 3]>,
}

impl SiteObjects {
    fn of(listings: &[Result<Listing, SourceError>], tops: &[BString]) -> SiteObjects {
        let is_inside = |path: &[u8]| {
            tops.iter()
                .any(|top| matches!(path.strip_prefix(top.as_slice()), Some([] | [b'/', ..])))
        };
        let mut site = SiteObjects::default();
        for listing in listings.iter().flatten() {
            site.whole
                .extend(listing.unread.iter().map(|path| installed_name(path).into()));
            for entry in listing.entries.iter() {
                let is_member = entry.download_depth() > Some(0);
                if is_member || !is_inside(entry.path) {
                    continue;
                }
                if entry.kind != Kind::Dir || entry.download_depth().is_some() {
                    site.whole.insert(entry.path.into());
                }
                if entry.kind == Kind::Dir && !is_unpacked_directory(&entry) {
                    site.directories
                        .entry(entry.path.into())
                        .or_insert([entry.mode, entry.uid, entry.gid]);
                }
            }
        }
        site
    }

    /// Whether an entry is a member that must give way to an object of the site. It must if the site replaces it or a directory above it
    /// as a whole, or if the site has a directory where the download has none.
    fn overrides(&self, entry: &EntryRef<'_>) -> bool {
        let Some(top) = top_of(entry) else { return false };
        // The path of the member and those of its parents, as far as they are below the top.
        let is_replaced = std::iter::once(entry.path.len())
            .chain(entry.path.rfind_iter("/"))
            .take_while(|end| *end > top.len())
            .any(|end| self.whole.contains(&entry.path[..end]));
        is_replaced || (entry.kind != Kind::Dir && self.directories.contains_key(entry.path))
    }
}

/// Whether an entry is a directory of a download that still has the default mode from unpacking. A directory of the site at the same
/// path then gives it its mode and owner. The top of a download may have got another mode from its own class already.
fn is_unpacked_directory(entry: &EntryRef<'_>) -> bool {
    entry.kind == Kind::Dir && entry.download_depth().is_some() && entry.mode == 0o755
}

/// Drops the members that give way to objects of the site, and returns their paths. Within one class, the master has done so already.
pub(super) fn drop_overridden(listings: &mut [Result<Listing, SourceError>], tops: &[BString]) -> HashSet<BString> {
    let mut dropped = HashSet::new();
    if tops.is_empty() {
        return dropped;
    }

    let site = SiteObjects::of(listings, tops);
    for Listing { entries, .. } in listings.iter_mut().flatten() {
        drop_where(entries, &mut dropped, |entry| site.overrides(entry));
        for number in 0..entries.len() {
            let entry = entries.at(number);
            if is_unpacked_directory(&entry)
                && let Some([mode, uid, gid]) = site.directories.get(entry.path)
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

/// If several classes have a download at the same path, only that of the most specific class is installed. Drops the members of the
/// other downloads, and returns their paths. The most specific listing must come first.
pub(super) fn drop_replaced(listings: &mut [Result<Listing, SourceError>]) -> HashSet<BString> {
    let mut tops = HashSet::<BString>::new();
    let mut dropped = HashSet::new();
    for listing in listings.iter_mut().flatten() {
        let new_tops: Vec<_> = tops_in(listing).collect();
        if new_tops.iter().any(|top| tops.contains(top)) {
            drop_where(&mut listing.entries, &mut dropped, |entry| {
                top_of(entry).is_some_and(|top| tops.contains(top))
            });
        }
        tops.extend(new_tops);
    }
    dropped
}

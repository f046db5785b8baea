//! The members that are not installed again although they are missing:
//!
//! * One that a rule of `tidy:` has removed, while that rule and the member stay the same. Otherwise each run would install it, drain its
//!   service, and remove it.
//! * One at a path that a built release has moved to the shared directory, after a rollback to the plain download.

use std::collections::HashSet;
use std::os::unix::ffi::OsStrExt;
use std::path::Path;

use bstr::{BString, ByteSlice};

use super::below;
use crate::actions::copy::listing::Listing;
use crate::records::members::{MemberRecords, digest_of_rule};
use crate::records::releases::{ReleaseRecords, path_of};
use crate::records::short_digest;
use crate::{BytesPath, Run};
use dsau_policy::Section;
use dsau_policy::release::{SHARED_SUFFIX, with_suffix};
use dsau_transfer::fsx::{EntryRef, Kind, SourceError};
use dsau_transfer::state::key_of;

pub fn drop_members(run: &Run<'_>, listings: &mut [Result<Listing, SourceError>], to: &Path) {
    drop_tidied(run, listings, to);

    let shared = shared_paths(run, to);
    if !shared.is_empty() {
        let is_shared = |entry: &EntryRef<'_>| shared.iter().any(|path| below(path, entry.path).is_some());
        for listing in listings.iter_mut().flatten() {
            listing
                .entries
                .retain(|entry| entry.download_depth().is_none() || !is_shared(&entry));
        }
    }
}

fn drop_tidied(run: &Run<'_>, listings: &mut [Result<Listing, SourceError>], to: &Path) {
    let rules: HashSet<_> = run
        .query
        .rules(Section::Tidy)
        .iter()
        .map(|rule| digest_of_rule(rule))
        .collect();
    if rules.is_empty() {
        return;
    }
    let mut tidied = MemberRecords::read(&run.query.paths.state()).tidied;
    tidied.retain(|_, member| rules.contains(&member.rule));
    if tidied.is_empty() {
        return;
    }

    let stays_away = |entry: &EntryRef<'_>| {
        let path = to.join(entry.path.as_path());
        let digest = match entry.kind {
            Kind::Link => Some(*blake3::hash(entry.target).as_bytes()),
            _ => entry.digest,
        };
        let member = tidied.get(&key_of(path.as_os_str().as_bytes()));
        member.is_some_and(|member| member.digest == digest.as_ref().map(short_digest))
            && !matches!(run.effects.files.node(&path), Ok(Some(_)))
    };
    for listing in listings.iter_mut().flatten() {
        let mut dropped = HashSet::<BString>::new();
        for entry in listing.entries.iter() {
            if entry.download_depth().is_some() && stays_away(&entry) {
                dropped.insert(entry.path.into());
            } else if !dropped.is_empty() {
                // What is installed needs its directories.
                for end in entry.path.find_iter("/") {
                    dropped.remove(entry.path[..end].as_bstr());
                }
            }
        }
        listing.entries.retain(|entry| !dropped.contains(entry.path));
    }
}

/// The paths below `to` that are links into a shared directory.
fn shared_paths(run: &Run<'_>, to: &Path) -> Vec<BString> {
    let mut paths = Vec::new();
    for (link, application) in ReleaseRecords::read(&run.query.paths.state()).by_link() {
        for rel in &application.shared {
            let path = link.join(path_of(rel));
            let target = with_suffix(&link, SHARED_SUFFIX).join(path_of(rel));
            if path.read_link().is_ok_and(|found| found == target)
                && let Ok(rel) = path.strip_prefix(to)
            {
                paths.push(rel.as_os_str().as_bytes().into());
            }
        }
    }
    paths
}

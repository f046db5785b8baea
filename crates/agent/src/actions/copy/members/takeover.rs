//! A download *takes over* a directory that the host had before. The files there that the release lacks stay, since they may be data. They
//! may also be the code of an earlier release, so they are named.

use std::collections::HashSet;
use std::io;
use std::path::{Path, PathBuf};

use bstr::{BStr, BString, ByteSlice};

use super::below;
use crate::actions::copy::listing::Listing;
use crate::records::leftovers::Subject;
use crate::{BytesPath, Level, Run};
use dsau_base::text::counted;
use dsau_transfer::fsx::{Dir, Kind, SourceError, is_work_file};

/// The most paths of one download that are listed as leftovers.
const MAX_NAMED: usize = 20;

/// To be called before the copy. `tops` are the paths of the downloads below `to`.
pub fn name_extras(
    run: &mut Run<'_>,
    listings: &[Result<Listing, SourceError>],
    tops: &[BString],
    to: &Path,
) -> io::Result<()> {
    for top in tops {
        let path = to.join(top.as_path());
        let Ok(dir) = Dir::open(&path) else { continue };
        let entries = || listings.iter().flatten().flat_map(|listing| listing.entries.iter());

        // Usually the ledger has the first member, and need not be searched for others.
        let is_member = |path: &BStr| below(top, path).is_some_and(|rest| !rest.is_empty());
        let Some(first) = entries().find(|entry| entry.download_depth().is_some() && is_member(entry.path)) else {
            continue;
        };
        let ledger = &run.effects.ledger;
        if ledger.has(&to.join(first.path.as_path()), |entry| entry.is_member)?
            || !ledger
                .select(|other, entry| entry.is_member && other.starts_with(&path))?
                .is_empty()
        {
            continue;
        }

        let mut known = Known::default();
        for entry in entries() {
            let Some(rel) = below(top, entry.path) else { continue };
            known.all.insert(rel);
            if entry.kind == Kind::Dir && !entry.is_initial() {
                known.entered.insert(rel);
            }
        }
        let mut extras = Vec::new();
        known.find_extras(&dir, "".into(), &mut extras)?;
        let mut extras: Vec<PathBuf> = extras.iter().map(|rel| path.join(rel.as_path())).collect();
        // A rule has copied these, and looks after them.
        extras.retain(|extra| !matches!(ledger.get(extra), Ok(Some(_))));
        report(run, &path, &extras);
    }
    Ok(())
}

/// The paths of a download, below its top.
#[derive(Default)]
pub struct Known<'k> {
    pub all: HashSet<&'k BStr>,
    /// The directories whose content the download decides.
    pub entered: HashSet<&'k BStr>,
}

impl Known<'_> {
    /// Adds the topmost objects in a directory that the download lacks.
    pub fn find_extras(&self, dir: &Dir, rel: &BStr, extras: &mut Vec<BString>) -> io::Result<()> {
        for name in dir.names()?.into_iter().filter(|name| !is_work_file(name)) {
            let path = if rel.is_empty() {
                name.clone()
            } else {
                bstr::join("/", [rel, name.as_bstr()]).into()
            };
            if !self.all.contains(path.as_bstr()) {
                extras.push(path);
            } else if self.entered.contains(path.as_bstr())
                && let Ok(inner) = dir.dir(name.as_bstr())
            {
                self.find_extras(&inner, path.as_bstr(), extras)?;
            }
        }
        Ok(())
    }
}

fn report(run: &mut Run<'_>, top: &Path, extras: &[PathBuf]) {
    if extras.is_empty() {
        return;
    }
    let mut why = format!("the download {} lacks it", top.display());
    if extras.len() > MAX_NAMED {
        why += &format!(
            ", and {} that are not listed",
            counted(extras.len() - MAX_NAMED, "other path")
        );
    }
    for extra in extras.iter().take(MAX_NAMED) {
        run.effects.ledger.progress().leave(Subject::file(extra), &why);
    }
    for extra in extras.iter().skip(MAX_NAMED) {
        run.effects.report.say(
            Level::Inform,
            format_args!("{} stays, although its download lacks it", extra.display()),
        );
    }
}

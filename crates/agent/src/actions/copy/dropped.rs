//! The difference between the ledger and what the class directories of a rule provide now. A file that a later revision lacks is
//! removed here. One of a class that the host has left is noted for `actions/former`.

use std::collections::HashMap;
use std::io;
use std::os::unix::ffi::OsStrExt;
use std::path::Path;

use bstr::{BStr, BString, ByteSlice, ByteVec};

use crate::changes::{At, Operation, Owner};
use crate::reporting::notice::Notice;
use crate::run::FileChange;
use super::destination::OpenDirs;
use super::host_links::HostLinks;
use super::options::CopyOptions;
use super::provider::Provider;
use super::removal::{Removal, Remover, report_failure};
use super::taken_paths::TakenPaths;
use crate::records::ledger::Copied;
use crate::{BytesPath, Job, Run};
use dsau_policy::canonify;
use dsau_policy::data::TEMPLATE_SUFFIX;
use dsau_transfer::fsx::{Dir, Select, Source, SourceError};

#[derive(Clone, Copy, PartialEq)]
enum AtSource {
    Present,
    Missing,
    /// For a class directory: the master knows that the host does not have the class.
    Refused,
}

fn look_up(source: &mut dyn Source, path: &Path) -> Result<AtSource, SourceError> {
    match source.manifest(path, &Select::default()) {
        Err(SourceError::Missing) => Ok(AtSource::Missing),
        Err(SourceError::Refused(_)) => Ok(AtSource::Refused),
        Err(error @ SourceError::Unreachable(_)) => Err(error),
        _ => Ok(AtSource::Present),
    }
}

/// Whether the source has neither this path nor a template for it. One that the server refuses to list may exist.
fn is_missing(source: &mut dyn Source, path: &Path) -> Result<bool, SourceError> {
    let template = BString::from([path.as_os_str().as_bytes(), TEMPLATE_SUFFIX].concat());
    Ok(look_up(source, path)? == AtSource::Missing && look_up(source, template.as_path())? == AtSource::Missing)
}

/// Only for a listing without errors.
pub(super) fn remove(
    run: &mut Run<'_>,
    (job, options, provider): (&Job, &CopyOptions, &Provider),
    source: &mut dyn Source,
    (taken, links): (&TakenPaths, &mut HostLinks),
) -> Result<(), SourceError> {
    let Some(revision) = provider
        .revision
        .as_ref()
        .filter(|_| !provider.is_current && !options.warn)
    else {
        return Ok(());
    };
    let (ledger, top) = (run.effects.ledger.clone(), job.other.as_path());
    let rel_of = |path: &Path| BString::from(path.strip_prefix(top).unwrap_or(path).as_os_str().as_bytes());
    let unlisted = ledger.select(|path, entry| {
        entry.provider == provider.name && {
            let rel = rel_of(path);
            taken.provider(&links.resolve(rel.as_bstr())) != Some(rel.as_bstr()) && options.has_turn(top, &rel)
        }
    })?;
    let (mut is_settled, mut remover, mut directories) = (true, Remover::default(), HashMap::new());
    for (path, entry) in unlisted {
        let rel = rel_of(&path);
        links.inspect_above(rel.as_bstr())?;
        // It has moved, as from `lib` to `usr/lib`, and is still the same object here.
        if let Some(golden) = taken.provider(&links.resolve(rel.as_bstr())) {
            let (new_path, created) = (top.join(golden.as_path()), entry.created);
            let mut moved = ledger.get(&new_path)?.unwrap_or(entry);
            moved.note(created, None);
            ledger.set(&path, None)?;
            ledger.set(&new_path, Some(moved))?;
            continue;
        }
        let is_covered = taken.is_covered(rel.as_bstr());
        let class = BString::from(Vec::unescape_bytes(&entry.from));
        let directory = job.path().join(class.as_path());
        if !is_covered
            && class != "all"
            && !run.query.has(canonify(&class))
            && !links.is_behind_other_link(rel.as_bstr())
        {
            let found = match directories.get(&class) {
                Some(found) => *found,
                None => look_up(source, &directory)?,
            };
            directories.insert(class, found);
            // A class that the master cannot decide, such as one of time, may hold again.
            if found == AtSource::Refused || found == AtSource::Missing && run.query.site_rules().removes_former {
                ledger.observed.borrow_mut().unwanted.insert(path);
                continue;
            }
        }
        // The rule may exclude it now.
        if !is_covered && !is_missing(source, &directory.join(rel.as_path()))? {
            continue;
        }
        match remove_one(run, job, &mut remover, (rel.as_bstr(), links), &entry) {
            Ok(Removal::Pending) => is_settled = false,
            Ok(_) if is_covered => {}
            // It stays known that dsau has created it.
            Ok(Removal::Managed) => _ = ledger.set(&path, Some(entry.without_provider()))?,
            Ok(Removal::Gone | Removal::Kept(_)) => _ = ledger.set(&path, None)?,
            Err(error) => {
                is_settled = false;
                report_failure(run, job, &path, &error);
            }
        }
    }
    if !options.only_prerequisites {
        ledger.progress().of(revision).set_settled(&provider.name, is_settled);
    }
    Ok(())
}

fn remove_one(
    run: &mut Run<'_>,
    job: &Job,
    remover: &mut Remover,
    (rel, links): (&BStr, &HostLinks),
    entry: &Copied,
) -> io::Result<Removal> {
    let path = job.other.as_path().join(rel.as_path());
    if links.is_behind_other_link(rel) || run.effects.dry && !matches!(run.effects.files.node(&path), Ok(Some(_))) {
        return Ok(Removal::Gone);
    }
    let top = Dir::open(job.other.as_path()).map(|top| OpenDirs::following(top, links.followed()));
    let (dir, name) = match top.and_then(|top| top.parent_of(rel)) {
        Err(error) if matches!(error.kind(), io::ErrorKind::NotFound | io::ErrorKind::NotADirectory) => {
            return Ok(Removal::Gone);
        }
        other => other?,
    };
    remover.drop_file(run, job, At { dir: &dir, name, path: &path }, entry, "is no longer on the master")
}

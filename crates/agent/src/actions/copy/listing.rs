//! The first step of a copy: what its source has.

use std::path::{Path, PathBuf};

use bstr::{BStr, BString, ByteSlice};

use super::destination::{EarlyTop, PrefetchedMetadata};
use super::options::CopyOptions;
use super::source::items::join;
use crate::sources::is_local;
use crate::{Job, Outcome, Run};
use dsau_transfer::fsx::{Dir, Manifest, Select, Source, SourceError};

pub(super) struct Listing {
    pub entries: Manifest,
    /// The paths that could not be read, which has failed the rule.
    pub unread: Vec<BString>,
    pub select: Select,
    pub read_ahead: ReadAhead,
}

/// What was read of the destination while the copy waited for the manifest. It only saves time, and is empty by default.
#[derive(Default)]
pub(super) struct ReadAhead {
    pub top: Option<EarlyTop>,
    pub metadata: PrefetchedMetadata,
    /// The number of repairs that the run had made by then.
    repairs: u64,
}

impl ReadAhead {
    /// Any repair since, as by the layer before, may have changed the destination.
    pub fn unless_stale(self, run: &Run<'_>) -> ReadAhead {
        if self.repairs == run.effects.activity.repairs {
            self
        } else {
            ReadAhead::default()
        }
    }
}

impl Listing {
    /// A part of an earlier listing.
    pub fn of(entries: Manifest, options: &CopyOptions) -> Listing {
        Listing {
            entries,
            unread: Vec::new(),
            select: options.select.clone(),
            read_ahead: ReadAhead::default(),
        }
    }
}

/// Gets the manifest of the source. While it waits, it opens the destination and reads the metadata there.
pub(super) fn list(
    run: &mut Run<'_>,
    job: &Job,
    options: &CopyOptions,
    source: &mut dyn Source,
    (from, to): (&Path, &Path),
) -> Result<Listing, SourceError> {
    let to: PathBuf = to.components().collect();
    let mut read_ahead = ReadAhead::default();
    let mut select = options.select.clone();
    // Files of a revision, and files that a service has reverted, are compared by content whatever the rule says, so they need digests.
    select.digest |= source.revision().is_some() || run.effects.state.services.has_reverted_below(&to);

    let mut entries = source.manifest_while(from, &select, &mut |entries| {
        // Nothing is read ahead if a dry run has planned changes, which the disk does not show, or in the early pass, which needs only a
        // few paths.
        if run.effects.files.is_empty() && !options.only_prerequisites {
            let top = EarlyTop::open(&to);
            read_ahead = ReadAhead {
                metadata: top.as_ref().map_or_default(|top| top.prefetch(entries)),
                top,
                repairs: run.effects.activity.repairs,
            };
        }
    })?;
    if let Some(inside) = path_inside(&*source, from, &to, read_ahead.top.as_ref().map(|top| &top.dir)) {
        let is_destination = |path: &BStr| {
            path.strip_prefix(inside.as_slice())
                .is_some_and(|rest| matches!(rest, [] | [b'/', ..]))
        };
        entries.retain(|entry| !is_destination(entry.path));
        run.effects.report.verbose(format_args!(
            "{} is inside the source and is excluded from the copy",
            to.display()
        ));
    }

    let mut unread = source.unread().to_vec();
    entries.retain(|entry| options.has_turn(&to, entry.path));
    unread.retain(|(path, _)| options.has_turn(&to, path));
    report_unread(run, job, &unread, from);
    Ok(Listing {
        entries,
        unread: unread.into_iter().map(|(path, _)| path).collect(),
        select,
        read_ahead,
    })
}

/// Fails the rule for each path below `from` that the source could not read.
pub(super) fn report_unread(run: &mut Run<'_>, job: &Job, unread: &[(BString, String)], from: &Path) {
    for (path, why) in unread {
        let path = join(from, path.as_bstr());
        run.effects
            .report
            .error(format_args!("Cannot read {}: {why}", path.display()));
        run.record(job, Outcome::Failed);
    }
}

/// The path of the destination below the source, if it lies inside it. It must be excluded, or each copy would contain the one before.
/// `open` is the directory of the destination, if that exists.
fn path_inside(source: &dyn Source, from: &Path, to: &Path, open: Option<&Dir>) -> Option<BString> {
    if !is_local(source.name().into()) {
        return None;
    }
    let from = std::fs::canonicalize(from).ok()?;
    let to = match open {
        Some(dir) => std::fs::read_link(dir.proc_path()).ok()?,
        // Resolve the longest part of the path that exists, and append the rest.
        None => to.ancestors().find_map(|above| {
            let rest = to.strip_prefix(above).ok()?;
            Some(std::fs::canonicalize(above).ok()?.join(rest))
        })?,
    };
    let inside: PathBuf = to.strip_prefix(&from).ok()?.components().collect();
    // An empty path means that the destination is the source itself, and not inside it.
    (!inside.as_os_str().is_empty()).then(|| inside.into_os_string().into_encoded_bytes().into())
}

//! `addmounts`: mount points and lines in the file system table for the file systems that the policy wants.

use std::io;
use std::path::Path;

use bstr::{BString, ByteSlice};

use super::fstab_file::{self, FstabFile};
use super::model::{self, WantedMount};
use super::report_change;
use super::time_limit;
use crate::{Action, BadAttr, Job, Outcome, Query, Run, Work};
use dsau_base::sys::mount_table::Mounts;
use dsau_policy::{Rule, Section};
use dsau_transfer::fsx::{Place, make_dir};

pub static ADDMOUNTS: Action = Action {
    name: "addmounts",
    section: Section::MiscMounts,
    more_sections: &[Section::Mountables],
    operator: "mount",
    expand,
    work: Work::Each(work),
    is_reversible: true,
    ..Action::DEFAULT
};

fn expand(query: &Query<'_>, rule: &Rule) -> Vec<(BString, BString)> {
    vec![model::sides(query, rule)]
}

fn work(run: &mut Run<'_>, job: &Job) {
    let done = match model::want(&run.query, job) {
        Ok(Some(want)) => add_mount(run, &want),
        Ok(None) => {
            run.effects
                .report
                .verbose(format_args!("{} does not apply to this machine", job.object));
            return run.effects.left(job);
        }
        Err(why) => Err(why),
    };
    match done {
        Ok(outcome) => run.record(job, outcome),
        Err(why) => {
            run.effects.bad_attr(job, &BadAttr(why));
            run.record(job, Outcome::Failed);
        }
    }
}

/// Makes the mount point first, so that no line lacks one.
fn add_mount(run: &mut Run<'_>, want: &WantedMount) -> Result<Outcome, String> {
    let target = &want.entry.target;
    let mounts = Mounts::read().map_err(|error| format!("cannot read the mount table: {error}"))?;
    let mut fstab = FstabFile::read(run)
        .map_err(|error| format!("cannot access {}: {error}", fstab_file::path(&run.query).display()))?;
    let made = ensure_mount_point(run, target, &mounts)
        .map_err(|error| format!("cannot create the mount point {target}: {error}"))?;
    let changed = ensure_line(run, want, &mut fstab)?;
    fstab
        .save(run)
        .map_err(|error| format!("cannot save {}: {error}", fstab.shown()))?;
    Ok(if changed || made {
        Outcome::Repaired
    } else {
        Outcome::Kept
    })
}

/// Adds the line of a file system, or changes its type and options to those of the policy. Returns whether the table has changed.
/// Fails if the table has another file system on that mount point.
pub(crate) fn ensure_line(run: &mut Run<'_>, want: &WantedMount, fstab: &mut FstabFile) -> Result<bool, String> {
    let entry = &want.entry;
    let shown = fstab.shown();
    let Some((index, known)) = fstab.table.entries().find(|(_, known)| known.target == entry.target) else {
        let what = format!("file system {} on {} to {shown}", entry.source, entry.target);
        report_change(run, "add", "Adding", what);
        fstab.table.add(entry);
        return Ok(true);
    };

    if known.source != entry.source {
        return Err(format!(
            "{shown} already has {} on {}: {} was not added",
            known.source, known.target, entry.source
        ));
    }

    // Where the policy says nothing, a line keeps what the administrator wrote.
    let kind = if want.sets_kind { &entry.kind } else { &known.kind };
    let options = if want.sets_options {
        &entry.options
    } else {
        &known.options
    };
    if *kind == known.kind && *options == known.options {
        return Ok(false);
    }

    let what = format!(
        "{} in {shown} from {} {} to {} {options}",
        entry.target, known.kind, known.options, kind
    );
    report_change(run, "change", "Changing", what);
    fstab.table.change(index, kind, options);
    Ok(true)
}

/// Makes a mount point and its parents. Returns whether it was missing.
pub fn ensure_mount_point(run: &mut Run<'_>, target: &BString, mounts: &Mounts) -> io::Result<bool> {
    // What is mounted there exists, even if its server does not answer.
    if mounts.at(target).is_some() {
        return Ok(false);
    }

    let path = fstab_file::as_path(target);
    match time_limit::look(&path) {
        Ok(meta) if meta.is_dir() => return Ok(false),
        Ok(_) => return Err(io::Error::new(io::ErrorKind::NotADirectory, "not a directory")),
        Err(error) if error.kind() == io::ErrorKind::NotFound => {}
        Err(error) => return Err(error),
    }
    report_change(run, "make", "Making", format_args!("the mount point {target}"));
    if !run.effects.dry {
        make(&path)?;
    }
    Ok(true)
}

/// The directory is not recorded in the undo log: a revert leaves mounts alone, and would hang on the mount point of a dead
/// server.
fn make(path: &Path) -> io::Result<()> {
    let clean: std::path::PathBuf = path.components().collect();
    let made = time_limit::within(time_limit::LOOK, move || {
        let (place, _) = Place::with_parents(&clean, 0o755)?;
        make_dir(&place.dir, place.name().as_bstr(), 0o755)?;
        place.dir.sync()
    });
    made.unwrap_or_else(|| Err(time_limit::no_answer()))
}

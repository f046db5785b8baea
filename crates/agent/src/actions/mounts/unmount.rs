//! `unmount:` `host:/path`: unmounts it, and removes its line and its mount point.

use std::path::Path;

use bstr::{BString, ByteSlice};

use super::fstab_file::{self, FstabFile};
use super::model;
use super::time_limit;
use super::{command, report_change};
use crate::action::whole;
use crate::{Action, BadAttr, Job, Level, Outcome, Run, Work};
use dsau_base::sys::mount_table::{Mount, Mounts};
use dsau_policy::Section;
use dsau_transfer::fsx::Place;

pub static UNMOUNT: Action = Action {
    name: "unmount",
    section: Section::Unmount,
    operator: "unmount",
    expand: whole,
    work: Work::Each(work),
    ..Action::DEFAULT
};

fn work(run: &mut Run<'_>, job: &Job) {
    if model::split(&job.object).is_none() {
        run.effects
            .bad_attr(job, &BadAttr(format!("{} is not of the form host:/path", job.object)));
        return run.record(job, Outcome::Failed);
    }
    match remove_file_system(run, job) {
        Ok(true) => run.record(job, Outcome::Repaired),
        Ok(false) => run.record(job, Outcome::Kept),
        Err(why) => {
            run.effects.rule_error(job, &why);
            run.record(job, Outcome::Failed);
        }
    }
}

/// Returns whether anything has changed. A file system that cannot be unmounted keeps its line and its directory.
fn remove_file_system(run: &mut Run<'_>, job: &Job) -> Result<bool, String> {
    let mounts = Mounts::read().map_err(|error| format!("cannot read the mount table: {error}"))?;
    let mut fstab = FstabFile::read(run)
        .map_err(|error| format!("cannot access {}: {error}", fstab_file::path(&run.query).display()))?;
    let mut targets: Vec<BString> = Vec::new();
    let mut changed = false;

    // A FUSE mount of an ordinary user is left alone: that user could move the mount point away while it is being unmounted.
    let ours = |mount: &&Mount| mount.source == job.object && !mount.of_user;
    let mounted = mounts.0.iter().rev().filter(ours);
    for mount in mounted {
        changed = true;
        unmount(run, &job.object, &mount.target, run.query.flag(job, "force", false))?;
        targets.push(mount.target.clone());
    }

    let lines = fstab.table.remove(&job.object);
    let listed = |target: &BString| lines.iter().any(|entry| entry.target == *target);
    if !run.query.flag(job, "deletefstab", true) {
        // The lines stay in the table, so their mount points must stay too.
        targets.retain(|target| !listed(target));
    } else if !lines.is_empty() {
        targets.extend(lines.iter().map(|entry| entry.target.clone()));
        changed = true;
        let what = format!("file system {} from {}", job.object, fstab.shown());
        report_change(run, "remove", "Removing", what);
        fstab
            .save(run)
            .map_err(|error| format!("cannot save {}: {error}", fstab.shown()))?;
    }

    if run.query.flag(job, "deletedir", true) {
        // Only former mount points are removed, not directories that happen to have the name.
        targets.sort();
        targets.dedup();
        for target in targets {
            changed |= remove(run, &target)?;
        }
    }
    Ok(changed)
}

fn unmount(run: &mut Run<'_>, source: &BString, target: &BString, force: bool) -> Result<(), String> {
    if run.effects.dry {
        run.effects
            .report
            .say(Level::Silent, format_args!("Need to unmount {source} from {target}"));
        return Ok(());
    }

    let limit = command::limit(&run.query);
    let first = command::unmounting(&run.query, target, if force { "-f" } else { "" });
    let mut result = command::run(first, limit);
    if force && result.is_err() {
        run.effects.report.inform(format_args!(
            "{target} is busy; it will be unmounted when it is no longer in use"
        ));
        result = command::run(command::unmounting(&run.query, target, "-l"), limit);
    }

    result.map_err(|why| format!("cannot unmount {source} from {target}: {why}"))?;
    let mounts = Mounts::read().unwrap_or_default();
    let is_still_mounted = mounts
        .0
        .iter()
        .any(|mount| mount.source == *source && mount.target == *target && !mount.of_user);
    if is_still_mounted {
        return Err(format!("{source} is still mounted on {target}"));
    }

    run.effects
        .report
        .inform(format_args!("Unmounted {source} from {target}"));
    Ok(())
}

/// Removes a mount point if it is empty, and returns whether it did.
fn remove(run: &mut Run<'_>, target: &BString) -> Result<bool, String> {
    let path = fstab_file::as_path(target);
    let is_directory = time_limit::look(&path).is_ok_and(|meta| meta.is_dir());
    if !is_directory || path == Path::new("/") {
        return Ok(false);
    }
    if run.effects.dry {
        run.effects
            .report
            .say(Level::Silent, format_args!("Need to remove the mount point {target}"));
        return Ok(true);
    }

    let clean: std::path::PathBuf = path.components().collect();
    let gone = time_limit::within(time_limit::LOOK, move || {
        let place = Place::of(&clean)?;
        place.dir.rmdir(place.name().as_bstr())?;
        place.dir.sync()
    });
    match gone.unwrap_or_else(|| Err(time_limit::no_answer())) {
        Ok(()) => {
            run.effects
                .report
                .inform(format_args!("Removed the mount point {target}"));
            Ok(true)
        }
        Err(error) if error.kind() == std::io::ErrorKind::DirectoryNotEmpty => {
            run.effects
                .report
                .inform(format_args!("{target} is not empty and was not removed"));
            Ok(false)
        }
        Err(error) => Err(format!("cannot remove the mount point {target}: {error}")),
    }
}

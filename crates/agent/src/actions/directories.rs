//! `directories:`: makes directories with their parents, and repairs mode and owner.

use std::io;
use std::path::{Path, PathBuf};

use bstr::{BString, ByteSlice};
use nix::libc::S_IFDIR;

use crate::changes::{At, Operation};
use crate::objects::perms::{DesiredPerms, Enforcement, check_held, check_object};
use crate::reporting::notice::Notice;
use crate::rules::mode::ModeChange;
use crate::rules::owner;
use crate::run::{FileChange, Planned};
use crate::services::Intent;
use crate::{Action, BadAttr, Job, Outcome, Run, Work};
use dsau_policy::Section;
use dsau_transfer::fsx::Dir;

pub static ACTION: Action = Action {
    name: "directories",
    section: Section::Directories,
    operator: "directory",
    work: Work::Each(run),
    is_reversible: true,
    ..Action::DEFAULT
};

fn run(run: &mut Run<'_>, job: &Job) {
    if !run.is_absolute(job) {
        return;
    }
    for path in crate::objects::selection::expand(&run.effects.files, job.object.as_bstr()) {
        let outcome = match desired(run, job, &path) {
            // An empty variable may have shortened the path, as from `/srv/$(app)` to `/srv/`. The permissions of such a directory are
            // not changed.
            Ok(desired) if has_other_perms(&run.effects.files, &path, &desired) && run.is_widened(job) => return,
            Ok(desired) => match ensure_directory(run, &path, &desired) {
                Ok(outcome) => outcome,
                Err(error) => {
                    report_failure(run, &path, &error);
                    Outcome::Failed
                }
            },
            Err(bad) => {
                run.effects.bad_attr(job, &bad);
                Outcome::Failed
            }
        };
        run.record(job, outcome);
    }
}

/// Reports why a directory cannot be made, and names the object that is in its way, if there is one.
fn report_failure(run: &mut Run<'_>, path: &Path, error: &io::Error) {
    let shown = path.display();
    let text = match in_the_way(&run.effects.files, path) {
        Some(other) if other == path => format!("A non-directory object prevents directory {shown} from being created"),
        Some(other) => format!("Cannot make {shown} - {} is not a directory!", other.display()),
        None => format!("Cannot create or update directory {shown}: {error}"),
    };
    run.effects.report.error(text);
}

/// Whether the directory is there with another mode or owner.
fn has_other_perms(files: &Planned, path: &Path, desired: &DesiredPerms) -> bool {
    files.meta(path).is_ok_and(|meta| !desired.is_met_by(&meta))
}

/// The path or a parent of it that is something else than a directory.
fn in_the_way<'p>(files: &Planned, path: &'p Path) -> Option<&'p Path> {
    let existing = path
        .ancestors()
        .find(|path| files.node(path).is_ok_and(|node| node.is_some()))?;
    (!files.meta(existing).is_ok_and(|meta| meta.is_dir())).then_some(existing)
}

/// What the rule asks for. With `owner=LastNode` the last component of the path names the owner.
fn desired(run: &mut Run<'_>, job: &Job, path: &Path) -> Result<DesiredPerms, BadAttr> {
    let is_last_node = run
        .query
        .value(job, "owner")
        .is_some_and(|owner| owner.eq_ignore_ascii_case(b"LastNode"));
    if !is_last_node {
        return run.desired_perms(job);
    }

    let mut without_owner = job.clone();
    let mut rule = (*job.rule).clone();
    rule.attrs.0.retain(|attr| attr.name != "owner");
    without_owner.rule = rule.into();
    let mut desired = run.desired_perms(&without_owner)?;
    let last: BString = path.file_name().map_or_default(|name| name.as_encoded_bytes().into());
    desired.owners = owner::list(last.as_bstr(), owner::uid).map_err(BadAttr)?;
    Ok(desired)
}

fn ensure_directory(run: &mut Run<'_>, path: &Path, desired: &DesiredPerms) -> io::Result<Outcome> {
    // Follows a link to a directory.
    let dir = match run.effects.files.open(path) {
        Ok(dir) => dir,
        Err(error) if error.kind() == io::ErrorKind::NotADirectory => {
            return Err(io::Error::new(io::ErrorKind::NotADirectory, "not a directory"));
        }
        Err(error) if error.kind() == io::ErrorKind::NotFound => return create_directory(run, path, desired),
        Err(error) => return Err(error),
    };
    // The root directory is never changed.
    if dir.self_meta()?.inode() == Dir::open(Path::new("/"))?.self_meta()?.inode() {
        return Ok(Outcome::Kept);
    }

    let changed = check_held(
        &mut run.effects,
        &dir.as_object()?,
        path,
        desired,
        Enforcement::Fix("Directory"),
    )?;
    Ok(if changed { Outcome::Repaired } else { Outcome::Kept })
}

fn create_directory(run: &mut Run<'_>, path: &Path, desired: &DesiredPerms) -> io::Result<Outcome> {
    let shown = path.display();
    let mode = desired.mode_for(0o755, true);
    let normalized: PathBuf = path.components().collect();
    if run.effects.is_held(&normalized, Intent::Create(S_IFDIR | mode)) {
        return Ok(Outcome::Kept);
    }

    let place = run.effects.place_with_parents(&normalized)?;
    run.effects.remove_stale_temporaries(&place.dir);
    let needed = format!("Directory {shown} is to be made, permission {mode:o}");
    let change = FileChange::step(Operation::directory(At::of(&place), mode));
    run.effects.change(change.after(Notice::Needed(needed)))?;
    run.effects.show(path, [format!("new directory mode {mode:o}")]);

    let meta = run.effects.files.look_at(&place)?.ok_or(io::ErrorKind::NotFound)?;
    let with_exact_mode = DesiredPerms {
        mode: Some(ModeChange::exactly(mode)),
        rxdirs: false,
        ..desired.clone()
    };
    check_object(
        &mut run.effects,
        At {
            dir: &place.dir,
            name: place.name(),
            path,
        },
        &meta,
        &with_exact_mode,
        Enforcement::Fix("Directory"),
    )?;
    run.effects.say(Notice::Done(if mode == 0o755 {
        format!("Directory {shown} was made, permission 755")
    } else {
        format!("Directory {shown} had permission 755, changed it to {mode:o}")
    }));
    run.effects.sync_directory(&place.dir)?;
    Ok(Outcome::Repaired)
}

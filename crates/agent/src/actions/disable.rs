//! `disable` and `rename`: renames, rotates or empties files.

use std::io;

use bstr::{BString, ByteSlice};

use crate::changes::{At, Operation};
use crate::objects::filters;
use crate::reporting::diff;
use crate::reporting::notice::Notice;
use crate::run::FileChange;
use crate::services::Intent;
use crate::{Action, BytesPath, Job, Level, Outcome, Query, Run, Work};
use dsau_policy::Section;
use dsau_transfer::fsx::{Meta, Place};

pub static DISABLE: Action = named("disable");

pub static RENAME: Action = named("rename");

const fn named(name: &'static str) -> Action {
    Action {
        name,
        section: Section::Disable,
        operator: "disable",
        work: Work::Each(work),
        is_reversible: true,
        ..Action::DEFAULT
    }
}

/// The highest number of `rotate=`.
const MAX_ROTATED: u32 = 1000;

/// What happens to the file, according to `rotate=`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Disposal {
    Rename,
    Rotate(u32),
    Empty,
}

fn work(run: &mut Run<'_>, job: &Job) {
    if !run.is_absolute(job) || run.is_widened(job) {
        return;
    }

    let outcome = match disable(run, job) {
        Ok(outcome) => outcome,
        Err(why) => {
            run.effects.report.error(why);
            Outcome::Failed
        }
    };
    match outcome {
        Outcome::Kept if only_warns(&run.query, job) => run.effects.record_without_classes(job, outcome),
        _ => run.record(job, outcome),
    }
}

fn only_warns(query: &Query<'_>, job: &Job) -> bool {
    query
        .value(job, "action")
        .is_some_and(|word| word.eq_ignore_ascii_case(b"warn"))
}

fn disable(run: &mut Run<'_>, job: &Job) -> Result<Outcome, String> {
    let at_rule = |what: &str| format!("{}: {what}", job.rule.pos);
    let shown = job.path().display().to_string();
    let cannot_disable = |error: io::Error| format!("Cannot disable {shown}: {error}");
    let disposal = match run.query.value(job, "rotate") {
        None => Disposal::Rename,
        Some(word) => match word.to_ascii_lowercase().as_slice() {
            b"empty" | b"truncate" => Disposal::Empty,
            number => match number.to_str().ok().and_then(|text| text.parse().ok()) {
                Some(count @ 1..=MAX_ROTATED) => Disposal::Rotate(count),
                _ => return Err(at_rule(&format!("invalid value for rotate: {word}"))),
            },
        },
    };

    let place = match run.effects.files.place(job.path()) {
        Ok(place) => place,
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(Outcome::Kept),
        Err(error) => return Err(cannot_disable(error)),
    };
    let Some(meta) = run.effects.files.look_at(&place).map_err(cannot_disable)? else {
        run.effects
            .report
            .verbose(format_args!("Filename {shown} is not there"));
        return Ok(Outcome::Kept);
    };

    let filters = filters::named(&run.query, job).map_err(|why| at_rule(&why))?;
    if !fits(&run.query, job, &meta).map_err(|why| at_rule(&why))?
        || !filters.pass(run, &place.dir, place.name(), &place.path, &meta)
    {
        return Ok(Outcome::Kept);
    }

    let dest = run
        .query
        .value(job, "destination")
        .or_else(|| run.query.value(job, "dest"));
    if only_warns(&run.query, job) {
        run.effects
            .report
            .say(Level::Silent, format_args!("File {shown} exists - WARNING only"));
        run.effects.left(job);
        return Ok(Outcome::Kept);
    }

    let rotation = |copies| {
        FileChange::new(Operation::Rotate {
            place: &place,
            old: &meta,
            copies,
        })
    };
    let emptied = diff::old_and_new("size", Some((meta.size().to_string(), "0".into())));
    let change = match disposal {
        Disposal::Rename if meta.is_link() && dest.is_none() => {
            let target = run.effects.files.read_link(&place).map_err(cannot_disable)?;
            let link = format!("link {shown} -> {target}");
            FileChange::new(Operation::unlink(At::of(&place)))
                .saying(format!("Deleting {link}"), format!("delete {link}"))
                .showing([format!("deleted link {target}")])
        }
        Disposal::Rename => return rename(run, job, &place, &meta, dest),
        // Only a plain file can be emptied or rotated. Another object is no error if a service has rejected the change that would have
        // made it a plain file.
        _ if !meta.is_file() && run.effects.awaits_held(&place.path) => return Ok(Outcome::Kept),
        _ if !meta.is_file() => return Err(format!("{shown} is not a plain file and cannot be rotated")),
        Disposal::Empty => rotation(0)
            .saying(
                format!("Truncating (emptying) {shown}"),
                format!("truncate (empty) {shown}"),
            )
            .showing(emptied),
        Disposal::Rotate(count) => rotation(count)
            .saying(
                format!("Rotating files {shown} by {count}"),
                format!("rotate files {shown} by {count}"),
            )
            .showing([format!("copy to {shown}.1")].into_iter().chain(emptied)),
    };
    let is_changed = run.effects.change(change).map_err(cannot_disable)?;
    Ok(if is_changed { Outcome::Repaired } else { Outcome::Kept })
}

/// Whether a file has the `type=` and `size=` of the rule.
fn fits(query: &Query<'_>, job: &Job, meta: &Meta) -> Result<bool, String> {
    if let Some(kind) = query.value(job, "type") {
        let has_type = match kind.to_ascii_lowercase().as_slice() {
            b"file" | b"plain" => meta.is_file(),
            b"link" => meta.is_link(),
            b"dir" | b"directory" => meta.is_dir(),
            _ => return Err(format!("invalid value for type: {kind}")),
        };
        if !has_type {
            return Ok(false);
        }
    }

    let Some(text) = query.value(job, "size") else {
        return Ok(true);
    };

    let (sign, number) = match text.first() {
        Some(sign @ (b'<' | b'>')) => (Some(*sign), &text[1..]),
        _ => (None, text.as_slice()),
    };
    let limit = crate::rules::promise::size(number, 1).ok_or_else(|| format!("invalid value for size: {text}"))?;
    Ok(match sign {
        Some(b'<') => meta.size() < limit,
        Some(_) => meta.size() > limit,
        None => meta.size() == limit,
    })
}

fn rename(run: &mut Run<'_>, job: &Job, place: &Place, meta: &Meta, dest: Option<BString>) -> Result<Outcome, String> {
    let shown = place.path.display().to_string();
    let cannot_disable = |error: io::Error| format!("Cannot disable {shown}: {error}");
    let target = match &dest {
        Some(dest) if dest.starts_with(b"/") => dest.as_path().to_path_buf(),
        Some(dest) => place.path.with_file_name(dest.as_path()),
        None if meta.is_dir() => {
            return Err(format!(
                "{}: directory {shown} cannot be renamed without dest=",
                job.rule.pos
            ));
        }
        None => {
            let mut name = place.name.clone();
            name.extend_from_slice(b".cfdisabled");
            place.path.with_file_name(name.as_path())
        }
    };
    // The file is disabled already, or has its new name already.
    if shown.ends_with(".cfdisabled") || target == place.path {
        return Ok(Outcome::Kept);
    }

    let to = &match run.effects.files.place(&target) {
        // The directory of the target is missing because a service has rejected its creation. The rename is held with it.
        Err(_) if run.effects.awaits_held(&target) => {
            run.effects.is_held(&place.path, Intent::Remove);
            return Ok(Outcome::Kept);
        }
        to => to.map_err(cannot_disable)?,
    };

    let to_name = target.display();
    let operation = Operation::Rename {
        at: At::of(place),
        to,
        old: meta,
        mode: 0o600,
    };
    let change = FileChange::new(operation)
        .saying(
            format!("Disabling/renaming file {shown} to {to_name} (pending repository move)"),
            format!("disable/rename file {shown} to {to_name}"),
        )
        .showing([format!("rename to {to_name}")])
        .after(Notice::Done(format!("Renamed {shown} to {to_name}")));
    if !run.effects.change(change.syncing(&to.dir)).map_err(cannot_disable)? {
        return Ok(Outcome::Kept);
    }
    run.effects.conflicts.removed_file(&mut run.effects.report, &place.path);
    if meta.is_file() {
        to_repository(run, job, to).map_err(cannot_disable)?;
    }
    Ok(Outcome::Repaired)
}

/// Moves a disabled file to the repository, where there is one.
fn to_repository(run: &mut Run<'_>, job: &Job, original: &Place) -> io::Result<()> {
    let of_rule = run.query.value(job, "repository");
    let Some((repository, rep_char)) = run.query.repository(of_rule.as_ref()) else {
        return Ok(());
    };

    let target = repository.join(dsau_transfer::fsx::canonical(&original.path, rep_char).as_path());
    let place = run.effects.place_in_repository(&target)?;
    // The file is copied and removed instead of renamed, so that the undo log has both places.
    let at = At::of(&place);
    run.effects
        .change(FileChange::step(Operation::Duplicate { at, original }))?;

    let done = format!(
        "Moved {} to repository location {}",
        original.path.display(),
        target.display()
    );
    let removal = FileChange::step(Operation::unlink(At::of(original)));
    run.effects.change(removal.after(Notice::Done(done))).map(drop)
}

//! `disable` and `rename`: renames, rotates or empties files.

use std::io;
use std::path::{Path, PathBuf};

use bstr::{BStr, BString, ByteSlice};

use crate::objects::filters;
use crate::reporting::diff;
use crate::run::NewObject;
use crate::services::Intent;
use crate::{Action, BytesPath, Job, Level, Outcome, Query, Run, Work};
use dsau_policy::Section;
use dsau_transfer::fsx::{Dir, Meta, Place, StagedFile, Wanted};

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
    let wrong = |what: &str| format!("{}: {what}", job.rule.pos);
    let shown = job.path().display().to_string();
    let sys = |error: io::Error| format!("Cannot disable {shown}: {error}");
    let way = match run.query.value(job, "rotate") {
        None => Disposal::Rename,
        Some(word) => match word.to_ascii_lowercase().as_slice() {
            b"empty" | b"truncate" => Disposal::Empty,
            number => {
                let number = number.to_str().ok().and_then(|text| text.parse().ok());
                let number = number.filter(|n| (1..=MAX_ROTATED).contains(n));
                Disposal::Rotate(number.ok_or_else(|| wrong(&format!("invalid value for rotate: {word}")))?)
            }
        },
    };
    let place = match run.effects.files.place(job.path()) {
        Ok(place) => place,
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(Outcome::Kept),
        Err(error) => return Err(sys(error)),
    };
    let Some(meta) = run.effects.files.look_at(&place).map_err(sys)? else {
        run.effects
            .report
            .verbose(format_args!("Filename {shown} is not there"));
        return Ok(Outcome::Kept);
    };
    let filters = filters::named(&run.query, job).map_err(|why| wrong(&why))?;
    if !fits(&run.query, job, &meta).map_err(|why| wrong(&why))?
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
    let emptied = Intent::Edit(dsau_base::digest::blake3(b""));
    if way != Disposal::Rename && run.effects.is_held(&place.path, emptied) {
        return Ok(Outcome::Kept);
    }
    if meta.is_link() && way == Disposal::Rename && dest.is_none() {
        if run.effects.is_held(&place.path, Intent::Remove) {
            return Ok(Outcome::Kept);
        }
        let target = run.effects.files.read_link(&place).map_err(sys)?;
        let done = format!("Deleting link {shown} -> {target}");
        let needed = format!("delete link {shown} -> {target}");
        run.effects
            .change(
                (&place.dir, place.name(), &place.path),
                (done, needed),
                [format!("deleted link {target}")],
                || place.dir.unlink(place.name()),
            )
            .map_err(sys)?;
        return Ok(Outcome::Repaired);
    }
    match way {
        Disposal::Rename => rename(run, job, &place, &meta, dest),
        Disposal::Empty => {
            plain(&meta, &shown)?;
            run.effects.say_change(
                format_args!("Truncating (emptying) {shown}"),
                format_args!("truncate (empty) {shown}"),
            );
            run.effects.show(
                &place.path,
                diff::old_and_new("size", Some((meta.size().to_string(), "0".into()))),
            );
            if run.effects.dry {
                plan_rotation(run, &place, &meta, 0).map_err(sys)?;
            } else {
                run.effects
                    .with_undo_of_rewrite((&place.dir, place.name(), &place.path), || empty(&place, &meta))
                    .map_err(sys)?;
            }
            Ok(Outcome::Repaired)
        }
        Disposal::Rotate(count) => {
            plain(&meta, &shown)?;
            run.effects.say_change(
                format_args!("Rotating files {shown} by {count}"),
                format_args!("rotate files {shown} by {count}"),
            );
            let emptied = diff::old_and_new("size", Some((meta.size().to_string(), "0".into())));
            run.effects
                .show(&place.path, [format!("copy to {shown}.1")].into_iter().chain(emptied));
            if run.effects.dry {
                plan_rotation(run, &place, &meta, count).map_err(sys)?;
            } else {
                run.effects.remove_stale_temporaries(&place.dir);
                run.effects
                    .with_undo_of_rewrite((&place.dir, place.name(), &place.path), || rotate(&place, &meta, count))
                    .map_err(sys)?;
                let copies = || format!("{shown}: its rotated copies");
                run.effects.state.trial.note_irreversible(copies);
            }
            Ok(Outcome::Repaired)
        }
    }
}

/// In a dry run: what [`rotate`] would leave; with a count of 0, [`empty`].
fn plan_rotation(run: &mut Run<'_>, place: &Place, meta: &Meta, count: u32) -> io::Result<()> {
    let numbered = |n: u32| place.path.with_file_name(format!("{}.{n}", place.name));
    for n in (1..=count).rev() {
        let from = if n == 1 { place.path.clone() } else { numbered(n - 1) };
        run.effects.files.duplicate(&from, &numbered(n));
    }
    let emptied = NewObject::file(meta.mode(), Vec::new()).owned_by(Some(meta.uid()), Some(meta.gid()));
    run.effects.plan_object(&place.path, emptied)
}

fn plain(meta: &Meta, shown: &str) -> Result<(), String> {
    if meta.is_file() {
        Ok(())
    } else {
        Err(format!("{shown} is not a plain file and cannot be rotated"))
    }
}

/// `type=` and `size=`
fn fits(query: &Query<'_>, job: &Job, meta: &Meta) -> Result<bool, String> {
    if let Some(kind) = query.value(job, "type") {
        let right = match kind.to_ascii_lowercase().as_slice() {
            b"file" | b"plain" => meta.is_file(),
            b"link" => meta.is_link(),
            b"dir" | b"directory" => meta.is_dir(),
            _ => return Err(format!("invalid value for type: {kind}")),
        };
        if !right {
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
    let sys = |error: io::Error| format!("Cannot disable {shown}: {error}");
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
    if shown.ends_with(".cfdisabled") || target == place.path {
        return Ok(Outcome::Kept);
    }
    // A service may watch either name, so both are asked.
    let is_held = run.effects.is_held(&place.path, Intent::Remove);
    if run.effects.is_held(&target, Intent::Create(meta.mode())) || is_held {
        return Ok(Outcome::Kept);
    }
    let to = run.effects.files.place(&target).map_err(sys)?;
    let to_name = target.display();
    run.effects.say_change(
        format_args!("Disabling/renaming file {shown} to {to_name} (pending repository move)"),
        format_args!("disable/rename file {shown} to {to_name}"),
    );
    run.effects
        .show(&place.path, [format!("rename to {}", target.display())]);
    if run.effects.dry {
        run.effects.plan_move(&place.path, &target).map_err(sys)?;
        if !meta.is_link() {
            run.effects.files.set_attributes(meta, 0o600, meta.uid(), meta.gid());
        }
        let own = run.query.value(job, "repository");
        if let Some((repository, rep_char)) = run.query.repository(own.as_ref()).filter(|_| meta.is_file()) {
            let saved = repository.join(dsau_transfer::fsx::canonical(&target, rep_char).as_path());
            run.effects.plan(&repository, None);
            run.effects.plan_hard_link(&saved, &target).map_err(sys)?;
            run.effects.plan_removal(&target);
        }
        return Ok(Outcome::Repaired);
    }
    let held = place.dir.object(place.name()).map_err(sys)?;
    let now = held.meta().map_err(sys)?;
    if place.dir.may_be_planted(&now).map_err(sys)? {
        return Err(sys(planted()));
    }
    let undo = run.effects.undo();
    let aside = (!meta.is_dir()).then(|| undo.record_replacement(&to.dir, to.name(), &target));
    let renamed = run
        .effects
        .with_undo_of_move((&place.dir, place.name(), &place.path), &target, || {
            aside.iter().try_for_each(|aside| aside.check())?;
            place.dir.rename(place.name(), &to.dir, to.name())?;
            if now.is_link() { Ok(()) } else { held.chmod(0o600) }
        });
    if let Some(aside) = aside {
        undo.finish(&aside, &to.dir, to.name(), None);
    }
    renamed.map_err(sys)?;
    run.effects.removed_file(&place.path);
    to.dir.sync().map_err(sys)?;
    run.effects
        .report
        .inform(format_args!("Renamed {shown} to {}", target.display()));
    if meta.is_file()
        && let Some(moved) = to_repository(run, job, &to, &target).map_err(sys)?
    {
        let (from, to) = (target.display(), moved.display());
        run.effects
            .report
            .inform(format_args!("Moved {from} to repository location {to}"));
    }
    Ok(Outcome::Repaired)
}

/// Moves a disabled file to the repository, where there is one.
fn to_repository(run: &mut Run<'_>, job: &Job, from: &Place, path: &Path) -> io::Result<Option<PathBuf>> {
    let own = run.query.value(job, "repository");
    let Some((repository, rep_char)) = run.query.repository(own.as_ref()) else {
        return Ok(None);
    };
    let name = dsau_transfer::fsx::canonical(path, rep_char);
    let target = repository.join(name.as_path());
    let (to, _) = Place::with_parents(&target, 0o700)?;
    // Always a copy, so that the undo log has both places.
    let mut reader = from.dir.read(from.name())?;
    let mut fresh = StagedFile::new(&to.dir)?;
    fresh.fill(&mut reader)?;
    let wanted = Wanted {
        carry: false,
        ..Wanted::default()
    };
    run.effects
        .with_undo((&to.dir, to.name(), &target), || fresh.commit(to.name(), &wanted, None))?;
    run.effects
        .with_undo((&from.dir, from.name(), path), || from.dir.unlink(from.name()))?;
    Ok(Some(target))
}

/// Mode and owner for the copy of a file.
fn like(meta: &Meta) -> Wanted {
    let root = nix::unistd::geteuid().is_root();
    Wanted {
        mode: meta.mode(),
        uid: root.then(|| meta.uid()),
        gid: root.then(|| meta.gid()),
        ..Wanted::default()
    }
}

/// In place: programs that have the file open continue to write to it.
fn empty(place: &Place, meta: &Meta) -> io::Result<()> {
    let file = place.dir.open_or_create(place.name(), meta.mode())?;
    if place.dir.may_be_planted(&dsau_base::sys::at::file_meta(&file)?)? {
        return Err(planted());
    }
    file.set_len(0)
}

fn planted() -> io::Error {
    io::Error::new(
        io::ErrorKind::PermissionDenied,
        "it has other hard links, and other users can write to its directory",
    )
}

/// F.N-1 → F.N, …, F → F.1, and an empty F.
fn rotate(place: &Place, meta: &Meta, count: u32) -> io::Result<()> {
    let numbered = |n: u32| {
        let mut name = place.name.clone();
        name.extend_from_slice(format!(".{n}").as_bytes());
        name
    };
    for n in (1..count).rev() {
        move_on(&place.dir, numbered(n).as_bstr(), numbered(n + 1).as_bstr())?;
    }
    copy(&place.dir, place.name(), numbered(1).as_bstr(), meta)?;
    empty(place, meta)
}

fn move_on(dir: &Dir, from: &BStr, to: &BStr) -> io::Result<()> {
    match dir.rename(from, dir, to) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
        other => other,
    }
}

/// Copies instead of renaming: a daemon that has the log open continues to write to it.
fn copy(dir: &Dir, from: &BStr, to: &BStr, meta: &Meta) -> io::Result<()> {
    let mut reader = dir.read(from)?;
    let mut fresh = StagedFile::new(dir)?;
    fresh.fill(&mut reader)?;
    fresh.commit(to, &like(meta), None).map(|_| ())
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::fs;

    #[test]
    fn rotation_leaves_an_empty_file() {
        let top = tempfile::tempdir().unwrap();
        let path = top.path().join("log");
        for (name, content) in [("log", "new"), ("log.1", "1"), ("log.2", "2"), ("log.3", "3")] {
            fs::write(top.path().join(name), content).unwrap();
        }
        let place = Place::of(&path).unwrap();
        let meta = place.look().unwrap().unwrap();
        rotate(&place, &meta, 3).unwrap();
        let read = |name: &str| fs::read_to_string(top.path().join(name)).unwrap();
        assert_eq!(
            [read("log"), read("log.1"), read("log.2"), read("log.3")],
            ["", "new", "1", "2"]
        );
        assert_eq!(place.look().unwrap().unwrap().inode(), meta.inode());
    }
}

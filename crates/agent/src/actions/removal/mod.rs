//! Removes copied files that no longer apply, and keeps the ledger in step. `copy` and `former` find the candidates, and `verdict`
//! spares those that are more than an unchanged copy. `units` looks after the services that have no rule.

mod units;
mod verdict;

use std::io;
use std::path::{Path, PathBuf};

use crate::actions::adoption;
use crate::changes::undo::PackageOwners;
use crate::changes::{At, Operation};
use crate::records::ledger::{Copied, Ledger};
use crate::records::leftovers::Subject;
use crate::run::FileChange;
use crate::services::{Intent, Spec};
use crate::{Job, Level, Outcome, Run};
use dsau_policy::Rule;
use dsau_transfer::fsx::Place;
use units::Units;
use verdict::{Verdict, decide, decide_missing, is_adopted, is_destination};

/// An object of the ledger that no copy provides any more.
pub struct Candidate {
    pub path: PathBuf,
    pub entry: Copied,
    pub cause: Cause,
}

/// Why no copy provides an object any more.
pub enum Cause {
    /// Its class directory has lost it. With `is_covered`, a file or link has replaced a directory above it, and its entry stays.
    Dropped { is_covered: bool },
    /// Its element has left a list. Its entry outlasts the file, which a rollback may bring back.
    Unlisted,
    /// Its group or its rule is gone. The obstacle is a reason to keep it all the same.
    Former { obstacle: Option<String> },
}

impl Cause {
    fn text(&self) -> &'static str {
        match self {
            Cause::Dropped { .. } => "is no longer on the master",
            Cause::Unlisted => "is no longer in the list of its rule",
            Cause::Former { .. } => "no longer applies to this host",
        }
    }

    fn obstacle(&self) -> Option<&str> {
        match self {
            Cause::Former { obstacle } => obstacle.as_deref(),
            _ => None,
        }
    }
}

/// The selected entries of the ledger, in the order for their removal.
/// Unit files come first: a service ends with its unit, and may need its other files to stop.
pub fn select(ledger: &Ledger, is_wanted: impl FnMut(&Path, &Copied) -> bool) -> io::Result<Vec<(PathBuf, Copied)>> {
    let mut selected = ledger.select(is_wanted)?;
    selected.sort_by_cached_key(|(path, _)| match Spec::of_unit_file(path) {
        // The instances of a timer or socket need this template until they are stopped.
        Some(spec) if spec.key().ends_with('@') => 1,
        Some(_) => 0,
        None => 2,
    });
    Ok(selected)
}

/// Removes the objects of one promise.
#[derive(Default)]
pub struct Remover {
    packages: PackageOwners,
    pub units: Units,
    /// A later run must look at a candidate again.
    pub has_pending: bool,
}

impl Remover {
    /// `place` is the result of opening the directory of the candidate. An error fails the promise.
    pub fn remove(&mut self, run: &mut Run<'_>, job: &Job, candidate: &Candidate, place: io::Result<Place>) {
        let result = match place {
            Ok(place) => self.remove_at(run, job, candidate, At::of(&place)),
            Err(error) if matches!(error.kind(), io::ErrorKind::NotFound | io::ErrorKind::NotADirectory) => {
                Ok(decide_missing(run, &candidate.path))
            }
            Err(error) => Err(error),
        };
        if let Err(error) = result.and_then(|verdict| self.update_ledger(run, candidate, verdict)) {
            self.has_pending = true;
            let text = format_args!("Cannot remove {}: {error}", candidate.path.display());
            run.effects.report.error(text);
            run.record(job, Outcome::Failed);
        }
    }

    fn remove_at(&mut self, run: &mut Run<'_>, job: &Job, candidate: &Candidate, at: At<'_>) -> io::Result<Verdict> {
        let Candidate { path, entry, cause } = candidate;
        let verdict = decide(run, &self.packages, at, entry, cause.obstacle())?;
        let Verdict::Remove { is_dir } = verdict else {
            report_spared(run, candidate, &verdict);
            return Ok(verdict);
        };

        if run.effects.is_held(path, Intent::Remove) {
            return Ok(verdict);
        }

        // A strict site also stops the units that a file defines, and removes its backups.
        let is_thorough = run.query.site_rules().removes_former && !is_dir;
        if is_thorough {
            self.units.stop_defined_by(run, path)?;
        }
        if let Some(name) = self.units.instance_needing(run, path) {
            let why = format!("the service {name} needs it, and is still running or enabled");
            run.effects.ledger.progress().leave(Subject::file(path), &why);
            return Ok(Verdict::Needed);
        }
        if !is_dir && is_adopted(run, path, entry) {
            keep_originals(run, at, entry)?;
        }
        if is_thorough {
            remove_backups(run, path, entry)?;
        }

        let what = format!("{}: it {}", path.display(), cause.text());
        let change = FileChange::step(Operation::Remove { at, is_dir })
            .saying(format!("Removing {what}"), format!("remove {what}"));
        run.effects.change(change.showing(["deleted".into()]))?;
        run.define_changed(path);
        run.record(job, Outcome::Repaired);
        Ok(verdict)
    }

    fn update_ledger(&mut self, run: &Run<'_>, candidate: &Candidate, verdict: Verdict) -> io::Result<()> {
        let Candidate { path, entry, cause } = candidate;
        let ledger = &run.effects.ledger;
        match (verdict, cause) {
            // The entry stays until a later run finds the object gone: a service may still revert the removal.
            (Verdict::Remove { .. } | Verdict::Pending, _) => self.has_pending = true,
            // The entry stays as it is: the file is still needed, is covered by a file or link, or may come back with a rollback.
            (Verdict::Needed, _) | (_, Cause::Dropped { is_covered: true }) | (Verdict::Gone, Cause::Unlisted) => {}
            // A former file that stays keeps its entry, so that the sweep of a later revision looks at it again.
            (Verdict::Managed | Verdict::Kept(_), Cause::Former { .. }) => {}
            // A directory that an obstacle has spared keeps its entry, so that it can be removed after its files.
            (Verdict::Gone, _) if entry.is_dir && cause.obstacle().is_some() => {}
            // The entry stays without a provider, so that it is still known that dsau has created the file.
            (Verdict::Managed, _) => _ = ledger.set(path, Some(entry.clone().without_provider()))?,
            (Verdict::Gone | Verdict::Kept(_), _) => _ = ledger.set(path, None)?,
        }
        Ok(())
    }
}

/// A file that stays although its rule has lost it is reported once. With staging, it is listed as a leftover.
fn report_spared(run: &mut Run<'_>, Candidate { path, cause, entry }: &Candidate, verdict: &Verdict) {
    let why = match verdict {
        Verdict::Managed => "another rule manages it",
        Verdict::Kept(why) => why,
        _ => return,
    };
    // For the members of a download that the host had before, the download is listed once instead of each file.
    if entry.is_member
        && !entry.created
        && let Some(top) = run.effects.report.downloads.top_of(&path.to_string_lossy())
    {
        let why = "it has files that existed before its download";
        return run.effects.ledger.progress().leave(Subject::file(Path::new(top)), why);
    }

    // Former files are reported with the leftovers. A file that a rule for a list still copies to needs no message.
    let is_of_element = |rule: &Rule| rule.origin.as_ref().is_some_and(|origin| origin.set.is_some());
    if !matches!(cause, Cause::Former { .. }) && !is_destination(run, path, is_of_element) {
        let text = format_args!("{} {}, but was not removed: {why}", path.display(), cause.text());
        run.effects.report.say(Level::Silent, text);
    }
    if *verdict != Verdict::Managed && run.effects.state.trial.revision().is_some() {
        run.effects.ledger.progress().leave(Subject::file(path), why);
    }
}

/// Keeps what is not dsau's own of an adopted file that is about to be removed.
fn keep_originals(run: &Run<'_>, At { dir, name, path }: At<'_>, entry: &Copied) -> io::Result<()> {
    if !entry.is_adopted {
        adoption::begin(run, path, entry)?;
    }
    match dir.look(name)? {
        Some(meta) if !entry.is_unchanged(dir, name, &meta)? => adoption::keep(run, dir, name, path),
        _ => Ok(()),
    }
}

/// Removes the backups of a file that are unchanged copies too. They would keep the content that the host is to lose. Any other
/// backup beside an adopted file moves to its originals.
fn remove_backups(run: &mut Run<'_>, path: &Path, entry: &Copied) -> io::Result<()> {
    for backup in &adoption::backups_of(&run.query, path) {
        // The repository may not exist. In a dry run, the backup must be both in the plan and on the disk.
        if let Ok(place) = run.effects.files.place(backup)
            && (run.effects.files.is_empty() || run.effects.files.look_at(&place).is_ok_and(|meta| meta.is_some()))
            && let Ok(Some(meta)) = place.dir.look(place.name())
        {
            if !entry.is_unchanged(&place.dir, place.name(), &meta)? {
                if !is_adopted(run, path, entry) || meta.is_dir() || backup.parent() != path.parent() {
                    continue;
                }
                adoption::keep(run, &place.dir, place.name(), path)?;
            }
            run.effects
                .change(FileChange::step(Operation::unlink(At::of(&place))))?;
        }
    }
    Ok(())
}

//! [`Effects`]: what an action does to this machine, and what it reports.

use std::collections::{HashMap, HashSet};
use std::fmt::Display;
use std::io;
use std::path::{Path, PathBuf};
use std::rc::Rc;
use std::time::Instant;

use bstr::{BStr, BString};

use super::conflicts::Conflicts;
use crate::changes::planned::Planned;
use crate::changes::undo::{self, PendingChange, Undo};
use crate::method_call::Called;
use crate::records::ledger::Ledger;
use crate::reporting::diff;
use crate::reporting::event::PromiseLog;
use crate::reporting::outcome::{Counts, Outcome, PromiseOutcome, Tally};
use crate::reporting::report::{Level, Report};
use crate::rules::promise::{BadAttr, Job};
use crate::run::state::RunState;
use dsau_base::text::counted;
use dsau_transfer::fsx::{self, Backup, BackupsMade, Dir, Place, Sync};

/// Why a run ends early.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum StopReason {
    /// A class of `AbortClasses` was defined.
    Abort(BString),
    /// The action sequence has an unknown word.
    Fatal,
    /// The master has withdrawn a revision. The run begins again when that is reverted.
    Withdrawal,
}

/// Dry run, messages, undo log, backups, and the state that the next run finds.
pub struct Effects<'a> {
    /// Change nothing: `-n`, or `DryRun` in the policy.
    pub dry: bool,
    pub report: Report<'a>,
    /// Locks, digests and the undo log.
    pub state: RunState,
    pub backups_made: BackupsMade,
    /// Destinations that `SingleCopy` protects from a second copy.
    pub written: HashSet<PathBuf>,
    pub(crate) conflicts: Conflicts,
    pub(crate) accounts: crate::accounts::Accounts,
    pub(crate) ledger: Rc<Ledger>,
    /// The file system, in a dry run with what earlier rules would have done.
    pub files: Planned,
    /// The output goes to the master: diffs of private files stay out of it.
    pub(super) hides_private: bool,
    /// `Sync` of `control:`.
    pub sync: Sync,
    pub stop: Option<StopReason>,
    /// The exit status will be 1, because a part of the policy could not be carried out at all.
    pub broken: bool,
    /// The method call of `-Z`, and its answer.
    pub called: Option<Called>,
    /// `--diff`
    pub(super) shows_diffs: bool,
    pub(crate) counts: Counts,
    pub(crate) begun: HashMap<(usize, usize), OpenPromise>,
    pub(super) swept: HashSet<(u64, u64)>,
    pub(super) in_update_phase: bool,
    /// In a dry run: the current promise depends on the result of a command.
    pub(super) is_tentative: bool,
    /// In a dry run: a command or a package manager would have run by now.
    pub(super) has_unknown_effects: bool,
}

/// What is done of a promise ahead of the rest; see `schedule/turn`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Part {
    /// Of a tree, the [`crate::rules::prerequisites`].
    Prerequisites,
    /// A missing account is created without its supplementary groups, which packages may bring.
    UserId,
    /// A missing account and missing groups are created.
    Account,
    /// All but owners and groups that do not exist yet.
    KnownOwners,
}

/// A promise that has begun.
pub(crate) struct OpenPromise {
    pub part: Option<Part>,
    /// The files of [`Part::Prerequisites`]. The rules after the copy have run for them too, so they are not copied again.
    pub copied_early: HashSet<PathBuf>,
    /// Its lock (`IfElapsed`) kept it from running.
    pub locked: bool,
    pub action: &'static str,
    /// See [`crate::Action::is_reversible`].
    pub is_reversible: bool,
    /// The lock to set at the end; none where locks do not count.
    pub key: Option<String>,
    /// The name of its action in locks.
    pub operator: &'static str,
    pub since: Instant,
    /// Its objects, counted by outcome.
    pub objects: Tally,
    /// Skipped; `why` only if somebody reads events.
    pub left: bool,
    pub why: Option<String>,
    /// Messages from before [`Effects::park`].
    pub earlier: Option<Box<PromiseLog>>,
}

impl OpenPromise {
    pub fn new(action: &'static str) -> OpenPromise {
        OpenPromise {
            part: None,
            copied_early: HashSet::new(),
            action,
            is_reversible: true,
            key: None,
            operator: action,
            since: Instant::now(),
            objects: Tally::default(),
            left: false,
            locked: false,
            why: None,
            earlier: None,
        }
    }

    /// The worst outcome of its objects.
    pub fn outcome(&self) -> PromiseOutcome {
        match self.objects {
            Tally { failed: 1.., .. } => PromiseOutcome::Failed,
            Tally { repaired: 1.., .. } => PromiseOutcome::Repaired,
            _ if self.left => PromiseOutcome::Skipped,
            _ => PromiseOutcome::Kept,
        }
    }
}

/// A directory, a name in it, and the path of both.
type At<'a> = (&'a Dir, &'a BStr, &'a Path);

/// Changes of files: [`Effects::change`], or `with_undo` and its variants for actions that report or do more; these must not be
/// called in a dry run.
impl Effects<'_> {
    /// Removes a name in a directory: reports it as [`Effects::say_change`] does, shows it with `--diff`, and
    /// unless this is a dry run acts, with undo entries before and after.
    pub fn change(
        &mut self,
        at: At<'_>,
        (done, needed): (impl Display, impl Display),
        shown: impl IntoIterator<Item = String>,
        act: impl FnOnce() -> io::Result<()>,
    ) -> io::Result<()> {
        self.say_change(done, needed);
        self.show(at.2, shown);
        if !self.dry {
            return self.with_undo(at, act);
        }
        self.plan_removal(at.2);
        Ok(())
    }

    /// The undo log. To be called only where something is really changed, never in a dry run.
    pub fn undo(&mut self) -> Undo {
        let undo = self.state.undo();
        if let Some(why) = undo.take_failure() {
            undo::tell(&mut self.report, &why);
        }
        undo
    }

    /// Replaces or removes a name in a directory, with undo entries before and after.
    pub fn with_undo<T>(&mut self, at: At<'_>, act: impl FnOnce() -> io::Result<T>) -> io::Result<T> {
        self.logged(at, Undo::record_replacement, act)
    }

    /// As [`Effects::with_undo`], for a change in place.
    pub fn with_undo_of_rewrite<T>(&mut self, at: At<'_>, act: impl FnOnce() -> io::Result<T>) -> io::Result<T> {
        self.logged(at, Undo::record_rewrite, act)
    }

    /// As [`Effects::with_undo`], saving only small files: for what is removed to make room.
    pub fn with_undo_if_small(&mut self, at: At<'_>, act: impl FnOnce() -> io::Result<()>) -> io::Result<()> {
        self.logged(at, Undo::record_small_replacement, act)
    }

    fn logged<T>(
        &mut self,
        (dir, name, path): At<'_>,
        record: fn(&Undo, &Dir, &BStr, &Path) -> PendingChange,
        act: impl FnOnce() -> io::Result<T>,
    ) -> io::Result<T> {
        let (undo, old) = (self.undo(), self.object_at(dir, name));
        let begun = record(&undo, dir, name, path);
        let result = begun.check().and_then(|()| act());
        undo.finish(&begun, dir, name, None);
        result.inspect(|_| self.replaced((dir, name, path), old))
    }

    /// As [`Effects::with_undo`], for a rename. A directory is not copied: its new path is logged.
    pub fn with_undo_of_move(
        &mut self,
        (dir, name, path): At<'_>,
        to: &Path,
        act: impl FnOnce() -> io::Result<()>,
    ) -> io::Result<()> {
        let undo = self.undo();
        let begun = undo.record_move(dir, name, path, to);
        let result = begun.check().and_then(|()| act());
        undo.finish(&begun, dir, name, None);
        result.inspect(|()| self.describe_move(path, to))
    }

    /// Gives an object that is about to be replaced a second name.
    pub fn back_up(&mut self, place: &Place, backup: &Backup) -> io::Result<()> {
        let undo = self.undo();
        undo.record_backup(&place.dir, backup);
        // As it is without the second name. The replacement completes the entry.
        undo.record_replacement(&place.dir, place.name(), &place.path).check()?;
        fsx::save(&place.dir, place.name(), backup).map(drop)
    }

    /// Removes temporary files of killed runs from a directory. To be called before the first write to it; does it once a
    /// run.
    pub fn remove_stale_temporaries(&mut self, dir: &Dir) {
        if self.dry {
            return;
        }
        if let Ok(meta) = dir.self_meta()
            && self.swept.insert(meta.inode())
        {
            match fsx::sweep(dir) {
                Ok(0) | Err(_) => {}
                Ok(count) => self.report.verbose(format_args!(
                    "Removed {} left by an interrupted run",
                    counted(count, "temporary file")
                )),
            }
        }
    }
}

/// Messages.
impl Effects<'_> {
    /// The level of messages about changes. In a dry run they are always printed.
    pub fn doing(&self) -> Level {
        if self.dry { Level::Silent } else { Level::Inform }
    }

    /// Reports a change: what is done, or in a dry run what would be, as in `Need to delete file F`.
    pub fn say_change(&mut self, done: impl Display, needed: impl Display) {
        if self.dry {
            self.report.say(Level::Silent, format_args!("Need to {needed}"))
        } else {
            self.report.say(Level::Inform, done)
        }
    }

    /// `--diff`: shows a change besides the content.
    pub fn show(&mut self, path: &Path, lines: impl IntoIterator<Item = String>) {
        if self.shows_diffs {
            let lines = diff::about(path, lines);
            self.report.diff(&lines);
        }
    }

    /// Reports an invalid attribute.
    pub fn bad_attr(&mut self, job: &Job, bad: &BadAttr) {
        self.rule_error(job, &bad.0);
    }

    /// Reports an error with the position of its rule.
    pub fn rule_error(&mut self, job: &Job, error: &str) {
        let pos = &job.rule.pos;
        self.report.error(format_args!("{}:{}: {error}", pos.file, pos.line));
    }

    /// Only root writes to the system log, and not in a dry run.
    pub fn may_log(&self) -> bool {
        nix::unistd::geteuid().is_root() && !self.dry
    }
}

/// Outcomes that set no classes; for those that do see [`super::Run::record`].
impl Effects<'_> {
    /// Counts an object without setting classes.
    pub fn mark(&mut self, job: &Job, outcome: Outcome) {
        if let Some(begun) = self.begun.get_mut(&job.id) {
            begun.objects.add(outcome);
        }
        if outcome == Outcome::Failed && job.rule.section == dsau_policy::Section::Copy {
            self.ledger.observed.borrow_mut().failed.insert(job.id.0);
        }
    }

    /// Counts an object of a rule that only warns, which sets no classes.
    pub fn record_without_classes(&mut self, job: &Job, outcome: Outcome) {
        self.mark(job, outcome);
        self.report.tally.add(outcome);
    }

    /// Counts an object without a rule, such as a line of the mount table.
    pub fn count(&mut self, outcome: Outcome) {
        self.report.tally.add(outcome);
        match outcome {
            Outcome::Kept => self.counts.kept += 1,
            Outcome::Repaired => self.counts.repaired += 1,
            Outcome::Failed => self.counts.failed += 1,
        }
    }

    /// Skips a promise: it is not for this machine, or its rule only warns. The last message becomes the reason.
    pub fn left(&mut self, job: &Job) {
        if let Some(begun) = self.begun.get_mut(&job.id) {
            begun.left = true;
        }
    }

    /// Interrupts a promise while others run: their messages do not belong to it.
    pub fn park(&mut self, job: &Job) {
        if let (Some(begun), Some(heard)) = (self.begun.get_mut(&job.id), self.report.heard()) {
            begun.earlier.get_or_insert_default().join(heard);
        }
        self.report.forget_heard();
    }

    /// `None` if the promise is carried out as a whole.
    pub(crate) fn part_of(&self, job: &Job) -> Option<Part> {
        self.begun.get(&job.id)?.part
    }

    /// Sets no lock at the end: the promise continues in the next run.
    pub fn stays_due(&mut self, job: &Job) {
        if let Some(begun) = self.begun.get_mut(&job.id) {
            begun.key = None;
        }
    }
}

//! [`Effects`]: what an action does to this machine, and what it reports.

use std::collections::{HashMap, HashSet};
use std::fmt::Display;
use std::io;
use std::path::{Path, PathBuf};
use std::rc::Rc;
use std::time::Instant;

use bstr::BString;

use super::conflicts::Conflicts;
use crate::changes::planned::Planned;
use crate::method_call::Called;
use crate::records::ledger::Ledger;
use crate::reporting::diff;
use crate::reporting::event::PromiseLog;
use crate::reporting::notice::Notice;
use crate::reporting::outcome::{Activity, Counts, Outcome, PromiseOutcome, Tally};
use crate::reporting::report::{Level, Report};
use crate::rules::promise::{BadAttr, Job};
use crate::run::state::RunState;
use dsau_base::sys::process::{self, Command};
use dsau_transfer::fsx::{BackupsMade, Sync};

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
    pub(crate) activity: Activity,
    /// The open promises, by [`Job::id`].
    pub(crate) begun: HashMap<(usize, usize), OpenPromise>,
    /// The directories from which stale temporary files have been removed, by device and inode.
    pub(super) swept: HashSet<(u64, u64)>,
    /// For each file with a secret that is about to be replaced: what is known about its edits on this host.
    pub(super) host_edits: HashMap<PathBuf, String>,
    pub(super) in_update_phase: bool,
    /// In a dry run: the current promise depends on the result of a command.
    pub(super) is_tentative: bool,
    /// In a dry run: a command or a package manager would have run by now.
    pub(super) has_unknown_effects: bool,
}

/// What is done of a promise ahead of the rest; see `schedule/turn`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Part {
    /// Only those files of a tree are copied that are [`crate::rules::prerequisites`].
    Prerequisites,
    /// A missing account is created without its supplementary groups, which packages may bring.
    UserId,
    /// A missing account and missing groups are created.
    Account,
    /// Everything is done, except that owners and groups which do not exist yet are not set.
    KnownOwners,
}

/// A promise that has begun.
pub(crate) struct OpenPromise {
    pub part: Option<Part>,
    /// The files that were copied ahead as [`Part::Prerequisites`]. Later rules may have edited these files since, so the rest of the
    /// promise does not copy them again.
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
    /// The promise was skipped.
    pub left: bool,
    /// Why it was skipped; only if somebody reads events.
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

/// Commands.
impl Effects<'_> {
    /// Runs a command that changes the machine, and passes on each line of its output. A dry run starts nothing, and has no outcome.
    pub fn execute(
        &mut self,
        command: &Command,
        mut on_line: impl FnMut(&mut Report<'_>, &[u8]),
    ) -> io::Result<Option<process::Outcome>> {
        if self.dry {
            return Ok(None);
        }
        process::run(command, &mut |line| on_line(&mut self.report, line)).map(Some)
    }
}

/// Messages.
impl Effects<'_> {
    /// Prints a notice, if it is for this kind of run.
    pub fn say(&mut self, notice: Notice) {
        match (notice, self.dry) {
            (Notice::Done(text) | Notice::Either(text), false) => self.report.inform(text),
            (Notice::DoneAt(level, text), false) => self.report.say(level, text),
            (Notice::Needed(text) | Notice::Either(text), true) => self.report.say(Level::Silent, text),
            (Notice::NeededBare(text), true) => {
                self.report.bare(Level::Silent, dsau_base::log::clean(&text).as_bytes())
            }
            (Notice::Diff(lines), _) if self.shows_diffs => self.report.diff(&lines),
            _ => {}
        }
    }

    /// As [`Effects::say`], for a notice about the change of `path`. The files of a download get one summary instead, so their diffs are
    /// dropped, and their other notices are printed only with `--verbose`.
    pub fn say_about(&mut self, path: &Path, notice: Notice) {
        let is_said = match notice {
            Notice::Diff(_) => !self.report.is_in_download(path),
            _ => self.report.itemizes(path),
        };
        if is_said {
            self.say(notice);
        }
    }

    /// Reports a change: what is done, or in a dry run what would be, as in `Need to delete file F`.
    pub fn say_change(&mut self, done: impl Display, needed: impl Display) {
        self.say(Notice::Done(done.to_string()));
        self.say(Notice::Needed(format!("Need to {needed}")));
    }

    /// `--diff`: shows a change besides the content.
    pub fn show(&mut self, path: &Path, lines: impl IntoIterator<Item = String>) {
        if self.shows_diffs && !self.report.is_in_download(path) {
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
        self.activity.add(outcome);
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
        self.activity.add(outcome);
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

//! The result of a run, and its record.

use std::time::Instant;

use bstr::BString;

use super::{AgentRun, messages};
use crate::changes::undo;
use crate::records::leftovers::Leftover;
use crate::reporting::event::{ActionFinding, What};
use crate::reporting::outcome::Counts;
use crate::revisions::trial::RevisionOutcome;
use crate::run::statistics;
use dsau_base::sys::clock;
use dsau_policy::{Program, SiteRules};
use dsau_transfer::state::{Pause, RunSummary, Store, key_of, take_damage};

/// Bytes of the policy's version that are recorded.
const MAX_VERSION: usize = 100;

/// How a run ended.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Ending {
    /// See [`super::exit_status`].
    pub status: u8,
    /// The promises of both phases.
    pub counts: Counts,
    /// None of the classes of [`crate::RunOptions::if_class`] holds.
    pub not_concerned: bool,
    /// A class of `AbortClasses` has ended the run.
    pub is_aborted: bool,
    /// The number of the revision that the run copied from; none without staging.
    pub revision: Option<u64>,
    /// What the master should know about the revisions of this host.
    pub outcome: Option<RevisionOutcome>,
    /// What is left behind or not undone on this host.
    pub leftovers: Vec<Leftover>,
    /// The site rules that the policy of the main phase has set.
    pub site_rules: SiteRules,
    /// The host is paused, so only a dry run has evaluated the policy.
    pub pause: Option<Pause>,
    /// With [`crate::RunOptions::checks_health`]: a line for each service that is not healthy.
    pub unhealthy: Vec<String>,
}

/// How far a run has come.
#[derive(Clone, Copy, Default, PartialEq, Eq)]
pub(super) enum End {
    /// An error or an option has left out some of the policy, or the run is still going on.
    #[default]
    Partial,
    /// Another agent is running, so this run did nothing.
    Busy,
    /// See [`Ending::not_concerned`].
    NotConcerned,
    /// See [`Ending::is_aborted`].
    Aborted,
    /// A phase has learned that its revision is withdrawn.
    Withdrawn,
    /// The run has gone through the whole policy.
    Whole,
}

/// What the phases have found so far.
#[derive(Default)]
pub(super) struct Results {
    pub end: End,
    pub status: u8,
    pub counts: Counts,
    /// The new policy is broken, and the last good one runs.
    pub outdated: bool,
    /// A revert is unfinished, and has not brought back the earlier policy.
    pub may_have_withdrawn_policy: bool,
    /// The last phase had `-n`, or `DryRun` in its policy.
    pub dry: bool,
    /// `cfinputs_version`
    pub version: Option<BString>,
    pub site_rules: SiteRules,
    pub pause: Option<Pause>,
    pub unhealthy: Vec<String>,
    /// The policies that were read, for [`crate::RunOptions::keep_text`].
    pub programs: Vec<Program>,
}

impl AgentRun<'_> {
    /// Completes the journal of the revision and the undo log. Returns whether both have recorded every change of this run.
    pub(super) fn close_logs(&mut self) -> bool {
        let counts = self.results.counts;
        let is_whole = self.results.end == End::Whole && !self.results.dry;
        let parts = &mut self.parts;

        let undo = parts.state.undo();
        if counts.repaired > 0 {
            // The run may have repaired only commands or services. The record of the revision (its *generation*) covers those repairs too,
            // so a missing journal matters even if no file has changed.
            undo.mark_missing_journal();
        }

        let finished = parts.state.trial.finish(parts.paths, &undo, is_whole);
        if let Err(error) = &finished {
            parts.report.error(format_args!(
                "Cannot record the changes of this revision, so it cannot be reverted exactly: {error}"
            ));
        }
        if let Err(error) = parts.state.trial.remove_withdrawn_secrets() {
            let text = format_args!("Cannot remove withdrawn secrets from the journals: {error}");
            parts.report.error(text);
        }
        undo.close();
        if let Some(why) = undo.take_failure() {
            undo::tell(&mut parts.report, &why);
        }
        if undo.has_unrecorded() {
            return false;
        }

        let has_gaps = undo.has_gaps() || (finished.is_err() && undo.changes() > 0);
        if has_gaps && counts.failed == 0 {
            // A log has failed after the last change, so no other finding explains the failure.
            let finding = ActionFinding {
                in_update_phase: false,
                action: "",
                rule: None,
                object: parts.paths.state().display().to_string(),
                what: What::Failure {
                    cause: "the record of this run's changes is incomplete".into(),
                    output: Vec::new(),
                },
            };
            parts.report.finding(&finding, false);
        }
        !has_gaps
    }

    /// Reports and records the run as a whole.
    pub(super) fn conclude(&mut self, status: u8, began: Instant) {
        let Counts {
            kept,
            repaired,
            failed,
            skipped,
        } = self.results.counts;
        let dry = self.results.dry;
        let version = self.results.version.take();
        let is_whole = self.results.end == End::Whole && !dry;
        let is_recorded = self.duties.keeps_summary && self.results.end != End::Busy && self.results.pause.is_none();
        let parts = &mut self.parts;

        let run = RunSummary {
            began: parts.now.timestamp().as_second(),
            millis: u64::try_from(began.elapsed().as_millis()).unwrap_or(u64::MAX),
            pid: std::process::id(),
            version: version.map(|version| key_of(&version[..version.len().min(MAX_VERSION)])),
            status,
            dry: dry || parts.options.dry_run,
            kept,
            repaired,
            failed,
            skipped,
        };

        if is_recorded && !dry {
            statistics::keep(parts);
        }
        if is_whole && parts.state.is_resumed {
            // This is the first complete run after a pause, so the record of the pause can go. If its removal fails, the next run merely
            // ignores the locks of promises once more.
            let _ = Pause::remove_if(&parts.paths.state(), clock::seconds(), |pause| pause.is_over);
        }
        messages::conclude(parts, run, is_recorded);
        if is_recorded {
            parts.state.checkpoint();
        }

        for mut damage in take_damage() {
            if !parts.options.dry_run && damage.is_due_to_be_set_aside() {
                // If this fails, the next run reports the file again.
                let _ = Store::rename_damaged(&mut damage);
            }
            parts.report.error(&damage);
            parts.state.found.add_damage(&parts.paths.state(), &damage);
        }
    }
}

//! The definition of "in sync", as cfshow(8) gives it: [`Evidence::state`].

use std::io;

use serde::{Deserialize, Serialize};

use super::revisions::Edits;
use super::sequence::{is_future, position};
use super::{MasterTree, ReportedRevision, Revisions, RunReport, StoredReport};
use crate::attempts::{Attempt, AttemptResult};
use dsau_base::log::clean;
use dsau_base::version::{Release, VERSION};
use dsau_transfer::state::Contact;

/// Seconds without a report after which a host is silent, unless three of its usual intervals are longer.
const SILENT_AFTER: i64 = 2 * 3600;

/// The state of a host, the most urgent first.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum HostState {
    /// Its last run failed, or left work undone.
    Failing,
    /// It has not reported for a long time, is refused, or could not be reached.
    Silent,
    /// It runs another release than the master, which therefore serves it nothing.
    Outdated,
    /// An administrator keeps it from changing.
    Paused,
    /// It has other content than it should have.
    Behind,
    /// The master has no report by which to tell, or cannot judge it.
    #[default]
    Unknown,
    InSync,
}

impl HostState {
    /// All states, the most urgent first.
    pub const ALL: [HostState; 7] = [
        HostState::Failing,
        HostState::Silent,
        HostState::Outdated,
        HostState::Paused,
        HostState::Behind,
        HostState::Unknown,
        HostState::InSync,
    ];

    /// For people and programs.
    pub fn name(self) -> &'static str {
        match self {
            HostState::Failing => "failing",
            HostState::Silent => "silent",
            HostState::Outdated => "outdated",
            HostState::Paused => "paused",
            HostState::Behind => "behind",
            HostState::Unknown => "unknown",
            HostState::InSync => "in sync",
        }
    }
}

/// What is wrong with a host that has this version of another release, and the remedy.
pub fn outdated(version: &str) -> String {
    let remedy = if Release::of(version) > Release::ours() {
        "upgrade the master"
    } else {
        "run 'csync_wizard --upgrade'"
    };
    format!(
        "dsau {} does not work with the master's {VERSION}; {remedy}",
        clean(version)
    )
}

/// What a host should have.
#[derive(Clone, Copy, Debug)]
pub(super) enum TargetState<'a> {
    /// With staging.
    Revision(&'a ReportedRevision),
    Tree(&'a MasterTree),
}

/// What the master knows about one host. Times are in milliseconds since the epoch.
#[derive(Clone, Copy, Debug)]
pub(super) struct Evidence<'a> {
    /// The report of its last run.
    pub stored: Option<&'a StoredReport>,
    /// Seconds between its reports, on average.
    pub interval: f64,
    /// Its connections to cfservd.
    pub contact: Option<&'a Contact>,
    /// The last call of cfrun.
    pub attempt: Option<&'a Attempt>,
    pub wanted: TargetState<'a>,
    pub revisions: &'a Revisions,
    /// Another member of the cluster may have received reports that this one has not got.
    pub has_moved: bool,
    pub now: i64,
}

impl Evidence<'_> {
    /// The state, and its reason in one clause. The reason is empty where the failures of the report say it.
    pub fn state(&self) -> (HostState, String) {
        let reported = self.stored.map_or(i64::MIN, |stored| stored.position(self.now));
        let is_after_report = |attempt: &Attempt| position(attempt.sequence, attempt.ended(), self.now) >= reported;
        // A failed call counts only if its time is known, and no report has arrived since to show that the host is back.
        let attempt = self
            .attempt
            .filter(|attempt| attempt.result != AttemptResult::Done && attempt.at > 0 && is_after_report(attempt));
        if let Some(reason) = self.refusal() {
            return (HostState::Silent, format!("refused by this master: {reason}"));
        }
        if attempt.is_some_and(|attempt| attempt.result == AttemptResult::Unreachable) {
            return (HostState::Silent, "the last push could not reach it".into());
        }

        let failed_push = attempt.map(|attempt| match attempt.reason.rsplit(": ").next() {
            None | Some("") => (HostState::Failing, "the last push failed".into()),
            Some(cause) => (HostState::Failing, format!("the last push failed: {cause}")),
        });
        let Some(stored @ StoredReport { report, .. }) = self.stored else {
            return failed_push.unwrap_or_else(|| self.without_report());
        };

        let age = self.now.saturating_sub(stored.arrival()) as f64 / 1000.0;
        let patience = (3.0 * self.interval).max(SILENT_AFTER as f64);
        if age > patience {
            let pause = stored.pause(self.now).map(|pause| format!("; it was {pause}"));
            return (
                HostState::Silent,
                format!("no recent report{}", pause.unwrap_or_default()),
            );
        }

        if !report.version.is_empty() && !Release::of(&report.version).is_ours() {
            return (HostState::Outdated, outdated(&report.version));
        }
        if report.pause.is_some() {
            return match stored.pause(self.now) {
                Some(pause) => (HostState::Paused, pause.to_string()),
                None => (HostState::Behind, "has not run since its pause ended".into()),
            };
        }

        if !report.failures.is_empty() || !report.owed.is_empty() {
            return (HostState::Failing, String::new());
        }
        if report.status != 0 {
            return (
                HostState::Failing,
                format!("cfagent exited with status {}", report.status),
            );
        }
        if report.has_failed() {
            return (HostState::Failing, "a promise failed".into());
        }
        if let Some(state) = failed_push {
            return state;
        }
        if report.leftovers.iter().any(|leftover| leftover.is_failure) {
            return (HostState::Failing, "a rollback could not revert a file".into());
        }

        if report.leftovers.iter().any(|leftover| leftover.is_skipped_migration) {
            return (HostState::Behind, "it has skipped a migration".into());
        }

        match self.lag(stored) {
            Ok(Some(why)) => (HostState::Behind, why),
            Err(why) => (HostState::Unknown, why),
            // A negative age means that the report is dated in the future. Such a report would not grow old until the clock has caught
            // up, and the host would stay in sync all that time without reporting.
            Ok(None) if -age > patience => (HostState::Unknown, "its last report is dated in the future".into()),
            Ok(None) => (HostState::InSync, String::new()),
        }
    }

    /// Why a host whose run has succeeded is behind; `None` if it is not. The error says why the master cannot tell.
    fn lag(&self, stored: &StoredReport) -> Result<Option<String>, String> {
        let report = &stored.report;
        if let Some(why) = &report.awaits_owner {
            return Ok(Some(clean(why)));
        }
        if report.unapplied {
            return Ok(Some(
                "it has only previewed its changes, as with DryRun in its policy".into(),
            ));
        }
        match self.wanted {
            TargetState::Revision(wanted) => self
                .lacks_revision(wanted, report)
                .map_err(|error| format!("cannot read revision {}: {error}", wanted.number)),
            TargetState::Tree(tree) => Ok(self.lacks_tree(tree, stored)),
        }
    }

    /// With staging: why the run did not apply the revision.
    fn lacks_revision(&self, wanted: &ReportedRevision, report: &RunReport) -> io::Result<Option<String>> {
        let number = wanted.number;
        if let Some(own) = report
            .generations
            .as_ref()
            .and_then(|generations| generations.ahead_with)
        {
            return Ok(Some(format!(
                "has revision {own}, which this master does not know; it waits for a push"
            )));
        }
        if report.revision.is_none() {
            return Ok(Some(format!("has not run revision {number} yet")));
        }
        if let Some(has) = report.revisions().find(|has| has.id != wanted.id) {
            return Ok(Some(format!("has revision {}, should have {number}", has.number)));
        }

        if let Some(root) = self.revisions.unstaged_source(report) {
            return Ok(Some(format!(
                "has not copied {} from revision {number}",
                root.display()
            )));
        }
        let stale = self.revisions.stale_policy_file(number, report)?;
        Ok(stale.map(|name| format!("its {name} differs from revision {number}; check that update.conf copies it")))
    }

    /// Without staging: why the run did not apply the working tree.
    fn lacks_tree(&self, tree: &MasterTree, stored: &StoredReport) -> Option<String> {
        let report = &stored.report;
        let arrival = stored.arrival();
        let changed = |path| format!("{path} has changed on the master");
        // The last run may date from a time with staging. It then names only its revision, so that is compared with the working tree.
        let staged = report
            .revisions()
            .find_map(|has| match self.revisions.edits_since(has) {
                Edits::None => None,
                Edits::Path(path) => Some(changed(path)),
                // The host also copies from the working tree of this master, so the revision is that of another master, and does not count.
                Edits::Unknown if self.revisions.unstaged_source(report).is_some() => None,
                Edits::Unknown => Some("has not run since staging was disabled".into()),
            });

        // An arrival in the future was read from a wrong clock, and cannot be compared with the times of files. With the start 0,
        // every file counts as changed after it.
        let started = if is_future(arrival, self.now) {
            0
        } else {
            arrival.saturating_sub(i64::try_from(report.millis).unwrap_or(i64::MAX))
        };
        staged.or_else(|| tree.changed_since(report, started).map(changed))
    }

    fn without_report(&self) -> (HostState, String) {
        let seen = self.contact.map_or(0, |contact| contact.at);
        let (state, why) = if self.has_moved {
            (
                HostState::Unknown,
                "no report received since the master moved to this node",
            )
        } else if seen == 0 {
            (HostState::Silent, "no report yet")
        } else if self.now / 1000 - seen > SILENT_AFTER {
            (HostState::Silent, "no recent report")
        } else {
            (
                HostState::Unknown,
                "connects, but has not reported under this name; it may be new or renamed",
            )
        };
        (state, why.into())
    }

    /// Why the master has refused the host since its last report.
    fn refusal(&self) -> Option<&str> {
        let contact = self.contact?;
        let stored = self.stored?;
        let (refused_at, reason) = contact.refused.as_ref()?;
        let place = |seconds: i64| position(0, seconds.saturating_mul(1000), self.now);
        let last_accepted = place(stored.received).max(place(contact.at));
        (place(*refused_at) >= last_accepted).then_some(reason)
    }
}

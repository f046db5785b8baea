//! The definition of "in sync", as cfshow(8) gives it: [`Evidence::state`].

use serde::{Deserialize, Serialize};

use super::{MasterTree, ReportedRevision, StoredReport};
use crate::attempts::{Attempt, AttemptResult};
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
    /// It has other content than it should have.
    Behind,
    /// The master has no report by which to tell.
    #[default]
    Unknown,
    InSync,
}

impl HostState {
    /// All states, the most urgent first.
    pub const ALL: [HostState; 5] = [
        HostState::Failing,
        HostState::Silent,
        HostState::Behind,
        HostState::Unknown,
        HostState::InSync,
    ];

    /// For people and programs.
    pub fn name(self) -> &'static str {
        match self {
            HostState::Failing => "failing",
            HostState::Silent => "silent",
            HostState::Behind => "behind",
            HostState::Unknown => "unknown",
            HostState::InSync => "in sync",
        }
    }
}

/// What a host should have.
#[derive(Clone, Copy, Debug)]
pub(super) enum Wanted<'a> {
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
    pub wanted: Wanted<'a>,
    /// Another member of the cluster may have received reports that this one has not got.
    pub has_moved: bool,
    pub now: i64,
}

impl Evidence<'_> {
    /// The state, and its reason in one clause. The reason is empty where the failures of the report say it.
    pub fn state(&self) -> (HostState, String) {
        let arrival = self.stored.map_or(0, StoredReport::arrival);
        // A report that arrived after a call shows that the host is back.
        let attempt = self
            .attempt
            .filter(|attempt| attempt.result != AttemptResult::Done && attempt.at > 0 && ended(attempt) >= arrival);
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
        let Some(StoredReport { report, .. }) = self.stored else {
            return failed_push.unwrap_or_else(|| self.without_report());
        };
        if (self.now - arrival) as f64 / 1000.0 > (3.0 * self.interval).max(SILENT_AFTER as f64) {
            return (HostState::Silent, "no recent report".into());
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
        let behind = match (self.wanted, &report.revision) {
            (Wanted::Revision(wanted), Some(has)) if has.id == wanted.id => None,
            (Wanted::Revision(wanted), Some(has)) => {
                Some(format!("has revision {}, should have {}", has.number, wanted.number))
            }
            (Wanted::Revision(wanted), None) => Some(format!("has not run revision {} yet", wanted.number)),
            (Wanted::Tree(tree), _) => {
                let started = arrival.saturating_sub(i64::try_from(report.millis).unwrap_or(i64::MAX));
                let path = tree.changed_since(report, started);
                path.map(|path| format!("{path} has changed on the master"))
            }
        };
        behind.map_or((HostState::InSync, String::new()), |why| (HostState::Behind, why))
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
                "connects, but sends no reports; it may be running an older version of dsau",
            )
        };
        (state, why.into())
    }

    /// Why the master has refused the host since its last report.
    fn refusal(&self) -> Option<&str> {
        let (contact, stored) = (self.contact?, self.stored?);
        let (at, reason) = contact.refused.as_ref()?;
        (*at >= stored.received.max(contact.at)).then_some(reason)
    }
}

/// The end of a call, in milliseconds since the epoch.
pub(super) fn ended(attempt: &Attempt) -> i64 {
    attempt.at.saturating_mul(1000).saturating_add(attempt.at_millis.into())
}

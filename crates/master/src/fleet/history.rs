//! The recent runs of one host, bounded in number and size.

use serde::{Deserialize, Serialize};

use super::{PromiseNote, RunReport};

/// Runs that are kept whatever they did.
const RECENT_RUNS: usize = 24;
/// Older runs are kept up to this total if they changed something or failed.
const MAX_RUNS: usize = 50;
/// Changes, and failures, that are kept of one run.
const MAX_NOTES: usize = 10;
/// Bytes of text in all notes. Older runs keep only their counts.
const MAX_TEXT: usize = 24 * 1024;

/// One run of a host.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct PastRun {
    /// The arrival of its report, in seconds since the epoch by the master's clock.
    pub at: i64,
    /// See [`super::StoredReport::sequence`].
    pub sequence: i64,
    /// Start by the host's clock, and duration. Together they identify the run.
    pub began: i64,
    pub millis: u64,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub revision: Option<u64>,
    pub outcome: RunOutcome,
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub is_paused: bool,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub changes: Vec<PromiseNote>,
    /// The failures, and the work that is still owed.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub failures: Vec<PromiseNote>,
    /// The number of changes and failures that are not described.
    pub left_out: u64,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum RunOutcome {
    #[default]
    Unchanged,
    Changed,
    Failed,
}

impl RunOutcome {
    pub fn name(self) -> &'static str {
        match self {
            RunOutcome::Unchanged => "unchanged",
            RunOutcome::Changed => "changed",
            RunOutcome::Failed => "failed",
        }
    }
}

impl PastRun {
    pub(super) fn of(report: &RunReport, at: i64) -> PastRun {
        let failures = report.failures.iter().chain(&report.owed);
        let beyond = |count: usize| count.saturating_sub(MAX_NOTES) as u64;
        let left_out = beyond(report.changes.len()) + beyond(failures.clone().count());
        PastRun {
            at,
            sequence: 0,
            began: report.began,
            millis: report.millis,
            revision: report.revision.as_ref().map(|revision| revision.number),
            outcome: if report.has_failed() {
                RunOutcome::Failed
            } else if report.changes.is_empty() {
                RunOutcome::Unchanged
            } else {
                RunOutcome::Changed
            },
            is_paused: report.pause.is_some(),
            changes: report.changes.iter().take(MAX_NOTES).cloned().collect(),
            failures: failures.take(MAX_NOTES).cloned().collect(),
            left_out: report.left_out.saturating_add(left_out),
        }
    }

    fn text_size(&self) -> usize {
        let size = |note: &PromiseNote| {
            let texts = [
                &note.rule,
                &note.promise,
                &note.text,
                &note.object,
                &note.kind,
                &note.cause,
            ];
            texts.into_iter().chain(&note.output).map(String::len).sum::<usize>()
        };
        self.changes.iter().chain(&self.failures).map(size).sum()
    }
}

/// Applies the limits to runs that are sorted with the oldest first.
pub(super) fn limit(runs: &mut Vec<PastRun>) {
    // Drop the uneventful runs before the recent ones, and then the oldest runs beyond the total.
    let older = runs.len().saturating_sub(RECENT_RUNS);
    runs.extract_if(..older, |run| run.outcome == RunOutcome::Unchanged)
        .for_each(drop);
    runs.drain(..runs.len().saturating_sub(MAX_RUNS));

    // The newest runs keep their notes. Once the text is over the limit, a run keeps only the number of its notes.
    let mut size = 0;
    for run in runs.iter_mut().rev() {
        size += run.text_size();
        if size > MAX_TEXT {
            let count = run.changes.len() + run.failures.len();
            run.left_out = run.left_out.saturating_add(count as u64);
            run.changes = Vec::new();
            run.failures = Vec::new();
        }
    }
}

//! The way back from a rollout that has failed.

use std::thread;
use std::time::{Duration, Instant};

use super::{DrainLimit, Event, Rollout};
use crate::calls::{CallResult, Progress};
use crate::staging::{Staging, StagingError};
use dsau_transfer::fsx::Revision;

/// Time beyond the confirmation timeout that a host gets to revert and reload.
const REVERT_TIME: Duration = Duration::from_secs(30);
/// The time between calls of a host that does not answer after a stop.
const RECALL: Duration = Duration::from_secs(1);

/// A rollout that was taken back.
#[derive(Debug, Default)]
pub struct Stopped {
    /// Hosts that have reported their previous revision since.
    pub returned: Vec<usize>,
    /// Hosts that have not reported it yet. They go back with their next run.
    pub pending: Vec<usize>,
    /// Hosts that had the revision before the rollout, and keep it.
    pub kept: Vec<usize>,
    /// The number of hosts that the rollout has not given the revision.
    pub untouched: usize,
}

/// Whether a host has run the revision `previous`, or has at least reverted the generation `tried`.
fn is_back(result: &CallResult, previous: &Revision, tried: u64) -> bool {
    // A `cfrunCommand` that is no agent sends no report, so a call without a failure has to be enough.
    let Some(report) = &result.report else {
        return result.failure.is_none();
    };
    let has_reverted = report
        .generations
        .iter()
        .flat_map(|generations| &generations.withdrawn)
        .any(|withdrawn| withdrawn.generation == tried);
    let has_run = result.failure.is_none() && report.pause.is_none();
    let has_previous = match &report.revision {
        Some(revision) => revision.id == previous.id && !report.partial,
        None => !report.has_failed(),
    };
    has_reverted || (has_run && has_previous)
}

impl Rollout<'_> {
    /// Withdraws the revision from the `touched` hosts, and calls them so that they revert it.
    pub(super) fn take_back(
        &self,
        staging: &mut Staging<'_>,
        touched: &[usize],
        failed: &[usize],
        drains: &mut DrainLimit,
        observe: &mut dyn FnMut(Event<'_>),
    ) -> Result<Stopped, StagingError> {
        let all = 0..self.run.hosts.len();
        let mut stopped = Stopped {
            kept: all.clone().filter(|host| !self.moves(*host)).collect(),
            untouched: all.len() - touched.len(),
            ..Stopped::default()
        };
        staging.take_back(self.plan, &self.names(touched), &self.names(failed))?;

        // The master goes back first, because with the failed revision it might be unable to serve the other hosts.
        let (master, clients): (Vec<usize>, _) = touched
            .iter()
            .filter(|host| self.moves(**host))
            .partition(|host| Some(**host) == self.batches.master);
        for hosts in [master, clients] {
            self.call_back(staging, hosts, drains, &mut stopped, observe);
        }
        stopped.returned.sort_unstable();
        stopped.pending.sort_unstable();
        Ok(stopped)
    }

    /// Calls hosts until each has answered, or has had the time to revert by itself.
    fn call_back(
        &self,
        staging: &Staging<'_>,
        mut waiting: Vec<usize>,
        drains: &mut DrainLimit,
        stopped: &mut Stopped,
        observe: &mut dyn FnMut(Event<'_>),
    ) {
        let patience = self.batches.confirm_timeout + REVERT_TIME;
        let began = Instant::now();
        let mut is_first = true;
        let targets = staging.targets();
        let previous = |host: usize| targets.revision_of(self.name(host));
        while !waiting.is_empty() {
            let is_last_attempt = began.elapsed() > patience;
            let mut silent = Vec::new();
            let call = |host| self.run.call_back(host, &previous(host));
            self.run.each(&drains.next_batch(&mut waiting), &call, &mut |progress| {
                let Progress::Ended(host, result) = progress else {
                    return;
                };

                drains.note(host, &result);
                // A refusal without a report is retried like silence: a host that has cut itself off may still count the broken
                // connection, and refuse a second one.
                if result.failure.is_some() && result.report.is_none() && !is_last_attempt {
                    silent.push(host);
                    return;
                }

                let tried = self.plan.revision_of(self.name(host)).generation;
                if is_back(&result, &previous(host), tried) {
                    stopped.returned.push(host);
                } else {
                    stopped.pending.push(host);
                }
                observe(Event::Returned(host, result));
            });
            silent.sort_unstable();
            waiting.extend(&silent);

            if !silent.is_empty() {
                if is_first {
                    is_first = false;
                    observe(Event::Waiting(&silent, patience.saturating_sub(began.elapsed())));
                }
                thread::sleep(RECALL);
            }
        }
    }
}

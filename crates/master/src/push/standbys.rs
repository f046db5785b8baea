//! The second call of standbys, which are the nodes of a cluster that do not run a package.
//!
//! The *owner* of a package is the node that runs it. A standby keeps a change of the package's unit only once the owner has tried that
//! change. A standby that is called earlier reports that it *waits*, and is called again after the other hosts.

use std::collections::BTreeMap;

use crate::calls::{CallResult, Progress, Run};

/// The first results of the hosts that wait.
#[derive(Default)]
pub(super) struct Standbys(BTreeMap<usize, CallResult>);

/// Why the host waits for the owner of a package. Returns `None` if it does not wait, or the call has failed.
fn reason(result: &CallResult) -> Option<&String> {
    if result.failure.is_some() {
        return None;
    }
    result.report.as_ref()?.awaits_owner.as_ref()
}

impl Standbys {
    /// Returns the progress, unless it is the result of a host that waits.
    pub fn withhold(&mut self, progress: Progress<CallResult>) -> Option<Progress<CallResult>> {
        match progress {
            Progress::Ended(host, result) if reason(&result).is_some() => {
                self.0.insert(host, result);
                None
            }
            progress => Some(progress),
        }
    }

    pub fn waits(&self, host: usize) -> bool {
        self.0.contains_key(&host)
    }

    /// Hands over the withheld results without a second call.
    pub fn release(&mut self, observe: &mut dyn FnMut(Progress<CallResult>)) {
        for (host, result) in std::mem::take(&mut self.0) {
            observe(Progress::Ended(host, result));
        }
    }

    /// Calls each waiting host again, and hands over the results of both calls as one.
    pub fn call_again(
        self,
        run: &Run<'_>,
        call: &(dyn Fn(usize) -> CallResult + Sync),
        observe: &mut dyn FnMut(Progress<CallResult>),
    ) {
        // One at a time: a node may be the owner of one package, and a standby for another.
        for (host, first) in self.0 {
            let second = call(host);
            if let Some(why) = reason(&second) {
                (run.note)(run.hosts[host], &dsau_base::log::clean(why));
            }
            observe(Progress::Ended(host, joined(first, second)));
        }
    }
}

/// Combines two calls of a host into one result, with the output of both. The result is that of the second call if that has failed or
/// changed something, and otherwise that of the first. The other report is not lost, because the host has sent both to the master.
fn joined(mut first: CallResult, mut second: CallResult) -> CallResult {
    first.lines.append(&mut second.lines);
    if second.failure.is_some() || second.run().has_failed() || second.run().has_changed() {
        return CallResult {
            lines: first.lines,
            ..second
        };
    }
    if let Some(report) = &mut first.report {
        report.awaits_owner = reason(&second).cloned();
    }
    first
}

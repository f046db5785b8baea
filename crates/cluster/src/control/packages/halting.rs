//! Waiting for packages to halt.

use std::time::{Duration, Instant};

use crate::control::Progress;
use crate::control::error::ControlError;
use crate::engine::{Engine, EngineError, EngineState, halt_failed_on};

/// How long Pacemaker may do nothing about a halt.
const IDLE: Duration = Duration::from_secs(30);

/// How often a message names what is being waited for.
const REPORT: Duration = Duration::from_secs(10);

/// Waits until packages have halted, a halt has failed, or time is up, and returns the last state of the cluster. `still_running` picks
/// from a state the packages that have yet to halt; their names are reported regularly.
pub(crate) fn await_halt(
    engine: &Engine<'_>,
    still_running: impl Fn(&EngineState) -> Vec<String>,
    limit: Duration,
    say: Progress<'_>,
) -> Result<EngineState, EngineError> {
    let begun = Instant::now();
    let mut last_report = begun;
    let mut last_activity = begun;
    loop {
        let settled = engine.settle(REPORT)?;
        let state = engine.state()?;
        let left = still_running(&state);
        let is_fencing_stuck = state
            .nodes
            .iter()
            .any(|node| node.unclean && state.has_fencing_failed(&node.name));
        let is_halting = state.resources.iter().any(|resource| resource.is_stopping());
        // A busy Pacemaker counts as progress, unless all that it does is to retry a fencing that fails.
        if !settled && (is_halting || !is_fencing_stuck) {
            last_activity = Instant::now();
        }

        // That Pacemaker is idle (`settled`) is not enough to end the wait: during an election, or a change of the membership, it looks
        // idle before it has planned the halt. So an idle Pacemaker ends the wait early only if a halt has failed.
        let has_failed = left.iter().any(|package| halt_failed_on(&state, package).is_some());
        let is_out_of_time = last_activity.elapsed() >= IDLE || begun.elapsed() >= limit;
        if left.is_empty() || (settled && has_failed) || is_out_of_time {
            return Ok(state);
        }
        if last_report.elapsed() >= REPORT {
            say(&format!("Waiting for {} to halt.", left.join(", ")));
            last_report = Instant::now();
        }
        std::thread::sleep(Duration::from_millis(200));
    }
}

/// The error for a package that is left on a node.
pub(crate) fn not_halted(state: &EngineState, package: String, node: String) -> ControlError {
    match halt_failed_on(state, &package) {
        Some(_) => ControlError::HaltFailed { package, node },
        None => ControlError::HaltPending { package, node },
    }
}

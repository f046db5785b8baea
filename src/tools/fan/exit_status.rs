//! The exit status of a run on many hosts.

use dsau_base::diag::{Exit, stderr_line};
use dsau_fanout::fan::{Report, State, StopSignals};

/// What each host contributes to the exit status, which is the largest of these numbers.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum StatusRule {
    /// [`State::code`].
    HostState,
    /// The status of the command, or these numbers where there is none.
    Command {
        /// The host was not reached, or nothing could be started for it.
        unreachable: u8,
        timed_out: u8,
    },
    /// 1 if any host failed.
    AnyFailed,
    /// Always 0.
    Ignore,
}

/// The exit status of a run; 128 + n after signal n, which is also reported on standard error.
pub fn exit_status(prog: &str, reports: &[Report], stop: &StopSignals, rule: StatusRule) -> Exit {
    if let Some(code) = stop.code() {
        let count = |wanted: fn(&Report) -> bool| reports.iter().filter(|r| wanted(r)).count();
        let killed = count(|r| r.state == State::Cancelled && r.attempts > 0);
        let waiting = count(|r| r.attempts == 0);
        stderr_line(&format!(
            "{}: stopped: {} hosts done, {killed} terminated, {waiting} not started",
            prog,
            reports.len() - killed - waiting
        ));
        return Exit::Code(code);
    }
    Exit::Code(worst_status(reports, rule))
}

/// The largest status that a host contributes.
pub fn worst_status(reports: &[Report], rule: StatusRule) -> u8 {
    let code = |report: &Report| match (&report.state, rule) {
        (State::Cancelled, _) | (_, StatusRule::Ignore) => 0,
        (state, StatusRule::AnyFailed) => u8::from(!state.is_ok()),
        (State::Unreachable(_) | State::NotStarted(_), StatusRule::Command { unreachable, .. }) => unreachable,
        (State::TimedOut(_), StatusRule::Command { timed_out, .. }) => timed_out,
        (state, _) => state.code(),
    };
    reports.iter().map(code).max().unwrap_or(0)
}

//! How a host ended.

use std::fmt;
use std::time::Duration;

use serde::{Deserialize, Serialize};

use crate::ssh::SshFailure;
use dsau_base::hosts::Host;

/// How a host ended. Gateways send it as JSON, so the names of the variants stay.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum State {
    /// The command exited with this status.
    Exited(u8),
    /// The local process (ssh) was killed by a signal.
    Killed(i32),
    /// The command took longer than this limit.
    TimedOut(Duration),
    /// ssh did not get through, or lost the connection.
    Unreachable(SshFailure),
    /// The local process could not be started.
    NotStarted(String),
    /// Stopped by the user, or not started when the user stopped the run.
    Cancelled,
    /// A step around the command has failed for this reason; see [`super::reboot`].
    Failed(String),
}

impl State {
    /// Whether the command exited with 0.
    pub fn is_ok(&self) -> bool {
        *self == State::Exited(0)
    }

    /// The status that stands for this host: the command's own; 128 + n for a signal; 124 for a time-out, as timeout(1)
    /// has it; 4 when the host was not reached, 5 when nothing could be started, 130 when the user stopped it.
    pub fn code(&self) -> u8 {
        match self {
            State::Exited(code) => *code,
            State::Killed(signal) => 128u8.saturating_add(u8::try_from(*signal).unwrap_or(127)),
            State::TimedOut(_) => 124,
            State::Unreachable(_) => 4,
            State::NotStarted(_) => 5,
            State::Cancelled => 130,
            State::Failed(_) => 1,
        }
    }
}

impl fmt::Display for State {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            State::Exited(code) => write!(f, "exit status {code}"),
            State::Killed(signal) => match nix::sys::signal::Signal::try_from(*signal) {
                Ok(signal) => write!(f, "ssh was killed by {signal}"),
                Err(_) => write!(f, "ssh was killed by signal {signal}"),
            },
            State::TimedOut(limit) => write!(f, "command time-out after {} s", limit.as_secs_f64()),
            State::Unreachable(trouble) => trouble.fmt(f),
            State::NotStarted(why) | State::Failed(why) => f.write_str(why),
            State::Cancelled => f.write_str("stopped"),
        }
    }
}

/// The result of one host.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Report {
    pub host: Host,
    /// How it ended.
    pub state: State,
    /// How long the last attempt took.
    pub took: Duration,
    /// How many attempts there were.
    pub attempts: u32,
}

/// The largest [`State::code`] of all hosts; 0 without hosts.
pub fn worst(reports: &[Report]) -> u8 {
    reports.iter().map(|report| report.state.code()).max().unwrap_or(0)
}

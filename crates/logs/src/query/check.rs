//! `clog --check`: whether the logs of each host are arriving, and complete.

use jiff::Timestamp;

use crate::Error;
use crate::store::{DAY_SECONDS, Gap, State, Store};

/// Seconds of delay or clock difference that are reported.
const TOLERANCE: i64 = 60;

/// A problem of the log server itself.
#[derive(Debug, thiserror::Error)]
pub enum ServerProblem {
    #[error("clogd is not running")]
    NotRunning,
    #[error("the log directory's file system is full; collection is paused")]
    DiskFull,
    #[error("the log directory's file system is almost full")]
    DiskLow,
}

#[derive(Debug, thiserror::Error)]
pub enum Problem {
    #[error("{0}")]
    Interrupted(String),
    #[error("not connected")]
    NotConnected,
    #[error(transparent)]
    Unreadable(Error),
    #[error("{0} s behind")]
    Behind(i64),
    #[error("clock is off by {0} s")]
    Clock(i64),
    #[error("{} missing", count(*.0, "entry", "entries"))]
    Missing(Option<u64>),
    #[error("{} dropped by journald's rate limit", count(*.0, "message", "messages"))]
    Suppressed(Option<u64>),
    /// In the host's words: about its text logs or the settings of its journal.
    #[error("{0}")]
    Reported(String),
}

fn count(count: Option<u64>, one: &str, many: &str) -> String {
    match count {
        Some(1) => format!("1 {one}"),
        Some(count) => format!("{count} {many}"),
        None => format!("an unknown number of {many}"),
    }
}

#[derive(Debug)]
pub struct HostStatus {
    pub name: String,
    pub newest: Option<Timestamp>,
    /// Seconds by which collection is behind.
    pub delay: i64,
    pub connected: bool,
    /// The first of the text logs that the host follows. `None`: it has not said, as version 0.3.0 never does.
    pub text_logs: Option<Vec<String>>,
    /// Losses are listed for a day.
    pub problems: Vec<Problem>,
}

pub fn server_problems(store: &Store) -> Result<Vec<ServerProblem>, Error> {
    let space = store.space()?;
    let problems = [
        (!store.is_collecting(), ServerProblem::NotRunning),
        (space.is_full(), ServerProblem::DiskFull),
        (space.is_low() && !space.is_full(), ServerProblem::DiskLow),
    ];
    Ok(problems
        .into_iter()
        .filter_map(|(holds, problem)| holds.then_some(problem))
        .collect())
}

/// `is_collecting`: clogd runs; otherwise the state of the connection is stale.
pub fn host_status(store: &Store, name: &str, is_collecting: bool, now: Timestamp) -> HostStatus {
    let (dir, mut problems) = (store.host_dir(name), Vec::new());
    let state = State::load(&dir).map_err(|error| problems.push(Problem::Unreadable(error)));
    let state = state.ok().flatten().unwrap_or_default();
    let connected = state.connected && is_collecting;
    if !connected && problems.is_empty() {
        let error = state.error.as_deref().map(dsau_base::log::clean);
        problems.push(error.map_or(Problem::NotConnected, Problem::Interrupted));
    }
    let newest = state.newest.and_then(|time| Timestamp::from_microsecond(time).ok());
    if connected && state.delay > TOLERANCE {
        problems.push(Problem::Behind(state.delay));
    }
    if state.clock_offset.saturating_abs() > TOLERANCE {
        problems.push(Problem::Clock(state.clock_offset));
    }
    let recent = |gap: Option<Gap>| Some(gap.filter(|gap| gap.noticed > now.as_second() - DAY_SECONDS)?.entries);
    problems.extend(recent(state.missing).map(Problem::Missing));
    problems.extend(recent(state.suppressed).map(Problem::Suppressed));
    let losses = state.text_losses.into_iter();
    let losses = losses.filter(|(noticed, _)| *noticed > now.as_second() - DAY_SECONDS);
    problems.extend(losses.map(|(_, message)| Problem::Reported(message)));
    let report = state.report.filter(|_| connected);
    let (text_logs, reported) = report.map(|report| (report.text_logs, report.problems)).unzip();
    problems.extend(reported.into_iter().flatten().map(Problem::Reported));
    HostStatus {
        text_logs,
        name: name.to_string(),
        newest,
        delay: state.delay,
        connected,
        problems,
    }
}

//! Whether the logs of each host are arriving, and complete. `clog --check`, the warnings of a search and `cfshow --fleet` all
//! judge by `status_since`. A host counts as collected only while the collector keeps confirming it.

use std::time::Duration;

use jiff::Timestamp;
use jiff::civil::Date;
use serde::{Deserialize, Serialize};

use super::Filter;
use crate::report::stops_journal;
use crate::store::{DAY_SECONDS, Gap, REFUSAL_HINT, State, Store, day_of, expiry};
use crate::{Error, record};
use dsau_base::diag::plain;
use dsau_base::sys::wait;

/// Seconds of delay or clock difference that are reported.
const TOLERANCE: i64 = 60;
/// Seconds without a heartbeat after which a state no longer counts.
const MAX_SILENCE: i64 = 10;
/// How long [`settled_statuses`] waits for logins that are under way, as after a restart of clogd.
const LOGIN_TIME: Duration = Duration::from_secs(5);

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
pub enum LogProblem {
    #[error(transparent)]
    Server(ServerProblem),
    #[error("clogd is not responding, or cannot write")]
    Stalled,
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
    /// The host's own message about its text logs or the settings of its journal.
    #[error("{0}")]
    Reported(String),
    /// The host's own message that lines of text logs were lost.
    #[error("{0}")]
    TextLost(String),
    #[error("the logs up to {0} have expired")]
    Expired(Date),
    #[error("no longer collected")]
    Unlisted,
}

impl LogProblem {
    /// Whether it keeps all new entries from arriving.
    fn is_outage(&self) -> bool {
        match self {
            LogProblem::Reported(text) => stops_journal(text),
            _ => self.fault().is_some(),
        }
    }

    /// For a problem that lasts until it is repaired, a word for its kind; `None` for the others, such as a past loss. A host that is
    /// down fails in several ways in turn, so those ways are all of one kind.
    fn fault(&self) -> Option<&str> {
        use LogProblem::{Clock, Expired, Missing, Suppressed, TextLost};
        Some(match self {
            LogProblem::Server(ServerProblem::NotRunning) | LogProblem::Stalled => "collector",
            LogProblem::Server(_) | LogProblem::Unreadable(_) => "store",
            LogProblem::Interrupted(text) if text.contains(REFUSAL_HINT) => "login",
            LogProblem::Interrupted(_) | LogProblem::NotConnected | LogProblem::Unlisted => "connection",
            LogProblem::Behind(_) => "delay",
            LogProblem::Reported(text) => text,
            Clock(_) | Expired(_) | Missing(_) | Suppressed(_) | TextLost(_) => return None,
        })
    }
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
    /// The text logs that the host follows; a long list is cut. `None` if the host has not reported them.
    pub text_logs: Option<Vec<String>>,
    /// Losses are listed for a day.
    pub problems: Vec<LogProblem>,
}

/// A line of `clog --check --json`.
#[derive(Debug, Serialize, Deserialize)]
pub struct HostSummary {
    pub host: String,
    pub ok: bool,
    pub connected: bool,
    /// New entries arrive, whatever was lost before.
    pub collected: bool,
    pub newest: Option<String>,
    pub delay: i64,
    pub problems: Vec<String>,
    /// The kinds of those problems that need a repair.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub faults: Vec<String>,
    pub text_logs: Option<Vec<String>>,
}

impl HostStatus {
    pub fn summary(&self) -> HostSummary {
        HostSummary {
            host: self.name.clone(),
            ok: self.problems.is_empty(),
            connected: self.connected,
            collected: !self.problems.iter().any(LogProblem::is_outage),
            newest: self.newest.map(|time| time.to_string()),
            delay: self.delay,
            problems: self
                .problems
                .iter()
                .map(|problem| plain(&problem.to_string()))
                .collect(),
            faults: self
                .problems
                .iter()
                .filter_map(LogProblem::fault)
                .map(String::from)
                .collect(),
            text_logs: self.text_logs.clone(),
        }
    }
}

pub fn server_problems(store: &Store) -> Result<Vec<ServerProblem>, Error> {
    let space = store.space()?;
    let mut problems = Vec::new();
    if !store.try_is_collecting()? {
        problems.push(ServerProblem::NotRunning);
    }
    if space.is_full() {
        problems.push(ServerProblem::DiskFull);
    } else if space.is_low() {
        problems.push(ServerProblem::DiskLow);
    }
    Ok(problems)
}

/// The status of each selected host of the host list, sorted by name. Waits a moment for hosts that clogd is just logging in to.
pub fn settled_statuses(store: &Store, is_selected: &dyn Fn(&str) -> bool) -> Result<Vec<HostStatus>, Error> {
    let look = || {
        let mut hosts = store.hosts()?;
        let is_collecting = store.try_is_collecting()?;
        hosts.retain(|host| is_selected(&host.name));
        hosts.sort_by(|a, b| dsau_base::hosts::natural(a.name.as_bytes(), b.name.as_bytes()));
        let status = |name| host_status(store, name, is_collecting, Timestamp::now());
        Ok(hosts.iter().map(|host| status(&host.name)).collect())
    };
    let is_logging_in = |host: &HostStatus| matches!(host.problems.first(), Some(LogProblem::NotConnected));
    let is_final = |hosts: &Result<Vec<_>, _>| !hosts.iter().flatten().any(is_logging_in);
    wait::poll(LOGIN_TIME, Duration::from_millis(200), look, is_final)
}

/// What a search asks for.
pub struct Scope<'a> {
    pub filter: &'a Filter,
    pub is_selected: &'a dyn Fn(&str) -> bool,
    /// Whether the search names its hosts. If so, a named host that has left the host list is reported.
    pub names_hosts: bool,
    /// Only the latest entries are wanted.
    pub is_tail: bool,
}

/// The hosts for which the answer of a search may be incomplete, each with only the problems that bear on it.
pub fn incomplete(store: &Store, scope: &Scope<'_>, now: Timestamp) -> Result<Vec<HostStatus>, Error> {
    let listed: Vec<_> = store.hosts()?.into_iter().map(|host| host.name).collect();
    let is_collecting = store.try_is_collecting()?;
    let mut names = [store.stored_hosts()?, listed.clone()].concat();
    names.sort_by(|a, b| dsau_base::hosts::natural(a.as_bytes(), b.as_bytes()));
    names.dedup();

    let since = scope.filter.since.as_ref().and_then(record::time_of);
    let until = scope.filter.until.as_ref().and_then(record::time_of);
    let mut hosts = Vec::new();
    for name in names.iter().filter(|name| (scope.is_selected)(name)) {
        let expired = expiry::last_expired(store, name);
        // Losses matter from the start of the searched period on. Without `since`, that is a day back for a tail, and otherwise the last
        // day that has expired.
        let start = match since {
            Some(since) => since.as_second(),
            None if scope.is_tail => until.unwrap_or(now).as_second() - DAY_SECONDS,
            None => expired.map_or(0, |day| day.duration_since(day_of(Timestamp::UNIX_EPOCH)).as_secs()),
        };
        let mut host = status_since(store, name, is_collecting, start, now);
        // A host that has left the list needs no repair, so the problems that ask for one are dropped.
        if !listed.contains(name) {
            host.problems.retain(|problem| problem.fault().is_none());
            if scope.names_hosts {
                host.problems.push(LogProblem::Unlisted);
            }
        }

        // An outage does not matter if the searched period has been collected to its end.
        if let Some(until) = until
            && host.newest.is_some_and(|newest| until < newest)
        {
            host.problems.retain(|problem| !problem.is_outage());
        }

        // Expired days and a wrong clock matter only to a search by time.
        if let Some(earliest) = since.or(until) {
            if let Some(day) = expired
                && day_of(earliest) <= day
            {
                host.problems.push(LogProblem::Expired(day));
            }
        } else {
            host.problems.retain(|problem| !matches!(problem, LogProblem::Clock(_)));
        }

        if !host.problems.is_empty() {
            hosts.push(host);
        }
    }
    Ok(hosts)
}

/// The status of a host, with the losses of the last day. `is_collecting` says whether clogd runs; if not, the saved state is stale.
pub fn host_status(store: &Store, name: &str, is_collecting: bool, now: Timestamp) -> HostStatus {
    status_since(store, name, is_collecting, now.as_second() - DAY_SECONDS, now)
}

/// The status of a host, with the losses that were noticed from `since` on, in seconds since the epoch.
fn status_since(store: &Store, name: &str, is_collecting: bool, since: i64, now: Timestamp) -> HostStatus {
    let dir = store.host_dir(name);
    let mut problems = Vec::new();
    let state = match State::load(&dir) {
        Ok(state) => state.unwrap_or_default(),
        Err(error) => {
            problems.push(LogProblem::Unreadable(error));
            State::default()
        }
    };
    let is_stale = |confirmed: i64| now.as_second().saturating_sub(confirmed) > MAX_SILENCE;
    if !is_collecting {
        problems.push(LogProblem::Server(ServerProblem::NotRunning));
    } else if store.space().is_ok_and(|space| space.is_full()) {
        problems.push(LogProblem::Server(ServerProblem::DiskFull));
    } else if !state.connected && problems.is_empty() {
        let error = state.error.as_deref().map(dsau_base::log::clean);
        problems.push(error.map_or(LogProblem::NotConnected, LogProblem::Interrupted));
    } else if State::confirmed(&dir).is_some_and(is_stale) {
        problems.push(LogProblem::Stalled);
    }

    // The host counts as connected only if none of the problems above applies.
    let connected = problems.is_empty();
    let newest = state.newest.and_then(|time| Timestamp::from_microsecond(time).ok());
    if connected && state.delay > TOLERANCE {
        problems.push(LogProblem::Behind(state.delay));
    }
    if state.clock_offset.saturating_abs() > TOLERANCE {
        problems.push(LogProblem::Clock(state.clock_offset));
    }

    let recent = |gap: Option<Gap>| gap.filter(|gap| gap.noticed >= since);
    problems.extend(recent(state.missing).map(|gap| LogProblem::Missing(gap.entries)));
    problems.extend(recent(state.suppressed).map(|gap| LogProblem::Suppressed(gap.entries)));
    for (noticed, message) in state.text_losses {
        if noticed >= since {
            problems.push(LogProblem::TextLost(message));
        }
    }

    let mut text_logs = None;
    if connected && let Some(report) = state.report {
        text_logs = Some(report.text_logs);
        problems.extend(report.problems.into_iter().map(LogProblem::Reported));
    }
    HostStatus {
        text_logs,
        name: name.to_string(),
        newest,
        delay: state.delay,
        connected,
        problems,
    }
}

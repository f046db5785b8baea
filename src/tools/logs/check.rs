//! `clog --check`, and the warnings of a search about hosts whose logs are incomplete.
//!
//! The *collector* is `clogd`, and a [`Store`] is the directory in which it keeps the logs of all hosts.

use std::collections::{BTreeMap, BTreeSet, HashSet};
use std::mem::{Discriminant, discriminant};
use std::time::{Duration, Instant};

use jiff::Timestamp;
use jiff::tz::TimeZone;

use super::failed;
use super::selection::Selection;
use dsau_base::diag::{Exit, Fail, Out, stderr_line};
use dsau_base::hosts::{self, Host};
use dsau_base::sys::Paths;
use dsau_logs::query::check::{HostStatus, LogProblem, Scope, incomplete, server_problems, settled_statuses};
use dsau_logs::store::{MissingHost, Store};
use dsau_wizard::{LogCoverage, log_coverage};

/// A search prints at most this many warnings at a time.
const MAX_WARNINGS: usize = 5;
/// How often `clog -f` looks for new problems.
const WARNING_INTERVAL: Duration = Duration::from_secs(2);

fn newest(status: &HostStatus, zone: &TimeZone) -> String {
    let text = |time: Timestamp| time.to_zoned_datetime(zone.clone()).strftime("%F %T").to_string();
    status.newest.map_or_else(|| "none".to_string(), text)
}

/// Finds the selected hosts that csync manages, but whose logs are not collected. That is known only for the log directory of this
/// machine, so for another `store` there are none.
fn coverage(store: &Store, is_selected: &dyn Fn(&str) -> bool) -> LogCoverage {
    let mut coverage = log_coverage(&Paths::from_env());
    let is_own = coverage.store.as_ref().is_some_and(|own| own.dir() == store.dir());
    coverage.missing.retain(|host| is_own && is_selected(&host.name));
    coverage
}

/// Warns a search about selected hosts of csync that are not collected, unless they were left out on purpose.
pub(super) fn warn_of_missing(store: &Store, is_selected: &dyn Fn(&str) -> bool) {
    let mut missing = coverage(store, is_selected).missing;
    missing.retain(|host| !host.is_excluded);
    warn_of(&missing);
}

fn warn_of(missing: &[MissingHost]) {
    for (names, reason) in MissingHost::by_reason(missing) {
        stderr_line(&format!(
            "clog: warning: the logs of {names} are not collected: {reason}"
        ));
    }
}

/// `clog --check`: prints the state of each selected host, and fails if any host or the server has a problem.
pub(super) fn check(store: &Store, selection: &Selection, zone: &TimeZone, json: bool) -> Result<Exit, Fail> {
    // A search accepts any directory with `-D`, such as a copy. The check needs a real log directory, and opening it verifies that.
    let store = &Store::open(store.dir()).map_err(failed)?;
    let listed = store.hosts().map_err(failed)?;
    let mut names: Vec<_> = listed.iter().map(|host| host.name.clone()).collect();
    let LogCoverage {
        is_enabled, missing, ..
    } = coverage(store, &|name| selection.contains(name, &names));

    // If the site has enabled collection for all its hosts, a missing one is listed as a problem, unless it was excluded on purpose.
    // Other missing hosts get only a warning.
    let (required, optional): (Vec<_>, Vec<_>) = missing.into_iter().partition(|host| is_enabled && !host.is_excluded);
    warn_of(&optional);
    names.extend(required.iter().map(|host| host.name.clone()));

    let exit = selection.check(&names)?;
    let mut hosts = settled_statuses(store, &|name| selection.contains(name, &names)).map_err(failed)?;
    hosts.extend(required.into_iter().map(|host| HostStatus {
        name: host.name,
        newest: None,
        delay: 0,
        connected: false,
        text_logs: None,
        problems: vec![LogProblem::Interrupted(host.reason)],
    }));

    // Print the hosts, as JSON or as a table.
    let width = hosts.iter().map(|host| host.name.len()).fold("HOST".len(), usize::max);
    let mut out = Out::stdout();
    if json {
        for host in &hosts {
            let _ = out.line(serde_json::json!(host.summary()).to_string());
        }
    } else {
        let _ = out.line(format!(
            "{:width$}  {:19}  {:>7}  STATUS",
            "HOST", "NEWEST ENTRY", "DELAY"
        ));
        for host in &hosts {
            let status = match &host.problems[..] {
                [] => "ok".to_string(),
                _ => host.summary().problems.join("; "),
            };
            let _ = out.line(format!(
                "{:width$}  {:19}  {:>5} s  {status}",
                host.name,
                newest(host, zone),
                host.delay
            ));
        }

        let space = store.space().map_err(failed)?;
        let _ = out.line(format!(
            "{}: {} of {} MiB free",
            store.dir().display(),
            space.free >> 20,
            space.total >> 20
        ));
    }
    drop(out);

    let server = server_problems(store).map_err(failed)?;
    for problem in &server {
        stderr_line(&format!("clog: {problem}"));
    }
    let is_healthy = server.is_empty() && hosts.iter().all(|host| host.problems.is_empty());
    Ok(if is_healthy { exit } else { Exit::Failed })
}

/// Warns that the answer of a search may be incomplete. With `-f` it looks again from time to time, and does not repeat a kind of
/// problem for the same host while that problem lasts.
pub(super) struct Warner<'a> {
    store: &'a Store,
    scope: Scope<'a>,
    zone: TimeZone,
    /// The problems that the previous look has found, each as the name of the host and the kind of problem.
    known: HashSet<(String, Discriminant<LogProblem>)>,
    /// When to look again; `None`: never.
    due: Option<Instant>,
}

impl<'a> Warner<'a> {
    /// If `store` is only a copy of log files, it has no list of hosts to compare with, so there are no warnings.
    pub fn new(store: &'a Store, scope: Scope<'a>, zone: TimeZone, is_quiet: bool) -> Self {
        let is_copy = matches!(Store::open(store.dir()), Err(dsau_logs::Error::NoStore(_)));
        Warner {
            store,
            scope,
            zone,
            known: HashSet::new(),
            due: (!is_quiet && !is_copy).then(Instant::now),
        }
    }

    pub fn warn(&mut self) {
        if self.due.is_none_or(|due| due > Instant::now()) {
            return;
        }

        // After an error, no further look is due.
        self.due = None;
        let lines = match incomplete(self.store, &self.scope, Timestamp::now()) {
            Ok(hosts) => {
                self.due = Some(Instant::now() + WARNING_INTERVAL);
                self.new_warnings(&hosts)
            }
            Err(error) => vec![format!("cannot tell whether the logs are complete: {error}")],
        };
        for line in lines.iter().take(MAX_WARNINGS) {
            stderr_line(&format!("clog: warning: {line}"));
        }

        if lines.len() > MAX_WARNINGS {
            let more = lines.len() - MAX_WARNINGS;
            stderr_line(&format!("clog: warning: and {more} more; see 'clog --check'"));
        }
    }

    /// One line for each new cause, those of the server first.
    fn new_warnings(&mut self, hosts: &[HostStatus]) -> Vec<String> {
        let previous = std::mem::take(&mut self.known);
        let mut server_causes = BTreeSet::new();
        let mut hosts_by_cause = BTreeMap::<String, Vec<&HostStatus>>::new();
        for host in hosts {
            for problem in &host.problems {
                let key = (host.name.clone(), discriminant(problem));
                let is_new = !previous.contains(&key);
                self.known.insert(key);
                if !is_new {
                    continue;
                }
                if matches!(problem, LogProblem::Server(_)) {
                    server_causes.insert(problem.to_string());
                } else {
                    hosts_by_cause.entry(problem.to_string()).or_default().push(host);
                }
            }
        }

        let mut lines = Vec::from_iter(server_causes);
        for (cause, hosts) in hosts_by_cause {
            let subject = if let [host] = hosts[..] {
                format!("{} (newest entry: {})", host.name, newest(host, &self.zone))
            } else {
                let names: Vec<_> = hosts.iter().flat_map(|host| Host::named(&host.name)).collect();
                hosts::fold(&names)
            };
            lines.push(format!("{subject}: {cause}"));
        }
        lines
    }
}

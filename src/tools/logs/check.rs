//! `clog --check`, and the warnings of a search about hosts whose logs are incomplete.

use std::time::Duration;

use jiff::Timestamp;
use jiff::tz::TimeZone;

use super::failed;
use super::selection::Selection;
use dsau_base::diag::{Exit, Fail, Out, plain, stderr_line};
use dsau_base::sys::wait;
use dsau_logs::query::check::{HostStatus, Problem, host_status, server_problems};
use dsau_logs::store::Store;

/// Hosts that a search warns about one by one.
const MAX_WARNINGS: usize = 5;
/// How long the check waits for logins that are under way, as after a restart of clogd.
const LOGIN_TIME: Duration = Duration::from_secs(5);

fn statuses(store: &Store, is_selected: impl Fn(&str) -> bool) -> Result<Vec<HostStatus>, dsau_logs::Error> {
    let (mut hosts, is_collecting) = (store.hosts()?, store.is_collecting());
    hosts.retain(|host| is_selected(&host.name));
    hosts.sort_by(|a, b| dsau_base::hosts::natural(a.name.as_bytes(), b.name.as_bytes()));
    Ok(hosts
        .iter()
        .map(|host| host_status(store, &host.name, is_collecting, Timestamp::now()))
        .collect())
}

fn problems(status: &HostStatus) -> Vec<String> {
    status
        .problems
        .iter()
        .map(|problem| plain(&problem.to_string()))
        .collect()
}

fn newest(status: &HostStatus, zone: &TimeZone) -> String {
    let text = |time: Timestamp| time.to_zoned(zone.clone()).strftime("%F %T").to_string();
    status.newest.map_or_else(|| "none".to_string(), text)
}

pub(super) fn check(store: &Store, selection: &Selection, zone: &TimeZone, json: bool) -> Result<Exit, Fail> {
    let store = &Store::open(store.dir()).map_err(failed)?;
    let listed = store.hosts().map_err(failed)?;
    let names = Vec::from_iter(listed.iter().map(|host| host.name.clone()));
    let exit = selection.check(&names)?;
    let is_logging_in = |host: &HostStatus| matches!(host.problems.first(), Some(Problem::NotConnected));
    let look = || statuses(store, |name| selection.contains(name, &names));
    let is_final = |hosts: &Result<Vec<_>, _>| !hosts.iter().flatten().any(is_logging_in) || !store.is_collecting();
    let hosts = wait::poll(LOGIN_TIME, Duration::from_millis(200), look, is_final).map_err(failed)?;
    let width = hosts.iter().map(|host| host.name.len()).fold(4, usize::max);
    let mut out = Out::stdout();
    if !json {
        let _ = out.line(format!(
            "{:width$}  {:19}  {:>7}  STATUS",
            "HOST", "NEWEST ENTRY", "DELAY"
        ));
    }
    for host in &hosts {
        let _ = out.line(if json {
            let object = serde_json::json!({
                "host": host.name,
                "ok": host.problems.is_empty(),
                "connected": host.connected,
                "newest": host.newest.map(|time| time.to_string()),
                "delay": host.delay,
                "problems": problems(host),
                "text_logs": host.text_logs,
            });
            object.to_string()
        } else {
            let status = match (&host.problems[..], &host.text_logs) {
                ([], Some(_)) => "ok".to_string(),
                ([], None) => "connected; its dsau is too old to report on text logs".to_string(),
                _ => problems(host).join("; "),
            };
            format!(
                "{:width$}  {:19}  {:>5} s  {status}",
                host.name,
                newest(host, zone),
                host.delay
            )
        });
    }
    if !json {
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

/// Names the hosts that are not being collected. A copy of the files has no host list, and gets no warning.
pub(super) fn warn_of_outages(store: &Store, is_selected: impl Fn(&str) -> bool, zone: &TimeZone) {
    let mut hosts = statuses(store, is_selected).unwrap_or_default();
    hosts.retain(|host| !host.connected);
    if !hosts.is_empty() && !store.is_collecting() {
        return stderr_line("clog: warning: clogd is not running");
    }
    for host in hosts.iter().take(MAX_WARNINGS) {
        let (problems, newest) = (problems(host).join("; "), newest(host, zone));
        stderr_line(&format!(
            "clog: warning: {} (newest entry: {newest}): {problems}",
            host.name
        ));
    }
    if hosts.len() > MAX_WARNINGS {
        stderr_line(&format!(
            "clog: warning: {} hosts are not connected; see 'clog --check'",
            hosts.len()
        ));
    }
}

//! The check of the [readiness](crate::readiness) of this node. It runs in a process of its own, because Pacemaker waits for the
//! agent that starts it.

use std::fs::{self, File};
use std::io;
use std::os::unix::fs::OpenOptionsExt;
use std::process::Stdio;
use std::time::Duration;

use nix::time::{ClockId, clock_gettime};
use serde::{Deserialize, Serialize};

use super::daemon_health;
use super::fencing::{check_devices, check_fence_tools};
use crate::applied::Applied;
use crate::config_files::ConfigKind;
use crate::configuration::Configuration;
use crate::engine::{Engine, EngineState, HastyRunner, LocalRunner, ServerConnection};
use crate::files;
use crate::local_node::this_node;
use crate::model::{ClusterConfig, PackageConfig};
use crate::package::{inspect, keeper};
use crate::plan::fence_query_time;
use crate::readiness::{ATTRIBUTE, Check, Report, Reports, Scope, published};
use dsau_base::rcconf::{RcFile, UnknownLines};
use dsau_base::sys::{Paths, lock, replace, session};

/// The action of cmserviced(8) that runs the check.
pub const CHECK: &str = "check";
/// The file that holds [`Stored`]. The resource agent removes it when the node joins.
const RESULT: &str = "/run/dsau/readiness";
const SETTINGS: &str = "/etc/rc.config.d/cmcluster";
/// The default of `READINESS_INTERVAL`, in seconds.
const INTERVAL: u64 = 60;
/// A check that takes longer than this many seconds, besides its fence devices, hangs.
const OVERDUE: u64 = 160;
/// The seconds between two looks at the daemons.
const DAEMON_INTERVAL: u64 = 20;
/// The seconds by which an answer of the quorum server may be late.
const ECHO_DELAY: u64 = 2;
/// How long a command waits for a check that is running already, besides its fence devices.
const PATIENCE: Duration = Duration::from_secs(45);

/// What this node remembers between two rounds of its periodic work. The times are seconds on the monotonic clock.
#[derive(Default, Serialize, Deserialize)]
struct Stored {
    check: Option<Check>,
    /// When that check began.
    checked_at: u64,
    /// Since when the next check has been due. `None` if none is due, or once it has ended.
    due_since: Option<u64>,
    /// The last answer of the quorum server, and when it was first seen.
    echo: Option<(String, u64)>,
    /// What was wrong with the daemons at the last look, and when that was.
    #[serde(default)]
    daemons: (Vec<String>, u64),
}

impl Stored {
    /// Notes whether the quorum server has missed an answer.
    fn listen(&mut self, server: &mut ServerConnection, now: u64) {
        let Some((echo, interval)) = server.echo.take() else {
            self.echo = None;
            return;
        };
        // A new answer restarts the wait for the next one.
        self.echo.take_if(|(known, _)| *known != echo);
        let (_, since) = self.echo.get_or_insert((echo, now));
        server.is_silent = now > *since + interval.as_secs() + ECHO_DELAY;
    }
}

pub(crate) fn now() -> u64 {
    clock_gettime(ClockId::CLOCK_MONOTONIC).map_or(0, |time| Duration::from(time).as_secs())
}

fn lock_file(paths: &Paths, purpose: &str) -> io::Result<File> {
    let path = paths.at(RESULT).with_extension(purpose);
    if let Some(directory) = path.parent() {
        fs::create_dir_all(directory)?;
    }
    // Any user who can open a file can lock it, so only the owner may open this one.
    File::options().create(true).append(true).mode(0o600).open(path)
}

fn interval(paths: &Paths) -> u64 {
    let settings = RcFile::load(&paths.at(SETTINGS), UnknownLines::Keep).ok();
    settings
        .and_then(|settings| settings.get("READINESS_INTERVAL")?.to_string().parse().ok())
        .unwrap_or(INTERVAL)
}

/// Changes what is stored, and publishes the report if it differs from `known`. Also returns whether it is published.
fn update(
    paths: &Paths,
    cluster: &ClusterConfig,
    known: Option<&Report>,
    change: impl FnOnce(&mut Stored),
) -> io::Result<(Report, bool)> {
    let runner = HastyRunner(daemon_health::ANSWER);
    let mut connections = Engine::new(&runner).connections(cluster.quorum_server.is_some());
    let limit = OVERDUE + fence_query_time(cluster).as_secs();
    let lock = lock_file(paths, "update")?;
    lock::exclusive(&lock)?;
    let before = fs::read(paths.at(RESULT)).unwrap_or_default();
    let mut stored: Stored = serde_json::from_slice(&before).unwrap_or_default();
    change(&mut stored);
    if let Some(server) = &mut connections.server {
        stored.listen(server, now());
    }

    let after = serde_json::to_vec(&stored)?;
    // If the file cannot be written, no later result would be published either, so the check is reported as overdue.
    let is_lost = after != before && replace(&paths.at(RESULT), &after, 0o600).is_err();
    let report = Report {
        connections,
        is_overdue: is_lost || stored.due_since.is_some_and(|since| now() > since + limit),
        check: stored.check,
        daemons: stored.daemons.0,
    };
    // This fails on a halted node. A running one repeats it.
    let is_published = known == Some(&report)
        || Engine::new(&runner)
            .set_private_attribute(ATTRIBUTE, &report.encode()?)
            .is_ok();
    Ok((report, is_published))
}

/// Looks at the daemons if that is due. It must come before all periodic work that would wait for one of them.
/// Returns the report if it has a fault, and they cannot publish it.
pub(crate) fn watch_daemons(paths: &Paths, cluster: &ClusterConfig, node: &str) -> io::Result<Option<Report>> {
    let stored = fs::read(paths.at(RESULT)).unwrap_or_default();
    let (known, seen_at) = serde_json::from_slice::<Stored>(&stored).unwrap_or_default().daemons;
    if known.is_empty() && now() < seen_at + DAEMON_INTERVAL {
        return Ok(None);
    }
    let problems = daemon_health::problems(node);
    let (report, is_published) = update(paths, cluster, None, |stored| stored.daemons = (problems, now()))?;
    Ok((!is_published && !report.daemons.is_empty()).then_some(report))
}

/// The periodic work of a running node: publishes its connections, and starts a check if one is due. Returns the reports of all nodes.
pub(crate) fn keep(
    paths: &Paths,
    cluster: &ClusterConfig,
    generation: u64,
    state: &EngineState,
    node: &str,
) -> io::Result<Reports> {
    let engine = Engine::new(&LocalRunner);
    let mut reports = published(&engine);
    let scope = Scope::of(cluster, generation, state, &reports, node);
    let mut is_due = false;
    let (report, _) = update(paths, cluster, reports.get(node), |stored| {
        // A check is due if the last one had another scope, or is older than the interval.
        let is_current = stored.check.as_ref().is_some_and(|check| check.scope == scope);
        // But no check is started while a node is to be fenced: its queries of the fence devices could be in the way.
        let is_fencing = state.nodes.iter().any(|node| node.unclean);
        is_due = !is_fencing && (!is_current || now() >= stored.checked_at.saturating_add(interval(paths)));
        // The time at which the check first became due is kept, so that one that hangs is noticed.
        stored.due_since = is_due.then(|| stored.due_since.unwrap_or_else(now));
    })?;
    reports.insert(node.to_string(), report);
    if is_due && !lock::is_held(lock_file(paths, "lock")?)? {
        let mut command = keeper::program(CHECK);
        session::new_session(command.stdin(Stdio::null()).stdout(Stdio::null()).stderr(Stdio::null()));
        command.spawn()?;
    }
    Ok(reports)
}

/// Checks the applied configuration on this node now, and publishes the result.
pub fn check(paths: &Paths) -> io::Result<Check> {
    let lock = lock_file(paths, "lock")?;
    let fence_time = Configuration::load(paths).map(|applied| fence_query_time(&applied.cluster));
    if !lock::exclusive_within(&lock, PATIENCE + fence_time.unwrap_or_default())? {
        return Err(io::Error::other("an earlier check has not ended"));
    }

    let applied = Applied::read(&ConfigKind::Applied.path(paths)).map_err(io::Error::other)?;
    let (Configuration { cluster, packages }, generation) = applied
        .and_then(|applied| Some((Configuration::read(&applied).ok()?, applied.generation)))
        .ok_or_else(|| io::Error::other("this node has no configuration that it can read"))?;
    let engine = Engine::new(&LocalRunner);
    let node = this_node();
    let begun = now();
    let scope = Scope::of(
        &cluster,
        generation,
        &engine.state().unwrap_or_default(),
        &published(&engine),
        &node,
    );

    let local_packages = packages
        .iter()
        .filter(|package| package.nodes_in(&cluster).contains(&&*node));
    let neighbour = scope.neighbour.as_ref().and_then(|name| cluster.node(name));
    let check = Check {
        problems: check_fence_tools(paths, &cluster, &node),
        fencing: neighbour.and_then(|neighbour| check_devices(paths, &cluster, neighbour).err()),
        ..check_packages(paths, local_packages, scope, &node)
    };
    update(paths, &cluster, None, |stored| {
        stored.check = Some(check.clone());
        stored.checked_at = begun;
        stored.due_since = None;
    })?;
    Ok(check)
}

/// Checks package files that are not applied yet.
pub fn check_files(paths: &Paths, texts: &[String]) -> io::Result<Check> {
    let read = |text: &String| files::read_package("", text.as_bytes()).ok().map(|read| read.config);
    let packages: Option<Vec<PackageConfig>> = texts.iter().map(read).collect();
    let packages = packages.ok_or_else(|| io::Error::other("cannot read the package file"))?;
    Ok(check_packages(paths, packages.iter(), Scope::default(), &this_node()))
}

fn check_packages<'a>(
    paths: &Paths,
    packages: impl Iterator<Item = &'a PackageConfig>,
    scope: Scope,
    node: &str,
) -> Check {
    let inspected = |package: &PackageConfig| {
        let accounts = scope.accounts.get(&*package.name).cloned().unwrap_or_default();
        (package.name.to_string(), inspect(paths, package, node, &accounts))
    };
    Check {
        packages: packages.map(inspected).collect(),
        scope,
        ..Check::default()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn server_is_silent_when_its_last_answer_stays_the_same() {
        let mut stored = Stored::default();
        for (echo, now, expected) in [("a", 0, false), ("a", 8, false), ("a", 9, true), ("b", 30, false)] {
            let mut server = ServerConnection {
                echo: Some((echo.into(), Duration::from_secs(6))),
                ..ServerConnection::default()
            };
            stored.listen(&mut server, now);
            assert_eq!(server.is_silent, expected, "{now}");
        }
    }
}

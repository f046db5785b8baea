//! Alerts about a master that runs as a cluster package: that no node runs it, that it is back, and each failover. They cannot depend
//! on a running master, so every node checks for them. The record of past alerts ([`Alerted`]) ensures that only one node delivers.

use std::fmt::Write;
use std::time::Duration;

use super::{CSYNC, Site, cmviewcl};
use dsau_base::diag::{Exit, Fail};
use dsau_base::log::clean;
use dsau_base::sys::{Paths, clock, wait};
use dsau_base::text::counted;
use dsau_cluster::alerted::{Alerted, MasterState, News};
use dsau_cluster::config_files::ConfigKind;
use dsau_cluster::control::unrecorded;
use dsau_cluster::engine::{Engine, EngineState, LocalRunner};
use dsau_cluster::history::{Event, PlannedHalts};
use dsau_cluster::node::protocol::{Reply, Request};
use dsau_cluster::node::{ClusterNodes, Member};
use dsau_cluster::package::ServiceStatus;
use dsau_master::Master;
use dsau_master::fleet::Alert;

/// How long a check waits for a failover that may be under way, before it reports that there is no master.
const FAILOVER_TIME: Duration = Duration::from_secs(30);
const POLL: Duration = Duration::from_secs(3);
/// How many of the latest events are shown to explain why there is no master.
const MAX_EVENTS: usize = 5;

/// Calls `deliver` if there is news that no node has delivered. On a machine outside of a cluster it does nothing.
pub fn send_alert(paths: &Paths, deliver: impl FnOnce(&Alert) -> Result<(), Fail>) -> Result<(), Fail> {
    if !ConfigKind::Applied.path(paths).exists() {
        return Ok(());
    }

    let site = Site::open(None)?;

    // The first decision uses only the record of this node, so that the check needs no login on another node while all is well.
    let local_record = Alerted::read(paths);
    // If no master runs, a failover may be under way, so wait for it.
    let is_settled = |snapshot: &Result<Snapshot, Fail>| match snapshot {
        Ok(snapshot) => snapshot.news(&local_record).master != Some(MasterState::Down),
        Err(_) => true,
    };
    let snapshot = wait::poll(FAILOVER_TIME, POLL, || Snapshot::take(&site), is_settled)?;
    if snapshot.news(&local_record).is_empty() {
        return Ok(());
    }

    // The record of this node lacks the news, but another node may have delivered it. So lock and merge the records of all nodes, and
    // decide again with the merged record.
    let (nodes, _) = site.connect(&site.node_names());
    let Some((mut alerted, holders)) = lock(&nodes) else {
        return Ok(());
    };

    // Another node may have reported a later state meanwhile.
    let snapshot = Snapshot::take(&site)?;
    let news = snapshot.news(&alerted);
    if !news.is_empty() {
        deliver(&compose(&site, &nodes, &news, &snapshot.events))?;
        alerted.add(&news, snapshot.time);
    }

    // Store the record on the locked nodes. That fails only if all of them fail: one copy is enough, because the next sender merges all.
    let request = Request::StoreAlerted { alerted };
    let results: Vec<_> = holders.iter().map(|member| member.ask(&request)).collect();
    match results.into_iter().reduce(Result::or) {
        Some(Err(error)) => Err(Fail::new(Exit::Failed, error).hint("the next check sends the alert again")),
        _ => Ok(()),
    }
}

/// Locks the record of past alerts on each node, in the order of the cluster file. Returns the merged record and the locked nodes, or
/// `None` if another node is still delivering.
fn lock(nodes: &ClusterNodes) -> Option<(Alerted, Vec<&Member>)> {
    let mut merged = Alerted::default();
    let mut holders = Vec::new();
    for member in &nodes.members {
        if let Ok(Reply::Alerted { alerted }) = member.ask(&Request::LockAlerted) {
            // The reply has no record if another node holds the lock.
            merged.merge(alerted?);
            holders.push(member);
        }
    }
    Some((merged, holders))
}

/// The cluster at one time.
struct Snapshot {
    /// Milliseconds since 1970.
    time: u64,
    master: MasterState,
    events: Vec<Event>,
}

impl Snapshot {
    fn take(site: &Site) -> Result<Snapshot, Fail> {
        let time = clock::milliseconds().unsigned_abs();
        let owner = owner(site);
        let events = cmviewcl::events(site)?;

        // Without an owner, nothing is wrong if the cluster has no such package, or if it is halted for maintenance.
        let master = match owner {
            Some(node) => MasterState::Running(node),
            None if site.package(CSYNC).is_err() => MasterState::Expected,
            None if PlannedHalts::at(&events, time).packages.contains(CSYNC) => MasterState::Expected,
            None => MasterState::Down,
        };
        Ok(Snapshot { time, master, events })
    }

    fn news(&self, alerted: &Alerted) -> News<'_> {
        alerted.news(self.master.clone(), &self.events, self.time)
    }
}

/// The node that is the master. If Pacemaker knows none, the nodes are asked, because the package may be detached,
/// which means that it runs on without the cluster.
fn owner(site: &Site) -> Option<String> {
    if Master::find(&site.paths).is_ok_and(|master| !master.is_package()) {
        return Some(site.here.clone());
    }
    if let Some(node) = Engine::new(&LocalRunner)
        .state()
        .ok()
        .and_then(|state| started_on(&state))
    {
        return Some(node);
    }

    let (nodes, _) = site.connect(&site.node_names());
    let replies = nodes.ask_all(&Request::Services);
    nodes.members.iter().zip(replies).find_map(|(member, reply)| {
        let Ok(Reply::Services { packages }) = reply else {
            return None;
        };
        packages
            .get(CSYNC)?
            .iter()
            .any(|service| service.status == ServiceStatus::Up)
            .then(|| member.name.clone())
    })
}

/// The node on which Pacemaker runs the master. Pacemaker also lists a package on a lost node that is not fenced yet, and on a node
/// that has left the package unmanaged; these do not count.
fn started_on(state: &EngineState) -> Option<String> {
    state
        .instances(CSYNC)
        .filter(|instance| {
            instance.role == "Started"
                && instance.managed
                && !instance.failed
                && !instance.is_starting()
                && !instance.is_stopping()
        })
        .flat_map(|instance| &instance.nodes)
        .find(|name| state.node(name).is_some_and(|node| node.online && !node.unclean))
        .cloned()
}

fn compose(site: &Site, nodes: &ClusterNodes, news: &News<'_>, events: &[Event]) -> Alert {
    let cluster = &site.cluster.name;
    let mut subjects = Vec::new();
    let mut text = String::new();

    match &news.master {
        Some(MasterState::Running(node)) => {
            subjects.push("master is back".to_string());
            let _ = writeln!(text, "master is back: {node} of cluster {cluster} is the master");
        }
        Some(_) => {
            subjects.push("no master".to_string());
            let _ = writeln!(text, "no master: no node of cluster {cluster} runs the package {CSYNC}");
            let state = nodes.running().map(|(_, state)| state);
            for node in site
                .node_names()
                .into_iter()
                .filter(|node| nodes.member(node).is_none())
            {
                let is_unaccounted = |state: &EngineState| {
                    state.node(node).is_none_or(|known| known.online)
                        || unrecorded(state).any(|other| other.name == node)
                };
                let what = if state.as_ref().is_none_or(is_unaccounted) {
                    "does not answer, and may still be running it"
                } else {
                    "was fenced or halted"
                };
                let _ = writeln!(text, "    node {node} {what}");
            }

            let latest: Vec<&Event> = events
                .iter()
                .rev()
                .filter(|event| event.package.as_deref() == Some(CSYNC))
                .take(MAX_EVENTS)
                .collect();
            for event in latest.into_iter().rev() {
                let _ = writeln!(text, "    {}", describe(event));
            }
        }
        None => {}
    }

    if !news.failovers.is_empty() {
        subjects.push(counted(news.failovers.len(), "failover"));
    }
    for event in &news.failovers {
        let _ = writeln!(text, "failover: {}", describe(event));
    }

    let _ = writeln!(
        text,
        "\nRun 'cmviewcl' and 'cmviewcl --history' on {} for details.",
        site.here
    );
    Alert {
        subject: subjects.join(", "),
        text,
    }
}

fn describe(event: &Event) -> String {
    let time = event.timestamp().to_zoned_datetime(jiff::tz::TimeZone::system());
    format!(
        "{} {}",
        time.strftime("%Y-%m-%d %H:%M:%S %Z"),
        clean(&event.to_string())
    )
}

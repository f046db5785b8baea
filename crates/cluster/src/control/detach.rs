//! Halting nodes while their packages keep running, for maintenance of the cluster software or of the heartbeat networks.

use std::time::{Duration, Instant};

use super::{Absent, ClusterNodes, ControlError, Progress, distribute, formation, halt, running_on};
use crate::engine::{Detached, Engine, EngineError, EngineNode, EngineState, Mode, attributes};
use crate::model::{ClusterConfig, PackageConfig};
use crate::node::Member;
use crate::node::protocol::{NodeInfo, Reply, Request};
use dsau_base::sys::Paths;

/// How long the cluster may take to finish what it is doing.
const SETTLE: Duration = Duration::from_secs(60);

/// Checks that these packages are up and that no node has a version that would take a detached package for a halted one.
fn check_detachable(engine: &Engine<'_>, packages: &[String], state: &EngineState) -> Result<(), ControlError> {
    let refuse = |package: &String, why: &str| {
        let (package, why) = (package.clone(), why.to_string());
        Err(ControlError::NotDetachable { package, why })
    };
    let modes = engine.flags()?.modes;
    let mut online = state.nodes.iter().filter(|node| node.online);
    let old = online.find(|node| state.attribute(&node.name, attributes::FEATURES).is_none());
    for package in packages {
        if let Some(node) = old {
            return refuse(package, &format!("node {} has an older version of dsau", node.name));
        }
        if matches!(modes.get(package), Some(Mode::Maintenance { .. })) {
            return refuse(package, "it is in maintenance mode");
        }
        let mut active = state.instances(package).filter(|instance| !instance.nodes.is_empty());
        if active.any(|one| one.failed || one.role != "Started") || state.starting_in_background(package).count() > 0 {
            return refuse(package, "it is starting or halting, or has failed");
        }
    }
    Ok(())
}

/// Call it after the CIB update that detaches the packages, which returns only once the membership is settled. Nodes that have
/// missed the update rely on the watchdog of this node, which a halt would disarm. In a cluster of two, they have a quorum too.
fn require_quorum(
    engine: &Engine<'_>,
    state: &EngineState,
    node: &str,
    packages: &[String],
) -> Result<(), ControlError> {
    let Some(package) = packages.first().cloned() else {
        return Ok(());
    };
    let votes = engine.votes().unwrap_or_default();
    let is_member = |other: &EngineNode| votes.members.iter().any(|(id, _)| *id == other.id);
    let is_lost = |other: &&EngineNode| (other.online || other.unclean) && !is_member(other);
    let why = if !votes.quorate {
        format!("node {node} has no quorum")
    } else if let Some(other) = state.nodes.iter().find(is_lost) {
        format!("node {} is lost and not fenced", other.name)
    } else {
        return Ok(());
    };
    Err(ControlError::NotDetachable { package, why })
}

pub(super) fn mark_detached(engine: &Engine<'_>, package: &str, node: &str) -> Result<(), EngineError> {
    let mut nodes = match engine.flags()?.modes.remove(package) {
        Some(Mode::Detached(nodes)) => nodes,
        _ => Vec::new(),
    };
    nodes.retain(|other| other != node);
    nodes.push(node.to_string());
    engine.set_mode(package, Some(&Mode::Detached(nodes)))
}

/// Halts a node and leaves its packages running. The other nodes do not start them.
pub fn detach_node(
    member: &Member,
    packages: &[PackageConfig],
    say: Progress<'_>,
) -> Result<Option<halt::LostRedundancy>, ControlError> {
    let (engine, node) = (Engine::new(member), member.name.as_str());
    let state = engine.state()?;
    let here = state.packages_on(Some(node));
    if state.quorate {
        formation::require_accounted(&engine, &state, &Absent::Awaited, &Paths::from_env())?;
    }
    check_detachable(&engine, &here, &state)?;
    // To Pacemaker, a detached package is down.
    for other in packages.iter().filter(|other| !here.contains(&other.name)) {
        let need = other
            .dependencies
            .iter()
            .find(|need| need.up && here.contains(&need.package));
        if let Some(need) = need.filter(|_| !running_on(&state, &other.name).is_empty()) {
            return Err(ControlError::NotDetachable {
                package: need.package.to_string(),
                why: format!("package {} on another node depends on it", other.name),
            });
        }
    }
    engine.node_attribute(attributes::REJOINED, node, None)?;
    let before = engine.flags()?.modes;
    for package in &here {
        say(&format!("Detaching package {package}."));
        mark_detached(&engine, package, node)?;
    }
    if let Err(error) = require_quorum(&engine, &state, node, &here) {
        here.iter()
            .try_for_each(|package| engine.set_mode(package, before.get(package)))?;
        return Err(error);
    }
    say(&format!("Halting node {node}."));
    engine.set_standby(node, true)?;
    engine.settle(SETTLE)?;
    halt::leave(member, &engine.state()?)
}

/// Halts the cluster and leaves its packages running. The next start finds them where they are.
pub fn detach_cluster(nodes: &ClusterNodes, cluster: &ClusterConfig, say: Progress<'_>) -> Result<(), ControlError> {
    if let Some((member, state)) = nodes.running() {
        let engine = Engine::new(member);
        let packages = state.packages_on(None);
        check_detachable(&engine, &packages, &state)?;
        // The packages of a cluster that has not formed yet are still detached.
        let is_formed = engine.is_formed()?;
        say("Detaching all packages.");
        // The next start resets this, because it begins with the applied configuration.
        engine.set_cluster_maintenance(true)?;
        if is_formed && let Err(error) = require_quorum(&engine, &state, &member.name, &packages) {
            engine.set_cluster_maintenance(false)?;
            return Err(error);
        }
        engine.settle(SETTLE)?;
    }
    say("Halting the cluster on all nodes.");
    nodes.tell_all(&Request::StopPacemaker)?;
    let stop = |member: &Member| {
        // sbd ends with Corosync, but fencing through the lock device would still be reported as done.
        let has_lock = cluster.node(&member.name).is_some_and(|node| node.lock_lun.is_some());
        if has_lock && !matches!(member.ask(&Request::Probe)?, Reply::Node(info) if info.packages.is_empty()) {
            return Ok(());
        }
        member.ask(&Request::StopCorosync).map(drop)
    };
    Ok(nodes.for_each(stop).into_iter().collect::<Result<(), _>>()?)
}

/// Returns the detached packages of a node that has joined to the cluster.
pub fn reattach(engine: &Engine<'_>, node: &str) -> Result<(), ControlError> {
    for (package, mode) in engine.flags()?.modes {
        let Mode::Detached(mut nodes) = mode else { continue };
        if nodes.iter().any(|other| other == node) {
            // The probes must have found the package before Pacemaker may act on it.
            engine.settle(SETTLE)?;
            nodes.retain(|other| other != node);
            engine.set_mode(&package, (!nodes.is_empty()).then_some(&Mode::Detached(nodes)))?;
        }
    }
    Ok(())
}

/// Waits until Pacemaker has found the packages that a node has kept running, as in maintenance mode. Until then they count as down.
pub(super) fn await_probes(member: &Member) -> Result<(), ControlError> {
    let deadline = Instant::now() + SETTLE;
    while let Reply::Node(info) = member.ask(&Request::Probe)?
        && !info.packages.is_empty()
        && Instant::now() < deadline
    {
        let state = Engine::new(member).state()?;
        let is_found = |package: &String| {
            running_on(&state, package).contains(&member.name) || state.starting_in_background(package).next().is_some()
        };
        if !state.quorate || info.packages.iter().all(is_found) {
            break;
        }
        std::thread::sleep(Duration::from_millis(500));
    }
    Ok(())
}

/// A node can join after its `cmrunnode` has given up. [`finish_join`] then reattaches its packages.
pub(super) fn note_join(engine: &Engine<'_>, node: &str) -> Result<(), EngineError> {
    if engine.flags()?.detached_nodes().into_iter().any(|other| other == node) {
        engine.node_attribute(attributes::REJOINED, node, Some("1"))?;
    }
    Ok(())
}

/// Does nothing while the cluster is busy, because it may be waiting for the caller.
pub(super) fn finish_join(engine: &Engine<'_>, state: &EngineState, node: &str) -> Result<(), ControlError> {
    let is_staying = state.node(node).is_some_and(|node| !node.standby && !node.shutdown);
    if is_staying && state.attribute(node, attributes::REJOINED).is_some() && engine.settle(Duration::ZERO)? {
        reattach(engine, node)?;
        engine.node_attribute(attributes::REJOINED, node, None)?;
    }
    Ok(())
}

/// The nodes on which each package runs, as they say now. While there is no quorate cluster, all of these are detached, also on a node
/// that has started and waits for the others.
pub fn find_detached(nodes: &ClusterNodes) -> Detached {
    let mut found = Detached::new();
    for (member, info) in nodes.members.iter().zip(distribute::probe(nodes)) {
        for package in info.iter().flat_map(|info| &info.packages) {
            found.entry(package.clone()).or_default().push(member.name.clone());
        }
    }
    found
}

/// Tells a cluster that is forming of the packages on nodes that have not joined it. It begins with the applied configuration, and
/// would start them a second time.
pub(super) fn restore(engine: &Engine<'_>, state: &EngineState, detached: &Detached) -> Result<(), EngineError> {
    for (package, nodes) in detached {
        let mut nodes = nodes.clone();
        nodes.retain(|name| state.node(name).is_some_and(|node| !node.online));
        if !nodes.is_empty() && state.instances(package).count() > 0 {
            engine.set_mode(package, Some(&Mode::Detached(nodes)))?;
        }
    }
    Ok(())
}

/// Fails if a node runs a package that the cluster does not have. Another package may have been given its disks.
pub(super) fn refuse_unknown(state: &EngineState, info: &NodeInfo) -> Result<(), ControlError> {
    let mut packages = detached_packages(info).iter();
    match packages.find(|package| state.instances(package).count() == 0) {
        Some(package) => Err(ControlError::UnknownPackage {
            package: package.clone(),
            node: info.hostname.clone(),
        }),
        None => Ok(()),
    }
}

/// The packages that run on a node although it is halted.
pub fn detached_packages(info: &NodeInfo) -> &[String] {
    if info.pacemaker { &[] } else { &info.packages }
}

/// Fails if a connected node runs a detached package for which `affected` is true.
pub fn refuse_detached(nodes: &ClusterNodes, affected: impl Fn(&str) -> bool) -> Result<(), ControlError> {
    for info in distribute::probe(nodes).into_iter().flatten() {
        let names = detached_packages(&info).iter().map(String::as_str);
        let packages: Vec<&str> = names.filter(|name| affected(name)).collect();
        if !packages.is_empty() {
            return Err(ControlError::Detached {
                packages: packages.join(", "),
                node: info.hostname.clone(),
            });
        }
    }
    Ok(())
}

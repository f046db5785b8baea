//! Halting nodes while their packages keep running, for maintenance of the cluster software or of the heartbeat networks.

use std::time::{Duration, Instant};

use super::absent::Absent;
use super::formation::{self, mark_detached};
use super::halt;
use crate::control::Progress;
use crate::control::error::ControlError;
use crate::control::permit::{Operation, RunningOperation, permit, permit_running};
use crate::control::survey::{Running, Survey};
use crate::engine::{Engine, EngineError, EngineNode, EngineState, running_on};
use crate::model::{ClusterConfig, PackageConfig};
use crate::node::protocol::{Reply, Request};
use crate::node::{ClusterNodes, Member};
use crate::plan::{Detached, Mode, attributes};
use dsau_base::sys::Paths;

/// How long the cluster may take to finish what it is doing.
const SETTLE: Duration = Duration::from_secs(60);

/// If there are packages to detach, fails unless this node has quorum and no other node is lost.
///
/// A lost node may not have learned that the packages are detached, and in a cluster of two it has a quorum of its own. It would take the
/// packages over, trusting that the watchdog has reset this node. But the halt disarms that watchdog.
///
/// This must follow the CIB update that detaches the packages, which returns only once the membership is settled.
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

/// Halts a node and leaves its packages running. The other nodes do not start them.
pub fn detach_node(
    member: &Member,
    packages: &[PackageConfig],
    say: Progress<'_>,
) -> Result<Option<halt::LostRedundancy>, ControlError> {
    let engine = Engine::new(member);
    let node = member.name.as_str();
    let state = engine.state()?;
    if state.quorate {
        formation::require_accounted(&engine, &state, &Absent::Awaited, &Paths::from_env())?;
    }

    let running = Running::of(&engine)?;
    permit_running(RunningOperation::DetachNode { node, packages }, &running)?;
    let Running { state, flags, .. } = running;
    let here = state.packages_on(Some(node));
    engine.node_attribute(attributes::REJOINED, node, None)?;
    for package in &here {
        say(&format!("Detaching package {package}."));
        mark_detached(&engine, package, node)?;
    }
    if let Err(error) = require_quorum(&engine, &state, node, &here) {
        here.iter()
            .try_for_each(|package| engine.set_mode(package, flags.modes.get(package)))?;
        return Err(error);
    }
    say(&format!("Halting node {node}."));
    engine.set_standby(node, true)?;
    engine.settle(SETTLE)?;
    halt::leave(member, &engine.state()?)
}

/// Halts the cluster and leaves its packages running. The next start finds them where they are.
pub fn detach_cluster(
    nodes: &ClusterNodes,
    survey: &Survey,
    cluster: &ClusterConfig,
    say: Progress<'_>,
) -> Result<(), ControlError> {
    permit(Operation::DetachCluster, survey)?;
    if let Some((member, Running { state, is_formed, .. })) = survey.member(nodes).zip(survey.running.as_ref()) {
        let engine = Engine::new(member);
        let packages = state.packages_on(None);
        say("Detaching all packages.");
        // The next start resets this, because it begins with the applied configuration.
        engine.set_cluster_maintenance(true)?;
        // The quorum is required only in a formed cluster. Before it has formed, the packages are still detached from the previous halt.
        if *is_formed && let Err(error) = require_quorum(&engine, state, &member.name, &packages) {
            engine.set_cluster_maintenance(false)?;
            return Err(error);
        }
        engine.settle(SETTLE)?;
    }

    say("Halting the cluster on all nodes.");
    nodes.tell_all(&Request::StopPacemaker)?;
    let stop = |member: &Member| {
        // A node with a lock device keeps its Corosync while it runs packages. sbd would end with Corosync, and a fencing through the
        // lock device would then be reported as done although nothing resets the node.
        let has_lock = cluster.node(&member.name).is_some_and(|node| node.lock_lun.is_some());
        if has_lock && !matches!(member.ask(&Request::Probe)?, Reply::Node(info) if info.packages.is_empty()) {
            return Ok(());
        }
        member.ask(&Request::StopCorosync).map(drop)
    };
    Ok(nodes.for_each(stop).into_iter().collect::<Result<(), _>>()?)
}

/// Puts the detached packages of a node under the control of the cluster again, after the node has joined.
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

/// Marks a node that has joined with detached packages, so that [`finish_join`] reattaches them. Its `cmrunnode` may have given up.
pub(crate) fn note_join(engine: &Engine<'_>, node: &str) -> Result<(), EngineError> {
    if engine.flags()?.detached_nodes().into_iter().any(|other| other == node) {
        engine.node_attribute(attributes::REJOINED, node, Some("1"))?;
    }
    Ok(())
}

/// Reattaches the packages of a node that [`note_join`] has marked.
/// This does nothing while the cluster is busy, because the cluster may be waiting for the caller.
pub(crate) fn finish_join(engine: &Engine<'_>, state: &EngineState, node: &str) -> Result<(), ControlError> {
    let is_staying = state.node(node).is_some_and(|node| !node.standby && !node.shutdown);
    if is_staying && state.attribute(node, attributes::REJOINED).is_some() && engine.settle(Duration::ZERO)? {
        reattach(engine, node)?;
        engine.node_attribute(attributes::REJOINED, node, None)?;
    }
    Ok(())
}

/// Tells a cluster that is forming of the packages on nodes that have not joined it. That cluster begins with the applied files, and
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

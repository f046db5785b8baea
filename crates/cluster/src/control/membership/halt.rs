//! Halting nodes and the whole cluster.

use std::time::Duration;

use crate::control::Progress;
use crate::control::change::is_vouched_for;
use crate::control::error::ControlError;
use crate::control::packages::halting::{await_halt, not_halted};
use crate::control::permit::{Operation, RunningOperation, permit, permit_running};
use crate::control::probe::presence;
use crate::control::survey::{Presence, Running, Survey};
use crate::engine::{Engine, EngineError, EngineState, running_on};
use crate::model::{ClusterConfig, Node};
use crate::node::protocol::{Reply, Request};
use crate::node::{ClusterNodes, Member, MemberError};
use dsau_base::sys::{Paths, wait};

/// How long a halt of packages may take before the node is left as it is: the longest time-out that a script can have.
const HALT: Duration = Duration::from_secs(4294);
/// How long a change of the membership may take.
const MEMBERSHIP: Duration = Duration::from_secs(30);

/// Halts the packages of a node, which then start elsewhere if they may. Without `force`, there must be none.
pub fn empty_node(
    engine: &Engine<'_>,
    node: &str,
    force: bool,
    say: Progress<'_>,
) -> Result<EngineState, ControlError> {
    let running = Running::of(engine)?;
    permit_running(RunningOperation::HaltNode { node, force }, &running)?;
    halt_packages(engine, &running, Some(node), say)
}

/// Halts the packages of a node; without one, all packages. The halt must have been permitted.
pub fn halt_packages(
    engine: &Engine<'_>,
    running: &Running,
    node: Option<&str>,
    say: Progress<'_>,
) -> Result<EngineState, ControlError> {
    let packages = running.state.packages_on(node);
    // Pacemaker does not manage a package that has a mode, such as maintenance. It must be given control of these packages for the halt.
    let unmanaged: Vec<_> = running
        .flags
        .modes
        .keys()
        .filter(|package| packages.contains(package))
        .map(String::as_str)
        .collect();

    if let Some(node) = node {
        say(&format!("Halting node {node}."));
    }
    for package in &packages {
        say(&format!("Halting package {package}."));
    }

    let set_halting = |halting| match node {
        Some(node) => engine.set_standby(node, halting),
        // The next start resets this, because it begins with the applied configuration.
        None => engine.stop_everything(halting),
    };
    set_halting(true)?;

    let state = engine.while_managed(&unmanaged, || {
        await_halt(engine, |state| state.packages_on(node), HALT, say)
    })?;
    if let Some(package) = state.packages_on(node).first() {
        set_halting(false)?;
        let node = node.map_or_else(|| running_on(&state, package).join(", "), String::from);
        return Err(not_halted(&state, package.clone(), node));
    }
    Ok(state)
}

/// Halts a node. Its packages move to other nodes if they may; the node keeps its vote. Without `force`, it must not run any package.
/// Returns a warning if the next failure would do more than move packages.
pub fn halt_node(member: &Member, force: bool, say: Progress<'_>) -> Result<Option<LostRedundancy>, ControlError> {
    let node = member.name.as_str();
    let state = empty_node(&Engine::new(member), node, force, say)?;
    leave(member, &state)
}

/// Stops Pacemaker on a node that is in standby.
pub(super) fn leave(member: &Member, state: &EngineState) -> Result<Option<LostRedundancy>, ControlError> {
    let engine = Engine::new(member);
    let node = member.name.as_str();
    engine.set_left(node, true)?;
    member.ask(&Request::StopPacemaker)?;
    // If this node has extra votes, take them back: the other nodes would lose the quorum when it is switched off. Votes cannot be
    // changed while another node joins or leaves, so this is repeated. `adjust` returns true once nothing is left to do.
    let id = state.node(node).map_or(0, |node| node.id);
    let adjust = || {
        engine.adjust_votes(state, Some(node))?;
        engine.votes().map(|votes| !votes.quorate || !votes.is_raised(id))
    };

    let is_final = |result: &Result<bool, _>| !matches!(result, Ok(false));
    match wait::poll(MEMBERSHIP, Duration::from_millis(300), adjust, is_final) {
        Ok(true) => {}
        Ok(false) => log::warn!("node {node} still has extra votes: the others lose the quorum if it is switched off"),
        // The halted node still counts, and the cluster may lose quorum with the next node that fails.
        Err(error) => log::warn!("cannot adjust the quorum votes: {error}"),
    }
    let has_server_vote = engine.server_connection().is_some_and(|server| server.is_voting);
    Ok(lost_redundancy(state, node, has_server_vote))
}

/// Fails if the other nodes take the end of a node for a failure, although its Pacemaker was told to stop. `engine` is that of another
/// node, and `before` the state before the halt.
pub fn confirm_left(
    engine: &Engine<'_>,
    cluster: &ClusterConfig,
    node: &str,
    before: &EngineState,
) -> Result<(), ControlError> {
    let fencings = |state: &EngineState| state.fencing.iter().filter(|fencing| fencing.node == node).count();
    let is_fenced =
        |state: &EngineState| state.node(node).is_some_and(|node| node.unclean) || fencings(state) > fencings(before);
    let is_decided = |state: &Result<EngineState, EngineError>| match state {
        Ok(state) => is_fenced(state) || state.node(node).is_none_or(|node| !node.online),
        // The other node is being halted too.
        Err(error) => matches!(error, EngineError::NotRunning | EngineError::Member(_)),
    };
    let limit = MEMBERSHIP.max(cluster.failure_timeout() * 2);
    match wait::poll(limit, Duration::from_millis(300), || engine.state(), is_decided) {
        Ok(state) if is_fenced(&state) => Err(ControlError::FencedInHalt(node.to_string())),
        _ => Ok(()),
    }
}

/// If a daemon of the node does not work, that is the likely cause of an `error` of its tools.
pub fn blame_daemons(member: &Member, error: ControlError) -> ControlError {
    if !matches!(
        error,
        ControlError::Engine(_) | ControlError::Member(MemberError::Refused { .. })
    ) {
        return error;
    }
    match member.ask(&Request::Daemons) {
        Ok(Reply::Daemons { mut problems }) if !problems.is_empty() => {
            if !matches!(error, ControlError::Engine(EngineError::NotRunning)) {
                problems.push(error.to_string());
            }
            ControlError::DamagedNode {
                node: member.name.clone(),
                why: problems.join("; "),
            }
        }
        _ => error,
    }
}

/// What the next failure would do, where that is more than moving packages.
#[derive(Debug, thiserror::Error)]
pub enum LostRedundancy {
    /// One node runs.
    #[error("{0} is the last running node: nothing takes over if it fails")]
    LastNode(String),
    /// Two nodes of a larger cluster run, without a quorum server.
    #[error(
        "once the halted nodes are powered off, {0} and {1} are both needed for quorum: if one fails, the other halts its \
         packages; a quorum server (QS_HOST) would prevent this"
    )]
    BareQuorum(String, String),
}

fn lost_redundancy(state: &EngineState, halted: &str, has_server_vote: bool) -> Option<LostRedundancy> {
    let running: Vec<&str> = state
        .nodes
        .iter()
        .filter(|node| node.online && node.name != halted)
        .map(|node| node.name.as_str())
        .collect();
    match running[..] {
        [last] => Some(LostRedundancy::LastNode(last.into())),
        [one, other] if !has_server_vote && state.nodes.len() > 2 => {
            Some(LostRedundancy::BareQuorum(one.into(), other.into()))
        }
        _ => None,
    }
}

/// Halts the cluster on all connected nodes. Without `force` no package may run.
pub fn halt_cluster(nodes: &ClusterNodes, survey: &Survey, force: bool, say: Progress<'_>) -> Result<(), ControlError> {
    let name = &nodes.name;
    permit(Operation::HaltCluster { name, force }, survey)?;
    if let Some((member, running)) = survey.member(nodes).zip(survey.running.as_ref()) {
        halt_packages(&Engine::new(member), running, None, say)?;
    }
    say("Halting the cluster on all nodes.");
    nodes.tell_all(&Request::StopPacemaker)?;
    Ok(nodes.tell_all(&Request::StopCorosync)?)
}

/// After the halt of the connected nodes: fails if others may still be running the cluster. `survey` is from before the halt.
pub fn confirm_halted(survey: &Survey, cluster: &ClusterConfig, paths: &Paths) -> Result<(), ControlError> {
    // Until the cluster has formed and fenced them, the nodes that do not answer may be a cluster of their own.
    let is_whole = survey.running.as_ref().is_some_and(|Running { state, is_formed, .. }| {
        state.quorate && *is_formed && state.nodes.iter().all(|node| !node.unclean)
    });
    let is_silent = |node: &&Node| !is_whole && survey.node(&node.name).is_none();
    let unanswered: Vec<&Node> = cluster.nodes.iter().filter(is_silent).collect();
    let mut silent = presence(&unanswered, paths);
    silent.retain(|_, presence| *presence != Presence::Down);
    if !silent.is_empty() {
        return Err(ControlError::PartlyHalted(
            Vec::from_iter(silent.into_keys()).join(", "),
        ));
    }
    if !is_vouched_for(survey, survey.nodes.len(), cluster.nodes.len()) {
        return Err(ControlError::PartlyHalted(
            "a node that was added while they were down".into(),
        ));
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::engine::EngineNode;

    #[test]
    fn halt_tells_when_the_next_failure_stops_everything() {
        let left = |online: usize, of: usize, server: bool| {
            let node = |index: usize| EngineNode {
                name: format!("n{}", index + 1),
                online: index < online,
                ..EngineNode::default()
            };
            let state = EngineState {
                nodes: (0..of).map(node).collect(),
                ..EngineState::default()
            };
            lost_redundancy(&state, "n1", server).map(|warning| warning.to_string())
        };
        assert!(
            left(3, 3, false)
                .unwrap()
                .contains("n2 and n3 are both needed for quorum")
        );
        assert!(left(2, 3, false).unwrap().contains("n2 is the last running node"));
        assert_eq!(left(3, 3, true), None);
        assert_eq!(left(4, 4, false), None);
    }
}

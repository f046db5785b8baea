//! When a new cluster may start packages: only after it has accounted for every node.
//!
//! Pacemaker fences a node that it has never seen. But it takes a node for cleanly halted once that has been a member of Corosync, even
//! for a moment, although the node may run detached packages or a cluster of its own.
//!
//! A node is "unrecorded" if it is not in the cluster, and the cluster has recorded neither a halt nor a fencing of it. A "voter" is a
//! member of Corosync that has not joined Pacemaker. "Detached" packages have kept running on a node that was halted.

use std::collections::BTreeSet;
use std::time::{Duration, Instant};

use super::absent::Absent;
use crate::configuration::Configuration;
use crate::control::distribution::current;
use crate::control::error::ControlError;
use crate::control::permit::refuse_unknown;
use crate::control::probe::{may_start_packages, presence, probe_node};
use crate::control::survey::{Presence, Running, Survey, unrecorded};
use crate::engine::{Engine, EngineError, EngineNode, EngineState, LocalRunner, RecentState};
use crate::node::ClusterNodes;
use crate::plan::Mode;
use dsau_base::sys::Paths;

/// How long the start of a package waits for a node that may be joining.
const JOINING: Duration = Duration::from_secs(15);
const POLL: Duration = Duration::from_secs(2);

/// Asks the unrecorded nodes of a quorate cluster what they run, and records those that are halted, with their detached packages.
/// Returns the nodes that may run packages without the knowledge of the cluster. If there is none, the cluster is formed.
pub(crate) fn account<'a>(
    engine: &Engine<'_>,
    state: &'a EngineState,
    absent: &Absent,
    paths: &Paths,
) -> Result<Vec<&'a EngineNode>, ControlError> {
    let is_formed = engine.is_formed()?;
    let mut unknown = Vec::new();
    for node in unrecorded(state) {
        // Without fencing, Pacemaker shows a voter as offline, not as pending.
        let is_voter = node.pending || engine.reachable_nodes().contains(&node.id);
        let is_known = if !is_voter && absent.is_confirmed(&node.name) {
            // The administrator has confirmed that it runs nothing.
            true
        } else if is_voter || (!is_formed && !node.unclean) {
            // A voter is always asked. Another node is asked only while the cluster forms, and not if Pacemaker is going to fence it.
            account_for_node(engine, state, &node.name, is_voter, paths)?
        } else {
            false
        };
        if !is_known && !is_formed {
            unknown.push(node);
        }
    }

    if !is_formed && let Some(new) = unlisted(state, paths) {
        return Err(ControlError::Unaccounted(new));
    }
    if unknown.is_empty() {
        engine.mark_formed()?;
    }
    Ok(unknown)
}

/// A node of the applied files that Pacemaker does not know: it was added while Pacemaker was waiting here.
fn unlisted(state: &EngineState, paths: &Paths) -> Option<String> {
    Configuration::load(paths)?
        .cluster
        .nodes
        .into_iter()
        .map(|node| node.name.value)
        .find(|name| state.node(name).is_none())
}

/// Asks a node what it runs, and records it as halted if it is. Returns whether the cluster then knows all that runs there.
fn account_for_node(
    engine: &Engine<'_>,
    state: &EngineState,
    name: &str,
    is_voter: bool,
    paths: &Paths,
) -> Result<bool, ControlError> {
    let configuration = Configuration::load(paths);
    let Some(node) = configuration.as_ref().and_then(|known| known.cluster.node(name)) else {
        return Ok(false);
    };

    match probe_node(node, paths) {
        // The node runs a cluster, or is about to. That is harmless only if it is joining this one, without packages.
        Some(info) if may_start_packages(&info, paths) => Ok(is_voter && info.packages.is_empty()),
        // The node is halted.
        Some(info) => {
            current::fetch_from_halted(paths, name, &info)?;
            refuse_unknown(state, &info)?;
            for package in &info.packages {
                mark_detached(engine, package, name)?;
            }
            // Without this mark, Pacemaker would wait for its probes on the halted node.
            engine.set_left(name, true)?;
            Ok(true)
        }
        // The node does not answer. A voter is certainly on; any other node must be shown to be down.
        None => Ok(!is_voter && presence(&[node], paths)[name] == Presence::Down),
    }
}

/// Fails while a node that Pacemaker takes for halted may be running packages. An unclean node is left to Pacemaker, which starts nothing
/// before it has fenced it.
pub(super) fn require_accounted(
    engine: &Engine<'_>,
    state: &EngineState,
    absent: &Absent,
    paths: &Paths,
) -> Result<(), ControlError> {
    match account(engine, state, absent, paths)?.iter().find(|node| !node.unclean) {
        Some(node) => Err(ControlError::Unaccounted(node.name.clone())),
        None => Ok(()),
    }
}

/// For the start of a package: fails if it may be running on a node that Pacemaker had not probed when it planned the start.
pub(crate) fn ensure_accounted(paths: &Paths, package: &str, recent: &RecentState) -> Result<(), ControlError> {
    let engine = Engine::new(&LocalRunner);
    let end = Instant::now() + JOINING;
    // Wait until the cluster has accounted for all nodes. `doubted` collects those that were unrecorded at any time meanwhile.
    let mut doubted = BTreeSet::new();
    let state = loop {
        let state = match recent.get() {
            // Without Pacemaker, the agent is being run by hand.
            Err(_) if doubted.is_empty() => return Ok(()),
            state => state?,
        };
        if doubted.is_empty() && state.nodes.iter().all(|node| node.online) && unlisted(&state, paths).is_none() {
            return Ok(());
        }
        if engine.is_formed()? {
            break state;
        }
        doubted.extend(unrecorded(&state).map(|node| node.name.clone()));
        match account(&engine, &state, &Absent::Awaited, paths)?.first() {
            Some(_) if Instant::now() < end => std::thread::sleep(POLL),
            Some(node) => return Err(ControlError::Unaccounted(node.name.clone())),
            None => break state,
        }
    };

    // The remaining checks are for failover packages. Only such a package has a resource of its own name.
    if state.resource(package).is_none() {
        return Ok(());
    }

    // A doubted node that has joined since may have brought the package with it, so it is asked.
    let configuration = Configuration::load(paths);
    let has_joined = |name: &&String| state.node(name).is_some_and(|node| node.online);
    for name in doubted.iter().filter(has_joined) {
        let info = configuration
            .as_ref()
            .and_then(|known| probe_node(known.cluster.node(name)?, paths));
        if info.is_none_or(|info| info.packages.iter().any(|other| other == package)) {
            return Err(ControlError::JoinedDuringStart(name.clone()));
        }
    }

    match engine.flags()?.modes.remove(package) {
        Some(Mode::Detached(nodes)) => Err(ControlError::Detached {
            packages: package.to_string(),
            node: nodes.join(" "),
        }),
        _ => Ok(()),
    }
}

impl Survey {
    /// As [`Survey::of`], after a cluster that is still forming has accounted for its missing nodes.
    pub(crate) fn accounted(nodes: &ClusterNodes, paths: &Paths) -> Result<Survey, ControlError> {
        let survey = Survey::of(nodes)?;
        match survey.member(nodes).zip(survey.running.as_ref()) {
            Some((member, Running { state, is_formed, .. }))
                if state.quorate && !is_formed && unrecorded(state).next().is_some() =>
            {
                require_accounted(&Engine::new(member), state, &Absent::Awaited, paths)?;
                Survey::of(nodes)
            }
            _ => Ok(survey),
        }
    }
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

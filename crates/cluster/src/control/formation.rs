//! When a new cluster may start packages: only after it has accounted for every node.
//!
//! Pacemaker fences a node that it has never seen. But it takes a node for cleanly halted once that has been a member of Corosync, even
//! for a moment, although the node may run detached packages or a cluster of its own.

use std::collections::BTreeSet;
use std::time::{Duration, Instant};

use super::absent::{Absent, Presence, may_start_packages, presence, probe};
use super::{ControlError, current, detach};
use crate::configuration::Configuration;
use crate::engine::{Engine, EngineNode, EngineState, LocalRunner, Mode, attributes};
use dsau_base::sys::Paths;

/// How long the start of a package waits for a node that may be joining.
const JOINING: Duration = Duration::from_secs(15);
const POLL: Duration = Duration::from_secs(2);

/// A device is `sg-fence-NODE-LEVEL`; the lock device, which fences all nodes, has neither part.
fn has_device(state: &EngineState, node: &str) -> bool {
    let mut devices = state
        .resources
        .iter()
        .filter_map(|one| one.id.strip_prefix("sg-fence-"));
    devices.any(|device| device.rsplit_once('-').is_none_or(|(target, _)| target == node))
}

/// The nodes that are not in the cluster, and of which it has recorded neither a halt nor a fencing.
pub fn unrecorded(state: &EngineState) -> impl Iterator<Item = &EngineNode> {
    state.nodes.iter().filter(|node| {
        // A watchdog resets neither a detached node nor one that has a quorum of its own, but Pacemaker records a fencing.
        let was_cut_off = state.was_fenced(&node.name) && has_device(state, &node.name);
        let is_off = !node.pending && (was_cut_off || state.was_confirmed_off(&node.name));
        !node.online && !is_off && state.attribute(&node.name, attributes::LEFT).is_none()
    })
}

/// Asks the unrecorded nodes of a quorate cluster what they run, and records those that are halted, with their detached packages.
/// Returns the nodes that may run packages without the knowledge of the cluster. If there is none, the cluster is formed.
pub(super) fn account<'a>(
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
            true
        } else if is_voter || !(is_formed || node.unclean) {
            ask(engine, state, &node.name, is_voter, paths)?
        } else {
            false
        };
        unknown.extend((!is_known && !is_formed).then_some(node));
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
    let mut names = Configuration::load(paths)?
        .cluster
        .nodes
        .into_iter()
        .map(|node| node.name.value);
    names.find(|name| state.node(name).is_none())
}

/// Whether the cluster now knows all that a node runs.
fn ask(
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
    match probe(node, paths) {
        Some(info) if may_start_packages(&info, paths) => Ok(is_voter && info.packages.is_empty()),
        Some(info) => {
            current::fetch_from_halted(paths, name, &info)?;
            super::permit::refuse_unknown(state, &info)?;
            for package in &info.packages {
                detach::mark_detached(engine, package, name)?;
            }
            // Until then, Pacemaker waits for its probes there.
            engine.set_left(name, true)?;
            Ok(true)
        }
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
pub(crate) fn ensure_accounted(paths: &Paths, package: &str) -> Result<(), ControlError> {
    let (engine, end) = (Engine::new(&LocalRunner), Instant::now() + JOINING);
    let mut doubted = BTreeSet::new();
    let state = loop {
        let state = match engine.state() {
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
    // A package that runs on several nodes has no resource of its name.
    if state.resource(package).is_none() {
        return Ok(());
    }
    let configuration = Configuration::load(paths);
    let has_joined = |name: &&String| state.node(name).is_some_and(|node| node.online);
    for name in doubted.iter().filter(has_joined) {
        let info = configuration
            .as_ref()
            .and_then(|known| probe(known.cluster.node(name)?, paths));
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

//! Keeps the applied files of the running nodes and the CIB at one generation. A node can join without a command, as after a
//! network fault or a boot, and its files may be older or newer than those of the cluster.
//!
//! The generation is a number that grows with each applied change. The CIB is Pacemaker's configuration, and the DC is the node that
//! Pacemaker has elected to make its decisions.

use std::fs;
use std::time::Duration;

use crate::applied::Applied;
use crate::config_files::ConfigKind;
use crate::configuration::Configuration;
use crate::control::error::ControlError;
use crate::control::{distribution, probe};
use crate::engine::{Engine, EngineError, EngineState, LocalRunner, RecentState};
use crate::local_node::this_node;
use crate::node::protocol::NodeInfo;
use crate::node::{ClusterNodes, connect, loaded_conf, root_ssh};
use crate::plan::{self, attributes};
use dsau_base::sys::Paths;

/// The corosync.conf that was last compared with the running Corosync.
const CHECKED_CONF: &str = "/run/dsau/corosync.conf.checked";

fn applied(paths: &Paths) -> Option<Applied> {
    Applied::read(&ConfigKind::Applied.path(paths)).ok()?
}

pub(crate) fn own_generation(paths: &Paths) -> Option<u64> {
    applied(paths).map(|applied| applied.generation)
}

/// The running nodes, with the generations that they have published.
fn published(state: &EngineState) -> impl Iterator<Item = (&str, Option<u64>)> {
    let generation = |node: &str| state.attribute(node, attributes::GENERATION)?.parse().ok();
    state
        .nodes
        .iter()
        .filter(|node| node.online)
        .map(move |node| (node.name.as_str(), generation(&node.name)))
}

/// Fetches newer files and publishes the generation of this node. The DC also brings the CIB up to date.
pub(crate) fn keep_current(paths: &Paths, state: &EngineState) -> Result<(), ControlError> {
    let engine = Engine::new(&LocalRunner);
    let here = this_node();
    let cib_generation = engine.generation();
    let fetched = fetch_newer(paths, state, cib_generation);
    let own = own_generation(paths);
    let text = own.map(|own| own.to_string());
    if state.attribute(&here, attributes::GENERATION) != text.as_deref() {
        engine.node_attribute(attributes::GENERATION, &here, text.as_deref())?;
    }

    // Corosync reloads before the CIB is updated, because a longer list of nodes may end the quorum.
    let loaded = load_corosync_conf(paths, &engine, &here);
    // The CIB is updated only if it is older than this node's files, and all running nodes have the same files.
    let is_behind =
        cib_generation.is_some() && cib_generation < own && published(state).all(|(_, generation)| generation == own);
    if is_behind && state.dc.as_ref() == Some(&here) {
        update_cib(paths, &engine, &here)?;
    }
    fetched.and(loaded)
}

/// Makes Pacemaker forget the unclean nodes that the applied files do not list. A node that starts with an old list of nodes brings a
/// removed one back, and the cluster then waits to fence it. Nothing else runs [`keep_current`] during that wait.
pub(crate) fn forget_removed(paths: &Paths, state: &EngineState) -> Result<(), ControlError> {
    let engine = Engine::new(&LocalRunner);
    if !state.nodes.iter().any(|node| node.unclean) {
        return Ok(());
    }
    let Some(cib_generation) = engine.generation() else {
        return Ok(());
    };
    if Some(cib_generation) > own_generation(paths) {
        keep_current(paths, state)?;
    }

    let Some(configuration) = Configuration::load(paths) else {
        return Ok(());
    };
    if Some(cib_generation) != own_generation(paths) {
        return Ok(());
    }

    for node in state
        .nodes
        .iter()
        .filter(|node| node.unclean && configuration.cluster.node(&node.name).is_none())
    {
        forget_node(&engine, &node.name)?;
    }
    Ok(())
}

/// Has Corosync reload its file if it runs with other settings.
/// With old timeouts a node could keep its packages after the others have taken them over. Each file is tried once, because a reload
/// resets the votes.
fn load_corosync_conf(paths: &Paths, engine: &Engine<'_>, here: &str) -> Result<(), ControlError> {
    let conf = fs::read(ConfigKind::Corosync.path(paths)).ok();
    let checked = paths.at(CHECKED_CONF);
    if conf == fs::read(&checked).ok() {
        return Ok(());
    }

    let mut reloaded = Ok(());
    if loaded_conf::is_outdated(paths) {
        let _lock = locked(paths, &[here])?;
        if loaded_conf::is_outdated(paths) {
            reloaded = engine.reload_corosync();
        }
    }

    // An error is ignored: without the copy, the next call only repeats the check.
    let _ = fs::write(checked, conf.unwrap_or_default());
    Ok(reloaded?)
}

/// Connects to the named nodes, and locks those that answer. Once the locks are held, a change that was under way has been either kept or
/// rolled back.
fn locked(paths: &Paths, names: &[&str]) -> Result<ClusterNodes, ControlError> {
    let configuration = Configuration::load(paths);
    let addresses = |name: &str| Some(configuration.as_ref()?.cluster.node(name)?.ips());
    let targets = names.iter().map(|name| (*name, addresses(name).unwrap_or_default()));
    let mut nodes = ClusterNodes {
        name: String::new(),
        members: connect(targets, &this_node(), &root_ssh(), paths).0,
    };
    let mut answers = probe::probe(&nodes).into_iter();
    nodes
        .members
        .retain(|_| answers.next().is_some_and(|answer| answer.is_ok()));
    distribution::lock(&nodes)?;
    Ok(nodes)
}

fn update_cib(paths: &Paths, engine: &Engine<'_>, here: &str) -> Result<(), ControlError> {
    let _lock = locked(paths, &[here])?;
    let is_newer = |applied: &Applied| {
        engine
            .generation()
            .is_some_and(|cib_generation| cib_generation < applied.generation)
    };
    let Some(applied) = applied(paths).filter(is_newer) else {
        return Ok(());
    };
    let configuration = Configuration::read(&applied).map_err(ControlError::Configuration)?;
    let patch = plan::difference(
        &engine.cib_to_patch()?,
        &configuration.cluster,
        &configuration.packages,
        &applied,
    );
    Ok(engine.patch(&patch.map_err(ControlError::Cib)?)?)
}

/// Fetches the files of the running nodes if they are newer.
fn fetch_newer(paths: &Paths, state: &EngineState, cib_generation: Option<u64>) -> Result<(), ControlError> {
    let own = own_generation(paths);
    let here = this_node();
    // The sources are the nodes that have published a newer generation. If the CIB is newer, any running node may have the files.
    let others =
        published(state).filter(|(node, generation)| *node != here && (*generation > own || cib_generation > own));
    let sources: Vec<&str> = others.map(|(node, _)| node).collect();
    // A node without applied files fetches none. Nor is there anything to fetch if neither a node nor the CIB is newer.
    if own.is_none() || (sources.is_empty() && cib_generation <= own) {
        return Ok(());
    }

    let nodes = locked(paths, &[&[here.as_str()], &sources[..]].concat())?;
    let infos: Vec<_> = probe::probe(&nodes).into_iter().collect::<Result<_, _>>()?;
    distribution::catch_up(&nodes, &infos, &[&here])?;
    // `nodes` includes this node. With fewer than two, no source has answered. If the CIB is still newer, no source had the current
    // files.
    if nodes.members.len() < 2 || cib_generation > own_generation(paths) {
        return Err(ControlError::Outdated);
    }
    Ok(())
}

/// Fetches the files of a halted node if they are newer. Its vote may have given this node a quorum by an old list of nodes.
pub(crate) fn fetch_from_halted(paths: &Paths, name: &str, info: &NodeInfo) -> Result<(), ControlError> {
    let theirs = distribution::newest([info]).map(|(applied, _)| applied.generation);
    if probe::Standing::of(info, paths) != probe::Standing::Member || theirs <= own_generation(paths) {
        return Ok(());
    }
    let here = this_node();
    let nodes = locked(paths, &[&here, name])?;
    let infos: Vec<_> = probe::probe(&nodes).into_iter().collect::<Result<_, _>>()?;
    distribution::catch_up(&nodes, &infos, &[&here])?;
    if theirs > own_generation(paths) {
        return Err(ControlError::Outdated);
    }
    Ok(())
}

/// Before a package starts or reloads, makes sure that this node has the current files, and that they still have the package.
/// If Pacemaker does not answer, the files are taken to be current.
pub(crate) fn ensure_current(paths: &Paths, package: &str, recent: &RecentState) -> Result<(), ControlError> {
    let engine = Engine::new(&LocalRunner);
    let Ok(state) = recent.get() else { return Ok(()) };
    let cib_generation = engine.generation();
    fetch_newer(paths, &state, cib_generation)?;
    // With a longer timeout than its file says, this node would keep packages that the others have taken over. A reload may not
    // help: Corosync refuses the whole file if a link has another address.
    if loaded_conf::has_longer_timeout(paths) {
        let _ = load_corosync_conf(paths, &engine, &this_node());
        if loaded_conf::has_longer_timeout(paths) {
            return Err(ControlError::OutdatedCorosync(this_node()));
        }
    }

    // Pacemaker may still start a package that this node's newer files have deleted.
    let is_deleted = |applied: Applied| {
        cib_generation.is_some_and(|cib_generation| cib_generation < applied.generation)
            && !applied.packages.contains_key(package)
    };
    if applied(paths).is_some_and(is_deleted) {
        return Err(ControlError::PackageDeleted(package.to_string()));
    }
    Ok(())
}

/// Has Pacemaker forget a node that was removed, and returns whether that has worked. When Corosync reports late that the node has
/// left, Pacemaker lists it again, so the list must stay without it for two seconds.
pub(crate) fn forget_node(engine: &Engine<'_>, node: &str) -> Result<bool, EngineError> {
    const MAX_POLLS: u32 = 20;
    const POLLS_WITHOUT_NODE: u32 = 4;

    engine.remove_node(node)?;
    let mut absent = 0;
    for _ in 0..MAX_POLLS {
        std::thread::sleep(Duration::from_millis(500));
        if engine.remembers_node(node)? {
            engine.remove_node(node)?;
            absent = 0;
        } else {
            absent += 1;
        }
        if absent == POLLS_WITHOUT_NODE {
            return Ok(true);
        }
    }
    Ok(false)
}

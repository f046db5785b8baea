//! Keeps the applied files of a running node current. A node can join without a command, as after a network fault, and would
//! then start packages from the files that it had before.

use super::{ClusterNodes, ControlError, distribute};
use crate::applied::Applied;
use crate::configuration::Configuration;
use crate::engine::{Engine, EngineState, LocalRunner, attributes};
use crate::node::protocol::ConfigKind;
use crate::node::{connect, root_ssh, this_node};
use dsau_base::sys::Paths;

fn own_generation(paths: &Paths) -> Option<u64> {
    Some(Applied::read(&ConfigKind::Applied.path(paths)).ok()??.generation)
}

/// A running node that has published a later generation than this node has.
fn newer_node(state: &EngineState, own: u64) -> Option<&str> {
    let generation = |node: &&str| state.attribute(node, attributes::GENERATION)?.parse::<u64>().ok();
    let names = state
        .nodes
        .iter()
        .filter(|node| node.online)
        .map(|node| node.name.as_str());
    names.filter(|node| generation(node) > Some(own)).max_by_key(generation)
}

/// Fetches the files of a node that has newer ones, and publishes the generation of this one.
pub(super) fn keep_current(paths: &Paths, state: &EngineState) -> Result<(), ControlError> {
    let here = this_node();
    let fetched = fetch_newer(paths, state, &here);
    let own = own_generation(paths).map(|own| own.to_string());
    if state.attribute(&here, attributes::GENERATION) != own.as_deref() {
        Engine::new(&LocalRunner).node_attribute(attributes::GENERATION, &here, own.as_deref())?;
    }
    fetched
}

fn fetch_newer(paths: &Paths, state: &EngineState, here: &str) -> Result<(), ControlError> {
    let source = own_generation(paths).and_then(|own| newer_node(state, own));
    let Some((source, configuration)) = source.filter(|source| *source != here).zip(Configuration::load(paths)) else {
        return Ok(());
    };
    let addresses = |name: &str| {
        configuration
            .cluster
            .node(name)
            .map(|node| node.ips())
            .unwrap_or_default()
    };
    let (members, failed) = connect(
        [here, source].map(|name| (name, addresses(name))),
        here,
        &root_ssh(),
        paths,
    );
    let nodes = ClusterNodes {
        name: configuration.cluster.name.to_string(),
        members,
    };
    // With the locks, a change that was under way has been kept or rolled back.
    failed
        .into_iter()
        .next()
        .map_or_else(|| distribute::lock(&nodes), Err)
        .map_err(ControlError::Outdated)?;
    let infos = distribute::probe(&nodes).into_iter();
    let infos: Vec<_> = infos.collect::<Result<_, _>>().map_err(ControlError::Outdated)?;
    distribute::catch_up(&nodes, &infos)
}

/// For the start of a package. Without an answer from Pacemaker, nothing is known against the files.
pub(crate) fn ensure_current(paths: &Paths) -> Result<(), ControlError> {
    match Engine::new(&LocalRunner).state() {
        Ok(state) => fetch_newer(paths, &state, &this_node()),
        Err(_) => Ok(()),
    }
}

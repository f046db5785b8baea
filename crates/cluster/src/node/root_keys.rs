//! The ssh keys that root has of the other nodes, and what this node tells others about them; see [`crate::control::logins`].

use std::collections::BTreeSet;
use std::{fs, io};

use nix::unistd::{Uid, User};

use super::remote::root_ssh;
use crate::configuration::Configuration;
use crate::engine::{Engine, EngineState, LocalRunner};
use crate::local_node::this_node;
use crate::model::ClusterConfig;
use dsau_base::hosts::Host;
use dsau_base::sys::{Paths, replace};
use dsau_fanout::fan::Options;
use dsau_fanout::fan::trust::Trust;
use dsau_fanout::fan::trust::peers::PeerKeys;

/// The nodes of which root has ever had keys from csshsetup(1), one on each line.
const KNOWN_NODES: &str = "/var/adm/cmcluster/known-nodes";

pub(crate) fn is_running(state: &EngineState, node: &str) -> bool {
    state.quorate && state.node(node).is_some_and(|node| node.online && !node.unclean)
}

pub(crate) fn root_trust(paths: &Paths) -> Trust<'static> {
    let root = User::from_uid(Uid::from_raw(0)).ok().flatten();
    Trust {
        ssh: root_ssh(),
        options: Options::default(),
        home: paths.at(&root.map_or("/root".into(), |root| root.dir.to_string_lossy().into_owned())),
        group: "members".into(),
        key_type: None,
        stop: None,
        progress: None,
    }
}

pub(crate) fn host(node: &str) -> Result<Host, String> {
    Host::named(node).map_err(|error| error.to_string())
}

pub(crate) fn known_nodes(paths: &Paths) -> BTreeSet<String> {
    let text = fs::read_to_string(paths.at(KNOWN_NODES)).unwrap_or_default();
    text.lines().map(String::from).collect()
}

pub(crate) fn has_keys(paths: &Paths, node: &str) -> bool {
    !root_trust(paths).entries_of(node).is_empty()
}

/// Adds the present nodes to [`KNOWN_NODES`].
pub(crate) fn note_nodes(paths: &Paths, cluster: &ClusterConfig) -> io::Result<()> {
    let mut known = known_nodes(paths);
    let count = known.len();
    let present = cluster.nodes.iter().map(|node| node.name.to_string());
    known.extend(present.filter(|node| has_keys(paths, node)));
    if known.len() > count {
        let file = paths.at(KNOWN_NODES);
        file.parent().map_or(Ok(()), fs::create_dir_all)?;
        let text: String = known.iter().map(|node| format!("{node}\n")).collect();
        replace(&file, text.as_bytes(), 0o644)?;
    }
    Ok(())
}

/// Answers `Request::Vouch`.
pub(super) fn vouch(paths: &Paths, asker: &str, node: &str) -> Result<PeerKeys, String> {
    let configuration = Configuration::load(paths).ok_or("it is not configured in a cluster")?;
    let state = Engine::new(&LocalRunner).state().map_err(|error| error.to_string())?;
    for name in [&this_node(), asker, node] {
        if configuration.cluster.node(name).is_none() || !is_running(&state, name) {
            return Err(format!("{name} is not a running node of a quorate cluster"));
        }
    }
    root_trust(paths)
        .vouch_for(&host(node)?)
        .map_err(|error| error.to_string())
}

/// Answers `Request::HasDropped`. A node that was added later has never had the keys, which says nothing.
pub(super) fn has_dropped(paths: &Paths, node: &str) -> bool {
    known_nodes(paths).contains(node) && !has_keys(paths, node)
}

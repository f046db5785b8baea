//! What a command knows of the cluster. It is collected once for each operation, so that all checks in [`super::permit()`] see the
//! same state.

use std::collections::BTreeMap;

use super::ControlError;
use crate::engine::{EngineNode, EngineState, PackageFlags};
use crate::node::protocol::NodeInfo;
use crate::plan::{Detached, Mode, attributes};

/// The cluster as Pacemaker sees it on one node.
#[derive(Clone, Debug, Default)]
pub struct Running {
    pub state: EngineState,
    pub flags: PackageFlags,
    /// See [`crate::engine::Engine::is_formed`].
    pub is_formed: bool,
}

impl Running {
    /// The node of a package in maintenance mode, and whether it is only partly started. Fails for a detached package.
    pub fn maintenance_mode(&self, package: &str) -> Result<Option<(&str, bool)>, ControlError> {
        match self.flags.modes.get(package) {
            Some(Mode::Maintenance { node, partial }) => Ok(Some((node, *partial))),
            Some(Mode::Detached(nodes)) => Err(ControlError::Detached {
                packages: package.to_string(),
                node: nodes.join(" "),
            }),
            None => Ok(None),
        }
    }
}

/// What a command has found out about the nodes and the running cluster.
#[derive(Clone, Debug, Default)]
pub struct Survey {
    /// What the connected nodes say of themselves, in their order.
    pub nodes: Vec<NodeInfo>,
    /// None if Pacemaker answers on none of them.
    pub running: Option<Running>,
    /// The node on which Pacemaker has answered.
    pub(super) source: Option<String>,
    /// The nodes that do not answer, as far as [`Survey::ask_about`] was called for them.
    pub(super) silent: BTreeMap<String, Presence>,
}

impl Survey {
    pub fn state(&self) -> Option<&EngineState> {
        self.running.as_ref().map(|running| &running.state)
    }

    pub fn is_quorate(&self) -> bool {
        self.state().is_some_and(|state| state.quorate)
    }

    /// What a connected node has said.
    pub fn node(&self, name: &str) -> Option<&NodeInfo> {
        self.nodes.iter().find(|info| info.hostname == name)
    }

    /// For each package, the connected nodes that report it as running. While there is no quorate cluster, all these packages are
    /// detached, even on a node whose Pacemaker has started and waits for the others.
    pub fn present_packages(&self) -> Detached {
        let mut found = Detached::new();
        for info in &self.nodes {
            for package in &info.packages {
                found.entry(package.clone()).or_default().push(info.hostname.clone());
            }
        }
        found
    }
}

/// What is known now about a node that is not in the cluster.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Presence {
    /// It is powered off, or answers and runs nothing.
    Down,
    /// It may be running packages. With the reason, if its fence devices do not answer either.
    Unknown(Option<String>),
}

/// Whether a fence device serves this node. The id of a device is `sg-fence-NODE-LEVEL`. An id without these two parts is that of the
/// lock device, which fences all nodes.
fn has_device(state: &EngineState, node: &str) -> bool {
    state
        .resources
        .iter()
        .filter_map(|resource| resource.id.strip_prefix("sg-fence-"))
        .any(|device| device.rsplit_once('-').is_none_or(|(target, _)| target == node))
}

/// The nodes that are not in the cluster, and of which it has recorded neither a halt nor a fencing.
pub fn unrecorded(state: &EngineState) -> impl Iterator<Item = &EngineNode> {
    state.nodes.iter().filter(|node| {
        // A fencing counts only if a device has carried it out. Pacemaker also records one for a watchdog, but that resets neither a
        // detached node nor one that has a quorum of its own.
        let was_cut_off = state.was_fenced(&node.name) && has_device(state, &node.name);
        // A pending node is a member of Corosync, so it is on again.
        let is_off = !node.pending && (was_cut_off || state.was_confirmed_off(&node.name));
        let was_halted = state.attribute(&node.name, attributes::LEFT).is_some();
        !node.online && !is_off && !was_halted
    })
}

/// The packages that run on a node although it is halted.
pub fn detached_packages(info: &NodeInfo) -> &[String] {
    if info.pacemaker { &[] } else { &info.packages }
}

//! Whether an operation is allowed in the state that a [`Survey`] has found. Nothing here asks a node or changes anything.

mod change;
mod nodes;
mod packages;
mod releases;
#[cfg(test)]
mod tests;

use super::change::Reconfiguration;
use super::{ControlError, Running, Survey, detached_packages};
use crate::model::{ClusterConfig, PackageConfig};

pub(super) use nodes::refuse_unknown;
pub(super) use releases::permit_while_mixed;

/// What a command is about to do, if that depends on what the nodes say of themselves.
#[derive(Clone, Copy)]
pub enum Operation<'a> {
    /// Start the cluster on these nodes.
    StartCluster(&'a [&'a str]),
    StartNode(&'a str),
    HaltCluster {
        name: &'a str,
        force: bool,
    },
    DetachCluster,
    DeleteCluster(&'a str),
    /// Offer a change of the configuration; the nodes are not locked yet.
    Propose(&'a Reconfiguration),
    /// Put it in force.
    Apply {
        change: &'a Reconfiguration,
        /// The silent nodes that the administrator has declared off.
        down: &'a [String],
        /// The nodes to be removed that are in another cluster by now.
        moved: &'a [String],
    },
}

/// What a command is about to do, if that depends only on the state of Pacemaker.
#[derive(Clone, Copy)]
pub enum RunningOperation<'a> {
    HaltNode {
        node: &'a str,
        force: bool,
    },
    DetachNode {
        node: &'a str,
        packages: &'a [PackageConfig],
    },
    /// Cut the power of a node that runs no packages.
    ResetNode(&'a str),
    Package {
        cluster: &'a ClusterConfig,
        packages: &'a [PackageConfig],
        package: &'a PackageConfig,
        action: PackageAction<'a>,
    },
}

/// What a command is about to do with one package.
#[derive(Clone, Copy)]
pub enum PackageAction<'a> {
    /// Start it on the named node.
    Run(&'a str),
    /// Halt it on these nodes; without any, wherever it runs.
    Halt(&'a [String]),
    /// Enable or disable its switching on these nodes; without any, in the whole cluster.
    Switch {
        nodes: &'a [String],
        enabled: bool,
    },
    /// Put it into maintenance mode on the named node.
    BeginMaintenance(&'a str),
    EndMaintenance,
}

pub fn permit(operation: Operation<'_>, survey: &Survey) -> Result<(), ControlError> {
    match operation {
        Operation::StartCluster(chosen) => nodes::start_cluster(survey, chosen),
        Operation::StartNode(node) => nodes::start_node(survey, node),
        Operation::HaltCluster { name, force } => nodes::halt_cluster(survey, name, force),
        Operation::DetachCluster => nodes::detach_cluster(survey),
        Operation::DeleteCluster(name) => nodes::delete_cluster(survey, name),
        Operation::Propose(proposed) => change::propose(survey, proposed),
        Operation::Apply { change, down, moved } => change::apply(survey, change, down, moved),
    }
}

pub fn permit_running(operation: RunningOperation<'_>, running: &Running) -> Result<(), ControlError> {
    match operation {
        RunningOperation::HaltNode { node, force } => nodes::halt(running, Some(node), format!("node {node}"), force),
        RunningOperation::DetachNode { node, packages } => nodes::detach_node(running, node, packages),
        RunningOperation::ResetNode(node) => nodes::require_empty(running, Some(node), format!("node {node}")),
        RunningOperation::Package {
            cluster,
            packages,
            package,
            action,
        } => packages::permit(running, cluster, packages, package, action),
    }
}

/// Fails if a node that `is_needed` runs in the cluster and is not connected.
fn require_connected(survey: &Survey, is_needed: impl Fn(&str) -> bool) -> Result<(), ControlError> {
    let unreachable = survey
        .state()
        .into_iter()
        .flat_map(|state| &state.nodes)
        .find(|node| node.online && is_needed(&node.name) && survey.node(&node.name).is_none());
    match unreachable {
        Some(node) => Err(ControlError::Unreachable(node.name.clone())),
        None => Ok(()),
    }
}

/// Fails if a connected node runs a detached package for which `is_affected` is true, given the package and the node.
fn refuse_detached(survey: &Survey, is_affected: impl Fn(&str, &str) -> bool) -> Result<(), ControlError> {
    for info in &survey.nodes {
        let packages: Vec<_> = detached_packages(info)
            .iter()
            .map(String::as_str)
            .filter(|name| is_affected(name, &info.hostname))
            .collect();
        if !packages.is_empty() {
            return Err(ControlError::Detached {
                packages: packages.join(", "),
                node: info.hostname.clone(),
            });
        }
    }
    Ok(())
}

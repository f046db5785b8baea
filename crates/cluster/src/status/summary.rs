//! The summary of the cluster, a node and a package: whether all is as it should be, also for the next failure.

use super::{ClusterStatus, Details, NodeStatus, PackageStatus};
use crate::troubles::Trouble;

#[derive(Clone, Copy)]
pub(super) struct Summary<'a> {
    pub cluster: &'a ClusterStatus,
    pub details: &'a Details,
    pub troubles: &'a [Trouble],
}

pub(super) fn word(is_ok: bool) -> &'static str {
    if is_ok { "ok" } else { "degraded" }
}

impl Summary<'_> {
    /// Everything runs, and there is no warning.
    pub fn is_ok(&self) -> bool {
        self.cluster.status == "up"
            && self.troubles.is_empty()
            && self.cluster.nodes.iter().all(|node| self.is_node_ok(node))
            && self.cluster.packages.iter().all(|package| self.is_package_ok(package))
    }

    /// It runs, with all its networks.
    pub fn is_node_ok(&self, node: &NodeStatus) -> bool {
        let mut interfaces = self
            .details
            .nodes
            .get(&node.name)
            .into_iter()
            .flat_map(|detail| &detail.interfaces);
        node.state == "running"
            && interfaces.all(|interface| interface.status == "up")
            && self
                .troubles
                .iter()
                .all(|trouble| trouble.node.as_ref() != Some(&node.name))
    }

    /// It runs, and every node of its list could run it.
    pub fn is_package_ok(&self, package: &PackageStatus) -> bool {
        let mut nodes = self
            .details
            .packages
            .get(&package.name)
            .into_iter()
            .flat_map(|detail| &detail.nodes);
        package.state == "running"
            && package.auto_run
            && nodes.all(|node| node.up && node.switching)
            && self
                .troubles
                .iter()
                .all(|trouble| trouble.package.as_ref() != Some(&package.name))
    }
}

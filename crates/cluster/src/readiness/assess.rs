//! Compares the readiness reports of the running nodes, and finds what could prevent a failover. Nothing here does I/O.
//!
//! The owners of a package are the nodes that run it, and its other running nodes are standbys. The neighbour of a node is the next
//! running node, whose fence devices it checks.

use std::collections::BTreeMap;

use super::report::neighbour;
use super::{Check, Reports};
use crate::engine::{EngineState, running_on};
use crate::files::heartbeat_links;
use crate::model::{ClusterConfig, PackageConfig, PackageType};
use crate::obstacle::ClusterView;
use crate::troubles::Trouble;

const RECHECK: &str = "fix the cause; 'cmcheckconf' checks again at once";

/// Why nodes could not run a package, as pairs of a node and a sentence. These are the problems that each node has found itself, and the
/// values that differ between nodes, such as the ID of a user. The value of a node in `owners` counts as right, or else that of the first
/// node that has one.
pub fn package_problems<'a>(
    cluster: &'a ClusterConfig,
    package: &'a PackageConfig,
    owners: &[String],
    checks: &BTreeMap<&str, &Check>,
) -> Vec<(&'a str, String)> {
    let mut found: Vec<_> = package
        .nodes_in(cluster)
        .into_iter()
        .filter_map(|node| Some((node, checks.get(node)?.packages.get(&*package.name)?)))
        .collect();
    // The owners come first, so that the others are compared with them.
    found.sort_by_key(|(node, _)| !owners.iter().any(|owner| owner == node));

    let mut problems = Vec::new();
    for (node, inspection) in &found {
        problems.extend(inspection.problems.iter().map(|problem| (*node, problem.clone())));
        let differences = inspection.values.iter().filter_map(|(what, value)| {
            let (first, right) = found
                .iter()
                .find_map(|(node, inspection)| Some((node, inspection.values.get(what)?)))?;
            (value != right).then(|| (*node, format!("{what} is {value}, but {right} on {first}")))
        });
        problems.extend(differences);
    }
    problems
}

/// The nodes that form one of the `pairs` with `node`.
fn partners<'a>(pairs: &[(&'a str, &'a str)], node: &str) -> Vec<&'a str> {
    let mut partners = Vec::new();
    for &(one, other) in pairs {
        if one == node {
            partners.push(other);
        } else if other == node {
            partners.push(one);
        }
    }
    partners
}

/// The reports together with the configuration and the state of the cluster.
pub struct Readiness<'a> {
    pub cluster: &'a ClusterConfig,
    pub packages: &'a [PackageConfig],
    /// The generation of the applied configuration.
    pub generation: u64,
    pub state: &'a EngineState,
    pub reports: &'a Reports,
}

impl Readiness<'_> {
    fn is_online(&self, node: &str) -> bool {
        self.state.node(node).is_some_and(|node| node.online)
    }

    fn online(&self) -> impl Iterator<Item = &str> {
        self.cluster
            .nodes
            .iter()
            .map(|node| node.name.as_str())
            .filter(|name| self.is_online(name))
    }

    /// The latest check of each running node.
    fn checks(&self) -> BTreeMap<&str, &Check> {
        let check = |node| Some((node, self.reports.get(node)?.check.as_ref()?));
        self.online().filter_map(check).collect()
    }

    /// The running nodes that have not checked this configuration, or the fence devices of their present neighbour.
    pub fn unchecked(&self) -> Vec<&str> {
        let checks = self.checks();
        let is_current = |node: &str, Check { scope, .. }: &Check| {
            scope.generation >= self.generation && scope.neighbour == neighbour(self.cluster, self.state, node)
        };
        let is_unchecked = |node: &&str| !checks.get(node).is_some_and(|check| is_current(node, check));
        self.online().filter(is_unchecked).collect()
    }

    /// Whether a node could run a package. None if it has not said so.
    pub fn is_ready(&self, package: &PackageConfig, node: &str) -> Option<bool> {
        if !self.daemon_problems(node).is_empty() {
            return Some(false);
        }
        self.checks().get(node)?.packages.get(&*package.name)?;
        Some(self.package_problems(package).iter().all(|(other, _)| *other != node))
    }

    /// The daemons of a node that is leaving end one by one, so they do not count. A pending node may have lost its controller.
    fn daemon_problems(&self, node: &str) -> &[String] {
        let is_staying = self
            .state
            .node(node)
            .is_some_and(|node| (node.online || node.pending) && !node.shutdown);
        match self.reports.get(node) {
            Some(report) if is_staying => &report.daemons,
            _ => &[],
        }
    }

    /// Whether every running node that has said anything has the vote of the quorum server.
    pub fn has_server_vote(&self) -> bool {
        self.without_vote().is_empty()
    }

    fn without_vote(&self) -> Vec<&str> {
        let Some(server) = &self.cluster.quorum_server else {
            return Vec::new();
        };
        let lacks_vote = |node: &&str| {
            self.reports
                .get(*node)
                .is_some_and(|report| !report.connections.has_vote_of(&server.host))
        };
        self.online().filter(lacks_vote).collect()
    }

    fn view(&self) -> ClusterView<'_> {
        ClusterView {
            cluster: self.cluster,
            packages: self.packages,
            state: self.state,
        }
    }

    fn package_problems<'p>(&'p self, package: &'p PackageConfig) -> Vec<(&'p str, String)> {
        let owners = running_on(self.state, &package.name);
        let mut problems = package_problems(self.cluster, package, &owners, &self.checks());
        let standbys: Vec<_> = package
            .nodes_in(self.cluster)
            .into_iter()
            .filter(|node| self.is_online(node) && !owners.iter().any(|owner| owner == node))
            .collect();
        let view = self.view();
        problems.extend(
            standbys
                .iter()
                .filter_map(|node| Some((*node, view.lost_resource(package, node)?))),
        );

        // A lack of capacity is a problem only if every standby lacks it; `all_exhausted` is `None` otherwise. It is none for a package
        // with a priority, which displaces other packages.
        if package.kind == PackageType::Failover && package.priority.is_none() && !owners.is_empty() {
            let all_exhausted: Option<Vec<_>> = standbys
                .iter()
                .map(|node| Some((*node, view.exhausted(package, node)?)))
                .collect();
            problems.extend(all_exhausted.unwrap_or_default());
        }
        problems
    }

    /// All that could keep a package from surviving the next failure. Each has its node.
    pub fn troubles(&self) -> Vec<Trouble> {
        let mut troubles = Vec::new();
        for package in self.packages {
            for (node, why) in self.package_problems(package) {
                troubles.push(Trouble::not_ready(node, &package.name, &why, RECHECK));
            }
            for node in package.nodes_in(self.cluster) {
                let problems = self.daemon_problems(node);
                if !problems.is_empty() {
                    let hint = format!(
                        "see /var/log/pacemaker/pacemaker.log there; if it does not recover, \
                         run 'cmcheckconf --reset {node}' on another node"
                    );
                    troubles.push(Trouble::not_ready(node, &package.name, &problems.join("; "), &hint));
                }
            }
        }

        for (node, check) in self.checks() {
            for why in &check.problems {
                troubles.push(Trouble::new(format!("fencing is at risk on {node}: {why}"), RECHECK).of_node(node));
            }
            if let Some(neighbour) = &check.scope.neighbour
                && self.is_online(neighbour)
                && let Some(why) = &check.fencing
            {
                troubles.push(
                    Trouble::new(format!("{node} could not fence {neighbour}: {why}"), RECHECK).of_node(neighbour),
                );
            }
        }

        for node in self
            .online()
            .filter(|node| self.reports.get(*node).is_some_and(|report| report.is_overdue))
        {
            let what = format!("the readiness check on {node} does not end");
            troubles.push(Trouble::new(what, "look for a hanging disk there, or a full /run").of_node(node));
        }

        if let Some(server) = &self.cluster.quorum_server {
            let host = &server.host;
            for node in self.without_vote() {
                let hint = format!(
                    "check corosync-qdevice on {node} and corosync-qnetd on {host}; \
                     after a reinstallation of {host}, apply the cluster file again"
                );
                troubles.push(
                    Trouble::new(format!("the quorum server {host} does not vote for {node}"), hint).of_node(node),
                );
            }
        }
        troubles.extend(self.lost_links());
        troubles
    }

    /// The heartbeat links that are down between running nodes. Each warning names one node and all nodes that it does not reach.
    fn lost_links(&self) -> Vec<Trouble> {
        let online = self.online().collect::<Vec<_>>();
        let mut troubles = Vec::new();
        for (link, addresses) in heartbeat_links(self.cluster).unwrap_or_default().iter().enumerate() {
            let misses = |one: &str, other: &str| match (self.reports.get(one), self.state.node(other)) {
                (Some(report), Some(other)) => report.connections.lost_links.contains(&(other.id, link)),
                _ => false,
            };
            // The pairs of nodes of which at least one misses the other on this link.
            let mut pairs: Vec<(&str, &str)> = Vec::new();
            for (index, one) in online.iter().enumerate() {
                pairs.extend(
                    online[index + 1..]
                        .iter()
                        .filter(|other| misses(one, other) || misses(other, one))
                        .map(|other| (*one, *other)),
                );
            }

            // Blame the node that is in the most pairs, with one warning for all of them. Then repeat that with the remaining pairs.
            while !pairs.is_empty()
                && let Some(node) = online.iter().max_by_key(|node| partners(&pairs, node).len())
            {
                let address = self
                    .cluster
                    .nodes
                    .iter()
                    .position(|other| *other.name == **node)
                    .map_or_default(|at| addresses[at].to_string());
                let what = format!(
                    "the heartbeat address {address} of {node} does not reach {}",
                    partners(&pairs, node).join(", ")
                );
                troubles.push(
                    Trouble::new(what, "check that network; the heartbeat uses the other ones meanwhile").of_node(node),
                );
                pairs.retain(|(one, other)| one != node && other != node);
            }
        }
        troubles
    }
}

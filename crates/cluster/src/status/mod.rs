//! What cmviewcl(8) shows: cluster, nodes and packages in Serviceguard's words, from what Pacemaker says.

mod detail;
mod export;
mod health;
pub mod history;
mod lines;
mod scan;
mod summary;
mod table;

pub use detail::{Details, NodeReport, Quorum, details};
pub use export::{events_json, json, metrics};
pub use health::{Health, HealthError, Planned, Reason, health};
pub use lines::lines;
pub use scan::scan;
pub use summary::{Degradation, DegradationKind, Summary, lost};
pub use table::{Selection, table};

use std::collections::{BTreeMap, BTreeSet};

use crate::engine::{EngineNode, EngineState, Resource};
use crate::model::PackageType;
use crate::plan::Mode;

/// The whole picture.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ClusterStatus {
    /// Its name.
    pub name: String,
    /// up, down, starting or unknown.
    pub status: &'static str,
    /// All nodes in the order of the cluster file.
    pub nodes: Vec<NodeStatus>,
    /// All packages in the order of their names.
    pub packages: Vec<PackageStatus>,
}

impl ClusterStatus {
    /// Shows the packages that are in maintenance mode or detached as such.
    pub fn apply_modes(&mut self, modes: &BTreeMap<String, Mode>) {
        for (name, mode) in modes {
            match mode {
                Mode::Detached(nodes) => {
                    for node in nodes {
                        self.mark_detached(name, node);
                    }
                }
                Mode::Maintenance { .. } => {
                    for package in &mut self.packages {
                        let is_settled = ["running", "halted", "failed"].contains(&package.state);
                        if package.name == *name && is_settled {
                            package.state = "maintenance";
                        }
                    }
                }
            }
        }
    }

    /// Shows the packages that seem down as unknown: a node that was not asked may run them.
    pub fn mark_down_as_unknown(&mut self) {
        for package in &mut self.packages {
            if package.status == "down" && package.nodes.is_empty() {
                package.status = "unknown";
                package.state = "unknown";
            }
        }
    }

    /// Shows that a node which seems halted has not been asked.
    pub fn mark_unasked(&mut self, name: &str) {
        for node in &mut self.nodes {
            if node.name == name && node.state == "halted" {
                node.state = "unknown";
            }
        }
    }

    /// Shows that a package runs on a halted node.
    pub fn mark_detached(&mut self, name: &str, node: &str) {
        for package in self.packages.iter_mut().filter(|package| package.name == name) {
            package.status = "detached";
            package.state = "detached";
            if !package.nodes.iter().any(|other| other == node) {
                package.nodes.push(node.to_string());
            }
        }
    }
}

/// One node.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct NodeStatus {
    /// Its name.
    pub name: String,
    /// up or down.
    pub status: &'static str,
    /// running, starting, halting, halted, failed, unknown.
    pub state: &'static str,
}

/// One package.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PackageStatus {
    /// Its name.
    pub name: String,
    /// Where it may run at a time.
    pub kind: PackageType,
    /// up, down, starting, halting, detached, unknown.
    pub status: &'static str,
    /// running, starting, halting, halted, failed, halt_aborted, relocate_wait, maintenance, detached, unknown.
    pub state: &'static str,
    /// Whether it starts and moves by itself.
    pub auto_run: bool,
    /// Where it runs; several for a multi-node package.
    pub nodes: Vec<String>,
}

/// What the configuration says, as far as the picture needs it.
pub struct Configured<'a> {
    /// CLUSTER_NAME
    pub name: &'a str,
    /// NODE_NAME, in the order of the file.
    pub nodes: Vec<&'a str>,
    /// Name, type and AUTO_RUN of each package.
    pub packages: Vec<(&'a str, PackageType, bool)>,
}

/// The picture of a cluster that runs.
pub fn running(configured: &Configured<'_>, state: &EngineState, disabled: &BTreeSet<String>) -> ClusterStatus {
    let status = match (state.dc.is_some(), state.quorate) {
        (true, true) => "up",
        (true, false) => "down",
        (false, _) => "starting",
    };
    let nodes = configured.nodes.iter().map(|name| {
        let mut node = node(name, state.node(name));
        // To Pacemaker, a node that it has fenced looks like one that has left cleanly. Show it as failed.
        if node.state == "halted" && state.was_fenced(name) {
            node.state = "failed";
        }
        node
    });
    let packages = configured.packages.iter().map(|(name, kind, _)| {
        let (status, state, nodes) = package(name, state);
        PackageStatus {
            name: (*name).to_string(),
            kind: *kind,
            status,
            state,
            auto_run: !disabled.contains(*name),
            nodes,
        }
    });
    ClusterStatus {
        name: configured.name.to_string(),
        status,
        nodes: nodes.collect(),
        packages: packages.collect(),
    }
}

/// The picture of a cluster that runs on no node.
pub fn halted(configured: &Configured<'_>) -> ClusterStatus {
    let node = |name: &&str| NodeStatus {
        name: (*name).to_string(),
        status: "down",
        state: "unknown",
    };
    let package = |(name, kind, auto_run): &(&str, PackageType, bool)| PackageStatus {
        name: (*name).to_string(),
        kind: *kind,
        status: "down",
        state: "halted",
        auto_run: *auto_run,
        nodes: Vec::new(),
    };
    ClusterStatus {
        name: configured.name.to_string(),
        status: "down",
        nodes: configured.nodes.iter().map(node).collect(),
        packages: configured.packages.iter().map(package).collect(),
    }
}

/// The picture of a cluster whose state was not asked for.
pub fn unknown(configured: &Configured<'_>) -> ClusterStatus {
    let mut cluster = halted(configured);
    cluster.status = "unknown";
    for node in &mut cluster.nodes {
        node.status = "unknown";
    }
    for package in &mut cluster.packages {
        package.status = "unknown";
        package.state = "unknown";
    }
    cluster
}

fn node(name: &str, seen: Option<&EngineNode>) -> NodeStatus {
    let (status, state) = match seen {
        None => ("down", "unknown"),
        Some(node) if node.online && node.shutdown => ("up", "halting"),
        Some(node) if node.online && !node.unclean => ("up", "running"),
        // Corosync goes on voting on a halted node.
        Some(node) if node.pending && node.standby => ("down", "halted"),
        Some(node) if node.pending => ("up", "starting"),
        // It has not been seen since the cluster formed.
        Some(node) if node.unclean && !node.expected_up && !node.online => ("down", "unknown"),
        // It left without saying so: a crash, a power cut or a lost network.
        Some(node) if node.unclean || node.expected_up => ("down", "failed"),
        Some(_) => ("down", "halted"),
    };
    NodeStatus {
        name: name.to_string(),
        status,
        state,
    }
}

/// The STATUS and the STATE of a package, and the nodes that run it.
fn package(name: &str, state: &EngineState) -> (&'static str, &'static str, Vec<String>) {
    let instances: Vec<&Resource> = state.instances(name).collect();
    let nodes: Vec<String> = instances
        .iter()
        .flat_map(|instance| instance.nodes.iter().cloned())
        .collect();
    let any = |test: fn(&Resource) -> bool| instances.iter().any(|instance| test(instance));
    let background = state.starting_in_background(name).next().is_some();
    let failed = state.has_failed(name);
    let lost = |node: &String| state.node(node).is_some_and(|node| node.unclean && !node.online);

    // A node that is missing and not known to be down may be running the package in a cluster of its own.
    let is_unaccounted = |node: &EngineNode| {
        let is_cut_off = node.expected_up && !state.quorate;
        let was_never_seen = !node.expected_up && node.unclean;
        !node.online && (is_cut_off || was_never_seen)
    };

    // Pacemaker remembers an unmanaged package as started on a node that has left, but cannot know whether it still runs there.
    let has_left = |node: &String| state.node(node).is_some_and(|node| !node.online && !node.unclean);
    let is_unobserved = !nodes.is_empty() && nodes.iter().all(has_left);
    let may_run_elsewhere = nodes.is_empty() && state.nodes.iter().any(is_unaccounted);

    let (status, state) = if is_unobserved || may_run_elsewhere {
        ("unknown", "unknown")
    } else if !nodes.is_empty() && nodes.iter().all(lost) {
        // Perhaps it still runs there: it starts elsewhere when the node has been fenced.
        ("unknown", "relocate_wait")
    } else if any(|r| r.blocked && !r.nodes.is_empty()) {
        ("down", "halt_aborted")
    } else if any(Resource::is_starting) || (background && !any(Resource::is_stopping)) {
        ("starting", "starting")
    } else if any(Resource::is_stopping) {
        ("halting", "halting")
    } else if any(|r| r.role == "Started") {
        ("up", "running")
    } else if failed && !any(Resource::is_halted) {
        ("down", "failed")
    } else {
        ("down", "halted")
    };
    (status, state, nodes)
}

#[cfg(test)]
mod tests;

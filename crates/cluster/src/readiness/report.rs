//! What a node publishes about its readiness for a failover, as JSON in a private node attribute. Unknown fields are ignored and missing
//! ones have defaults, so that versions can be mixed.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};

use crate::engine::{Connections, Engine, EngineState, escape_non_ascii};
use crate::model::ClusterConfig;
use crate::package::Inspection;

pub(crate) const ATTRIBUTE: &str = "sg-readiness";

/// By node.
pub type Reports = BTreeMap<String, Report>;

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Report {
    /// At most a few seconds old.
    pub connections: Connections,
    /// The latest check since the node has joined.
    pub check: Option<Check>,
    /// The next check should have ended long ago.
    pub is_overdue: bool,
    /// What is wrong with the daemons of Corosync and Pacemaker.
    pub daemons: Vec<String>,
}

impl Report {
    /// The value of the attribute.
    pub(crate) fn encode(&self) -> serde_json::Result<String> {
        Ok(escape_non_ascii(&serde_json::to_string(self)?))
    }
}

/// The result of a check.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Check {
    pub scope: Scope,
    /// What keeps this node from being fenced, or from fencing others.
    pub problems: Vec<String>,
    /// Why the fence device of [`Scope::neighbour`] does not work.
    pub fencing: Option<String>,
    /// For each package that lists this node.
    pub packages: BTreeMap<String, Inspection>,
}

/// What a check depends on. If that changes, the next one is due at once.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Scope {
    /// The generation of the applied configuration.
    pub generation: u64,
    /// The node whose fence devices this one queries. Some devices lock out clients that log in too often, so only one node does.
    pub neighbour: Option<String>,
    /// The packages that are up on this node.
    pub running: BTreeSet<String>,
    /// By package: the accounts that own its data on another node.
    pub accounts: BTreeMap<String, BTreeSet<String>>,
}

/// The next running node in the order of the cluster file.
pub(super) fn neighbour(cluster: &ClusterConfig, state: &EngineState, node: &str) -> Option<String> {
    let names = cluster.nodes.iter().map(|node| node.name.as_str());
    // The search begins at `node`, and wraps around at the end of the list.
    names
        .clone()
        .skip_while(|name| *name != node)
        .chain(names)
        .find(|name| *name != node && state.node(name).is_some_and(|node| node.online))
        .map(String::from)
}

impl Scope {
    pub(crate) fn of(
        cluster: &ClusterConfig,
        generation: u64,
        state: &EngineState,
        reports: &Reports,
        node: &str,
    ) -> Scope {
        // Only the node that runs a package sees who owns its data. So these accounts are taken from the reports of the other nodes.
        let mut accounts = BTreeMap::<String, BTreeSet<String>>::new();
        let others = reports.iter().filter(|(other, _)| *other != node);
        for (package, found) in others
            .flat_map(|(_, report)| &report.check)
            .flat_map(|check| &check.packages)
        {
            if !found.owners.is_empty() {
                accounts
                    .entry(package.clone())
                    .or_default()
                    .extend(found.owners.clone());
            }
        }

        let is_up = |package: &String| {
            state
                .instances(package)
                .any(|one| one.role == "Started" && !one.is_starting() && one.nodes.iter().any(|on| on == node))
        };
        Scope {
            generation,
            neighbour: neighbour(cluster, state, node),
            running: state.package_names().into_iter().filter(is_up).collect(),
            accounts,
        }
    }
}

/// The reports of the running nodes.
pub fn published(engine: &Engine<'_>) -> Reports {
    let values = engine.private_attribute(ATTRIBUTE).unwrap_or_default();
    let report = |(node, value): (String, String)| Some((node, serde_json::from_str(&value).ok()?));
    values.into_iter().filter_map(report).collect()
}

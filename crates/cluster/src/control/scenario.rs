//! Assumed changes of the state of a cluster, for cmeval(8).

use std::collections::BTreeMap;
use std::fmt;

use super::{ControlError, Packages, preview_start};
use crate::engine::{NodeEvent, Simulation, Votes, running_on};
use crate::model::PackageConfig;
use crate::plan::subnet_attributes;

/// One assumption.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Assumption {
    /// The node is lost and gets fenced.
    NodeFails(String),
    /// As `cmhaltnode -f`.
    NodeHalts(String),
    /// As `cmrunnode`.
    NodeJoins(String),
    /// A service of the package fails for good.
    PackageFails(String),
    /// As `cmhaltpkg`.
    PackageHalts(String),
    /// As `cmmodpkg`.
    Switching {
        /// The package.
        package: String,
        /// None: in the whole cluster.
        node: Option<String>,
        /// The new value.
        enabled: bool,
    },
    /// A node loses or regains a subnet.
    Subnet {
        /// As the package files name it.
        subnet: String,
        /// The node.
        node: String,
        /// The new value.
        up: bool,
    },
}

impl fmt::Display for Assumption {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Assumption::NodeFails(node) => write!(f, "node {node} fails"),
            Assumption::NodeHalts(node) => write!(f, "node {node} is halted"),
            Assumption::NodeJoins(node) => write!(f, "node {node} joins"),
            Assumption::PackageFails(package) => write!(f, "package {package} fails"),
            Assumption::PackageHalts(package) => write!(f, "package {package} is halted"),
            Assumption::Switching { package, node, enabled } => {
                write!(
                    f,
                    "package {package} is {}",
                    if *enabled { "enabled" } else { "disabled" }
                )?;
                node.iter().try_for_each(|node| write!(f, " on {node}"))
            }
            Assumption::Subnet { subnet, node, up } => {
                write!(f, "subnet {subnet} is {} on {node}", if *up { "up" } else { "down" })
            }
        }
    }
}

/// A line that cannot be evaluated.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
#[error("{what}")]
pub struct ScenarioError {
    /// Counted from 1.
    pub line: usize,
    what: String,
}

/// The differences between an assumed state and the current one.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct Scenario {
    /// In the order of the file.
    pub changes: Vec<Assumption>,
    /// The lines that differ in an attribute that has no effect on placement.
    pub ignored: Vec<usize>,
}

/// Compares two texts in the form of `cmviewcl -f line`. `assumed` may omit lines.
pub fn parse(assumed: &str, current: &str) -> Result<Scenario, ScenarioError> {
    let current: BTreeMap<&str, &str> = current.lines().filter_map(|line| line.split_once('=')).collect();
    let mut scenario = Scenario::default();
    for (index, line) in assumed.lines().map(str::trim).enumerate() {
        let error = |what: String| ScenarioError { line: index + 1, what };
        if line.is_empty() || line.starts_with('#') {
            continue;
        }

        let (key, value) = line
            .split_once('=')
            .ok_or_else(|| error("expected ATTRIBUTE=VALUE".into()))?;
        let key = key.trim();
        let value = value.trim();
        // An unchanged line assumes nothing. A key that the current state lacks is an error, except for `owner`, which is refused below
        // with a better message.
        match current.get(key) {
            Some(now) if *now == value => continue,
            None if !key.ends_with("|owner") => return Err(error(format!("unknown object or attribute '{key}'"))),
            _ => {}
        }

        // A key such as `package:web|node:n1|switching` becomes pairs of a kind and a name. The attribute at its end has no name.
        let parts: Vec<(&str, &str)> = key
            .split('|')
            .map(|part| part.split_once(':').unwrap_or((part, "")))
            .collect();
        let change = match (&parts[..], value) {
            ([("node", node), ("status", _)], "down") | ([("node", node), ("state", _)], "failed") => {
                Assumption::NodeFails(node.to_string())
            }
            ([("node", node), ("state", _)], "halted") => Assumption::NodeHalts(node.to_string()),
            ([("node", node), ("status" | "state", _)], "up" | "running") => Assumption::NodeJoins(node.to_string()),
            ([("package", package), ("state", _)], "failed")
            | ([("package", package), ("service", _), ("status", _)], "down") => {
                Assumption::PackageFails(package.to_string())
            }
            ([("package", package), ("status" | "state", _)], "down" | "halted") => {
                Assumption::PackageHalts(package.to_string())
            }
            ([("package", package), ("autorun", _)], "enabled" | "disabled") => Assumption::Switching {
                package: package.to_string(),
                node: None,
                enabled: value == "enabled",
            },
            ([("package", package), ("node", node), ("switching", _)], "enabled" | "disabled") => {
                Assumption::Switching {
                    package: package.to_string(),
                    node: Some(node.to_string()),
                    enabled: value == "enabled",
                }
            }
            ([("package", _), ("node", node), ("subnet", subnet), ("status", _)], "up" | "down") => {
                Assumption::Subnet {
                    subnet: subnet.to_string(),
                    node: node.to_string(),
                    up: value == "up",
                }
            }
            ([.., ("status" | "state" | "autorun" | "switching" | "owner", _)], _) => {
                return Err(error(format!("cannot evaluate '{key}={value}'; see cmeval(8)")));
            }
            _ => {
                scenario.ignored.push(index + 1);
                continue;
            }
        };
        if !scenario.changes.contains(&change) {
            scenario.changes.push(change);
        }
    }

    // `status=down` does not give the cause, and was taken above as a failure of a node, or a halt of a package. If a `state` line gives
    // the other cause, that line wins.
    let all = scenario.changes.clone();
    scenario.changes.retain(|change| match change {
        Assumption::NodeFails(node) => !all.contains(&Assumption::NodeHalts(node.clone())),
        Assumption::PackageHalts(package) => !all.contains(&Assumption::PackageFails(package.clone())),
        _ => true,
    });
    Ok(scenario)
}

/// Applies the changes to a simulation. Nodes fail last, and all at once. `votes`: those of the real cluster.
pub fn evaluate(
    simulation: &Simulation,
    packages: &Packages<'_>,
    votes: &Votes,
    changes: &[Assumption],
) -> Result<(), ControlError> {
    let engine = &packages.engine;
    let named =
        |name: &str| -> Vec<&PackageConfig> { packages.packages.iter().filter(|one| *one.name == name).collect() };
    let mut failing = Vec::new();
    for change in changes {
        match change {
            Assumption::NodeFails(node) => failing.push((node.as_str(), NodeEvent::Fail)),
            Assumption::NodeHalts(node) => engine.set_standby(node, true)?,
            Assumption::NodeJoins(node) => preview_start(simulation, &[node])?,
            Assumption::PackageFails(package) => {
                for node in running_on(&engine.state()?, package) {
                    simulation.fail_package(package, &node)?;
                }
            }
            Assumption::PackageHalts(name) => named(name).iter().try_for_each(|package| packages.halt(package, &[]))?,
            Assumption::Switching { package, node, enabled } => {
                named(package)
                    .into_iter()
                    .try_for_each(|package| packages.switch(package, node.as_slice(), *enabled))?;
            }
            Assumption::Subnet { subnet, node, up } => {
                let found = packages
                    .packages
                    .iter()
                    .flat_map(|package| &package.subnets)
                    .find(|other| other.to_string() == *subnet);
                for attribute in found
                    .iter()
                    .flat_map(|subnet| subnet_attributes(packages.config, subnet))
                {
                    engine.node_attribute(&attribute, node, Some(if *up { "1" } else { "0" }))?;
                }
            }
        }
    }

    if !failing.is_empty() {
        let state = engine.state()?;
        let ids: Vec<u32> = failing
            .iter()
            .filter_map(|(node, _)| Some(state.node(node)?.id))
            .collect();
        simulation.change_nodes(&failing, votes.is_quorate_without(&ids))?;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    const CURRENT: &str = "node:n1|status=up\nnode:n1|state=running\nnode:n2|status=up\npackage:web|autorun=enabled\n\
        package:web|service:httpd|restarts=0\npackage:web|node:n1|subnet:fd00::|status=up\n";

    #[test]
    fn differences_become_changes() {
        let assumed = "node:n1|status=down\nnode:n1|state=halted\nnode:n2|status=down\npackage:web|autorun=enabled\n\
            package:web|service:httpd|restarts=3\npackage:web|node:n1|subnet:fd00::|status=down\n";
        let scenario = parse(assumed, CURRENT).unwrap();
        let changes: Vec<String> = scenario.changes.iter().map(ToString::to_string).collect();
        assert_eq!(
            changes,
            ["node n1 is halted", "node n2 fails", "subnet fd00:: is down on n1"]
        );
        assert_eq!(scenario.ignored, [5]);
    }

    #[test]
    fn unknown_lines_are_errors() {
        for line in [
            "node:n9|status=down",
            "node:n1|status=dwon",
            "package:web|owner=n2",
            "text",
        ] {
            assert_eq!(parse(&format!("\n{line}\n"), CURRENT).unwrap_err().line, 2, "{line}");
        }
    }
}

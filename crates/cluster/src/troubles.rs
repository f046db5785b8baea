//! The warnings that cmviewcl(8) adds to its table of states: why packages do not run, or would not after the next failure.

use crate::engine::{EngineState, PackageFlags};
use crate::plan::attributes;

/// The prefix of the ids of fence devices in Pacemaker's configuration. A whole id is `sg-fence-NODE-LEVEL`.
const DEVICE: &str = "sg-fence-";

/// What is wrong, and what can be done about it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Trouble {
    /// One sentence.
    pub what: String,
    /// The command that helps.
    pub hint: String,
    /// The node that is shown as degraded because of this trouble, in addition to the cluster.
    pub node: Option<String>,
    /// The package that is shown as degraded because of it.
    pub package: Option<String>,
    /// The package could run nevertheless, so it holds up neither a move nor a rolling upgrade.
    pub is_advisory: bool,
}

impl Trouble {
    pub fn new(what: impl Into<String>, hint: impl Into<String>) -> Trouble {
        Trouble {
            what: what.into(),
            hint: hint.into(),
            node: None,
            package: None,
            is_advisory: false,
        }
    }

    pub fn not_ready(node: &str, package: &str, why: &str, hint: &str) -> Trouble {
        let what = format!("node {node} is not ready to run package {package}: {why}");
        Trouble::new(what, hint).of_node(node).of_package(package)
    }

    pub fn is_about(&self, node: &str, package: &str) -> bool {
        self.node.as_deref() == Some(node) && self.package.as_deref() == Some(package)
    }

    pub fn of_node(self, node: &str) -> Trouble {
        let node = Some(node.to_string());
        Trouble { node, ..self }
    }

    pub fn of_package(self, package: &str) -> Trouble {
        let package = Some(package.to_string());
        Trouble { package, ..self }
    }
}

/// All that is wrong in this state. `packages` has the names of the configured packages.
pub fn troubles(state: &EngineState, packages: &[&str]) -> Vec<Trouble> {
    let mut troubles = whole_cluster(state);
    troubles.extend(fencing(state));
    let standby = state
        .nodes
        .iter()
        .filter(|node| node.online && node.standby && !node.shutdown);
    troubles.extend(standby.map(|node| {
        let name = &node.name;
        Trouble::new(
            format!("node {name} is in standby: it runs no packages"),
            format!("to let it run packages again: 'crm_standby --delete --node {name}'"),
        )
    }));

    // A pending node is joining, unless it is in standby: then it is halted, and only goes on voting.
    let joining = state
        .nodes
        .iter()
        .filter(|node| node.pending && !node.standby && !node.shutdown);
    troubles.extend(joining.map(|node| {
        let name = &node.name;
        Trouble::new(
            format!("node {name} has not joined yet: no package will start until it does"),
            format!("if this persists: 'cmrunnode {name}'"),
        )
    }));

    troubles.extend(state.nodes.iter().filter_map(|node| {
        let why = state
            .attribute(&node.name, attributes::UNGUARDED)
            .filter(|why| !why.is_empty())?;
        let what = format!("units can start outside of their packages on {}: {why}", node.name);
        Some(Trouble::new(
            what,
            "fix the cause; the node tries again every few seconds",
        ))
    }));

    for package in packages {
        troubles.extend(
            failures(state, package)
                .into_iter()
                .map(|trouble| trouble.of_package(package)),
        );
    }
    troubles
}

fn whole_cluster(state: &EngineState) -> Vec<Trouble> {
    let mut troubles = Vec::new();
    if state.maintenance {
        troubles.push(Trouble::new(
            "the cluster is in maintenance mode: no package is started, moved or monitored",
            "end it: 'crm_attribute --name maintenance-mode --delete'",
        ));
    }
    if state.stops_everything {
        troubles.push(Trouble::new(
            "all packages are kept down: stop-all-resources is set in Pacemaker",
            "unless cmhaltcl is running, end it: 'crm_attribute --name stop-all-resources --update false'",
        ));
    }

    let nodes = state.nodes.iter().filter(|node| node.maintenance);
    troubles.extend(nodes.map(|node| {
        let name = &node.name;
        Trouble::new(
            format!("node {name} is in maintenance mode: its packages are neither moved nor monitored"),
            format!("end it: 'crm_attribute --node {name} --name maintenance --delete'"),
        )
    }));
    troubles
}

/// Where a package has failed, and why, and what its agent warns of.
fn failures(state: &EngineState, package: &str) -> Vec<Trouble> {
    let blocked = state.instances(package).any(|instance| instance.blocked);
    let mut troubles = Vec::new();
    for node in &state.nodes {
        let node = &node.name;
        let warning = state.attribute(node, &attributes::warning(package));
        if let Some(warning) = warning.filter(|warning| !warning.is_empty()) {
            troubles.push(Trouble::new(
                format!("package {package} on {node}: {warning}"),
                "see 'systemd_unit' in cmpkgmodules(5)",
            ));
        }

        if let Some(reason) = state.attribute(node, &attributes::failed_modification(package)) {
            troubles.push(Trouble::new(
                format!("the change to the running package {package} failed on {node}: {reason}"),
                format!("fix the cause, then halt and run the package: 'cmhaltpkg {package}'"),
            ));
        }

        let (Some(failure), Some(reason)) = (state.failure(package, node), state.failure_reason(package, node)) else {
            continue;
        };

        troubles.push(match failure.task.as_str() {
            "stop" if blocked => Trouble::new(
                format!("package {package} could not be halted on {node}, and cannot run elsewhere until this is fixed: {reason}"),
                format!("once fixed, run 'cmmodpkg -e -n {node} {package}'"),
            ),
            _ => Trouble::new(
                format!("package {package} failed on {node}: {reason}"),
                format!("once fixed, run 'cmmodpkg -e -n {node} {package}'"),
            ),
        });
    }
    troubles
}

/// A start or halt on a running node. Pacemaker plans nothing new before it has ended.
fn action_in_progress(state: &EngineState) -> Option<String> {
    state.resources.iter().find_map(|resource| {
        let online = |node: &&String| state.node(node).is_some_and(|node| node.online);
        let node = resource.nodes.iter().find(online)?;
        let action = if resource.is_starting() {
            "start"
        } else if resource.is_stopping() {
            "halt"
        } else {
            return None;
        };
        Some(format!("package {} to {action} on {node}", resource.package()))
    })
}

/// Packages that somebody has taken out of the control of the cluster with the tools of Pacemaker.
pub fn unmanaged(state: &EngineState, flags: &PackageFlags, packages: &[&str]) -> Vec<Trouble> {
    // A package is also unmanaged for other reasons, which are left out here. The first is maintenance mode of the cluster or a node,
    // which has a warning of its own.
    let is_maintenance = state.maintenance || state.nodes.iter().any(|node| node.maintenance);
    // The others are a mode of the package itself (maintenance or detached), and a failed halt, which blocks the package.
    let unmanaged = |package: &&&str| {
        !is_maintenance
            && !flags.modes.contains_key(**package)
            && state
                .instances(package)
                .any(|instance| !instance.managed && !instance.blocked)
    };
    let warning = |package: &&str| {
        Trouble::new(
            format!("package {package} is not managed by Pacemaker: it will not fail over"),
            format!(
                "delete its is-managed or maintenance meta attribute: 'crm_resource --resource {package} --meta --delete-parameter NAME'"
            ),
        )
        .of_package(package)
    };
    packages.iter().filter(unmanaged).map(warning).collect()
}

/// Nodes that should have been fenced and were not, and fence devices that do not work.
fn fencing(state: &EngineState) -> Vec<Trouble> {
    let lost = state.nodes.iter().filter(|node| node.unclean && !node.online);
    let mut troubles: Vec<Trouble> = lost
        .map(|node| {
            let name = &node.name;
            let last = state.fencing.iter().find(|fencing| fencing.node == *name);
            let why = match last {
                _ if !state.quorate => "no node is fenced without quorum".to_string(),
                Some(last) if last.status == "pending" => "its fence device has not answered yet".to_string(),
                Some(last) if last.status == "failed" && !last.reason.is_empty() => last.reason.clone(),
                Some(last) if last.status == "failed" => "its fence device is failing".to_string(),
                _ => match action_in_progress(state) {
                    Some(action) => format!("Pacemaker is waiting for {action}"),
                    None => "fencing has been requested".to_string(),
                },
            };

            let fate = if node.expected_up || state.quorate { "failed" } else { "has not joined" };
            Trouble::new(
                format!(
                    "node {name} {fate} and is not fenced: {why}; until it is, its packages cannot start elsewhere"
                ),
                format!(
                    "if you are certain that {name} is powered off, confirm it from a running node: 'stonith_admin --confirm {name}'"
                ),
            )
        })
        .collect();

    let mut devices: Vec<&str> = Vec::new();
    for failure in &state.failures {
        if failure.resource.starts_with(DEVICE) && !devices.contains(&failure.resource.as_str()) {
            devices.push(&failure.resource);
        }
    }
    devices.retain(|device| !has_recovered(state, device));
    troubles.extend(devices.into_iter().map(|device| {
        let hint = format!("the reason is in /var/log/pacemaker/pacemaker.log; once fixed, run 'crm_resource --cleanup --resource {device}'");
        match device[DEVICE.len()..].rsplit_once('-') {
            Some((node, level)) => {
                Trouble::new(format!("the fence device of node {node} (FENCE_AGENT {level}) does not work"), hint).of_node(node)
            }
            None => Trouble::new("fencing through the lock device does not work", hint),
        }
    }));
    troubles
}

/// Whether a fence device with a recorded failure has been started since; a start tests the device. A device is of no use on the node
/// that it fences, so a start there counts only if no start of the device has failed.
fn has_recovered(state: &EngineState, device: &str) -> bool {
    let target = device[DEVICE.len()..].rsplit_once('-').map(|(node, _)| node);
    let start_failed = state
        .failures
        .iter()
        .any(|failure| failure.resource == device && failure.task == "start");
    state.resource(device).is_some_and(|resource| {
        let elsewhere = resource.nodes.iter().any(|node| Some(node.as_str()) != target);
        resource.role == "Started" && !resource.failed && !resource.is_starting() && (elsewhere || !start_failed)
    })
}

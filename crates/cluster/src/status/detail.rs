//! What `cmviewcl -v` and `cmviewcl -f line` say beyond the table: networks, services, policies, switching.

use std::collections::BTreeMap;

use crate::engine::{Connections, EngineState, Votes, running_on};
use crate::local_node::InterfaceInfo;
use crate::model::{
    ClusterConfig, Dependency, DependencyLocation, FailbackPolicy, FailoverPolicy, GenericResource, Node,
    PackageConfig, PackageType, Subnet,
};
use crate::package::{ServiceState, ServiceStatus};
use crate::plan::{attributes, subnet_attributes};

/// What a node says of itself. One that does not answer has none of it.
#[derive(Clone, Debug, Default)]
pub struct NodeReport {
    /// Its network interfaces.
    pub interfaces: Vec<InterfaceInfo>,
    /// The services of the packages that it runs.
    pub services: BTreeMap<String, Vec<ServiceState>>,
    /// Its links, and its connection with the quorum server.
    pub connections: Connections,
    /// It does not join at boot.
    pub stays_out: bool,
}

/// The votes of the running cluster.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Quorum {
    /// Whether packages may run.
    pub quorate: bool,
    /// Votes that are there.
    pub votes: u32,
    /// All votes.
    pub expected: u32,
    /// With fewer all packages halt.
    pub needed: u32,
}

impl From<&Votes> for Quorum {
    fn from(votes: &Votes) -> Quorum {
        Quorum {
            quorate: votes.quorate,
            votes: votes.total,
            expected: votes.expected,
            needed: votes.quorum,
        }
    }
}

/// All details.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Details {
    /// None when the cluster does not run.
    pub quorum: Option<Quorum>,
    /// How many nodes may fail at once without a loss of quorum.
    pub tolerated_failures: Option<usize>,
    /// By node.
    pub nodes: BTreeMap<String, NodeDetail>,
    /// By package.
    pub packages: BTreeMap<String, PackageDetail>,
    /// Set during an upgrade. That degrades nothing, because a rolling upgrade waits for `summary=ok` before each node.
    pub mixed: Option<crate::upgrade::Mixed>,
}

/// More on a node.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct NodeDetail {
    /// NETWORK_INTERFACE, in the order of the cluster file.
    pub interfaces: Vec<InterfaceStatus>,
    /// The quorum server as this node sees it: name, status and state.
    pub quorum_server: Option<(String, &'static str, &'static str)>,
    /// Whether the connection with that server uses TLS.
    pub has_tls: Option<bool>,
    /// It does not join at boot.
    pub stays_out: bool,
    /// FENCE_AGENT or the lock device: its name and whether it works.
    pub fencing: Vec<(String, &'static str)>,
}

/// A network interface.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct InterfaceStatus {
    /// `eth0`
    pub name: String,
    /// up, down or unknown.
    pub status: &'static str,
    /// It has addresses in the cluster file; else it is a standby.
    pub primary: bool,
    /// Its addresses there, and whether each carries the heartbeat.
    pub addresses: Vec<(String, bool)>,
}

/// More on a package.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PackageDetail {
    /// `failover`, `multi_node`, `system_multi_node`
    pub kind: &'static str,
    /// `legacy` or `modular`
    pub style: &'static str,
    /// Whether its last change while it was running has failed.
    pub modification_failed: bool,
    /// AUTO_RUN, as the package file has it.
    pub starts_with_cluster: bool,
    /// FAILOVER_POLICY
    pub failover: &'static str,
    /// FAILBACK_POLICY
    pub failback: &'static str,
    /// RUN_SCRIPT
    pub run_script: String,
    /// HALT_SCRIPT
    pub halt_script: String,
    /// SCRIPT_LOG_FILE
    pub log: String,
    /// SERVICE_NAME
    pub services: Vec<ServiceDetail>,
    /// SUBNET, and its status on each node of the package.
    pub subnets: Vec<(String, BTreeMap<String, &'static str>)>,
    /// generic_resource_name, and its status on each node of the package.
    pub resources: Vec<(String, BTreeMap<String, &'static str>)>,
    /// DEPENDENCY_NAME
    pub dependencies: Vec<DependencyDetail>,
    /// The nodes it may run on, the primary first.
    pub nodes: Vec<PackageNode>,
}

/// A service.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ServiceDetail {
    /// SERVICE_NAME
    pub name: String,
    /// up, down or unknown.
    pub status: &'static str,
    /// How often it may be started again, as a number or `unlimited`; 0 until it was started.
    pub max_restarts: String,
    /// How often it has been restarted.
    pub restarts: u32,
}

/// A dependency.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DependencyDetail {
    /// DEPENDENCY_NAME
    pub name: String,
    /// DEPENDENCY_CONDITION
    pub condition: String,
    /// Whether it is met now, by node of the package.
    pub satisfied: BTreeMap<String, bool>,
}

/// A node as a package sees it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PackageNode {
    /// Its name.
    pub name: String,
    /// Whether the node is up.
    pub up: bool,
    /// Whether the package runs there.
    pub current: bool,
    /// Whether the package may start there (`cmmodpkg -n`).
    pub switching: bool,
    /// Whether the node has passed its check for the package; none if it has made none.
    pub is_ready: Option<bool>,
}

/// Puts together what the files, Pacemaker and the nodes say. `state`: none when the cluster runs nowhere.
pub fn details(
    cluster: &ClusterConfig,
    packages: &[PackageConfig],
    state: Option<&EngineState>,
    reports: &BTreeMap<String, NodeReport>,
) -> Details {
    let node = |node: &Node| {
        (
            node.name.to_string(),
            node_detail(cluster, node, state, reports.get(node.name.as_str())),
        )
    };
    let package = |package: &PackageConfig| {
        (
            package.name.to_string(),
            package_detail(cluster, package, state, reports),
        )
    };
    Details {
        mixed: None,
        quorum: None,
        tolerated_failures: None,
        nodes: cluster.nodes.iter().map(node).collect(),
        packages: packages.iter().map(package).collect(),
    }
}

fn node_detail(
    cluster: &ClusterConfig,
    node: &Node,
    state: Option<&EngineState>,
    report: Option<&NodeReport>,
) -> NodeDetail {
    let device_status = |id: String| match state.and_then(|state| state.resource(&id)) {
        None => "unknown",
        Some(device) if device.role == "Started" && !device.failed => "up",
        Some(_) => "down",
    };
    let mut fencing: Vec<(String, &'static str)> = node
        .fencing
        .iter()
        .enumerate()
        .map(|(index, agent)| {
            // A watchdog counts as up while its node is online, because Pacemaker does not stay up on a node whose sbd does not run.
            let status = if crate::plan::is_watchdog(agent) {
                let online =
                    |state: &EngineState| state.nodes.iter().any(|other| other.name == *node.name && other.online);
                if state.is_some_and(online) { "up" } else { "unknown" }
            } else {
                device_status(format!("sg-fence-{}-{}", node.name, index + 1))
            };
            (agent.agent.to_string(), status)
        })
        .collect();
    if let Some(lun) = &node.lock_lun {
        fencing.push((lun.display().to_string(), device_status("sg-fence-lock".to_string())));
    }

    let interfaces = node.interfaces.iter().map(|interface| {
        // `None` if the node has not answered, and `Some(None)` if it lacks the interface.
        let found = report.map(|report| report.interfaces.iter().find(|found| found.name == *interface.name));
        InterfaceStatus {
            name: interface.name.to_string(),
            status: match found {
                None => "unknown",
                Some(Some(found)) if found.up => "up",
                Some(_) => "down",
            },
            primary: !interface.addresses.is_empty(),
            addresses: interface
                .addresses
                .iter()
                .map(|a| (a.ip.to_string(), a.heartbeat))
                .collect(),
        }
    });

    let quorum_server = cluster.quorum_server.as_ref().map(|server| {
        let (status, state) = match report.map(|report| &report.connections) {
            Some(connections) if connections.has_vote_of(&server.host) => ("up", "running"),
            Some(Connections { server: Some(_), .. }) => ("down", "unknown"),
            _ => ("unknown", "unknown"),
        };
        (server.host.to_string(), status, state)
    });
    NodeDetail {
        interfaces: interfaces.collect(),
        quorum_server,
        has_tls: report.and_then(|report| Some(report.connections.server.as_ref()?.requires_tls)),
        stays_out: report.is_some_and(|report| report.stays_out),
        fencing,
    }
}

fn package_detail(
    cluster: &ClusterConfig,
    package: &PackageConfig,
    state: Option<&EngineState>,
    reports: &BTreeMap<String, NodeReport>,
) -> PackageDetail {
    let name = package.name.as_str();
    let owners = state.map_or_default(|state| running_on(state, name));
    let up = |node: &str| {
        state
            .and_then(|state| state.node(node))
            .is_some_and(|node| node.online && !node.unclean)
    };
    let nodes = package.nodes_in(cluster).into_iter().map(|node| PackageNode {
        name: node.to_string(),
        up: up(node),
        current: owners.iter().any(|owner| owner == node),
        is_ready: None,
        // Both a command and an earlier failure on the node disable the package there. In a halted cluster, neither applies.
        switching: state.is_none_or(|state| !state.is_banned(name, node) && state.fail_count(node, name) == 0),
    });
    let nodes: Vec<PackageNode> = nodes.collect();

    let owner_report = owners.first().and_then(|owner| reports.get(owner));
    let reported = owner_report.and_then(|report| report.services.get(name));
    let services = package.services.iter().map(|service| {
        let found = reported.and_then(|services| services.iter().find(|found| found.name == *service.name));
        ServiceDetail {
            name: service.name.to_string(),
            status: match found {
                Some(found) if found.status == ServiceStatus::Up => "up",
                // The package is running, but its node has not reported its services.
                None if !owners.is_empty() && reported.is_none() => "unknown",
                _ => "down",
            },
            max_restarts: match found {
                Some(found) => found
                    .max_restarts
                    .map_or("unlimited".to_string(), |max| max.to_string()),
                None => "0".to_string(),
            },
            restarts: found.map_or(0, |found| found.restarts),
        }
    });

    let subnet = |subnet: &Subnet| {
        let status_on = |node: &PackageNode| (node.name.clone(), subnet_status(cluster, subnet, state, &node.name));
        (subnet.to_string(), nodes.iter().map(status_on).collect())
    };
    let resource = |resource: &GenericResource| {
        let attribute = GenericResource::attribute(&resource.name);
        let status_on = |node: &PackageNode| {
            let value = state.and_then(|state| state.attribute(&node.name, &attribute));
            let status = value.map_or("unknown", |value| if resource.is_up(value) { "up" } else { "down" });
            (node.name.clone(), status)
        };
        (resource.name.to_string(), nodes.iter().map(status_on).collect())
    };

    PackageDetail {
        kind: match package.kind {
            PackageType::Failover => "failover",
            PackageType::MultiNode => "multi_node",
            PackageType::SystemMultiNode => "system_multi_node",
        },
        style: if package.is_modular() { "modular" } else { "legacy" },
        modification_failed: state.is_some_and(|state| {
            let attribute = attributes::failed_modification(name);
            owners.iter().any(|owner| state.attribute(owner, &attribute).is_some())
        }),
        starts_with_cluster: package.auto_run,
        failover: match package.failover_policy {
            FailoverPolicy::ConfiguredNode => "configured_node",
            FailoverPolicy::MinPackageNode => "min_package_node",
            FailoverPolicy::SitePreferred => "site_preferred",
            FailoverPolicy::SitePreferredManual => "site_preferred_manual",
        },
        failback: match package.failback_policy {
            FailbackPolicy::Manual => "manual",
            FailbackPolicy::Automatic => "automatic",
        },
        run_script: package.run_script.display().to_string(),
        halt_script: package.halt_script.display().to_string(),
        log: package.log_file().display().to_string(),
        services: services.collect(),
        subnets: package.subnets.iter().map(|s| subnet(&s.value)).collect(),
        resources: package.resources().map(|one| resource(one)).collect(),
        dependencies: package
            .dependencies
            .iter()
            .map(|d| dependency(d, &nodes, state))
            .collect(),
        nodes,
    }
}

fn subnet_status(cluster: &ClusterConfig, subnet: &Subnet, state: Option<&EngineState>, node: &str) -> &'static str {
    let Some(state) = state.filter(|state| state.node(node).is_some_and(|node| node.online)) else {
        return "unknown";
    };
    let values = subnet_attributes(cluster, subnet).into_iter().map(|name| {
        let value = state.attribute(node, &name)?;
        value.parse::<i64>().ok()
    });
    // A missing value counts as up, because the constraints of `plan` do not keep the package off such a node either.
    if values.flatten().any(|value| value < 1) {
        "down"
    } else {
        "up"
    }
}

fn dependency(dependency: &Dependency, nodes: &[PackageNode], state: Option<&EngineState>) -> DependencyDetail {
    let other = dependency.package.as_str();
    let owners = state.map_or_default(|state| running_on(state, other));
    let holds = |node: &PackageNode| {
        let here = owners.contains(&node.name);
        let elsewhere = owners.iter().any(|owner| *owner != node.name);
        let runs = match dependency.location {
            DependencyLocation::SameNode => here,
            DependencyLocation::DifferentNode => elsewhere,
            DependencyLocation::AnyNode | DependencyLocation::AllNodes => !owners.is_empty(),
        };
        (node.name.clone(), runs == dependency.up)
    };
    DependencyDetail {
        name: dependency.name.to_string(),
        condition: format!("{other} = {}", if dependency.up { "UP" } else { "DOWN" }),
        satisfied: nodes.iter().map(holds).collect(),
    }
}

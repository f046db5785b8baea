//! What must hold within a cluster file or a package file, and between them.
//!
//! These checks run only on files in which each line is valid by itself. They add their errors and warnings to [`Notes`].

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::path::PathBuf;
use std::time::Duration;

use super::line::problem;
use super::networks::heartbeat_links;
use super::{Notes, Problem, modular};
use crate::model::{
    AccessHost, AccessRole, AccessRule, ClusterConfig, DependencyLocation, FailbackPolicy, FailoverPolicy, Node,
    PACKAGE_LIMIT, PackageConfig, PackageNodes, Pos, Spanned,
};
use dsau_base::hosts::HostName;

/// The most nodes of a cluster.
const NODES_MAX: usize = 16;
/// The most nodes for which a lock LUN can decide.
const LOCK_LUN_NODES_MAX: usize = 4;
/// The most capacities of a cluster.
const CAPACITIES_MAX: usize = 4;

/// Checks a cluster file whose lines are right.
pub(super) fn cluster(config: &ClusterConfig, notes: &mut Notes) {
    let at = &config.name.pos;
    if config.name.is_empty() {
        notes.errors.push(problem(at, "CLUSTER_NAME is missing"));
    }
    if config.nodes.is_empty() {
        notes.errors.push(problem(at, "NODE_NAME is missing"));
        return;
    }

    if let Some(node) = config.nodes.get(NODES_MAX) {
        notes.errors.push(problem(
            &node.name.pos,
            format!("a cluster can have at most {NODES_MAX} nodes"),
        ));
    }
    names_and_addresses(config, notes);
    match heartbeat_links(config) {
        Err(error) => notes.errors.push(error),
        Ok(links) if links.len() == 1 && config.nodes.len() > 1 => {
            let only = config.nodes[0].heartbeats().next().map_or(at, |ip| &ip.pos);
            let warning = "there is only one heartbeat network: if it fails, the nodes lose contact";
            let hint = "give each node a HEARTBEAT_IP on a second network".to_string();
            notes.warnings.push(problem(only, warning).with_hint(Some(hint)));
        }
        Ok(_) => {}
    }

    lock(config, notes);
    timeouts(config, notes);
    capacities_and_sites(config, notes);
    for subnet in config
        .subnets
        .iter()
        .filter(|subnet| subnet.ip_monitor && subnet.polling_targets.is_empty())
    {
        let wrong = format!("IP_MONITOR is ON for {} without a POLLING_TARGET", *subnet.subnet);
        notes.errors.push(problem(&subnet.subnet.pos, wrong));
    }
    without_effect(config, notes);
}

/// Warns of subnets and roles that have no effect, because they match no address, login name or node.
fn without_effect(config: &ClusterConfig, notes: &mut Notes) {
    let mut warn = |at: &Pos, warning: String| notes.warnings.push(problem(at, warning));
    for monitored in &config.subnets {
        let subnet = &monitored.subnet;
        let has_node = config.nodes.iter().flat_map(Node::ips).any(|ip| subnet.may_contain(ip));
        if !has_node {
            warn(
                &subnet.pos,
                format!("no node has an address in the subnet {}", **subnet),
            );
            continue;
        }

        for target in &monitored.polling_targets {
            if !subnet.may_contain(target.value) {
                warn(&target.pos, format!("{target} is not in the subnet {}", **subnet));
            }
        }
    }

    for rule in &config.access {
        if let Some(name) = rule.users.iter().find(|name| !AccessRule::can_name(name)) {
            let warning = format!("'{name}' is not a valid login name, so the role is not granted");
            warn(&rule.users.pos, warning);
        }
        if let AccessHost::Named(host) = &rule.host
            && config.node(HostName::new(host).short()).is_none()
        {
            let warning = format!("{host} is not a node of the cluster, so the role is not granted");
            warn(&rule.users.pos, warning);
        }
    }
}

fn names_and_addresses(config: &ClusterConfig, notes: &mut Notes) {
    // Host names that differ only in case name the same host.
    let mut names: BTreeMap<String, &Pos> = BTreeMap::new();
    let mut addresses: BTreeMap<IpAddr, (&str, &Pos)> = BTreeMap::new();
    for node in &config.nodes {
        if let Some(first) = names.insert(node.name.to_lowercase(), &node.name.pos) {
            let wrong = format!("the node '{}' is already specified on line {}", node.name, first.line);
            notes.errors.push(problem(&node.name.pos, wrong));
        }
        for (_, address) in node.addresses() {
            let ip = &address.ip;
            if let Some((other, first)) = addresses.insert(ip.value, (&node.name, &ip.pos)) {
                let wrong = format!("{ip} is already the address of node '{other}' on line {}", first.line);
                notes.errors.push(problem(&ip.pos, wrong));
            }
        }
    }
}

/// Checks the cluster lock, which decides which half of a split cluster continues: a quorum server or a lock LUN.
fn lock(config: &ClusterConfig, notes: &mut Notes) {
    let first_lun = config.nodes.iter().find_map(|node| node.lock_lun.as_ref());
    match (&config.quorum_server, first_lun) {
        (Some(server), _) => quorum_server(config, &server.host, first_lun, notes),
        (None, Some(lun)) => lock_lun(config, lun, notes),
        (None, None) if config.nodes.len() == 2 => two_nodes_without_lock(config, notes),
        (None, None) => {}
    }
}

fn quorum_server(config: &ClusterConfig, host: &Spanned<String>, lun: Option<&Spanned<PathBuf>>, notes: &mut Notes) {
    if let Some(lun) = lun {
        let (second, first_kind) = if host.pos.line < lun.pos.line {
            (&lun.pos, "Quorum Server")
        } else {
            (&host.pos, "Cluster lock LUN")
        };
        let wrong = format!(
            "Duplicate cluster lock, line {}. {first_kind} already specified.",
            second.line
        );
        notes.errors.push(problem(second, wrong));
    }

    let is_server = |node: &&Node| {
        node.name.eq_ignore_ascii_case(host)
            || node
                .addresses()
                .any(|(_, address)| address.ip.to_string() == host.value)
    };
    if let Some(node) = config.nodes.iter().find(is_server) {
        let wrong = format!(
            "the quorum server is the node '{}' itself; it must be outside the cluster",
            node.name
        );
        notes.errors.push(problem(&host.pos, wrong));
    }

    // The quorum server stores the cluster name in a record, whose fields are separated by these characters.
    if let Some(c) = config.name.chars().find(|c| "@=|;".contains(*c)) {
        let wrong = format!("with a quorum server, a cluster name cannot contain the character '{c}'");
        notes.errors.push(problem(&config.name.pos, wrong));
    }
}

fn lock_lun(config: &ClusterConfig, lun: &Spanned<PathBuf>, notes: &mut Notes) {
    if let Some(node) = config.nodes.iter().find(|node| node.lock_lun.is_none()) {
        let wrong = format!(
            "the node '{}' has no CLUSTER_LOCK_LUN, but other nodes have one",
            node.name
        );
        notes.errors.push(problem(&node.name.pos, wrong));
    }

    if config.nodes.len() > LOCK_LUN_NODES_MAX {
        let wrong =
            format!("a CLUSTER_LOCK_LUN supports at most {LOCK_LUN_NODES_MAX} nodes; larger clusters need a QS_HOST");
        notes.errors.push(problem(&lun.pos, wrong));
    } else if config.nodes.len() == 4 {
        let warning =
            "a CLUSTER_LOCK_LUN cannot break a tie between two pairs of nodes: both halves halt their packages";
        let hint = "a quorum server (QS_HOST) can break the tie".to_string();
        notes.warnings.push(problem(&lun.pos, warning).with_hint(Some(hint)));
    }
}

fn two_nodes_without_lock(config: &ClusterConfig, notes: &mut Notes) {
    let at = &config.nodes[1].name.pos;
    if unfenced_nodes(config).is_empty() {
        let warning = "without a quorum server, a node that starts alone waits for the other one";
        let hint = "specify one with QS_HOST".to_string();
        notes.warnings.push(problem(at, warning).with_hint(Some(hint)));
    } else {
        let wrong = "A Quorum Server or a lock lun is required for clusters of only two nodes.";
        // The file may try to set a lock with a keyword that has no effect. The usual warning about that is not shown for a file with
        // errors, so the hint mentions it.
        let ignored = config
            .inert
            .iter()
            .chain(config.nodes.iter().flat_map(|node| &node.inert))
            .find(|inert| inert.keyword.contains("_CLUSTER_LOCK_") || inert.keyword == "QS_ADDR")
            .map(|it| format!("{} on line {} has no effect here; ", it.keyword, it.value.pos.line));
        let hint = format!(
            "{}specify QS_HOST, or give both nodes a FENCE_AGENT or a CLUSTER_LOCK_LUN",
            ignored.unwrap_or_default()
        );
        notes.errors.push(problem(at, wrong).with_hint(Some(hint)));
    }
}

/// The nodes that cannot be fenced, neither by a fence agent nor over a lock LUN. Shared storage is not safe with them.
pub fn unfenced_nodes(config: &ClusterConfig) -> Vec<&str> {
    let unfenced = |node: &&Node| node.fencing.is_empty() && node.lock_lun.is_none();
    config
        .nodes
        .iter()
        .filter(unfenced)
        .map(|node| node.name.as_str())
        .collect()
}

fn timeouts(config: &ClusterConfig, notes: &mut Notes) {
    if let (Some(node), Some(member)) = (&config.node_timeout, &config.member_timeout) {
        let warning = format!(
            "NODE_TIMEOUT has no effect: MEMBER_TIMEOUT on line {} overrides it",
            member.pos.line
        );
        notes.warnings.push(problem(&node.pos, warning));
    }

    let Some(interval) = &config.heartbeat_interval else {
        return;
    };
    if config.failure_timeout() >= interval.value * 2 {
        return;
    }

    let written = match (&config.member_timeout, &config.node_timeout) {
        (Some(timeout), _) => Some(("MEMBER_TIMEOUT", timeout)),
        (None, node) => node.as_ref().map(|timeout| ("NODE_TIMEOUT", timeout)),
    };
    notes.errors.push(match written {
        Some((name, timeout)) => {
            let interval = interval.value.as_micros();
            let wrong = format!("{name} is less than twice the HEARTBEAT_INTERVAL of {interval}");
            problem(&timeout.pos, wrong)
        }
        None => {
            let default = ClusterConfig::MEMBER_TIMEOUT.as_micros();
            let wrong = format!("HEARTBEAT_INTERVAL is more than half of MEMBER_TIMEOUT, which defaults to {default}");
            problem(&interval.pos, wrong)
        }
    });
}

fn capacities_and_sites(config: &ClusterConfig, notes: &mut Notes) {
    let mut names: Vec<&str> = Vec::new();
    for node in &config.nodes {
        for (index, capacity) in node.capacities.iter().enumerate() {
            if node.capacities[..index].iter().any(|other| other.name == capacity.name) {
                let wrong = format!(
                    "the capacity '{}' of node '{}' is given twice",
                    capacity.name, node.name
                );
                notes.errors.push(problem(&capacity.name.pos, wrong));
            } else if !names.contains(&capacity.name.as_str()) {
                names.push(&capacity.name);
                if names.len() > 1 && names.contains(&PACKAGE_LIMIT) {
                    let wrong = format!("{PACKAGE_LIMIT} cannot be combined with other capacities");
                    notes.errors.push(problem(&capacity.name.pos, wrong));
                } else if names.len() > CAPACITIES_MAX {
                    let wrong = format!("a cluster can have at most {CAPACITIES_MAX} capacities");
                    notes.errors.push(problem(&capacity.name.pos, wrong));
                }
            }
        }

        if let Some(site) = node.site.as_ref().filter(|site| !config.sites.contains(site)) {
            notes
                .errors
                .push(problem(&site.pos, format!("undefined SITE_NAME {site}")));
        }
    }

    for weight in &config.weight_defaults {
        if *weight.name == PACKAGE_LIMIT {
            let wrong = format!("{PACKAGE_LIMIT} takes no WEIGHT_DEFAULT: every package has a weight of 1");
            notes.errors.push(problem(&weight.name.pos, wrong));
        } else if !names.contains(&weight.name.as_str()) {
            notes.errors.push(problem(
                &weight.name.pos,
                format!("no node has the capacity '{}'", weight.name),
            ));
        }
    }
}

/// Checks a package file whose lines are right. A missing keyword is reported at `start`, the beginning of the file.
pub(super) fn package(config: &PackageConfig, start: &Pos, notes: &mut Notes) {
    let empty = matches!(&config.nodes, PackageNodes::Named(nodes) if nodes.is_empty());
    for (missing, keyword) in [
        (config.name.is_empty(), "PACKAGE_NAME"),
        (empty, "NODE_NAME"),
        (config.run_script.as_os_str().is_empty(), "RUN_SCRIPT"),
        (config.halt_script.as_os_str().is_empty(), "HALT_SCRIPT"),
    ] {
        if missing {
            notes.errors.push(problem(start, format!("{keyword} is missing")));
        }
    }

    if let Some(modules) = &config.modules {
        modular::check(config, modules, notes);
    }
    if let Some(timeout) = config.halt_timeout {
        let services: Duration = config.services.iter().map(|service| service.halt_timeout).sum();
        if timeout < services {
            let warning = format!(
                "HALT_SCRIPT_TIMEOUT is {} s, less than the total halt timeout of the services ({} s)",
                timeout.as_secs(),
                services.as_secs()
            );
            notes.warnings.push(problem(&config.halt_script.pos, warning));
        }
    }

    for rule in config
        .access
        .iter()
        .filter(|rule| rule.role != AccessRole::PackageAdmin)
    {
        notes.errors.push(problem(
            &rule.users.pos,
            "USER_ROLE must be PACKAGE_ADMIN in a package file",
        ));
    }

    for dependency in &config.dependencies {
        let at = &dependency.package.pos;
        let location = dependency.location;
        if dependency.package == config.name {
            notes.errors.push(problem(at, "a package cannot depend on itself"));
        } else if location == DependencyLocation::AllNodes
            || (!dependency.up && location != DependencyLocation::SameNode)
        {
            let wrong = if dependency.up {
                "a dependency on ALL_NODES is not supported; use SAME_NODE or ANY_NODE"
            } else {
                "a DOWN condition requires SAME_NODE"
            };
            notes.errors.push(problem(at, wrong));
        }
    }
}

/// Checks all packages of a cluster together: those that are configured and those that are to be.
pub fn check_packages(cluster: &ClusterConfig, packages: &[&PackageConfig]) -> Vec<Problem> {
    let mut errors = Vec::new();
    if let Some(package) = packages.get(cluster.max_packages as usize) {
        let wrong = format!(
            "package limit ({}) reached: cannot add '{}'; see MAX_CONFIGURED_PACKAGES",
            cluster.max_packages, package.name
        );
        errors.push(problem(&package.name.pos, wrong));
    }

    for (index, package) in packages.iter().enumerate() {
        let earlier = &packages[..index];
        if earlier.iter().any(|other| other.name == package.name) {
            let wrong = format!("duplicate package name '{}'", package.name);
            errors.push(problem(&package.name.pos, wrong));
        }

        if let Some(priority) = &package.priority
            && let Some(other) = earlier.iter().find(|other| other.priority == package.priority)
        {
            let wrong = format!("the package '{}' already has PRIORITY {priority}", other.name);
            errors.push(problem(&priority.pos, wrong));
        }
        in_cluster(cluster, package, &mut errors);
        for dependency in &package.dependencies {
            match packages.iter().find(|other| other.name == dependency.package) {
                None => {
                    let wrong = format!("dependency on unknown package '{}'", dependency.package);
                    errors.push(problem(&dependency.package.pos, wrong));
                }
                Some(other) if dependency.up && depends_on(other, package, packages) => {
                    let wrong = format!("'{}' and '{}' depend on each other", package.name, other.name);
                    errors.push(problem(&dependency.package.pos, wrong));
                }
                Some(_) => {}
            }
        }
    }
    modular::check_together(cluster, packages, &mut errors);
    errors
}

/// Whether `package` needs `other`, by itself or through packages between them.
fn depends_on(package: &PackageConfig, other: &PackageConfig, packages: &[&PackageConfig]) -> bool {
    let mut open = vec![package];
    let mut seen = Vec::new();
    while let Some(package) = open.pop() {
        if package.name == other.name {
            return true;
        }
        if !seen.contains(&&package.name) {
            seen.push(&package.name);
            open.extend(
                package
                    .dependencies
                    .iter()
                    .filter(|dependency| dependency.up)
                    .filter_map(|need| packages.iter().find(|package| package.name == need.package)),
            );
        }
    }
    false
}

/// Checks one package against the cluster file.
fn in_cluster(cluster: &ClusterConfig, package: &PackageConfig, errors: &mut Vec<Problem>) {
    nodes_and_subnets(cluster, package, errors);
    weights_and_policies(cluster, package, errors);
    fail_fast_and_roles(cluster, package, errors);
}

fn nodes_and_subnets(cluster: &ClusterConfig, package: &PackageConfig, errors: &mut Vec<Problem>) {
    if let PackageNodes::Named(nodes) = &package.nodes {
        for node in nodes.iter().filter(|node| cluster.node(node).is_none()) {
            let same = cluster.nodes.iter().find(|other| other.name.eq_ignore_ascii_case(node));
            let names: Vec<&str> = cluster.nodes.iter().map(|node| node.name.as_str()).collect();
            let hint = match same {
                Some(other) => format!("did you mean '{}'?", other.name),
                None => format!("its nodes are {}", names.join(", ")),
            };
            let wrong = format!("the node '{node}' is not in the cluster '{}'", cluster.name);
            errors.push(problem(&node.pos, wrong).with_hint(Some(hint)));
        }
    }

    for subnet in &package.subnets {
        let has = |node: &Node| {
            node.addresses()
                .any(|(_, address)| subnet.may_contain(address.ip.value))
        };
        let nodes = package.nodes_in(cluster);
        let lacking = nodes
            .iter()
            .filter_map(|name| cluster.node(name))
            .find(|node| !has(node));

        if let Some(node) = lacking {
            let wrong = if cluster.nodes.iter().any(has) {
                format!("the node '{}' has no address in the subnet {}", node.name, **subnet)
            } else {
                format!("{} is not a subnet of the cluster '{}'", **subnet, cluster.name)
            };
            errors.push(problem(&subnet.pos, wrong));
        }
    }
}

fn weights_and_policies(cluster: &ClusterConfig, package: &PackageConfig, errors: &mut Vec<Problem>) {
    let mut capacities = cluster.nodes.iter().flat_map(|node| &node.capacities);
    for weight in &package.weights {
        if !capacities.clone().any(|capacity| capacity.name == weight.name) {
            errors.push(problem(
                &weight.name.pos,
                format!("no node has the capacity '{}'", weight.name),
            ));
        }
    }

    let limited = capacities.any(|capacity| *capacity.name != PACKAGE_LIMIT);
    let balanced = package.failover_policy == FailoverPolicy::MinPackageNode;
    if limited && (balanced || package.failback_policy == FailbackPolicy::Automatic) {
        let policy = if balanced {
            "FAILOVER_POLICY MIN_PACKAGE_NODE"
        } else {
            "FAILBACK_POLICY AUTOMATIC"
        };
        let wrong = format!("{policy} cannot be combined with node capacities");
        errors.push(problem(&package.name.pos, wrong));
    }

    let by_site =
        [FailoverPolicy::SitePreferred, FailoverPolicy::SitePreferredManual].contains(&package.failover_policy);
    if by_site && cluster.sites.is_empty() {
        errors.push(problem(
            &package.name.pos,
            "this FAILOVER_POLICY needs nodes with a SITE",
        ));
    }
}

fn fail_fast_and_roles(cluster: &ClusterConfig, package: &PackageConfig, errors: &mut Vec<Problem>) {
    let fail_fast = match package.services.iter().find(|service| service.fail_fast) {
        Some(service) => Some(("SERVICE_FAIL_FAST_ENABLED", &service.name.pos)),
        None => package
            .node_fail_fast
            .then_some(("NODE_FAIL_FAST_ENABLED", &package.name.pos)),
    };
    if let (Some((keyword, at)), Some(node)) = (fail_fast, unfenced_nodes(cluster).first()) {
        let wrong = format!("{keyword} needs a FENCE_AGENT in the cluster file for node '{node}'");
        errors.push(problem(at, wrong));
    }

    for rule in &package.access {
        if cluster
            .access
            .iter()
            .any(|other| other.users == rule.users && other.host == rule.host)
        {
            errors.push(problem(
                &rule.users.pos,
                "the cluster file already has a role for these users",
            ));
        }
    }
}

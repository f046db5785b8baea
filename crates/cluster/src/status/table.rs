//! The plain form of cmviewcl(8), byte for byte as scripts of Serviceguard know it: each field is filled up with blanks to
//! its width, and three more follow, at the end of a line too. With details it is that of `-v`, which adds sections below nodes
//! and packages.

use std::collections::BTreeMap;
use std::fmt::Write;

use super::detail::{Details, NodeDetail, PackageDetail, Quorum};
use super::{ClusterStatus, NodeStatus, PackageStatus};
use crate::model::PackageType;

/// What is asked for (`-l`, `-n`, `-p`); all of it by default.
#[derive(Clone, Debug, Default)]
pub struct Selection {
    /// Only these nodes, with the packages they run.
    pub nodes: Vec<String>,
    /// Only these packages, with the nodes they run on.
    pub packages: Vec<String>,
    /// Leave the packages out (`-l node`).
    pub without_packages: bool,
    /// Only the line of the cluster (`-l cluster`).
    pub cluster_only: bool,
    /// Only packages (`-l package`).
    pub packages_only: bool,
}

impl Selection {
    /// Whether a node is shown. `owned` has the selected packages that it runs.
    pub(super) fn node(&self, node: &NodeStatus, owned: &[&PackageStatus]) -> bool {
        (self.nodes.is_empty() || self.nodes.contains(&node.name)) && (self.packages.is_empty() || !owned.is_empty())
    }
    pub(super) fn package(&self, package: &PackageStatus) -> bool {
        !self.without_packages && (self.packages.is_empty() || self.packages.contains(&package.name))
    }
}

/// Writes one line: `indent` blanks, and then each text padded to the width that is given with it.
fn line(out: &mut String, indent: usize, fields: &[(&str, usize)]) {
    let _ = write!(out, "{:indent$}", "");
    for (field, width) in fields {
        let _ = write!(out, "{field:<width$}   ");
    }
    out.push('\n');
}

fn package_header(out: &mut String) {
    out.push('\n');
    let names = ["PACKAGE", "STATUS", "STATE", "AUTO_RUN", "NODE"];
    package_line(out, names);
}

fn package_line(out: &mut String, [name, status, state, auto_run, node]: [&str; 5]) {
    let fields = [(name, 12), (status, 14), (state, 14), (auto_run, 9), (node, 9)];
    line(out, 4, &fields);
}

fn package_row(out: &mut String, package: &PackageStatus, node: &str) {
    let auto_run = if package.auto_run { "enabled" } else { "disabled" };
    package_line(out, [&package.name, package.status, package.state, auto_run, node]);
}

/// Packages below their header; with details each has a header of its own.
fn package_rows(out: &mut String, packages: &[&PackageStatus], details: Option<&Details>) {
    for (index, package) in packages.iter().enumerate() {
        if index == 0 || details.is_some() {
            package_header(out);
        }
        package_row(out, package, package.nodes.first().map_or("unowned", String::as_str));
        if let Some(detail) = details.and_then(|details| details.packages.get(&package.name)) {
            package_sections(out, package, detail);
        }
    }
}

fn quorum_section(out: &mut String, quorum: Quorum) {
    out.push_str("\n  Quorum_Parameters:\n");
    line(
        out,
        2,
        &[("QUORATE", 10), ("VOTES", 10), ("EXPECTED", 10), ("NEEDED", 10)],
    );
    let quorate = if quorum.quorate { "yes" } else { "no" };
    let numbers = [quorum.votes, quorum.expected, quorum.needed].map(|number| number.to_string());
    let [votes, expected, needed] = &numbers;
    line(out, 2, &[(quorate, 10), (votes, 10), (expected, 10), (needed, 10)]);
}

fn node_sections(out: &mut String, node: &NodeDetail) {
    if let Some((name, status, state)) = &node.quorum_server {
        out.push_str("\n    Quorum_Server_Status:\n");
        line(out, 4, &[("NAME", 12), ("STATUS", 10), ("STATE", 10)]);
        line(out, 4, &[(name, 12), (status, 10), (state, 10)]);
    }
    if !node.fencing.is_empty() {
        out.push_str("\n    Fencing_Parameters:\n");
        line(out, 4, &[("DEVICE", 16), ("STATUS", 10)]);
    }
    for (device, status) in &node.fencing {
        line(out, 4, &[(device, 16), (status, 10)]);
    }
    if !node.interfaces.is_empty() {
        out.push_str("\n    Network_Parameters:\n");
        line(out, 4, &[("INTERFACE", 10), ("STATUS", 10), ("NAME", 10)]);
    }

    for interface in &node.interfaces {
        let kind = if interface.primary { "PRIMARY" } else { "STANDBY" };
        line(out, 4, &[(kind, 10), (interface.status, 10), (&interface.name, 10)]);
    }
}

fn package_sections(out: &mut String, package: &PackageStatus, detail: &PackageDetail) {
    let _ = write!(
        out,
        "\n      Policy_Parameters:\n      POLICY_NAME     CONFIGURED_VALUE\n      Failover        {}\n      Failback        {}\n",
        detail.failover, detail.failback
    );
    if !detail.services.is_empty() || monitored(detail).next().is_some() {
        out.push_str("\n      Script_Parameters:\n");
        match package.nodes.first() {
            Some(owner) => items_of_running(out, owner, detail),
            None => items_of_unowned(out, detail),
        }
    }

    if !detail.dependencies.is_empty() {
        out.push_str("\n      Dependency_Parameters:\n");
        line(out, 6, &[("DEPENDENCY_NAME", 16), ("NODE_NAME", 10), ("SATISFIED", 9)]);
    }
    for dependency in &detail.dependencies {
        for (node, satisfied) in &dependency.satisfied {
            let satisfied = if *satisfied { "yes" } else { "no" };
            line(out, 6, &[(&dependency.name, 16), (node, 10), (satisfied, 9)]);
        }
    }

    out.push_str("\n      Node_Switching_Parameters:\n");
    line(
        out,
        6,
        &[("NODE_TYPE", 10), ("STATUS", 10), ("SWITCHING", 10), ("NAME", 24)],
    );
    for (index, node) in detail.nodes.iter().enumerate() {
        let kind = if index == 0 { "Primary" } else { "Alternate" };
        let status = if node.up { "up" } else { "down" };
        let switching = if node.switching { "enabled" } else { "disabled" };
        let _ = write!(out, "      {kind:<10}   {status:<10}   {switching:<10}   ");
        let _ = if node.current {
            writeln!(out, "{:<10}    (current)", node.name)
        } else {
            writeln!(out, "{}", node.name)
        };
    }
}

/// The subnets and generic resources of a package, each with its word in the column ITEM.
fn monitored(detail: &PackageDetail) -> impl Iterator<Item = (&str, &(String, BTreeMap<String, &'static str>))> {
    detail
        .subnets
        .iter()
        .map(|subnet| ("Subnet", subnet))
        .chain(detail.resources.iter().map(|resource| ("Generic Resource", resource)))
}

fn items_of_running(out: &mut String, owner: &str, detail: &PackageDetail) {
    let mut row = |item: &str, status: &str, max: &str, restarts: &str, name: &str| {
        let _ = writeln!(out, "      {item:<8}   {status:<6}   {max:>12}  {restarts:>8}   {name}");
    };
    row("ITEM", "STATUS", "MAX_RESTARTS", "RESTARTS", "NAME");
    for service in &detail.services {
        let restarts = service.restarts.to_string();
        row(
            "Service",
            service.status,
            &service.max_restarts,
            &restarts,
            &service.name,
        );
    }

    for (item, (name, status)) in monitored(detail) {
        row(item, status.get(owner).copied().unwrap_or("unknown"), "0", "0", name);
    }
}

/// The items of a package that runs nowhere. Its subnets and resources are listed once for each node that could run it.
fn items_of_unowned(out: &mut String, detail: &PackageDetail) {
    let mut row = |item: &str, status: &str, node: &str, name: &str| {
        let _ = writeln!(out, "      {item:<8}   {status:<6}   {node:<10}   {name}");
    };
    row("ITEM", "STATUS", "NODE_NAME", "NAME");
    for service in &detail.services {
        row("Service", service.status, "", &service.name);
    }

    for node in &detail.nodes {
        for (item, (name, status)) in monitored(detail) {
            row(
                item,
                status.get(&node.name).copied().unwrap_or("unknown"),
                &node.name,
                name,
            );
        }
    }
}

/// The table; `details` for `-v`.
pub fn table(cluster: &ClusterStatus, selection: &Selection, details: Option<&Details>) -> String {
    let mut out = String::new();
    let failover = |package: &&PackageStatus| package.kind == PackageType::Failover && selection.package(package);
    let packages: Vec<&PackageStatus> = cluster.packages.iter().filter(failover).collect();
    if selection.packages_only || !selection.packages.is_empty() {
        package_rows(&mut out, &packages, details);
        multi_node(&mut out, cluster, selection, details);
        return out;
    }

    if selection.nodes.is_empty() {
        let width = cluster.name.len().max(12);
        out.push('\n');
        line(&mut out, 0, &[("CLUSTER", width), ("STATUS", 10)]);
        line(&mut out, 0, &[(&cluster.name, width), (cluster.status, 10)]);
        if let Some(quorum) = details.and_then(|details| details.quorum) {
            quorum_section(&mut out, quorum);
        }
        if let Some(count) = details.and_then(|details| details.tolerated_failures) {
            let _ = writeln!(out, "  Nodes that may fail at once: {count}");
        }
    }

    if selection.cluster_only {
        return out;
    }

    // A header stands before the first node, and again whenever details or packages have interrupted the list of nodes.
    let mut header = true;
    for node in &cluster.nodes {
        let runs_here = |package: &&&PackageStatus| package.nodes.first() == Some(&node.name);
        let owned: Vec<&PackageStatus> = packages.iter().filter(runs_here).copied().collect();
        if !selection.node(node, &owned) {
            continue;
        }
        if header {
            out.push_str("  \n");
            line(&mut out, 2, &[("NODE", 12), ("STATUS", 10), ("STATE", 10)]);
        }
        line(&mut out, 2, &[(&node.name, 12), (node.status, 10), (node.state, 10)]);
        if let Some(detail) = details.and_then(|details| details.nodes.get(&node.name)) {
            node_sections(&mut out, detail);
        }
        header = details.is_some() || !owned.is_empty();
        package_rows(&mut out, &owned, details);
    }

    let unowned: Vec<&PackageStatus> = packages
        .iter()
        .filter(|package| package.nodes.is_empty())
        .copied()
        .collect();
    if selection.nodes.is_empty() && !unowned.is_empty() {
        out.push_str("\nUNOWNED_PACKAGES\n");
        package_rows(&mut out, &unowned, details);
    }
    if selection.nodes.is_empty() {
        multi_node(&mut out, cluster, selection, details);
    }
    out
}

/// Packages that run on several nodes have sections of their own, without a node.
fn multi_node(out: &mut String, cluster: &ClusterStatus, selection: &Selection, details: Option<&Details>) {
    for (kind, title) in [
        (PackageType::MultiNode, "MULTI_NODE_PACKAGES"),
        (PackageType::SystemMultiNode, "SYSTEM_MULTI_NODE_PACKAGES"),
    ] {
        let of_kind = |package: &&PackageStatus| package.kind == kind && selection.package(package);
        let packages: Vec<&PackageStatus> = cluster.packages.iter().filter(of_kind).collect();
        if packages.is_empty() {
            continue;
        }

        let _ = write!(out, "\n{title}\n\n");
        line(out, 2, &[("PACKAGE", 12), ("STATUS", 14), ("STATE", 14)]);
        for package in packages {
            line(
                out,
                2,
                &[(&package.name, 12), (package.status, 14), (package.state, 14)],
            );
            if let Some(detail) = details.and_then(|details| details.packages.get(&package.name)) {
                package_sections(out, package, detail);
            }
        }
    }
}

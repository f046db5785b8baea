//! The form of `cmviewcl -f line`, for scripts: `type:name|type:name|attribute=value`. What the command line selects has no prefix.

use std::fmt::{Display, Write};

use super::detail::{Details, NodeDetail, PackageDetail};
use super::summary::Summary;
use super::{ClusterStatus, NodeStatus, PackageStatus, Selection};
use crate::troubles::Trouble;

/// Lines with a common prefix.
struct Lines {
    text: String,
    prefix: String,
}

impl Lines {
    fn say(&mut self, attribute: &str, value: impl Display) {
        let _ = writeln!(self.text, "{}{attribute}={value}", self.prefix);
    }

    /// Writes the lines of an object with `kind:name|` added to the prefix: first its name, then what `fill` writes.
    fn within(&mut self, kind: &str, name: &str, fill: impl FnOnce(&mut Lines)) {
        let outer = self.prefix.len();
        let _ = write!(self.prefix, "{kind}:{name}|");
        self.say("name", name);
        fill(self);
        self.prefix.truncate(outer);
    }

    /// As `within`, for the one object that the user has selected, which gets no prefix.
    fn selected(&mut self, name: &str, fill: impl FnOnce(&mut Lines)) {
        self.say("name", name);
        fill(self);
    }
}

/// All lines.
pub fn lines(cluster: &ClusterStatus, selection: &Selection, details: &Details, troubles: &[Trouble]) -> String {
    let summary = &Summary::of(cluster, details, troubles);
    let mut out = Lines {
        text: String::new(),
        prefix: String::new(),
    };
    let packages: Vec<&PackageStatus> = cluster
        .packages
        .iter()
        .filter(|package| selection.package(package))
        .collect();

    let one_package = selection.packages.len() == 1;
    let one_node = selection.nodes.len() == 1;
    // The lines about the cluster itself are printed unless nodes or packages were asked for.
    let whole = selection.nodes.is_empty() && selection.packages.is_empty() && !selection.packages_only;
    if whole {
        out.say("name", &cluster.name);
        out.say("status", cluster.status);
        out.say("summary", summary.cluster());
        if let Some(quorum) = details.quorum {
            out.say("quorate", yes_no(quorum.quorate));
            out.say("votes", quorum.votes);
            out.say("expected_votes", quorum.expected);
            out.say("needed_votes", quorum.needed);
        }
        if let Some(count) = details.tolerated_failures {
            out.say("tolerated_failures", count);
        }
    }

    if selection.cluster_only {
        return out.text;
    }
    if !selection.packages_only && selection.packages.is_empty() {
        for node in cluster.nodes.iter().filter(|node| selection.node(node, &[])) {
            let detail = details.nodes.get(&node.name);
            let fill = |out: &mut Lines| node_lines(out, node, detail, summary);
            if one_node {
                out.selected(&node.name, fill)
            } else {
                out.within("node", &node.name, fill)
            }
        }
    }

    for package in packages {
        if !selection.nodes.is_empty() && !package.nodes.iter().any(|node| selection.nodes.contains(node)) {
            continue;
        }
        let fill = |out: &mut Lines| package_lines(out, package, details, summary);
        if one_package {
            out.selected(&package.name, fill)
        } else {
            out.within("package", &package.name, fill)
        }
    }
    out.text
}

fn yes_no(value: bool) -> &'static str {
    if value { "yes" } else { "no" }
}

fn node_lines(out: &mut Lines, node: &NodeStatus, detail: Option<&NodeDetail>, summary: &Summary) {
    out.say("status", node.status);
    out.say("state", node.state);
    out.say("summary", summary.node(node));
    let Some(detail) = detail else { return };

    out.say("stays_out", yes_no(detail.stays_out));
    if let Some((name, status, state)) = &detail.quorum_server {
        out.within("quorum_server", name, |out| {
            out.say("status", status);
            out.say("state", state);
            out.say("tls", detail.has_tls.map_or("unknown", yes_no));
        });
    }

    for (device, status) in &detail.fencing {
        out.within("fence_device", device, |out| out.say("status", status));
    }
    for interface in &detail.interfaces {
        out.within("interface", &interface.name, |out| {
            out.say("status", interface.status);
            out.say("type", if interface.primary { "primary" } else { "standby" });
            out.say("heartbeat", interface.addresses.iter().any(|(_, heartbeat)| *heartbeat));
            for (address, _) in &interface.addresses {
                out.within("ip_address", address, |_| {});
            }
        });
    }
}

fn package_lines(out: &mut Lines, package: &PackageStatus, details: &Details, summary: &Summary) {
    let Some(detail): Option<&PackageDetail> = details.packages.get(&package.name) else {
        return;
    };

    let enabled = |enabled: bool| if enabled { "enabled" } else { "disabled" };
    out.say("type", detail.kind);
    out.say("status", package.status);
    out.say("state", package.state);
    out.say("summary", summary.package(package));
    out.say("autorun", enabled(package.auto_run));
    if let Some(owner) = package.nodes.first() {
        out.say("owner", owner);
    }
    out.say("failover_policy", detail.failover);
    out.say("failback_policy", detail.failback);
    out.say("run_script", &detail.run_script);
    out.say("halt_script", &detail.halt_script);
    out.say("script_log_file", &detail.log);
    out.say("style", detail.style);
    out.say("last_halt_failed", yes_no(package.state == "halt_aborted"));
    out.say("online_modification_failed", yes_no(detail.modification_failed));

    for (index, node) in detail.nodes.iter().enumerate() {
        out.within("node", &node.name, |out| {
            out.say("status", if node.current { package.status } else { "down" });
            out.say("switching", enabled(node.switching));
            out.say("order", index + 1);
            out.say("ready", node.is_ready.map_or("unknown", yes_no));
            let subnets = detail.subnets.iter().map(|subnet| ("subnet", subnet));
            let resources = detail.resources.iter().map(|resource| ("generic_resource", resource));
            for (kind, (name, status)) in subnets.chain(resources) {
                out.within(kind, name, |out| {
                    out.say("status", status.get(&node.name).copied().unwrap_or("unknown"));
                });
            }
        });
    }

    for service in &detail.services {
        out.within("service", &service.name, |out| {
            out.say("status", service.status);
            out.say("max_restarts", &service.max_restarts);
            out.say("restarts", service.restarts);
        });
    }
    for (subnet, _) in &detail.subnets {
        out.within("subnet", subnet, |_| {});
    }

    for dependency in &detail.dependencies {
        out.within("dependency", &dependency.name, |out| {
            out.say("condition", &dependency.condition);
            let holds_on = |node: &String| dependency.satisfied.get(node).copied().unwrap_or(false);
            // A package that is down needs the dependency to hold on one of its nodes. A running one needs it wherever it runs.
            let satisfied = if package.nodes.is_empty() {
                dependency.satisfied.values().any(|satisfied| *satisfied)
            } else {
                package.nodes.iter().all(holds_on)
            };
            out.say("satisfied", yes_no(satisfied));
        });
    }
}

//! The state and the history for monitoring systems: JSON, and metrics in the OpenMetrics text format.

use std::collections::BTreeMap;
use std::fmt::{Display, Write};

use serde_json::{Value, json};

use super::summary::{Degradation, Summary};
use super::{ClusterStatus, Details, NodeStatus, PackageStatus, Selection};
use crate::history::{Event, EventKind, PlannedHalts};
use crate::troubles::Trouble;

/// Events as `cmviewcl --json` lists them.
pub fn events_json(events: &[&Event]) -> Value {
    let event = |event: &&Event| {
        json!({
            "time": event.timestamp().to_string(),
            "event": event.kind.name(),
            "package": event.package,
            "from": event.from,
            "to": event.to,
            "cause": event.cause,
            "who": event.user,
        })
    };
    events.iter().map(event).collect()
}

fn nodes<'a>(cluster: &'a ClusterStatus, selection: &Selection) -> Vec<&'a NodeStatus> {
    let shown = !selection.cluster_only && !selection.packages_only;
    cluster
        .nodes
        .iter()
        .filter(|node| shown && selection.node(node, &[]))
        .collect()
}

fn packages<'a>(cluster: &'a ClusterStatus, selection: &Selection) -> Vec<&'a PackageStatus> {
    let on_node = |package: &PackageStatus| {
        selection.nodes.is_empty() || package.nodes.iter().any(|node| selection.nodes.contains(node))
    };
    let shown = |package: &&PackageStatus| !selection.cluster_only && selection.package(package) && on_node(package);
    cluster.packages.iter().filter(shown).collect()
}

/// The document of `cmviewcl --json`.
pub fn json(
    cluster: &ClusterStatus,
    selection: &Selection,
    details: &Details,
    troubles: &[Trouble],
    events: &[&Event],
    halts: &PlannedHalts,
) -> Value {
    let summary = Summary::of(cluster, details, troubles);
    let reason = |reason: &Degradation| json!({"message": reason.what, "hint": reason.hint});
    let node = |node: &NodeStatus| json!({"name": node.name, "status": node.status, "state": node.state, "summary": summary.node(node)});
    let package = |package: &PackageStatus| {
        let detail = details.packages.get(&package.name);
        let services = detail
            .iter()
            .flat_map(|detail| &detail.services)
            .map(|one| json!({"name": one.name, "status": one.status, "restarts": one.restarts}));
        let eligible = detail
            .iter()
            .flat_map(|detail| &detail.nodes)
            .map(|one| json!({"node": one.name, "enabled": one.switching, "ready": one.is_ready}));
        json!({
            "name": package.name,
            "type": detail.map(|detail| detail.kind),
            "status": package.status,
            "state": package.state,
            "summary": summary.package(package),
            "autorun": package.auto_run,
            "nodes": package.nodes,
            "services": services.collect::<Value>(),
            "switching": eligible.collect::<Value>(),
        })
    };
    json!({
        "name": cluster.name,
        "status": cluster.status,
        "summary": summary.cluster(),
        "reasons": summary.reasons().iter().map(reason).collect::<Value>(),
        "ok": summary.is_ok(),
        "quorate": details.quorum.is_some_and(|quorum| quorum.quorate),
        "tolerated_failures": details.tolerated_failures,
        "outdated_nodes": details.mixed.as_ref().map_or_default(|mixed| mixed.outdated()),
        "nodes": nodes(cluster, selection).into_iter().map(node).collect::<Value>(),
        "packages": packages(cluster, selection).into_iter().map(package).collect::<Value>(),
        "warnings": summary.warnings().map(reason).collect::<Value>(),
        "planned": {
            "nodes": halts.nodes,
            "packages": halts.packages,
            "warnings": summary.warnings().filter(|reason| reason.is_planned(halts)).map(reason).collect::<Value>(),
        },
        "events": events_json(events),
    })
}

/// Gauges, each with the label `cluster`.
struct Metrics<'a> {
    cluster: &'a str,
    name: &'static str,
    text: String,
}

impl Metrics<'_> {
    /// Begins a metric. The following calls of `sample` give its values.
    fn family(&mut self, name: &'static str, help: &str) {
        self.name = name;
        let _ = writeln!(
            self.text,
            "# TYPE dsau_cluster_{name} gauge\n# HELP dsau_cluster_{name} {help}"
        );
    }

    fn sample(&mut self, labels: &[(&str, &str)], value: impl Display) {
        let label = |(name, value): &(&str, &str)| {
            let value = value.replace('\\', "\\\\").replace('"', "\\\"").replace('\n', "\\n");
            format!("{name}=\"{value}\"")
        };
        let labels: Vec<String> = [("cluster", self.cluster)].iter().chain(labels).map(label).collect();
        let _ = writeln!(self.text, "dsau_cluster_{}{{{}}} {value}", self.name, labels.join(","));
    }
}

/// The text of `cmviewcl --metrics`.
pub fn metrics(
    cluster: &ClusterStatus,
    selection: &Selection,
    details: &Details,
    troubles: &[Trouble],
    events: &[&Event],
) -> String {
    let mut out = Metrics {
        cluster: &cluster.name,
        name: "",
        text: String::new(),
    };
    let packages = packages(cluster, selection);
    let summary = Summary::of(cluster, details, troubles);

    out.family("up", "Whether the cluster is running and has quorum.");
    out.sample(&[], u8::from(cluster.status == "up"));
    out.family(
        "tolerated_failures",
        "How many nodes can fail at once without losing quorum.",
    );
    out.sample(&[], details.tolerated_failures.unwrap_or_default());
    out.family("warnings", "The number of cmviewcl warnings.");
    out.sample(&[], summary.warnings().count());
    out.family("ok", "Whether everything runs that should, and could fail over.");
    out.sample(&[], u8::from(summary.is_ok()));

    out.family("node_up", "Whether the node is running in the cluster.");
    for node in nodes(cluster, selection) {
        out.sample(&[("node", &node.name)], u8::from(node.state == "running"));
    }

    out.family("package_up", "Whether the package is up.");
    for package in &packages {
        out.sample(&[("package", &package.name)], u8::from(package.status == "up"));
    }

    out.family(
        "package_ready",
        "Whether the node has passed its check for the package.",
    );
    for package in &packages {
        for node in details
            .packages
            .get(&package.name)
            .iter()
            .flat_map(|detail| &detail.nodes)
        {
            if let Some(is_ready) = node.is_ready {
                out.sample(&[("package", &package.name), ("node", &node.name)], u8::from(is_ready));
            }
        }
    }

    out.family("package_autorun", "Whether the package starts and moves automatically.");
    for package in &packages {
        out.sample(&[("package", &package.name)], u8::from(package.auto_run));
    }
    out.family("package_state", "The state of the package, and the nodes it runs on.");
    for package in &packages {
        let nodes = package.nodes.join(",");
        out.sample(
            &[("package", &package.name), ("state", package.state), ("node", &nodes)],
            1,
        );
    }

    out.family("service_restarts", "Restarts of the service since its package started.");
    for package in &packages {
        for service in details
            .packages
            .get(&package.name)
            .iter()
            .flat_map(|detail| &detail.services)
        {
            out.sample(
                &[("package", &package.name), ("service", &service.name)],
                service.restarts,
            );
        }
    }
    event_metrics(&mut out, events);
    out.text + "# EOF\n"
}

fn event_metrics(out: &mut Metrics<'_>, events: &[&Event]) {
    // Events are grouped by label (`node` or `package`), the name of that node or package, and their kind. Each group has the number of
    // its events and the latest one.
    let mut groups: BTreeMap<(&str, &str, &str), (usize, &Event)> = BTreeMap::new();
    for event in events.iter().filter(|event| event.kind != EventKind::Command) {
        let node = event.from.as_deref().or(event.to.as_deref()).unwrap_or_default();
        let (label, name) = match event.package.as_deref() {
            Some(package) => ("package", package),
            None => ("node", node),
        };
        let (count, latest) = groups.entry((label, name, event.kind.name())).or_insert((0, event));
        *count += 1;
        *latest = event;
    }

    out.family("events", "The number of events of this type in the history.");
    for ((label, name, kind), (count, _)) in &groups {
        out.sample(&[(label, name), ("event", kind)], count);
    }

    out.family(
        "last_event_timestamp_seconds",
        "The time of the latest event of this type.",
    );
    for ((label, name, kind), (_, event)) in &groups {
        let [from, to] = [&event.from, &event.to].map(|node| node.as_deref().unwrap_or_default());
        let labels = [
            (*label, *name),
            ("event", kind),
            ("from", from),
            ("to", to),
            ("cause", &event.cause),
        ];
        out.sample(&labels, event.time / 1000);
    }
}

//! Pacemaker's configuration as a whole: options, nodes, and what the packages need.

use std::collections::BTreeSet;

use super::dependency::Relations;
use super::mode::{Detached, MODE, Mode};
use super::network::SubnetMonitors;
use super::package::{self, PACKAGES};
use super::xml::Element;
use super::{attributes, fencing, ids};
use crate::applied::Applied;
use crate::files::unfenced_nodes;
use crate::model::{ClusterConfig, FailoverPolicy, Node, PACKAGE_LIMIT, PackageConfig};

/// A node's capacity for packages if it has no `package_limit`: more than all packages of a cluster weigh. The free part of it tells
/// Pacemaker which node runs the fewest.
const PACKAGES_MAX: u32 = 1_000_000_000;

/// The value of a capacity on a node that does not limit it: the largest that a file can give, in thousandths.
const UNLIMITED: u32 = 1_000_000_000;

/// The configuration with which a cluster starts. Its epoch is the generation of what was applied, so that of several
/// members that start together the one with the newest configuration prevails.
pub fn cib(cluster: &ClusterConfig, packages: &[PackageConfig], applied: &Applied) -> String {
    cib_with_detached(cluster, packages, applied, &Detached::new())
}

/// As [`cib`], if nodes are already running the `detached` packages. These packages begin unmanaged, or Pacemaker would stop them while
/// it waits for a quorum.
pub fn cib_with_detached(
    cluster: &ClusterConfig,
    packages: &[PackageConfig],
    applied: &Applied,
    detached: &Detached,
) -> String {
    let root = Element::new("cib")
        .set("validate-with", "pacemaker-3.5")
        .set("crm_feature_set", "3.2.0")
        .set("admin_epoch", 0)
        .set("epoch", applied.generation)
        .set("num_updates", 0);
    let mut configuration = configuration(cluster, packages, applied);

    // Detached packages begin unmanaged.
    let resources = configuration
        .children
        .iter_mut()
        .filter(|section| section.name == "resources")
        .flat_map(|section| &mut section.children);
    for resource in resources {
        if let Some(nodes) = detached.get(resource.id()) {
            let mode = Mode::Detached(nodes.clone()).to_string();
            let pairs = [(MODE, mode.as_str()), ("maintenance", "true")];
            let id = format!("{}-meta_attributes", resource.id());
            resource.children.extend(Element::pairs("meta_attributes", &id, pairs));
        }
    }

    // Packages without AUTO_RUN begin with their switching disabled.
    let constraints = configuration
        .children
        .iter_mut()
        .find(|section| section.name == "constraints");
    if let Some(constraints) = constraints {
        constraints.children.extend(
            packages
                .iter()
                .filter(|package| !package.auto_run)
                .map(|package| package::no_auto(&package.name)),
        );
    }
    root.with([configuration, Element::new("status")]).to_string()
}

/// Everything that follows from the files. Whether switching is enabled for a package is not in it: that changes while the
/// cluster runs.
pub(super) fn configuration(cluster: &ClusterConfig, packages: &[PackageConfig], applied: &Applied) -> Element {
    let mut configuration = sections(cluster, packages, applied);
    ids::make_unique(&mut configuration, packages);
    configuration
}

fn sections(cluster: &ClusterConfig, packages: &[PackageConfig], applied: &Applied) -> Element {
    let monitors = SubnetMonitors::of(cluster, packages);
    let fencing = fencing::devices(cluster);
    let mut resources = monitors.resources();
    resources.push(vote_keeper());
    resources.extend(fencing.iter().map(|device| device.resource.clone()));

    let mut constraints: Vec<Element> = resources.iter().map(|resource| anywhere(resource.id())).collect();
    constraints.extend(fencing.iter().filter_map(|device| device.elsewhere.clone()));
    constraints.push(no_probes_on_halted_nodes());
    let fenced = unfenced_nodes(cluster).is_empty();
    for package in packages {
        let relations = Relations { package, all: packages };
        resources.push(package::resource(cluster, relations, fenced));
        constraints.extend(package::constraints(cluster, relations, &monitors));
    }

    let options = options(cluster, packages)
        .into_iter()
        .map(|(name, value)| (name, value.to_string()));
    let options = Element::pairs(
        "cluster_property_set",
        "sg-options",
        options.chain(fencing::timeouts(cluster)),
    );

    let generation = [(attributes::GENERATION, applied.generation.to_string())];
    let generation = Element::pairs("cluster_property_set", "sg-applied", generation);
    let levels = fencing.iter().flat_map(|device| device.levels.clone());
    Element::new("configuration").with([
        Element::new("crm_config").with(options).with(generation),
        Element::new("nodes").with(nodes(cluster, applied)),
        Element::new("resources").with(resources),
        Element::new("constraints").with(constraints),
        Element::new("fencing-topology").with(levels),
    ])
}

fn options(cluster: &ClusterConfig, packages: &[PackageConfig]) -> Vec<(&'static str, &'static str)> {
    let balanced = packages
        .iter()
        .any(|package| package.failover_policy == FailoverPolicy::MinPackageNode);
    let limited = cluster.nodes.iter().any(|node| !node.capacities.is_empty());
    vec![
        // A package runs only where its file says so.
        ("symmetric-cluster", "false"),
        ("no-quorum-policy", "stop"),
        (
            "stonith-enabled",
            if fencing::is_enabled(cluster) { "true" } else { "false" },
        ),
        ("concurrent-fencing", "true"),
        ("start-failure-is-fatal", "true"),
        (
            "placement-strategy",
            if balanced || limited { "balanced" } else { "default" },
        ),
        // How long the first member looks for a running cluster; the default of 20 s delays every start by as much.
        ("dc-deadtime", "2s"),
        // By default Pacemaker starts one thing after the other on a busy node, and fencing comes last.
        ("load-threshold", "10000%"),
        // After ten failures Pacemaker fences a node only when it looks at the cluster again; the default is 15 minutes.
        ("cluster-recheck-interval", "60s"),
    ]
}

fn nodes(cluster: &ClusterConfig, applied: &Applied) -> Vec<Element> {
    let mut ids = applied.clone();
    ids.number_nodes(cluster.nodes.iter().map(|node| node.name.as_str()));
    // The capacities that any node has, apart from `package_limit`. The values of the files are in thousandths.
    let names: BTreeSet<&str> = cluster
        .nodes
        .iter()
        .flat_map(|node| &node.capacities)
        .map(|capacity| capacity.name.as_str())
        .filter(|name| *name != PACKAGE_LIMIT)
        .collect();
    let node = |node: &Node| {
        let id = ids.node_ids[node.name.as_str()];
        let limit = node.capacities.iter().find(|capacity| *capacity.name == PACKAGE_LIMIT);
        let mut capacities = vec![(
            PACKAGES.to_string(),
            limit.map_or(PACKAGES_MAX, |limit| limit.value.0 / 1000),
        )];
        // Every node gets every capacity, if only as `UNLIMITED`: for Pacemaker, a node without the attribute has a capacity of 0.
        capacities.extend(names.iter().map(|name| {
            let value = node
                .capacities
                .iter()
                .find(|capacity| capacity.name.as_str() == *name)
                .map_or(UNLIMITED, |capacity| capacity.value.0);
            (package::weight_name(name), value)
        }));
        let utilization = Element::pairs("utilization", &format!("sg-node-{id}-utilization"), capacities);
        Element::with_id("node", id).set("uname", &node.name).with(utilization)
    };
    cluster.nodes.iter().map(node).collect()
}

/// On each node, the agent that takes halted and fenced nodes out of the count of votes.
fn vote_keeper() -> Element {
    let id = "sg-quorum";
    let operation = |name: &str, interval: &str| {
        let operation = Element::with_id("op", format!("{id}-{name}"))
            .set("name", name)
            .set("interval", interval);
        // A node that cannot count votes can still run packages.
        operation.set("timeout", "60s").set("on-fail", "ignore")
    };
    let primitive = Element::with_id("primitive", format!("{id}-agent"))
        .set("class", "ocf")
        .set("provider", "dsau")
        .set("type", "quorum")
        .with([Element::new("operations").with([
            operation("start", "0"),
            operation("monitor", "5s"),
            operation("stop", "0"),
        ])]);
    Element::with_id("clone", id).with([primitive])
}

/// A constraint that keeps Pacemaker from probing resources on halted nodes. A halted node stays a member of Corosync, so Pacemaker would
/// otherwise start no new resource before it has probed that node too.
fn no_probes_on_halted_nodes() -> Element {
    let id = "sg-halted-nodes";
    let test = |attribute: &str, operation: &str| {
        let expression = Element::with_id("expression", format!("{id}-{attribute}"));
        expression.set("attribute", attribute).set("operation", operation)
    };
    // A halted node has `LEFT`, and lacks `HALTED_NODES`, which ends with its membership. A running node can match for some
    // seconds too, because `LEFT` is deleted only after the node has joined. So the score is -1, which neither stops
    // a resource nor admits one.
    let rule = Element::with_id("rule", format!("{id}-rule"))
        .set("score", -1)
        .set("boolean-op", "and")
        .with([
            test(attributes::LEFT, "defined"),
            test(attributes::HALTED_NODES, "not_defined"),
        ]);
    Element::with_id("rsc_location", id)
        .set("rsc-pattern", ".*")
        .set("resource-discovery", "never")
        .with([rule])
}

/// Lets a resource run on every node: without a constraint it would run on none.
fn anywhere(resource: &str) -> Element {
    let id = if resource.starts_with("sg-") {
        format!("{resource}-anywhere")
    } else {
        format!("sg-{resource}-anywhere")
    };
    let every = Element::with_id("expression", format!("{id}-node"))
        .set("attribute", "#uname")
        .set("operation", "defined");
    let rule = Element::with_id("rule", format!("{id}-rule"))
        .set("score", 0)
        .with([every]);
    Element::with_id("rsc_location", id).set("rsc", resource).with([rule])
}

//! The resource of a package, and where it may run.

use std::time::Duration;

use super::ban::ban;
use super::dependency::{LEAD, Relations, YIELD, rank};
use super::network::SubnetMonitors;
use super::xml::Element;
use crate::files;
use crate::model::{
    ClusterConfig, Comparison, FailbackPolicy, FailoverPolicy, GenericResource, PACKAGE_LIMIT, PackageConfig,
    PackageType, Weight,
};

/// The utilization attribute that counts packages.
pub(super) const PACKAGES: &str = "packages";

/// How much longer than the script Pacemaker waits for the agent, which ends the script itself.
const MARGIN: Duration = Duration::from_secs(30);
/// What NO_TIMEOUT is for Pacemaker, which knows no operation without an end.
const NO_TIMEOUT: Duration = Duration::from_secs(24 * 3600);
/// When a node that could not run a package may be tried again: its fault may be fixed by then. A package whose service has
/// failed there stays away; its agent sees to that.
const RETRY: Duration = Duration::from_secs(60);
/// A score that outweighs the preference for any node, but not the stickiness of manual failback. So even without its owner mark, such
/// a package is not halted for this score. Twice the score is a ban.
const NOT_CHOSEN: &str = "-999999";

/// The resource: `ocf:dsau:package`, as a clone when the package runs on several nodes at once. The outer one has the name of
/// the package and its settings. `fenced`: every node can be reset.
pub(super) fn resource(cluster: &ClusterConfig, relations: Relations<'_>, fenced: bool) -> Element {
    let package = relations.package;
    let name = package.name.as_str();
    let agent = |id: &str| {
        let parameters = Element::pairs(
            "instance_attributes",
            &format!("sg-{name}-parameters"),
            parameters(package),
        );
        Element::with_id("primitive", id)
            .set("class", "ocf")
            .set("provider", "dsau")
            .set("type", "package")
            .with(parameters)
            .with([operations(package, fenced)])
    };

    let meta = Element::pairs("meta_attributes", &format!("sg-{name}-meta"), meta(relations));
    match package.kind {
        PackageType::Failover => {
            let weights = weights(cluster, package);
            let weights = Element::pairs("utilization", &format!("sg-{name}-utilization"), weights);
            agent(name).with(meta).with(weights)
        }
        _ => Element::with_id("clone", name)
            .with(meta)
            .with([agent(&format!("sg-{name}-agent"))]),
    }
}

/// The parameters of the resource agent.
fn parameters(package: &PackageConfig) -> Vec<(&'static str, String)> {
    let seconds = |time: Option<Duration>| time.map_or(0, |time| time.as_secs()).to_string();
    let subnets: Vec<String> = package
        .subnets
        .iter()
        .map(|subnet| subnet.address.to_string())
        .collect();

    let mut parameters = vec![
        ("package", package.name.as_str().to_string()),
        ("run_script", package.run_script.to_string_lossy().into_owned()),
        ("halt_script", package.halt_script.to_string_lossy().into_owned()),
        ("run_timeout", seconds(package.run_timeout)),
        ("halt_timeout", seconds(package.halt_timeout)),
    ];
    if let Some(log) = &package.log {
        parameters.push(("log", log.to_string_lossy().into_owned()));
    }
    if !subnets.is_empty() {
        parameters.push(("subnets", subnets.join(" ")));
    }

    if !package.services.is_empty() {
        let services = package
            .services
            .iter()
            .map(|service| format!("{}={}", service.name.as_str(), service.halt_timeout.as_secs()));
        parameters.push(("services", services.collect::<Vec<_>>().join(" ")));
    }
    if package.is_modular() {
        parameters.push(("modules", modules_digest(package)));
    }
    parameters
}

/// The timeouts of the agent's operations, and what follows if one fails. A node is fenced for a failure only if `fenced`.
fn operations(package: &PackageConfig, fenced: bool) -> Element {
    let name = package.name.as_str();

    let operation = |operation: &str, interval: &str, timeout: Duration, on_fail: &str| {
        Element::with_id("op", format!("sg-{name}-{operation}"))
            .set("name", operation)
            .set("interval", interval)
            .set("timeout", format!("{}s", timeout.as_secs()))
            .set("on-fail", on_fail)
    };
    let timeout = |time: Option<Duration>| time.map_or(NO_TIMEOUT, |time| time + MARGIN);
    let fail_fast = fenced && package.services.iter().any(|service| service.fail_fast);
    let after_failure = if fail_fast { "fence" } else { "restart" };
    // A package that cannot be halted may still write to its disks: nobody else starts it.
    let after_failed_halt = if package.node_fail_fast && fenced {
        "fence"
    } else {
        "block"
    };
    let mut operations = Element::new("operations").with([
        operation("start", "0", timeout(package.run_timeout), "restart"),
        operation("stop", "0", timeout(package.halt_timeout), after_failed_halt),
        // The agent reports a dead service at once; this is for what it did not see.
        operation("monitor", "10s", Duration::from_secs(30), after_failure),
    ]);
    if package.is_modular() {
        // A change halts some parts and starts others.
        let both = timeout(package.halt_timeout) + timeout(package.run_timeout);
        // Pacemaker 2.0 calls the operation `reload`, and later versions `reload-agent`.
        let reloads = ["reload", "reload-agent"].map(|name| operation(name, "0", both, "restart"));
        operations.children.extend(reloads);
    }

    if fail_fast {
        // The agent reports a dead service with `crm_resource --fail`, which Pacemaker handles as a failure of this operation.
        let reported = operation("asyncmon", "0", Duration::from_secs(30), after_failure);
        operations.children.push(reported);
    }
    operations
}

/// A digest that changes with the parameters of the modules, so that Pacemaker has the agent reload them. The parameters themselves stay
/// out of Pacemaker's configuration, which more users can read.
fn modules_digest(package: &PackageConfig) -> String {
    let digest = ring::digest::digest(&ring::digest::SHA256, files::module_environment(package).as_bytes());
    digest.as_ref()[..12].iter().map(|byte| format!("{byte:02x}")).collect()
}

fn meta(relations: Relations<'_>) -> Vec<(&'static str, String)> {
    let package = relations.package;
    let mut meta = vec![
        // A package that failed on a node does not try it again until the node is enabled for it.
        ("migration-threshold", "1".to_string()),
        // If a node was frozen, the package may be active on two nodes. Neither can be trusted.
        ("multiple-active", "stop_start".to_string()),
    ];

    // With manual failback, a failure expires by default. With automatic failback it does not: the package would retry a broken primary
    // node after each timeout, and be down meanwhile.
    let retry = (package.failback_policy == FailbackPolicy::Manual).then_some(RETRY);
    if let Some(timeout) = package.failure_timeout.or(retry) {
        meta.push(("failure-timeout", format!("{}s", timeout.as_secs())));
    }
    if package.kind == PackageType::Failover {
        let stickiness = match package.failback_policy {
            FailbackPolicy::Manual => "INFINITY".to_string(),
            // The stickiness is the bonus for the node on which the package runs. 50 exceeds the difference between the scores of two
            // alternate nodes, but not the lead of the primary node. So a running package moves only to its primary node. Each leader, a
            // package that this one follows, may lower the score by `YIELD`, so that much is added for each.
            FailbackPolicy::Automatic => (YIELD * relations.leaders() + 50).to_string(),
        };
        meta.push(("resource-stickiness", stickiness));
    } else {
        // An instance waits for what it needs on its own node only.
        meta.push(("interleave", "true".to_string()));
    }

    if package.priority.is_some() {
        meta.push(("priority", rank(package).to_string()));
    }
    meta
}

/// The utilization of a package. It counts as at least one package; its other weights are in thousandths.
fn weights(cluster: &ClusterConfig, package: &PackageConfig) -> Vec<(String, u32)> {
    let is_limit = |weight: &&Weight| *weight.name == PACKAGE_LIMIT;
    let of_limit = package.weights.iter().find(is_limit);
    let mut weights = vec![(
        PACKAGES.to_string(),
        of_limit.map_or(1, |weight| weight.value.0.div_ceil(1000).max(1)),
    )];
    let own = package.weights.iter().filter(|weight| !is_limit(weight));
    let defaults = cluster
        .weight_defaults
        .iter()
        .filter(|default| !package.weights.iter().any(|weight| weight.name == default.name));
    weights.extend(
        own.chain(defaults)
            .map(|weight| (weight_name(&weight.name), weight.value.0)),
    );
    weights
}

/// The utilization attribute of a capacity; the prefix keeps it apart from [`PACKAGES`].
pub(super) fn weight_name(capacity: &str) -> String {
    format!("sg-{capacity}")
}

/// The nodes a package may run on, with their scores.
fn scores<'a>(cluster: &'a ClusterConfig, relations: Relations<'a>) -> Vec<(&'a str, u32)> {
    let package = relations.package;
    let mut nodes = package.nodes_in(cluster);
    if package.kind != PackageType::Failover {
        return nodes.into_iter().map(|node| (node, 0)).collect();
    }

    let site = |name: &str| cluster.node(name).and_then(|node| node.site.as_ref());
    let primary = nodes.first().and_then(|primary| site(primary));
    match package.failover_policy {
        FailoverPolicy::SitePreferred => nodes.sort_by_key(|node| site(node) != primary),
        FailoverPolicy::SitePreferredManual => nodes.retain(|node| site(node) == primary),
        _ => {}
    }

    let balanced = package.failover_policy == FailoverPolicy::MinPackageNode;
    let returns = package.failback_policy == FailbackPolicy::Automatic;
    let score = |(index, node): (usize, &'a str)| {
        let is_primary = index == 0;
        let score = if is_primary && relations.leads_failback() {
            LEAD
        } else if is_primary && (returns || !balanced) {
            // The primary node is preferred. A balanced package prefers it only in order to fail back.
            1000
        } else if balanced {
            // Any difference between the scores would outweigh the number of packages on the nodes.
            0
        } else {
            // The alternate nodes get 900, 899 and so on, in the order of the list.
            901 - index as u32
        };
        (node, score)
    };
    nodes.into_iter().enumerate().map(score).collect()
}

/// All constraints of a package but [`no_auto`].
pub(super) fn constraints(
    cluster: &ClusterConfig,
    relations: Relations<'_>,
    monitors: &SubnetMonitors<'_>,
) -> Vec<Element> {
    let package = relations.package;
    let name = package.name.as_str();
    let location_on = |(node, score): (&str, u32)| {
        Element::with_id("rsc_location", format!("sg-{name}-at-{node}"))
            .set("rsc", name)
            .set("node", node)
            .set("score", score)
    };
    let mut constraints: Vec<Element> = scores(cluster, relations).into_iter().map(location_on).collect();

    // The package does not start on a node where it is disabled, but keeps running if it is there already.
    // Each condition is a suffix for its id, a node attribute, and the value of the attribute; `None` means that it is not set.
    let off = [
        ("off", format!("sg-off-{name}"), Some("1")),
        ("own", format!("sg-own-{name}"), None),
    ];
    let mut not_chosen = ban(name, "nodeoff", NOT_CHOSEN, off);

    // Neither does it start where a generic resource has no value yet. That is part of the same rule, because two such scores would add
    // up to a ban, and halt the package when a crash of pacemaker-attrd erases the attributes.
    let resources: Vec<_> = package.resources().filter(|resource| resource.before_start).collect();
    if !resources.is_empty() {
        let unset = |resource: &GenericResource| {
            Element::with_id("expression", format!("sg-{name}-res-{}-unset", resource.name))
                .set("attribute", GenericResource::attribute(&resource.name))
                .set("operation", "not_defined")
        };
        let conditions = &mut not_chosen.children[0].children;
        conditions[0] = Element::with_id("rule", format!("sg-{name}-nodeoff-any"))
            .set("score", 0)
            .set("boolean-op", "or")
            .with([conditions[0].clone()])
            .with(resources.iter().map(|resource| unset(resource)));
    }
    constraints.push(not_chosen);

    for subnet in &package.subnets {
        for attribute in monitors.attributes(subnet) {
            let id = attribute.trim_start_matches("sg-");
            // A node without the attribute is not banned: after the loss of the DC, Pacemaker can lack those of all nodes for some
            // seconds, and would start the package nowhere.
            let mut location = ban(name, id, "-INFINITY", []);
            let down = Element::with_id("expression", format!("sg-{name}-{id}-down"))
                .set("attribute", attribute)
                .set("operation", "lt")
                .set("value", 1)
                .set("type", "number");
            let rule = &mut location.children[0];
            rule.children.push(down);
            constraints.push(location);
        }
    }

    constraints.extend(resources.iter().map(|resource| resource_ban(name, resource)));
    constraints.extend(relations.constraints());
    constraints
}

/// Keeps a package off the nodes where a generic resource is down.
fn resource_ban(name: &str, resource: &GenericResource) -> Element {
    let attribute = GenericResource::attribute(&resource.name);
    let id = format!("res-{}", resource.name);
    let expression =
        |part: &str| Element::with_id("expression", format!("sg-{name}-{id}-{part}")).set("attribute", &attribute);
    let is_down = match resource.criteria {
        None => expression("down").set("operation", "ne").set("value", "up"),
        Some((comparison, limit)) => {
            let opposite = match comparison {
                Comparison::Equal => "ne",
                Comparison::NotEqual => "eq",
                Comparison::AtMost => "gt",
                Comparison::AtLeast => "lt",
                Comparison::Less => "gte",
                Comparison::Greater => "lte",
            };
            expression("down")
                .set("operation", opposite)
                .set("value", limit)
                .set("type", "number")
        }
    };

    let mut down = ban(name, &id, "-INFINITY", []);
    // The only child of the constraint is its rule. The ban applies where the attribute is set and says that the resource is down.
    let rule = &mut down.children[0];
    rule.children = vec![expression("set").set("operation", "defined"), is_down];
    down
}

/// The constraint that keeps a package from starting by itself. It spares the node that runs the package, and one that has a permit from
/// `cmrunpkg`. Pacemaker can lack those attributes for some seconds; a running package stays all the same, because its stickiness
/// outweighs [`NOT_CHOSEN`].
pub(super) fn no_auto(name: &str) -> Element {
    let spared = [
        ("own", format!("sg-own-{name}"), None),
        ("run", format!("sg-run-{name}"), None),
    ];
    ban(name, "noauto", NOT_CHOSEN, spared)
}

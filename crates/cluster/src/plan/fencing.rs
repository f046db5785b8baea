//! Fencing in Pacemaker's configuration: devices, the order in which they are tried, and timeouts.

#[cfg(test)]
mod tests;
mod times;
mod watchdog;

use std::time::Duration;

use super::by_node;
use super::xml::Element;
use crate::model::{ClusterConfig, FenceDevice, Node};
pub use times::FenceTimes;
pub use watchdog::{WatchdogError, is_watchdog, watchdog_timeouts};

/// The fence agent that resets a node over a lock device.
pub const LOCK_AGENT: &str = "fence_sbd";

/// A fencing device, and at which level it serves which nodes.
pub(super) struct Fencing {
    pub resource: Element,
    pub levels: Vec<Element>,
    /// A constraint that keeps the device off the node that it fences. If the device ran there, it would have to start on another node
    /// before it could fence.
    pub elsewhere: Option<Element>,
}

/// In a cluster of two nodes without a quorum server, the fencing of the first node is delayed by this much, so that the first node wins.
/// Without the delay, the nodes would fence each other at the same moment.
const ADVANTAGE: &str = "5s";
/// How long fencing over a lock device may take. A node has `msgwait` of sbd(8) to read its message; the default of 60 s would
/// be over before that.
const LOCK_TIMEOUT: &str = "600s";

pub(super) fn is_enabled(cluster: &ClusterConfig) -> bool {
    let fenced = |node: &Node| !node.fencing.is_empty() || node.lock_lun.is_some();
    cluster.nodes.iter().any(fenced)
}

/// The cluster options of watchdog fencing. Without them Pacemaker never assumes that a node has reset itself.
pub(super) fn timeouts(cluster: &ClusterConfig) -> Vec<(&'static str, String)> {
    let Ok(Some(timeouts)) = watchdog_timeouts(cluster) else {
        return Vec::new();
    };
    // The others wait until a node that is cut off has lost its quorum, and then for twice its longest watchdog timeout.
    let wait = watchdog::quorum_delay(cluster) + 2 * timeouts.end();
    vec![
        ("stonith-watchdog-timeout", format!("{wait}s")),
        ("stonith-timeout", format!("{}s", (wait * 3 / 2).max(60))),
    ]
}

/// Whether a device only waits for the message of a crashed node that is writing its dump.
pub fn is_kdump(device: &FenceDevice) -> bool {
    device.agent.rsplit('/').next() == Some("fence_kdump")
}

/// Whether a device can be asked for the state of its node.
pub fn has_status(device: &FenceDevice) -> bool {
    !is_watchdog(device) && !is_kdump(device)
}

/// How long the queries of all devices of one node may take.
pub fn fence_query_time(cluster: &ClusterConfig) -> Duration {
    let time = |node: &Node| {
        node.fencing
            .iter()
            .filter(|device| has_status(device))
            .map(|device| FenceTimes::of(device).query)
            .sum()
    };
    cluster.nodes.iter().map(time).max().unwrap_or_default()
}

/// Whether a node must register with this agent's device before it can be cut off from it.
pub fn needs_unfencing(agent: &str) -> bool {
    matches!(agent.rsplit('/').next(), Some("fence_scsi" | "fence_mpath"))
}

/// Whether the parameters say themselves which outlet or virtual machine is meant. `port` is the old name of `plug`; if
/// Pacemaker added the node's name under one of them, the agent would use that instead.
pub fn names_plug<'a>(mut parameters: impl Iterator<Item = &'a str>) -> bool {
    parameters.any(|name| matches!(name, "plug" | "port"))
}

/// The resource for one FENCE_AGENT of a node. Parameters are added only where the cluster file does not set them. `has_advantage`
/// delays the fencing of this node by [`ADVANTAGE`].
fn node_device(node: &Node, level: usize, device: &FenceDevice, has_advantage: bool) -> Fencing {
    let id = format!("sg-fence-{}-{level}", node.name);
    let names = || device.parameters.iter().map(|(name, _)| name.as_str());
    let mut parameters: Vec<(&str, &str)> = Vec::new();
    // The device serves only this node.
    if !names().any(|name| matches!(name, "pcmk_host_list" | "pcmk_host_map" | "pcmk_host_check")) {
        parameters.extend([
            ("pcmk_host_list", node.name.as_str()),
            ("pcmk_host_check", "static-list"),
        ]);
    }

    if names_plug(names()) && !names().any(|name| name == "pcmk_host_argument") {
        parameters.push(("pcmk_host_argument", "none"));
    }
    if has_advantage && !names().any(|name| name.starts_with("pcmk_delay_")) {
        parameters.push(("pcmk_delay_base", ADVANTAGE));
    }
    if is_kdump(device) {
        // The monitor action of fence_kdump tests the kernel of the node that listens, not that of the node which it fences. So
        // `metadata`, which tests nothing, is run in its place.
        let actions = [("pcmk_reboot_action", "off"), ("pcmk_monitor_action", "metadata")];
        parameters.extend(
            actions
                .into_iter()
                .filter(|(action, _)| !names().any(|name| name == *action)),
        );
    }

    let times = FenceTimes::of(device);
    let action = format!("{}s", times.action.as_secs());
    // A slow device needs longer than Pacemaker's default timeouts.
    if times.action > times::ACTION {
        parameters.extend(
            times::ACTION_TIMEOUTS
                .into_iter()
                .filter(|timeout| !names().any(|name| name == *timeout))
                .map(|name| (name, action.as_str())),
        );
    }

    parameters.extend(
        device
            .parameters
            .iter()
            .map(|(name, value)| (name.as_str(), value.as_str())),
    );

    let parameters = Element::pairs("instance_attributes", &format!("{id}-parameters"), parameters);
    Fencing {
        resource: fence_resource(&id, &device.agent, parameters, times),
        levels: vec![fence_level(&node.name, level, &id)],
        // A device that needs unfencing gets no such constraint: the node unfences itself, and cannot use a device that has a negative
        // score there.
        elsewhere: (!needs_unfencing(&device.agent)).then(|| {
            Element::with_id("rsc_location", format!("{id}-elsewhere"))
                .set("rsc", &id)
                .set("node", &node.name)
                .set("score", -1000)
        }),
    }
}

pub(super) fn devices(cluster: &ClusterConfig) -> Vec<Fencing> {
    let mut devices = Vec::new();
    let needs_tiebreak = cluster.nodes.len() == 2 && cluster.quorum_server.is_none();
    for (position, node) in cluster.nodes.iter().enumerate() {
        // A watchdog gets no resource, because Pacemaker has a built-in device for it. Levels are counted from 1.
        devices.extend(
            (1..)
                .zip(&node.fencing)
                .filter(|(_, device)| !is_watchdog(device))
                .map(|(level, device)| node_device(node, level, device, needs_tiebreak && position == 0)),
        );
    }

    // One lock device serves all nodes: each reads there whether it must reset itself.
    let luns: Vec<(&str, &str)> = cluster
        .nodes
        .iter()
        .filter_map(|node| Some((node.name.as_str(), node.lock_lun.as_ref()?.to_str()?)))
        .collect();
    if !luns.is_empty() {
        let id = "sg-fence-lock";
        let names: Vec<&str> = luns.iter().map(|(node, _)| *node).collect();
        let names = names.join(" ");
        let parameters = by_node::parameters(id, luns, |lun| {
            [
                ("pcmk_host_list", names.as_str()),
                ("devices", lun),
                ("pcmk_reboot_timeout", LOCK_TIMEOUT),
                ("pcmk_off_timeout", LOCK_TIMEOUT),
                // A random delay, so that two nodes do not fence each other at the same moment.
                ("pcmk_delay_max", ADVANTAGE),
            ]
        });

        let level = |node: &Node| fence_level(&node.name, node.fencing.len() + 1, id);
        devices.push(Fencing {
            resource: fence_resource(id, LOCK_AGENT, parameters, FenceTimes::of_parameters(&[])),
            levels: cluster.nodes.iter().map(level).collect(),
            elsewhere: None,
        });
    }
    devices
}

fn fence_resource(id: &str, agent: &str, parameters: impl IntoIterator<Item = Element>, times: FenceTimes) -> Element {
    let operation = |name: &str, interval: &str| {
        Element::with_id("op", format!("{id}-{name}"))
            .set("name", name)
            .set("interval", interval)
            .set("timeout", format!("{}s", times.query.as_secs().max(60)))
    };
    let start = times.has_slow_queries().then(|| operation("start", "0"));
    let mut meta = vec![
        // A device that did not answer for a while is used again by itself.
        ("failure-timeout", "60s"),
        // Moving a fence device while a node fails would delay the packages.
        ("resource-stickiness", "100"),
    ];
    if needs_unfencing(agent) {
        meta.push(("provides", "unfencing"));
    }

    Element::with_id("primitive", id)
        .set("class", "stonith")
        .set("type", agent)
        .with(Element::pairs("meta_attributes", &format!("{id}-meta"), meta))
        .with(parameters)
        .with([Element::new("operations")
            .with([operation("monitor", "60s")])
            .with(start)])
}

fn fence_level(node: &str, level: usize, device: &str) -> Element {
    Element::with_id("fencing-level", format!("sg-fence-{node}-level-{level}"))
        .set("target", node)
        .set("index", level)
        .set("devices", device)
}

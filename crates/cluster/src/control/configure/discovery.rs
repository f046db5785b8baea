//! A cluster file made of what the nodes have: a new one, or that of a known cluster with nodes added and removed.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;

use ipnetwork::IpNetwork;

use crate::local_node::InterfaceInfo;
use crate::model::{ClusterConfig, FenceDevice, Interface, InterfaceAddress, Node, Spanned};
use crate::node::protocol::NodeInfo;

fn network(ip: IpAddr, prefix: u8) -> Option<IpNetwork> {
    let network = IpNetwork::new(ip, prefix).ok()?;
    IpNetwork::new(network.network(), prefix).ok()
}

fn networks(info: &NodeInfo) -> Vec<IpNetwork> {
    let mut networks: Vec<IpNetwork> = info
        .interfaces
        .iter()
        .flat_map(|interface| &interface.addresses)
        .filter_map(|(ip, prefix)| network(*ip, *prefix))
        .collect();
    networks.sort();
    networks.dedup();
    networks
}

/// A node with its interfaces. Addresses in `heartbeats` carry the heartbeat.
fn node(info: &NodeInfo, heartbeats: &[IpNetwork]) -> Node {
    // A link-local address does not tell which network an interface is in.
    let usable = |ip: &IpAddr| match ip {
        IpAddr::V4(ip) => !ip.is_link_local(),
        IpAddr::V6(ip) => !ip.is_unicast_link_local(),
    };
    let interface = |interface: &InterfaceInfo| {
        // As in Serviceguard, only one address of each interface is listed.
        let address = interface
            .addresses
            .iter()
            .find(|(ip, _)| usable(ip))
            .map(|(ip, prefix)| InterfaceAddress {
                ip: Spanned::from(*ip),
                heartbeat: network(*ip, *prefix).is_some_and(|network| heartbeats.contains(&network)),
            });
        (address.is_some() || interface.up).then(|| Interface {
            name: interface.name.clone().into(),
            addresses: address.into_iter().collect(),
        })
    };
    let mut node = Node::new(info.hostname.clone());
    node.interfaces = info.interfaces.iter().filter_map(interface).collect();
    node
}

/// A new cluster of these nodes. The networks that all of them have carry the heartbeat.
pub fn new_cluster(name: &str, infos: &[NodeInfo]) -> ClusterConfig {
    let mut seen: BTreeMap<IpNetwork, usize> = BTreeMap::new();
    for network in infos.iter().flat_map(networks) {
        *seen.entry(network).or_default() += 1;
    }
    let common: Vec<IpNetwork> = seen
        .into_iter()
        .filter(|(_, nodes)| *nodes == infos.len())
        .map(|(network, _)| network)
        .collect();
    let mut cluster = ClusterConfig::new(name.to_string());
    cluster.nodes = infos.iter().map(|info| node(info, &common)).collect();
    cluster
}

/// A known cluster with these nodes: those that it has stay as they are configured, others are added.
pub fn changed_cluster(known: &ClusterConfig, infos: &[NodeInfo]) -> ClusterConfig {
    let heartbeats: Vec<IpAddr> = known
        .nodes
        .iter()
        .flat_map(Node::heartbeats)
        .map(|ip| ip.value)
        .collect();
    let carries = |network: &IpNetwork| heartbeats.iter().any(|ip| network.contains(*ip));
    let added = |info: &NodeInfo| {
        let heartbeat_networks: Vec<IpNetwork> = networks(info).into_iter().filter(carries).collect();
        let mut node = node(info, &heartbeat_networks);
        node.fencing = fencing_like(&known.nodes, &info.hostname);
        if let Some(first) = known.nodes.first() {
            // The new node inherits a setting only if all known nodes agree on it.
            let same = |test: fn(&Node, &Node) -> bool| known.nodes.iter().all(|other| test(first, other));
            if same(|one, other| one.lock_lun == other.lock_lun) {
                node.lock_lun.clone_from(&first.lock_lun);
            }
            if same(|one, other| one.capacities == other.capacities) {
                node.capacities.clone_from(&first.capacities);
            }
        }
        node
    };
    let nodes = infos.iter().map(|info| match known.node(&info.hostname) {
        Some(node) => node.clone(),
        None => added(info),
    });
    ClusterConfig {
        nodes: nodes.collect(),
        ..known.clone()
    }
}

/// Optional lines for the end of a cluster file, as comments: monitoring of each subnet, and a role.
pub fn suggestions(cluster: &ClusterConfig, infos: &[NodeInfo]) -> String {
    let used = |network: &IpNetwork| cluster.nodes.iter().flat_map(Node::ips).any(|ip| network.contains(ip));
    let listed = |network: &IpNetwork| {
        cluster
            .subnets
            .iter()
            .any(|listed| listed.subnet.address == network.network())
    };
    let found: BTreeSet<IpNetwork> = infos
        .iter()
        .flat_map(networks)
        .filter(used)
        .filter(|one| !listed(one))
        .collect();

    let mut text = String::new();
    if !found.is_empty() {
        text.push_str(
            "\n# To monitor a subnet beyond the link, uncomment its lines and name a router as the target.\n",
        );
    }
    for network in found {
        text.push_str(&format!(
            "#SUBNET {}\n#  IP_MONITOR ON\n#  POLLING_TARGET\n",
            network.network()
        ));
    }

    if cluster.access.is_empty() {
        text.push_str("\n# To give other users than root a role: MONITOR, PACKAGE_ADMIN or FULL_ADMIN.\n");
        text.push_str("#USER_NAME\n#USER_HOST CLUSTER_MEMBER_NODE\n#USER_ROLE MONITOR\n");
    }
    text
}

/// Derives the fence devices of the node `new` from those of the existing nodes, provided that there are at least two, and that their
/// devices differ only in the node's name. Otherwise the result is empty: a wrong guess would fence another machine.
fn fencing_like(nodes: &[Node], new: &str) -> Vec<FenceDevice> {
    let [first, others @ ..] = nodes else {
        return Vec::new();
    };
    if others.is_empty() {
        return Vec::new();
    }

    // The first node's devices are the model. Each parameter must be equal on all nodes, or differ only by the node's name:
    // `n1-ipmi` and `n2-ipmi` give the pattern `%-ipmi`, and so `n3-ipmi` for the new node.
    let mut devices = first.fencing.clone();
    for (index, device) in devices.iter_mut().enumerate() {
        for (position, (name, value)) in device.parameters.iter_mut().enumerate() {
            // In a pattern, `%` stands for the name of a node, so a value cannot have one of its own.
            if value.contains('%') {
                return Vec::new();
            }
            let matches_pattern = |pattern: &str, node: &Node| {
                node.fencing
                    .get(index)
                    .filter(|twin| twin.agent == first.fencing[index].agent)
                    .and_then(|twin| twin.parameters.get(position))
                    .filter(|(other, _)| other == name)
                    .is_some_and(|(_, other)| *other == pattern.replace('%', &node.name))
            };

            let is_same_everywhere = others.iter().all(|node| matches_pattern(value, node));
            if is_same_everywhere {
                continue;
            }
            let pattern = value.replace(first.name.as_str(), "%");
            if !others.iter().all(|node| matches_pattern(&pattern, node)) {
                return Vec::new();
            }
            *value = pattern.replace('%', new);
        }
    }

    // The other nodes must not have additional devices or parameters either.
    let parameter_counts =
        |node: &Node| -> Vec<usize> { node.fencing.iter().map(|device| device.parameters.len()).collect() };
    let are_alike = others
        .iter()
        .all(|node| parameter_counts(node) == parameter_counts(first));
    if are_alike { devices } else { Vec::new() }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn info(name: &str, last: u8) -> NodeInfo {
        let interface = |name: &str, net: u8| InterfaceInfo {
            name: name.to_string(),
            addresses: vec![(IpAddr::from([10, 0, net, last]), 24)],
            up: true,
        };
        NodeInfo {
            hostname: name.to_string(),
            interfaces: vec![interface("eth0", 0), interface("eth1", last)],
            ..NodeInfo::default()
        }
    }

    fn fenced(cluster: &mut ClusterConfig, parameters: &[(&str, &dyn Fn(&str) -> String)]) {
        for node in &mut cluster.nodes {
            let pair = |(name, value): &(&str, &dyn Fn(&str) -> String)| (name.to_string().into(), value(&node.name));
            node.fencing = vec![FenceDevice {
                agent: "fence_ipmilan".to_string().into(),
                parameters: parameters.iter().map(pair).collect(),
            }];
        }
    }

    #[test]
    fn known_cluster_keeps_what_was_applied() {
        let mut known = new_cluster("prod", &[info("n1", 1), info("n2", 2)]);
        assert!(known.nodes[0].interfaces[0].addresses[0].heartbeat);
        assert!(!known.nodes[0].interfaces[1].addresses[0].heartbeat);
        known.max_packages = 7;
        fenced(
            &mut known,
            &[
                ("ip", &|node| format!("{node}-ipmi")),
                ("username", &|_| "admin1".to_string()),
            ],
        );

        let changed = changed_cluster(&known, &[info("n2", 2), info("n4", 4)]);
        assert_eq!((changed.max_packages, changed.nodes.len()), (7, 2));
        assert_eq!(changed.nodes[0], known.nodes[1]);
        let new = &changed.nodes[1];
        assert!(new.interfaces[0].addresses[0].heartbeat && !new.interfaces[1].addresses[0].heartbeat);

        let values: Vec<&str> = new.fencing[0]
            .parameters
            .iter()
            .map(|(_, value)| value.as_str())
            .collect();
        assert_eq!(values, ["n4-ipmi", "admin1"]);
    }

    #[test]
    fn fence_device_that_follows_no_rule_is_not_guessed() {
        let mut known = new_cluster("prod", &[info("n1", 1), info("n2", 2)]);
        fenced(
            &mut known,
            &[("ip", &|node| {
                if node == "n1" { "10.9.0.1" } else { "10.9.0.2" }.to_string()
            })],
        );
        assert_eq!(fencing_like(&known.nodes, "n4"), []);
        assert_eq!(fencing_like(&known.nodes[..1], "n4"), []);
    }
}

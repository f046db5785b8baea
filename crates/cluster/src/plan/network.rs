//! Resources that watch subnets on all nodes and note in a node attribute whether the node reaches them.

use super::by_node;
use super::xml::Element;
use crate::model::{ClusterConfig, MonitoredSubnet, Node, PackageConfig, Subnet};

/// The subnets that packages need, and how they are watched.
pub(super) struct SubnetMonitors<'a> {
    cluster: &'a ClusterConfig,
    subnets: Vec<Subnet>,
}

impl<'a> SubnetMonitors<'a> {
    pub fn of(cluster: &'a ClusterConfig, packages: &[PackageConfig]) -> Self {
        let mut subnets: Vec<Subnet> = packages
            .iter()
            .flat_map(|package| &package.subnets)
            .map(|s| s.value)
            .collect();
        subnets.sort();
        subnets.dedup_by_key(|subnet| subnet.address);
        SubnetMonitors { cluster, subnets }
    }

    /// The node attributes that are 1 or more while a node reaches the subnet.
    pub fn attributes(&self, subnet: &Subnet) -> Vec<String> {
        let mut names = vec![format!("sg-net-{}", id_part(subnet))];
        if self.polled(subnet).is_some() {
            names.push(format!("sg-ping-{}", id_part(subnet)));
        }
        names
    }

    /// The SUBNET of the cluster file, if it has IP_MONITOR on, so that its polling targets are pinged.
    fn polled(&self, subnet: &Subnet) -> Option<&MonitoredSubnet> {
        self.cluster
            .subnets
            .iter()
            .find(|monitored| monitored.ip_monitor && monitored.subnet.address == subnet.address)
    }

    pub fn resources(&self) -> Vec<Element> {
        let mut resources = Vec::new();
        for subnet in &self.subnets {
            let id = format!("sg-net-{}", id_part(subnet));
            resources.push(self.monitor_clone(&id, "heartbeat", "ethmonitor", self.link_parameters(&id, subnet)));
            if let Some(polled) = self.polled(subnet) {
                let id = format!("sg-ping-{}", id_part(subnet));
                let targets: Vec<String> = polled.polling_targets.iter().map(ToString::to_string).collect();
                let parameters = [
                    ("host_list", targets.join(" ")),
                    ("name", id.clone()),
                    ("attempts", "2".to_string()),
                    ("timeout", "1".to_string()),
                    ("dampen", "0".to_string()),
                ];
                let parameters = Element::pairs("instance_attributes", &format!("{id}-parameters"), parameters);
                resources.push(self.monitor_clone(&id, "pacemaker", "ping", parameters.into_iter().collect()));
            }
        }
        resources
    }

    /// A clone resource, which runs a monitoring agent on every node.
    fn monitor_clone(&self, id: &str, provider: &str, agent: &str, parameters: Vec<Element>) -> Element {
        let monitor = Element::with_id("op", format!("{id}-monitor"))
            .set("name", "monitor")
            .set(
                "interval",
                format!("{}s", self.cluster.network_polling_interval.as_secs().max(1)),
            )
            .set("timeout", "60s");
        let primitive = Element::with_id("primitive", format!("{id}-agent"))
            .set("class", "ocf")
            .set("provider", provider)
            .set("type", agent)
            .with(parameters)
            .with([Element::new("operations").with([monitor])]);
        Element::with_id("clone", id).with([primitive])
    }

    /// The parameters of the agent that watches the link. The interface may have another name on each node.
    fn link_parameters<'s>(&'s self, id: &'s str, subnet: &Subnet) -> Vec<Element> {
        let interfaces = self
            .cluster
            .nodes
            .iter()
            .filter_map(|node| Some((node.name.as_str(), interface(node, subnet)?)));
        by_node::parameters(id, interfaces, |interface| {
            [
                ("interface", interface),
                ("name", id),
                ("repeat_count", "1"),
                ("repeat_interval", "1"),
                ("pktcnt_timeout", "1"),
            ]
        })
    }
}

/// The interface of a node that is in a subnet. Without a netmask several can be; the nearest address decides.
fn interface<'n>(node: &'n Node, subnet: &Subnet) -> Option<&'n str> {
    let inside = node
        .addresses()
        .filter(|(_, address)| subnet.may_contain(address.ip.value));
    // The more leading bits two addresses share, the smaller their XOR.
    let distance = |ip: std::net::IpAddr| match (ip, subnet.address) {
        (std::net::IpAddr::V4(a), std::net::IpAddr::V4(b)) => u128::from(u32::from(a) ^ u32::from(b)),
        (std::net::IpAddr::V6(a), std::net::IpAddr::V6(b)) => u128::from(a) ^ u128::from(b),
        _ => u128::MAX,
    };
    inside
        .min_by_key(|(_, address)| distance(address.ip.value))
        .map(|(interface, _)| interface.name.as_str())
}

/// The address of a subnet as part of an id, which cannot have colons.
fn id_part(subnet: &Subnet) -> String {
    subnet.address.to_string().replace(':', "_")
}

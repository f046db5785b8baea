//! The name and the network interfaces of this node.

use std::net::IpAddr;

use nix::ifaddrs::getifaddrs;
use nix::net::if_::InterfaceFlags;
use nix::sys::socket::SockaddrStorage;
use serde::{Deserialize, Serialize};

use crate::applied::Applied;
use crate::config_files::ConfigKind;
use crate::files::read_cluster;
use dsau_base::hosts::HostName;
use dsau_base::hosts::kernel_host_name;
use dsau_base::sys::Paths;

/// A network interface.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct InterfaceInfo {
    /// `eth0`
    pub name: String,
    /// Addresses and lengths of their prefixes.
    pub addresses: Vec<(IpAddr, u8)>,
    /// Has a carrier and is up.
    pub up: bool,
}

/// The name of this node: its unqualified hostname. If that was changed after the node was configured, the node is recognized by its
/// heartbeat addresses, as Corosync does it.
pub fn this_node() -> String {
    let name = kernel_host_name();
    let hostname = HostName::new(&name).short();
    let applied = Applied::read(&ConfigKind::Applied.path(&Paths::from_env()))
        .ok()
        .flatten();
    let cluster = applied.and_then(|applied| read_cluster("cluster", applied.cluster.as_bytes()).ok());
    if let Some(cluster) = cluster
        && cluster.config.node(hostname).is_none()
    {
        let addresses: Vec<IpAddr> = interfaces()
            .into_iter()
            .flat_map(|interface| interface.addresses)
            .map(|(address, _)| address)
            .collect();
        for node in cluster.config.nodes {
            if node.heartbeats().any(|ip| addresses.contains(ip)) {
                return node.name.value;
            }
        }
    }
    hostname.to_string()
}

/// All interfaces but the loopback, with their addresses.
pub(super) fn interfaces() -> Vec<InterfaceInfo> {
    let mut found: Vec<InterfaceInfo> = Vec::new();
    for entry in getifaddrs().into_iter().flatten() {
        if entry.flags.contains(InterfaceFlags::IFF_LOOPBACK) {
            continue;
        }

        // getifaddrs(3) has one entry for each address of an interface.
        let known = found
            .iter()
            .position(|interface| interface.name == entry.interface_name);
        let index = known.unwrap_or_else(|| {
            found.push(InterfaceInfo {
                name: entry.interface_name.clone(),
                addresses: Vec::new(),
                up: entry
                    .flags
                    .contains(InterfaceFlags::IFF_UP | InterfaceFlags::IFF_RUNNING),
            });
            found.len() - 1
        });
        if let (Some(address), Some(mask)) = (entry.address.and_then(ip), entry.netmask.and_then(ip)) {
            found[index].addresses.push((address, prefix(mask)));
        }
    }
    found
}

fn ip(address: SockaddrStorage) -> Option<IpAddr> {
    if let Some(v4) = address.as_sockaddr_in() {
        return Some(IpAddr::from(v4.ip()));
    }
    address.as_sockaddr_in6().map(|v6| IpAddr::from(v6.ip()))
}

fn prefix(mask: IpAddr) -> u8 {
    let ones = match mask {
        IpAddr::V4(mask) => u32::from(mask).count_ones(),
        IpAddr::V6(mask) => u128::from(mask).count_ones(),
    };
    ones as u8
}

//! Which addresses of the nodes are in the same network.

use std::net::IpAddr;

use ipnetwork::IpNetwork;

use super::Problem;
use super::line::problem;
use crate::model::{ClusterConfig, Node, PackageConfig, Spanned};

/// The most heartbeat networks: what Corosync's transport can use.
const LINKS_MAX: usize = 8;
/// Two addresses with fewer leading bits in common are never taken to be in one network.
const MIN_PREFIX: u32 = 8;

/// The heartbeat networks: for each one the address of each node, in the order of the nodes.
///
/// The file has no netmasks, so the addresses of two nodes with the longest common prefix belong together. Later,
/// [`check_networks`] compares this with the netmasks on the nodes.
///
/// # Errors
/// A node has no address in a network that the first node has.
pub fn heartbeat_links(config: &ClusterConfig) -> Result<Vec<Vec<IpAddr>>, Problem> {
    let Some((first, others)) = config.nodes.split_first() else {
        return Ok(Vec::new());
    };

    let of_first: Vec<&Spanned<IpAddr>> = first.heartbeats().collect();
    let no_heartbeat = |node: &Node| problem(&node.name.pos, format!("the node '{}' has no HEARTBEAT_IP", node.name));
    if of_first.is_empty() {
        return Err(no_heartbeat(first));
    }
    if let Some(ip) = of_first.get(LINKS_MAX) {
        return Err(problem(
            &ip.pos,
            format!("at most {LINKS_MAX} heartbeat networks are supported"),
        ));
    }

    let mut links: Vec<Vec<IpAddr>> = of_first.iter().map(|ip| vec![ip.value]).collect();
    for node in others {
        let of_node: Vec<&Spanned<IpAddr>> = node.heartbeats().collect();
        if of_node.is_empty() {
            return Err(no_heartbeat(node));
        }

        let chosen = pair_addresses(&of_first, &of_node);
        for (link, index) in chosen.iter().enumerate() {
            let Some(index) = index else {
                let wrong = format!(
                    "the node '{}' has no HEARTBEAT_IP on the same network as {}",
                    node.name, of_first[link]
                );
                let hint = format!("{} is the heartbeat address of node '{}'", of_first[link], first.name);
                return Err(problem(&node.name.pos, wrong).with_hint(Some(hint)));
            };
            links[link].push(of_node[*index].value);
        }

        if let Some((_, ip)) = of_node
            .iter()
            .enumerate()
            .find(|(index, _)| !chosen.contains(&Some(*index)))
        {
            let wrong = format!("{ip} is not in any heartbeat network of node '{}'", first.name);
            let hint = "use STATIONARY_IP for a network that only some nodes are on".to_string();
            return Err(problem(&ip.pos, wrong).with_hint(Some(hint)));
        }
    }
    Ok(links)
}

/// Pairs the heartbeat addresses of the first node with those of another node. For each address in `of_first`, the result has the index
/// of the one in `of_node` that is in the same network, if there is one.
fn pair_addresses(of_first: &[&Spanned<IpAddr>], of_node: &[&Spanned<IpAddr>]) -> Vec<Option<usize>> {
    let mut pairs = Vec::new();
    for (link, ip) in of_first.iter().enumerate() {
        // The first node's other addresses are in other networks. So an address of the other node can be in this network only if it has
        // more leading bits in common with `ip` than any of those has.
        let min_bits = of_first
            .iter()
            .filter(|other| ip.value != other.value)
            .map(|other| common_bits(ip.value, other.value) + 1)
            .fold(MIN_PREFIX, u32::max);
        for (index, other) in of_node.iter().enumerate() {
            let bits = common_bits(ip.value, other.value);
            if bits >= min_bits {
                pairs.push((std::cmp::Reverse(bits), link, index));
            }
        }
    }
    pairs.sort();

    // The pairs with the most bits in common are taken first, and each address is used once.
    let mut chosen = vec![None; of_first.len()];
    for (_, link, index) in pairs {
        if chosen[link].is_none() && !chosen.contains(&Some(index)) {
            chosen[link] = Some(index);
        }
    }
    chosen
}

/// How many leading bits two addresses have in common; 0 for addresses of different families.
fn common_bits(a: IpAddr, b: IpAddr) -> u32 {
    match (a, b) {
        (IpAddr::V4(a), IpAddr::V4(b)) => (u32::from(a) ^ u32::from(b)).leading_zeros(),
        (IpAddr::V6(a), IpAddr::V6(b)) => (u128::from(a) ^ u128::from(b)).leading_zeros(),
        _ => 0,
    }
}

/// Checks heartbeat networks and the subnets of packages against the netmasks on the nodes, which the files do not have.
/// `prefix` gives the length of the prefix of an address on a node, where it is known.
pub fn check_networks(
    cluster: &ClusterConfig,
    packages: &[&PackageConfig],
    prefix: impl Fn(&str, IpAddr) -> Option<u8>,
) -> Vec<Problem> {
    let network = |node: &Node, ip: IpAddr| {
        let network = IpNetwork::new(ip, prefix(&node.name, ip)?).ok()?;
        IpNetwork::new(network.network(), network.prefix()).ok()
    };
    let mut errors = Vec::new();
    let mut seen: Vec<IpNetwork> = Vec::new();
    for link in heartbeat_links(cluster).unwrap_or_default() {
        // The first node whose network is known sets the network of this link. `common` has the name of that node, and its network.
        let mut common = None;
        for (node, ip) in cluster.nodes.iter().zip(link) {
            let at = node.heartbeats().find(|heartbeat| heartbeat.value == ip);
            let (Some(at), Some(network)) = (at, network(node, ip)) else {
                continue;
            };

            // The first node must not be in the network of an earlier link, and the others must be in the same one as the first.
            match common {
                None if seen.contains(&network) => {
                    let wrong = format!(
                        "{ip} is in {network}, as is another HEARTBEAT_IP of node '{}'",
                        node.name
                    );
                    errors.push(problem(&at.pos, wrong));
                }
                None => {}
                Some((first, other)) if other != network => {
                    let wrong =
                        format!("{ip} is in {network}, but the heartbeat address of node '{first}' is in {other}");
                    errors.push(problem(&at.pos, wrong));
                }
                Some(_) => continue,
            }

            if common.is_none() {
                common = Some((node.name.as_str(), network));
                seen.push(network);
            }
        }
    }

    for package in packages {
        for subnet in &package.subnets {
            // A node is judged only if the netmasks of all its addresses are known.
            let lacks = |node: &Node| {
                let networks: Option<Vec<IpNetwork>> = node
                    .addresses()
                    .map(|(_, address)| network(node, address.ip.value))
                    .collect();
                networks.is_some_and(|networks| !networks.iter().any(|network| network.network() == subnet.address))
            };
            let lacking = package
                .nodes_in(cluster)
                .into_iter()
                .filter_map(|name| cluster.node(name))
                .find(|node| lacks(node));
            if let Some(node) = lacking {
                let wrong = format!("the node '{}' has no address in the subnet {}", node.name, **subnet);
                errors.push(problem(&subnet.pos, wrong));
            }
        }
    }
    errors
}

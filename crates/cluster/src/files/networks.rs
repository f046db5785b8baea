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

    let own: Vec<&Spanned<IpAddr>> = first.heartbeats().collect();
    let none = |node: &Node| problem(&node.name.pos, format!("the node '{}' has no HEARTBEAT_IP", node.name));
    if own.is_empty() {
        return Err(none(first));
    }
    if let Some(ip) = own.get(LINKS_MAX) {
        return Err(problem(
            &ip.pos,
            format!("at most {LINKS_MAX} heartbeat networks are supported"),
        ));
    }

    let mut links: Vec<Vec<IpAddr>> = own.iter().map(|ip| vec![ip.value]).collect();
    for node in others {
        let theirs: Vec<&Spanned<IpAddr>> = node.heartbeats().collect();
        if theirs.is_empty() {
            return Err(none(node));
        }

        let chosen = pair_addresses(&own, &theirs);
        for (i, j) in chosen.iter().enumerate() {
            let Some(j) = j else {
                let wrong = format!(
                    "the node '{}' has no HEARTBEAT_IP on the same network as {}",
                    node.name, own[i]
                );
                let hint = format!("{} is the heartbeat address of node '{}'", own[i], first.name);
                return Err(problem(&node.name.pos, wrong).with_hint(Some(hint)));
            };
            links[i].push(theirs[*j].value);
        }

        if let Some((_, ip)) = theirs.iter().enumerate().find(|(j, _)| !chosen.contains(&Some(*j))) {
            let wrong = format!("{ip} is not in any heartbeat network of node '{}'", first.name);
            let hint = "use STATIONARY_IP for a network that only some nodes are on".to_string();
            return Err(problem(&ip.pos, wrong).with_hint(Some(hint)));
        }
    }
    Ok(links)
}

/// For each address in `own`, the index of the address in `theirs` that is in the same network. The closest pairs are chosen first.
fn pair_addresses(own: &[&Spanned<IpAddr>], theirs: &[&Spanned<IpAddr>]) -> Vec<Option<usize>> {
    let mut pairs = Vec::new();
    for (i, ip) in own.iter().enumerate() {
        // Addresses of one network have more in common than the networks have.
        let least = own
            .iter()
            .filter(|other| ip.value != other.value)
            .map(|other| common_bits(ip.value, other.value) + 1)
            .fold(MIN_PREFIX, u32::max);
        for (j, other) in theirs.iter().enumerate() {
            let bits = common_bits(ip.value, other.value);
            if bits >= least {
                pairs.push((std::cmp::Reverse(bits), i, j));
            }
        }
    }
    pairs.sort();

    let mut chosen = vec![None; own.len()];
    for (_, i, j) in pairs {
        if chosen[i].is_none() && !chosen.contains(&Some(j)) {
            chosen[i] = Some(j);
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
        // The first node whose network is known sets the network of this link.
        let mut common = None;
        for (node, ip) in cluster.nodes.iter().zip(link) {
            let at = node.heartbeats().find(|heartbeat| heartbeat.value == ip);
            let (Some(at), Some(network)) = (at, network(node, ip)) else {
                continue;
            };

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

//! What is checked on the nodes before a configuration is applied: what would otherwise be missed only when a node fails.

use crate::configuration::Configuration;
use crate::control::Progress;
use crate::control::error::ControlError;
use crate::model::{ClusterConfig, FenceDevice, Node, PackageConfig, Pos};
use crate::node::protocol::{NodeInfo, Reply, Request};
use crate::node::{ClusterNodes, Member, MemberError};
use crate::plan;

/// Clocks that differ by more than this many seconds make logs of several nodes hard to read, and certificates fail.
const MAX_CLOCK_SKEW: u64 = 5;

/// One sentence for each thing that does not fit between the nodes and the file.
pub(super) fn check_nodes(
    nodes: &ClusterNodes,
    infos: &[NodeInfo],
    cluster: &ClusterConfig,
    auth_key: Option<&Vec<u8>>,
    warn: Progress<'_>,
) -> Vec<String> {
    let mut wrong = Vec::new();
    for (member, info) in nodes.members.iter().zip(infos) {
        let name = &member.name;
        let Some(node) = cluster.node(name) else {
            continue;
        };

        if !info.missing.is_empty() {
            wrong.push(format!("node {name} lacks packages: {}", info.missing.join(" ")));
        }
        if info.skew > MAX_CLOCK_SKEW {
            warn(&format!("the clock on node {name} is off by {} s", info.skew));
        }
        if info.applied.is_some() && info.auth_key.as_ref() != auth_key {
            wrong.push(format!(
                "node {name} is configured in another cluster; delete that configuration by running 'cmdeleteconf' there"
            ));
        }
        wrong.extend(check_addresses(node, info));
    }
    wrong
}

/// Checks that the connected nodes still have the interfaces and addresses of the cluster file.
pub fn check_interfaces(nodes: &ClusterNodes, infos: &[NodeInfo], cluster: &ClusterConfig) -> Result<(), ControlError> {
    for info in infos.iter().filter(|info| nodes.member(&info.hostname).is_some()) {
        let wrong = cluster.node(&info.hostname).map(|node| check_addresses(node, info));
        if let Some(first) = wrong.into_iter().flatten().next() {
            return Err(ControlError::NetworkChanged(first));
        }
    }
    Ok(())
}

fn check_addresses(node: &Node, info: &NodeInfo) -> Vec<String> {
    let name = &node.name;
    let wrong = node.addresses().filter_map(|(interface, address)| {
        let here = info.interfaces.iter().find(|other| other.name == *interface.name);
        match here {
            None => Some(format!(
                "{}: node {name} has no interface {}",
                interface.name.pos, interface.name
            )),
            Some(here) if !here.addresses.iter().any(|(ip, _)| *ip == address.ip.value) => Some(format!(
                "{}: {} is not an address of {} on node {name}",
                address.ip.pos, address.ip, interface.name
            )),
            Some(_) => None,
        }
    });
    wrong.collect()
}

/// The package that is the configuration master.
pub(super) const CSYNC: &str = "csync";

pub(super) fn is_csync(package: &PackageConfig) -> bool {
    *package.name == *CSYNC
}

/// Checks that the scripts of packages exist and are executable on the nodes that may run them. On `added` nodes,
/// csync_dispatcher(1) installs the script of csync later.
pub fn check_scripts(nodes: &ClusterNodes, configuration: &Configuration, added: &[&str]) -> Vec<(Pos, MemberError)> {
    let mut wrong = Vec::new();
    for member in &nodes.members {
        let name = member.name.as_str();
        let mut scripts = Vec::new();
        for package in &configuration.packages {
            let comes_later = added.contains(&name) && is_csync(package);
            if !package.nodes_in(&configuration.cluster).contains(&name) || package.is_modular() || comes_later {
                continue;
            }
            scripts.push(&package.run_script);
            if package.halt_script != package.run_script {
                scripts.push(&package.halt_script);
            }
        }

        let programs: Vec<_> = scripts
            .iter()
            .map(|script| (script.to_string_lossy().into_owned(), &script.pos))
            .collect();
        wrong.extend(missing_programs(member, &programs));
    }
    wrong
}

/// Checks all programs on a node with one request. Only if that fails, each is checked alone, to find its position in the file.
fn missing_programs(member: &Member, programs: &[(String, &Pos)]) -> Vec<(Pos, MemberError)> {
    let ask = |paths: Vec<String>| member.ask(&Request::CheckScripts { paths }).err();
    if programs.is_empty() || ask(programs.iter().map(|(path, _)| path.clone()).collect()).is_none() {
        return Vec::new();
    }
    let missing = |(path, pos): &(String, &Pos)| Some(((*pos).clone(), ask(vec![path.clone()])?));
    programs.iter().filter_map(missing).collect()
}

/// Where fence agents are installed.
const FENCE_AGENTS: &str = "/usr/sbin";

/// Checks that each node has the fence agents and its lock device, and reaches the quorum server: what is missed only when a node
/// fails.
pub fn check_needs(nodes: &ClusterNodes, cluster: &ClusterConfig) -> Vec<(Pos, MemberError)> {
    let devices = cluster
        .nodes
        .iter()
        .flat_map(|node| &node.fencing)
        .filter(|device| !plan::is_watchdog(device));
    let watchdog = match plan::watchdog_timeouts(cluster) {
        Ok(timeouts) => timeouts,
        Err(error) => {
            let refusal = MemberError::refused(&error.node, error.to_string());
            return vec![(error.pos, refusal)];
        }
    };

    let locks = cluster.nodes.iter().filter_map(|node| node.lock_lun.as_ref());
    let mut agents: Vec<(String, &Pos)> = devices
        .map(|device| (device.agent.as_str(), &device.agent.pos))
        .chain(locks.map(|lun| (plan::LOCK_AGENT, &lun.pos)))
        .map(|(name, pos)| (format!("{FENCE_AGENTS}/{name}"), pos))
        .collect();
    agents.sort_by(|(one, _), (other, _)| one.cmp(other));
    agents.dedup_by(|(one, _), (other, _)| one == other);

    let mut wrong: Vec<_> = cluster.nodes.iter().filter_map(final_kdump).collect();
    for member in &nodes.members {
        let Some(node) = cluster.node(&member.name) else {
            continue;
        };
        let mut check = |pos: &Pos, request: Request| {
            if let Err(error) = member.ask(&request) {
                wrong.push((pos.clone(), error));
            }
        };

        if let (Some(device), Some(timeouts)) = (node.fencing.first(), watchdog.clone()) {
            check(&device.agent.pos, Request::CheckWatchdog { timeouts });
        }
        if let Some(lun) = &node.lock_lun {
            let device = lun.to_string_lossy().into_owned();
            check(&lun.pos, Request::CheckDevice { device });
        }
        if let Some(server) = &cluster.quorum_server {
            let host = server.host.to_string();
            check(&server.host.pos, Request::CheckQuorumServer { host });
        }
        wrong.extend(missing_programs(member, &agents));
    }
    wrong
}

/// With fence_kdump as its last level, a node that has hung or lost its power would never be fenced.
fn final_kdump(node: &Node) -> Option<(Pos, MemberError)> {
    let last = node
        .fencing
        .last()
        .filter(|last| plan::is_kdump(last) && node.lock_lun.is_none())?;
    let why = "fence_kdump notices only a kernel crash; add a FENCE_AGENT after it that cuts the power";
    Some((last.agent.pos.clone(), MemberError::refused(&node.name, why.into())))
}

/// Queries the fence devices that are new or changed since `before`, each from another node than the one it fences. Unchanged devices are
/// not queried, because a device may be down together with its machine.
pub fn check_fencing(
    nodes: &ClusterNodes,
    cluster: &ClusterConfig,
    before: Option<&ClusterConfig>,
) -> Vec<(Pos, MemberError)> {
    let known = |node: &Node, device: &FenceDevice| {
        let old = before.and_then(|before| before.node(&node.name));
        old.is_some_and(|old| old.fencing.contains(device))
    };
    let mut queries = Vec::new();
    for (index, node) in cluster.nodes.iter().enumerate() {
        // Each node's search for a sender begins at a different place in the list of connected nodes, which spreads the queries. A node
        // queries its own devices only if no other node is connected.
        let others = nodes.members.iter().cycle().skip(index + 1).take(nodes.members.len());
        let Some(member) = others
            .clone()
            .find(|member| *member.name != *node.name)
            .or(others.clone().next())
        else {
            continue;
        };

        for device in node
            .fencing
            .iter()
            .filter(|device| plan::has_status(device) && !known(node, device))
        {
            let request = Request::CheckFencing {
                agent: device.agent.to_string(),
                parameters: device.plain_parameters(),
                node: node.name.to_string(),
                running: nodes.members.iter().any(|member| *member.name == *node.name),
            };
            queries.push((&device.agent.pos, member, request));
        }
    }

    std::thread::scope(|scope| {
        let asked: Vec<_> = queries
            .iter()
            .map(|(pos, member, request)| scope.spawn(move || Some(((*pos).clone(), member.ask(request).err()?))))
            .collect();
        asked
            .into_iter()
            .filter_map(|thread| thread.join().ok().flatten())
            .collect()
    })
}

/// Checks that each connected node reaches the others over ssh, so that every cm command works on every node.
pub fn check_reach(nodes: &ClusterNodes, cluster: &ClusterConfig) -> Vec<MemberError> {
    let hosts: Vec<String> = nodes.members.iter().map(|member| member.name.clone()).collect();
    let addresses = cluster
        .nodes
        .iter()
        .filter(|node| hosts.contains(&node.name))
        .map(|node| (node.name.to_string(), node.ips()))
        .collect();
    let replies = nodes.ask_all(&Request::CheckReach { hosts, addresses });
    replies
        .into_iter()
        .filter_map(|reply: Result<Reply, MemberError>| reply.err())
        .collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn kdump_is_never_the_last_level() {
        for (next, is_refused) in [
            ("", true),
            ("FENCE_AGENT fence_apc", false),
            ("CLUSTER_LOCK_LUN /dev/sdb", false),
        ] {
            let file = format!(
                "CLUSTER_NAME c\nNODE_NAME n1\nNETWORK_INTERFACE eth0\nHEARTBEAT_IP 192.0.2.1\nFENCE_AGENT fence_kdump\n{next}\n"
            );
            let cluster = crate::files::read_cluster("c", file.as_bytes()).unwrap().config;
            assert_eq!(final_kdump(&cluster.nodes[0]).is_some(), is_refused, "{next}");
        }
    }
}

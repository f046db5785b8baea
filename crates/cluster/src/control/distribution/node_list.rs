//! Nodes that wait for a cluster must agree on its list of nodes: with an old one, they would overlook an added node or fence a
//! removed one.

use crate::configuration::Configuration;
use crate::control::distribution;
use crate::control::error::ControlError;
use crate::control::probe::{self, Standing};
use crate::engine::Engine;
use crate::local_node::this_node;
use crate::model::Node;
use crate::node::protocol::Request;
use crate::node::{ClusterNodes, Member, MemberError, connect, root_ssh};
use crate::plan::Detached;
use dsau_base::sys::Paths;

/// Restarts the daemons of the members that have been waiting since before they got this list of nodes.
pub fn renew_node_list(nodes: &ClusterNodes, listed: &[Node]) -> Result<(), MemberError> {
    let renew = |member: &Member| {
        let is_outdated = || {
            Engine::new(member)
                .state()
                .is_ok_and(|state| state.waits_with_other_nodes(listed))
        };
        if listed.iter().any(|node| *node.name == member.name) && is_outdated() {
            let started = member.ask(&Request::Start {
                detached: Detached::new(),
            });
            // `Request::Start` restarts daemons that wait with an old list. That does not help if the node could not store the new list.
            // Such a node is halted instead.
            if is_outdated() {
                log::warn!("halting node {}, which waits with an old list of nodes", member.name);
                member.ask(&Request::StopPacemaker)?;
                member.ask(&Request::StopCorosync)?;
            } else if let Err(error) = started {
                log::warn!("cannot restart {}: {error}", member.name);
            }
        }
        Ok(())
    };
    nodes.for_each(renew).into_iter().collect()
}

/// Gives the newest configuration to these nodes, which may not have answered when the start began: one of them may have booted
/// before its network. Returns whether their configurations differed.
pub(crate) fn align(name: &str, present: &[&Node], paths: &Paths) -> Result<bool, ControlError> {
    let addresses = present.iter().map(|node| (node.name.as_str(), node.ips()));
    let (members, _) = connect(addresses, &this_node(), &root_ssh(), paths);
    let mut nodes = ClusterNodes {
        name: name.into(),
        members,
    };
    let probed = probe::probe(&nodes);
    let mut infos = Vec::new();
    for (member, info) in std::mem::take(&mut nodes.members).into_iter().zip(probed) {
        if let Some(info) = info.ok().filter(|info| Standing::of(info, paths) == Standing::Member) {
            nodes.members.push(member);
            infos.push(info);
        }
    }

    if infos.iter().all(|info| info.applied == infos[0].applied) {
        return Ok(false);
    }
    distribution::catch_up(&nodes, &infos, &[])?;
    if let Some(configuration) = Configuration::load(paths) {
        renew_node_list(&nodes, &configuration.cluster.nodes)?;
    }
    Ok(true)
}

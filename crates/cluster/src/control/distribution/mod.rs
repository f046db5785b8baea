//! One configuration on all nodes: every node that is up gets it, or none does.
//!
//! A node that was down or has rolled back gets the newest configuration when it starts, and `node_list` makes the nodes that wait for
//! a cluster agree on its members. A node that rejoins without a command compares its generation with those of the CIB and the other
//! nodes, and fetches newer files before it starts a package. If its own files are newer, the DC updates the CIB (`current`).

pub(super) mod current;
pub(super) mod node_list;

use super::change::is_vouched_for;
use super::error::ControlError;
use super::survey::Survey;
use crate::applied::Applied;
use crate::config_files::ConfigKind;
use crate::configuration::Configuration;
use crate::node::protocol::{ConfigFile, NodeInfo, Request};
use crate::node::{ClusterNodes, Member, MemberError};
use crate::plan;

/// The files that make a node a member with this configuration.
pub fn member_files(applied: &Applied, auth_key: &[u8]) -> Result<Vec<ConfigFile>, ControlError> {
    let configuration = Configuration::read(applied).map_err(ControlError::Configuration)?;
    let file = |kind, content| ConfigFile { kind, content };
    Ok(vec![
        file(ConfigKind::AuthKey, auth_key.to_vec()),
        file(
            ConfigKind::Corosync,
            plan::corosync_conf(&configuration.cluster, applied).into_bytes(),
        ),
        file(ConfigKind::Applied, applied.to_bytes()),
    ])
}

/// Locks the configuration of all connected nodes, in the order of their names. With that fixed order, two commands cannot deadlock.
pub fn lock(nodes: &ClusterNodes) -> Result<(), MemberError> {
    let mut members: Vec<&Member> = nodes.members.iter().collect();
    members.sort_by(|one, other| one.name.cmp(&other.name));
    members
        .into_iter()
        .try_for_each(|member| member.ask(&Request::Lock).map(drop))
}

/// Puts files in force on all connected nodes, which must be locked, or on none. Until [`keep`] a node whose connection ends goes
/// back to what it had before.
pub fn distribute(nodes: &ClusterNodes, files: Vec<ConfigFile>) -> Result<(), MemberError> {
    let done = nodes
        .tell_all(&Request::Stage { files })
        .and_then(|()| nodes.tell_all(&Request::Commit { provisional: true }));
    if done.is_err() {
        // A node that does not get this request has lost its connection, and rolls back by itself.
        let _ = nodes.ask_all(&Request::RollBack);
    }
    done
}

/// Makes the distributed files permanent. A node that misses this request rolls back, and catches up when it starts.
pub fn keep(nodes: &ClusterNodes) {
    let _ = nodes.ask_all(&Request::Keep);
}

/// The configuration in force on a node.
fn applied(info: &NodeInfo) -> Option<Applied> {
    let text = info.applied.as_ref()?;
    Applied::parse("/etc/cmcluster/cmclconfig".as_ref(), text.as_bytes()).ok()
}

/// The name of the cluster in which a node is configured.
pub(super) fn cluster_name(info: &NodeInfo) -> Option<String> {
    let configuration = Configuration::read(&applied(info)?).ok()?;
    Some(configuration.cluster.name.value)
}

/// Fails unless enough members answer to be sure that their configuration is current. `blank` is a node without a configuration that
/// is about to get theirs, and would then vote for their list of nodes.
pub fn vouch_for(members: &Survey, blank: &str) -> Result<(), ControlError> {
    let Some((newest, _)) = newest(&members.nodes) else {
        return Ok(());
    };

    let cluster = Configuration::read(&newest)
        .map_err(ControlError::Configuration)?
        .cluster;
    let listed = members
        .nodes
        .iter()
        .filter(|info| cluster.node(&info.hostname).is_some());
    if !is_vouched_for(members, listed.count(), cluster.nodes.len()) {
        return Err(ControlError::NoWitnesses(blank.into()));
    }
    Ok(())
}

/// The newest configuration that any of the nodes has, and a node that has it.
///
/// If both halves of a split cluster were changed, two configurations can have the same generation. Then the configuration of a running
/// node wins, or else the one that more nodes have. As a last resort the bytes decide, so that every caller gets the same result.
pub fn newest<'a>(infos: impl IntoIterator<Item = &'a NodeInfo>) -> Option<(Applied, &'a NodeInfo)> {
    let found: Vec<(Applied, &NodeInfo)> = infos
        .into_iter()
        .filter_map(|info| Some((applied(info)?, info)))
        .collect();
    let nodes_with = |applied: &Applied| found.iter().filter(|(other, _)| other == applied).count();
    found
        .iter()
        .max_by_key(|(applied, info)| {
            (
                applied.generation,
                info.pacemaker,
                nodes_with(applied),
                applied.to_bytes(),
            )
        })
        .cloned()
}

/// Gives the newest configuration among the connected nodes to those that have an older one or none: a node that was down
/// while the cluster was changed. Unless it is among the `needed` ones, a node that cannot store it causes only a warning.
pub fn catch_up(nodes: &ClusterNodes, infos: &[NodeInfo], needed: &[&str]) -> Result<(), ControlError> {
    let Some((newest, source)) = newest(infos) else {
        return Ok(());
    };
    let Some(key) = &source.auth_key else {
        return Ok(());
    };

    let files = member_files(&newest, key)?;
    let configuration = Configuration::read(&newest).map_err(ControlError::Configuration)?;
    for (member, info) in nodes.members.iter().zip(infos) {
        if configuration.cluster.node(&member.name).is_none() {
            // The newest configuration does not list this member: it was deleted from the cluster. That is an error only for the local
            // node.
            if !member.is_local() {
                continue;
            }
            // A deleted node must not keep the keys and passwords of the cluster.
            member.ask(&Request::Forget)?;
            return Err(ControlError::Deleted {
                node: member.name.clone(),
                cluster: configuration.cluster.name.to_string(),
            });
        }

        if applied(info).as_ref() == Some(&newest) {
            continue;
        }

        let steps = [
            Request::Lock,
            Request::Stage { files: files.clone() },
            Request::Commit { provisional: false },
        ];
        match steps.iter().try_for_each(|step| member.ask(step).map(drop)) {
            Err(error) if !needed.contains(&member.name.as_str()) => {
                log::warn!("{error}; it keeps an older configuration")
            }
            done => done?,
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn configuration_of_more_nodes_wins_a_tie() {
        let info = |generation, cluster: &str| NodeInfo {
            applied: String::from_utf8(
                Applied {
                    generation,
                    cluster: cluster.to_string(),
                    ..Applied::default()
                }
                .to_bytes(),
            )
            .ok(),
            ..NodeInfo::default()
        };
        let infos = [info(3, "old"), info(4, "z"), info(4, "a"), info(4, "a")];
        assert_eq!(newest(&infos).unwrap().0.cluster, "a");
        assert_eq!(newest(&infos[..2]).unwrap().0.cluster, "z");
        assert!(newest([&NodeInfo::default()]).is_none());
    }
}

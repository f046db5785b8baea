//! Keeps root's ssh logins between the nodes working. csshsetup(1) cannot reach a node that is off while another is added, replaced or
//! removed, so those two do not know each other.
//!
//! Once after each boot, a node tries both directions with every running node. If one fails, it asks a third node, to which it can log
//! in, for the keys. That node answers only as a member of the quorate cluster, and only with keys that have just worked for itself. So a
//! node that is out of date can mislead nobody. After the logins have worked, a changed host key is never accepted.

use std::collections::BTreeMap;
use std::time::Duration;
use std::{fs, io};

use serde::{Deserialize, Serialize};

use crate::configuration::Configuration;
use crate::engine::{Engine, EngineState, LocalRunner};
use crate::local_node::this_node;
use crate::model::{ClusterConfig, Node};
use crate::node::protocol::{Reply, Request};
use crate::node::readiness::now;
use crate::node::root_keys::{has_keys, host, is_running, known_nodes, note_nodes, root_trust};
use crate::node::{Member, MemberError, lock_file, root_ssh};
use crate::package::keeper;
use dsau_base::sys::{Paths, lock, replace};
use dsau_fanout::ssh::Cause;

/// The action of cmserviced(8) that runs [`catch_up`].
pub const ACTION: &str = "logins";
/// The file that holds [`Progress`].
const PROGRESS: &str = "/run/dsau/logins";
const LOCK: &str = "logins.lock";
/// The seconds after the first failure, which double with each further one, and their limit.
const FIRST_RETRY: u64 = 5;
const LAST_RETRY: u64 = 900;

/// How far this boot has got with each of the other nodes.
#[derive(Default, Serialize, Deserialize)]
struct Progress(BTreeMap<String, Standing>);

#[derive(Clone, Copy, Serialize, Deserialize)]
enum Standing {
    Works,
    /// The times are seconds on the monotonic clock.
    Failed {
        at: u64,
        pause: u64,
    },
}

impl Progress {
    fn read(paths: &Paths) -> Progress {
        serde_json::from_slice(&fs::read(paths.at(PROGRESS)).unwrap_or_default()).unwrap_or_default()
    }

    fn write(&self, paths: &Paths) -> io::Result<()> {
        replace(&paths.at(PROGRESS), &serde_json::to_vec(self)?, 0o600)
    }

    fn is_due(&self, node: &str, now: u64) -> bool {
        match self.0.get(node) {
            None => true,
            Some(Standing::Works) => false,
            Some(Standing::Failed { at, pause }) => now >= at + pause,
        }
    }

    fn note(&mut self, node: &str, works: bool, now: u64) {
        let standing = match self.0.get(node) {
            _ if works => Standing::Works,
            Some(Standing::Failed { pause, .. }) => Standing::Failed {
                at: now,
                pause: LAST_RETRY.min(pause * 2),
            },
            _ => Standing::Failed {
                at: now,
                pause: FIRST_RETRY,
            },
        };
        self.0.insert(node.into(), standing);
    }
}

fn running_others<'a>(cluster: &'a ClusterConfig, state: &EngineState, here: &str) -> Vec<&'a Node> {
    let is_other = |node: &&Node| *node.name != *here && is_running(state, &node.name);
    cluster.nodes.iter().filter(is_other).collect()
}

/// Starts [`catch_up`] if a node is due.
pub(crate) fn start_if_due(paths: &Paths, cluster: &ClusterConfig, state: &EngineState, here: &str) {
    let progress = Progress::read(paths);
    let others = running_others(cluster, state, here);
    if others.iter().any(|node| progress.is_due(&node.name, now())) {
        keeper::start_detached(ACTION);
    }
}

/// Tries the logins with the nodes that are due, and repairs them. Returns a line for the log about each change and each failure.
pub fn catch_up(paths: &Paths) -> io::Result<Vec<String>> {
    let lock = lock_file::open(paths, LOCK).map_err(io::Error::other)?;
    if !lock::exclusive_within(&lock, Duration::ZERO)? {
        return Ok(Vec::new());
    }
    let Some(Configuration { cluster, .. }) = Configuration::load(paths) else {
        return Ok(Vec::new());
    };
    // On a full /run, every round would log in to all nodes. The readiness check reports that fault.
    let mut progress = Progress::read(paths);
    if progress.write(paths).is_err() {
        return Ok(Vec::new());
    }
    let here = this_node();
    let state = Engine::new(&LocalRunner).state().map_err(io::Error::other)?;

    let mut members = Vec::new();
    let mut failures = BTreeMap::new();
    let others = running_others(&cluster, &state, &here);
    for node in &others {
        let member = Member::remote(&node.name, node.ips(), &root_ssh());
        match member.and_then(|member| member.ask(&Request::Probe).map(|_| member)) {
            Ok(member) => members.push(member),
            Err(error) => drop(failures.insert(node.name.to_string(), error)),
        }
    }

    let mut lines = Vec::new();
    let way_back = Request::CheckReach {
        hosts: vec![here.clone()],
        addresses: [(here.clone(), cluster.node(&here).map_or_default(Node::ips))].into(),
    };
    for node in others.iter().map(|node| node.name.as_str()) {
        if !progress.is_due(node, now()) {
            continue;
        }
        let member = members.iter().find(|member| member.name == node);
        let failure = failures.remove(node).or_else(|| member?.ask(&way_back).err());
        if let Some(failure) = &failure {
            lines.push(match learn(paths, &members, node, failure) {
                Ok(source) => format!("took the ssh keys of node {node} from node {source}, because: {failure}"),
                Err(why) => format!("{failure}; {why}"),
            });
        }
        progress.note(node, failure.is_none(), now());
    }
    progress.write(paths)?;

    lines.extend(forget_removed(paths, &cluster, &members)?);
    Ok(lines)
}

/// Installs the keys of `node` that one of the `members` vouches for, and returns the name of that member.
fn learn(paths: &Paths, members: &[Member], node: &str, failure: &MemberError) -> Result<String, String> {
    let is_reinstalled = match failure {
        MemberError::Unreachable { trouble, .. } if trouble.cause == Cause::HostKeyChanged => true,
        MemberError::Unreachable { trouble, .. } if matches!(trouble.cause, Cause::HostKeyUnknown | Cause::Auth) => {
            false
        }
        // The login from there has failed.
        MemberError::Refused { .. } => false,
        _ => return Err("keys would not help".into()),
    };

    let request = Request::Vouch {
        asker: this_node(),
        node: node.into(),
    };
    for member in members.iter().filter(|member| member.name != node) {
        if let Ok(Reply::Keys(keys)) = member.ask(&request) {
            let has_changed = root_trust(paths)
                .admit(&host(node)?, &keys, is_reinstalled, &host(&member.name)?)
                .map_err(|error| format!("cannot install its keys: {error}"))?;
            return has_changed
                .then(|| member.name.clone())
                .ok_or_else(|| "this node has its keys already".into());
        }
    }
    Err("no other node has its keys; run 'csshsetup -r' with all nodes".into())
}

/// Removes the keys of each former node that one of the `members` has dropped, and notes the present nodes.
fn forget_removed(paths: &Paths, cluster: &ClusterConfig, members: &[Member]) -> io::Result<Vec<String>> {
    let known = known_nodes(paths);
    let mut lines = Vec::new();
    for node in known
        .iter()
        .filter(|node| cluster.node(node).is_none() && has_keys(paths, node))
    {
        let request = Request::HasDropped { node: node.clone() };
        let has_dropped = |member: &&Member| member.ask(&request) == Ok(Reply::HasDropped { has_dropped: true });
        if let Some(member) = members.iter().find(has_dropped)
            && root_trust(paths).dismiss(node, &host(&member.name).map_err(io::Error::other)?)?
        {
            lines.push(format!(
                "removed the ssh keys of the former node {node}, as node {} has",
                member.name
            ));
        }
    }

    note_nodes(paths, cluster)?;
    Ok(lines)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn node_is_tried_less_and_less_often_until_it_works() {
        let mut progress = Progress::default();
        let mut tries = Vec::new();
        for now in 0..40 {
            if progress.is_due("n2", now) {
                tries.push(now);
                progress.note("n2", false, now);
            }
        }
        assert_eq!(tries, [0, 5, 15, 35]);
        progress.note("n2", true, 75);
        assert!(!progress.is_due("n2", u64::MAX));
    }
}

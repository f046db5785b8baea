//! Collects a [`Survey`]: asks the nodes, Pacemaker and fence devices for their state. Nothing is changed.
//!
//! A node is "connected" if this command reaches its agent over ssh, and "silent" if it does not. A silent node may be powered off, but
//! it may also be running packages behind a broken network. Its fence device, such as a management board, can often tell which.

use std::collections::BTreeMap;

use super::change::Reconfiguration;
use super::error::ControlError;
use super::survey::{Presence, Running, Survey};
use crate::config_files::ConfigKind;
use crate::engine::{Engine, EngineError, EngineState, PackageFlags};
use crate::local_node::this_node;
use crate::model::Node;
use crate::node::protocol::{NodeInfo, Reply, Request};
use crate::node::{ClusterNodes, HaltedNodes, Member, MemberError, Power, connect, power_state, root_ssh};
use dsau_base::sys::{Paths, clock};

impl Running {
    /// Asks Pacemaker for its state and for the settings of the packages.
    pub fn of(engine: &Engine<'_>) -> Result<Running, EngineError> {
        Running::with_state(engine, engine.state()?)
    }

    /// As [`Running::of`], with a state that the caller has read already.
    pub fn with_state(engine: &Engine<'_>, state: EngineState) -> Result<Running, EngineError> {
        let settings = engine.flags().and_then(|flags| Ok((flags, engine.is_formed()?)));
        let (flags, is_formed) = match settings {
            Ok(settings) => settings,
            // If Corosync has ended, crm_mon still succeeds and lists no nodes, but other queries may fail.
            Err(_) if state.nodes.is_empty() => (PackageFlags::default(), false),
            Err(error) => return Err(error),
        };
        Ok(Running {
            state,
            flags,
            is_formed,
        })
    }
}

impl Survey {
    /// Asks Pacemaker and each connected node. Fails if one of these nodes does not answer.
    pub fn of(nodes: &ClusterNodes) -> Result<Survey, ControlError> {
        let found = nodes.running();
        let source = found.as_ref().map(|(member, _)| member.name.clone());
        let running = found.map(|(member, state)| Running::with_state(&Engine::new(member), state));
        Ok(Survey {
            running: running.transpose()?,
            nodes: probe(nodes).into_iter().collect::<Result<_, _>>()?,
            source,
            silent: BTreeMap::new(),
        })
    }

    /// Asks the fence devices of silent nodes. This is slow, so it is done only for the nodes that a decision depends on.
    pub(super) fn ask_about(&mut self, nodes: &[&Node], paths: &Paths) {
        for (name, presence) in presence(nodes, paths) {
            self.silent.insert(name.to_string(), presence);
        }
    }

    /// The connection on which Pacemaker has answered.
    pub fn member<'a>(&self, nodes: &'a ClusterNodes) -> Option<&'a Member> {
        nodes.member(self.source.as_ref()?)
    }
}

impl Reconfiguration {
    /// The silent nodes that may be running the cluster, although no connected node does. The nodes in `gone` are left out.
    ///
    /// Such a node makes the change unsafe: nothing has checked the change against the packages that run there. If the change removes
    /// the node, its packages would also run beside those of the cluster.
    pub(super) fn in_doubt(&self, survey: &Survey, gone: &[String], paths: &Paths) -> Vec<&Node> {
        // Once Pacemaker has elected its designated controller (DC), it knows the state of the other nodes itself.
        if survey.state().is_some_and(|state| state.dc.is_some()) {
            return Vec::new();
        }

        let halted = HaltedNodes::read(paths);
        let removed = self.removed();
        let silent = self
            .before
            .iter()
            .flat_map(|(_, before)| &before.cluster.nodes)
            .filter(|node| !gone.contains(&node.name) && survey.node(&node.name).is_none());

        // A node that was halted when this node last saw it is trusted to be down, unless its fence device reports it on.
        // That is not enough for a node that is being removed, because the others could then start without it.
        let is_in_doubt = |node: &&Node| {
            removed.contains(&node.name.as_str())
                || halted.was_running(&node.name)
                || power_state(paths, node) == Power::On
        };
        silent.filter(is_in_doubt).collect()
    }
}

/// What each connected node reports about itself, in the order of the nodes.
pub fn probe(nodes: &ClusterNodes) -> Vec<Result<NodeInfo, MemberError>> {
    let ask = |member: &Member| {
        let asked_at = clock::seconds();
        match member.ask(&Request::Probe)? {
            Reply::Node(mut info) => {
                // The node read its clock at some time between request and reply, which can be seconds apart on a busy machine. So only
                // the distance from that interval counts as skew.
                let behind = asked_at - info.clock;
                let ahead = info.clock - clock::seconds();
                info.skew = behind.max(ahead).max(0) as u64;
                Ok(*info)
            }
            _ => Err(MemberError::NoAgent {
                node: member.name.clone(),
                why: "it sent an unexpected reply".to_string(),
            }),
        }
    };
    nodes.for_each(ask)
}

/// Whether a node that the cluster file lists really belongs to the cluster of this node. It may have been reinstalled, or have been
/// removed while this node was down.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Standing {
    Member,
    /// The node is in no cluster. If Pacemaker runs there, it has the sample configuration of the distribution.
    Blank,
    /// The node is in another cluster, which may have the same name.
    Foreign,
}

impl Standing {
    /// Clusters are told apart by Corosync's authentication key.
    pub fn of(info: &NodeInfo, paths: &Paths) -> Standing {
        let our_key = ConfigKind::AuthKey.read(paths);
        let has_our_key = our_key.is_some() && info.auth_key == our_key;
        let has_other_key = our_key.is_some() && info.auth_key.is_some() && info.auth_key != our_key;
        match info.applied {
            // The node lacks the applied configuration, but its daemons still run with the key of this cluster.
            None if info.pacemaker && has_our_key => Standing::Member,
            None => Standing::Blank,
            Some(_) if has_other_key => Standing::Foreign,
            Some(_) => Standing::Member,
        }
    }
}

/// Finds out which of these nodes are certainly down. All are asked in parallel: first their fence devices, then the nodes themselves.
pub fn presence<'a>(nodes: &[&'a Node], paths: &Paths) -> BTreeMap<&'a str, Presence> {
    let ask = |node: &Node| match power_state(paths, node) {
        Power::Off => Presence::Down,
        _ if is_idle(node, paths) => Presence::Down,
        Power::Failed(why) => Presence::Unknown(Some(why)),
        Power::On | Power::Unknown => Presence::Unknown(None),
    };
    std::thread::scope(|scope| {
        let threads: Vec<_> = nodes.iter().map(|node| scope.spawn(|| ask(node))).collect();
        let answers = threads
            .into_iter()
            .map(|thread| thread.join().unwrap_or(Presence::Unknown(None)));
        nodes.iter().map(|node| node.name.as_str()).zip(answers).collect()
    })
}

/// Whether the node answers, runs no package, and cannot start one.
///
/// Of two nodes that start at the same time, each asks only after its own Pacemaker has started, so at most one finds the other idle.
fn is_idle(node: &Node, paths: &Paths) -> bool {
    probe_node(node, paths).is_some_and(|info| !may_start_packages(&info, paths) && info.packages.is_empty())
}

/// Whether the node runs Pacemaker with the configuration of a real cluster, be it this one or another.
pub(super) fn may_start_packages(info: &NodeInfo, paths: &Paths) -> bool {
    info.pacemaker && Standing::of(info, paths) != Standing::Blank
}

/// Whether the node runs Pacemaker or packages for another cluster. Such a node must not be fenced.
pub(super) fn runs_another_cluster(node: &Node, paths: &Paths) -> bool {
    probe_node(node, paths).is_some_and(|info| Standing::of(&info, paths) == Standing::Foreign && info.is_active())
}

/// Opens a new connection to one node and asks for its state. `None` if it does not answer.
pub(super) fn probe_node(node: &Node, paths: &Paths) -> Option<Box<NodeInfo>> {
    let (members, _) = connect([(node.name.as_str(), node.ips())], &this_node(), &root_ssh(), paths);
    match members.first()?.ask(&Request::Probe) {
        Ok(Reply::Node(info)) => Some(info),
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn key_decides_who_is_a_member() {
        let root = tempfile::tempdir().unwrap();
        let paths = Paths::under(root.path());
        let file = ConfigKind::AuthKey.path(&paths);
        std::fs::create_dir_all(file.parent().unwrap()).unwrap();
        std::fs::write(file, "own").unwrap();
        for (key, has_files, expected) in [
            ("own", true, Standing::Member),
            ("own", false, Standing::Member),
            ("other", true, Standing::Foreign),
            ("sample", false, Standing::Blank),
        ] {
            let info = NodeInfo {
                applied: has_files.then(String::new),
                auth_key: Some(key.into()),
                pacemaker: true,
                ..NodeInfo::default()
            };
            assert_eq!(Standing::of(&info, &paths), expected, "{key}");
        }
    }
}

//! A change of the configuration, and the checks that it must pass before it is applied.

use std::net::IpAddr;
use std::time::Duration;

use super::formation::{require_accounted, unrecorded};
use super::{ClusterNodes, ControlError, Presence, presence, running_on};
use crate::applied::Applied;
use crate::configuration::Configuration;
use crate::engine::{Engine, EngineState, Mode, NodeEvent, Simulation, Step};
use crate::files::heartbeat_links;
use crate::model::{ClusterConfig, Node, PackageConfig};
use crate::node::protocol::NodeInfo;
use crate::node::{HaltedNodes, Member, Power, power_state};
use crate::plan;
use dsau_base::sys::Paths;

const PATCH_TRIES: usize = 10;

/// A configuration and the one before.
pub struct Change {
    /// What was in force; none for a new cluster.
    pub before: Option<(Applied, Configuration)>,
    /// What shall be.
    pub after: (Applied, Configuration),
    /// The key with which members encrypt their messages.
    pub auth_key: Vec<u8>,
}

/// Whether the list of `size` nodes can be changed while `count` of them are silent. Half of the nodes have a quorum if there are two,
/// or with a quorum server.
pub fn may_miss_a_change(count: usize, size: usize) -> bool {
    count * 2 < size
}

/// Whether a list of `size` nodes is known to be current, if `count` of its nodes have no newer one.
pub(super) fn is_vouched_for(nodes: &ClusterNodes, count: usize, size: usize) -> bool {
    !may_miss_a_change(count, size) || nodes.running().is_some_and(|(_, state)| state.quorate)
}

impl Change {
    pub(super) fn names(configuration: &Configuration) -> Vec<&str> {
        configuration
            .cluster
            .nodes
            .iter()
            .map(|node| node.name.as_str())
            .collect()
    }

    /// Nodes that are new.
    pub fn added(&self) -> Vec<&str> {
        let before = self
            .before
            .as_ref()
            .map(|(_, before)| Change::names(before))
            .unwrap_or_default();
        let new = |name: &&str| !before.contains(name);
        Change::names(&self.after.1).into_iter().filter(new).collect()
    }

    /// Nodes that are in the cluster no more.
    pub fn removed(&self) -> Vec<&str> {
        let after = Change::names(&self.after.1);
        let before = self
            .before
            .as_ref()
            .map(|(_, before)| Change::names(before))
            .unwrap_or_default();
        before.into_iter().filter(|name| !after.contains(name)).collect()
    }

    /// Fails if a node runs a package that is deleted. Pacemaker does not know that until it has probed a node that has joined.
    fn refuse_unprobed(&self, nodes: &ClusterNodes, state: &EngineState) -> Result<(), ControlError> {
        let old = self.before.iter().flat_map(|(_, before)| &before.packages);
        let mut deleted = Vec::from_iter(old.map(|package| package.name.as_str()));
        deleted.retain(|name| self.after.1.package(name).is_none() && running_on(state, name).is_empty());
        if deleted.is_empty() {
            return Ok(());
        }
        let running = super::find_detached(nodes);
        match deleted.iter().find(|name| running.contains_key(**name)) {
            Some(name) => Err(ControlError::MustBeHalted {
                what: format!("package {name}"),
                halt: format!("cmhaltpkg {name}"),
            }),
            None => Ok(()),
        }
    }

    /// Checks that the cluster allows the change while it runs.
    pub fn check_running(&self, nodes: &ClusterNodes) -> Result<(), ControlError> {
        if let Some((_, before)) = &self.before {
            let after = &self.after.1;
            let whole = !self.removed().is_empty() || before.cluster.name != after.cluster.name;
            super::refuse_detached(nodes, |name| whole || before.package(name) != after.package(name))?;
        }
        let Some((member, state)) = nodes.running() else {
            return Ok(());
        };
        let engine = Engine::new(member);
        if state.quorate && unrecorded(&state).next().is_some() && !engine.is_formed()? {
            require_accounted(&engine, &state, &super::Absent::Awaited, &Paths::from_env())?;
        }
        self.refuse_detached(member)?;
        self.refuse_unprobed(nodes, &state)?;
        // The node would reload the package from its old file.
        let changed = self.after.1.packages.iter().filter(|package| {
            let before = self
                .before
                .as_ref()
                .and_then(|(_, before)| before.package(&package.name));
            before != Some(package)
        });
        let owners: Vec<String> = changed.flat_map(|package| running_on(&state, &package.name)).collect();
        nodes.require_online(&state, |node| owners.iter().any(|owner| owner == node))?;
        self.refuse(&state)
    }

    /// The cluster also knows of detached packages on nodes that do not answer.
    pub(super) fn refuse_detached(&self, member: &Member) -> Result<(), ControlError> {
        let (Some((_, before)), removed) = (&self.before, self.removed()) else {
            return Ok(());
        };
        for (package, mode) in Engine::new(member).flags()?.modes {
            let Mode::Detached(nodes) = mode else { continue };
            let is_changed = before.package(&package) != self.after.1.package(&package);
            if let Some(node) = nodes
                .into_iter()
                .find(|node| is_changed || removed.contains(&node.as_str()))
            {
                return Err(ControlError::Detached {
                    packages: package,
                    node,
                });
            }
        }
        Ok(())
    }

    /// Checks that no silent member can be running the cluster, while none of the connected nodes does. It would get a change
    /// that nothing has checked against its packages, or run them beside a cluster that has removed it. `down`: nodes that the
    /// administrator has declared off.
    pub fn check_halted(&self, nodes: &ClusterNodes, down: &[String], paths: &Paths) -> Result<(), ControlError> {
        let Some((_, before)) = &self.before else {
            return Ok(());
        };
        let (halted, removed) = (HaltedNodes::read(paths), self.removed());
        let is_silent =
            |node: &&Node| !down.contains(&node.name) && nodes.members.iter().all(|member| member.name != *node.name);
        let mut silent: Vec<&Node> = before.cluster.nodes.iter().filter(is_silent).collect();
        // Without a DC, Pacemaker knows nothing of the others yet.
        if silent.is_empty() || nodes.running().is_some_and(|(_, state)| state.dc.is_some()) {
            return Ok(());
        }
        // A removal lets the others start without the node, so there the memory of a halt is never enough.
        silent.retain(|node| {
            removed.contains(&node.name.as_str())
                || !halted.has(&node.name)
                || matches!(power_state(paths, node), Power::On)
        });
        let mut answers = presence(&silent, paths).into_iter();
        match answers.find(|(_, presence)| *presence != Presence::Down) {
            Some((node, _)) => Err(ControlError::MayBeRunning(node.to_string())),
            None => Ok(()),
        }
    }

    /// The silent members that would miss a change of the list of nodes, without those in `gone`. With their old files they could
    /// start a second cluster, or fence a removed node.
    pub fn outdated(&self, nodes: &ClusterNodes, gone: &[String]) -> Vec<&str> {
        let is_changed = !self.added().is_empty() || !self.removed().is_empty();
        let mut silent = Vec::from_iter(self.before.iter().flat_map(|(_, before)| Change::names(before)));
        silent.retain(|name| is_changed && nodes.members.iter().all(|one| one.name != *name));
        silent.retain(|name| !gone.iter().any(|one| one == name));
        silent
    }

    /// Allows such members only if they are too few for a quorum, or in `down`.
    pub fn check_outdated(&self, nodes: &ClusterNodes, down: &[String]) -> Result<(), ControlError> {
        let size = self.before.as_ref().map_or(0, |(_, before)| before.cluster.nodes.len());
        let silent = self.outdated(nodes, down);
        if silent.is_empty() || may_miss_a_change(silent.len(), size) {
            return Ok(());
        }
        Err(ControlError::MayFormCluster(silent.join(", ")))
    }

    /// Allows a change only if enough members vouch for the configuration that it is based on. Otherwise its higher generation could
    /// replace a list of nodes that these members have missed.
    pub fn check_witnesses(
        &self,
        nodes: &ClusterNodes,
        infos: &[NodeInfo],
        down: &[String],
    ) -> Result<(), ControlError> {
        let Some((_, before)) = &self.before else {
            return Ok(());
        };
        let is_configured = |info: &NodeInfo| info.applied.is_some() && info.auth_key.as_ref() == Some(&self.auth_key);
        let is_witness = |name: &&str| match nodes.members.iter().zip(infos).find(|(member, _)| member.name == *name) {
            Some((_, info)) => is_configured(info),
            None => down.iter().any(|one| one == name),
        };
        let listed = Change::names(before);
        if is_vouched_for(nodes, listed.iter().copied().filter(is_witness).count(), listed.len()) {
            return Ok(());
        }
        Err(ControlError::MayBeOutdated)
    }

    /// The packages that the change would halt and start. Empty if the cluster does not run.
    pub fn preview(&self, nodes: &ClusterNodes, paths: &Paths) -> Result<Vec<Step>, ControlError> {
        let Some((member, _)) = nodes.running().filter(|(_, state)| !state.package_names().is_empty()) else {
            return Ok(Vec::new());
        };
        let simulation = Simulation::new(&Engine::new(member).cib()?, paths)?;
        patch(&Engine::new(&simulation), self)?;
        let added: Vec<_> = self.added().into_iter().map(|node| (node, NodeEvent::Up)).collect();
        if !added.is_empty() {
            simulation.change_nodes(&added, true)?;
        }
        Ok(simulation.finish()?)
    }

    /// What the running cluster does not allow.
    pub(super) fn refuse(&self, state: &EngineState) -> Result<(), ControlError> {
        let Some((_, before)) = &self.before else {
            return Ok(());
        };
        if state.dc.is_some() && !state.quorate {
            return Err(ControlError::NoQuorum);
        }
        let after = &self.after.1;
        if before.cluster.name != after.cluster.name {
            let what = format!("the name of the cluster {}", before.cluster.name);
            return Err(ControlError::MustBeHalted {
                what,
                halt: "cmhaltcl".into(),
            });
        }
        if let Some(address) = changed_heartbeat(&before.cluster, &after.cluster) {
            return Err(ControlError::MustBeHalted {
                what: format!("the heartbeat address {address} of the cluster"),
                halt: "cmhaltcl".into(),
            });
        }
        for node in self.removed() {
            if state.node(node).is_some_and(|node| node.unclean) {
                return Err(ControlError::NotFenced(node.to_string()));
            }
            if state.node(node).is_some_and(|node| node.online) {
                let halt = format!("cmhaltnode {node}");
                return Err(ControlError::MustBeHalted {
                    what: format!("node {node}"),
                    halt,
                });
            }
        }
        for old in &before.packages {
            let new = after.packages.iter().find(|new| new.name == old.name);
            if new.is_none_or(|new| restarts(old, new, state)) && !running_on(state, &old.name).is_empty() {
                let halt = format!("cmhaltpkg {}", old.name);
                return Err(ControlError::MustBeHalted {
                    what: format!("package {}", old.name),
                    halt,
                });
            }
        }
        Ok(())
    }
}

/// An address that a node would no longer have on the same link. A running Corosync can add and remove links, but not renumber them.
fn changed_heartbeat(before: &ClusterConfig, after: &ClusterConfig) -> Option<IpAddr> {
    let (old_links, new_links) = (heartbeat_links(before).ok()?, heartbeat_links(after).ok()?);
    old_links.iter().zip(&new_links).find_map(|(old_link, new_link)| {
        before.nodes.iter().zip(old_link).find_map(|(node, old)| {
            let position = after.nodes.iter().position(|other| other.name == node.name)?;
            (new_link.get(position)? != old).then_some(*old)
        })
    })
}

/// Whether Pacemaker would restart a running package for this change, because its agent gets other parameters.
fn restarts(old: &PackageConfig, new: &PackageConfig, state: &EngineState) -> bool {
    let reloads = !state.unreloadable.contains(old.name.as_str());
    // The agent of a modular package reloads its timeouts and subnets.
    if old.is_modular() && new.is_modular() && reloads {
        return old.kind != new.kind || old.log != new.log;
    }
    if !reloads && old.services != new.services {
        return true;
    }
    old.run_script != new.run_script
        || old.halt_script != new.halt_script
        || old.run_timeout != new.run_timeout
        || old.halt_timeout != new.halt_timeout
        || old.log != new.log
        || old.subnets != new.subnets
        || old.kind != new.kind
}

/// Changes the running configuration of Pacemaker.
pub(super) fn patch(engine: &Engine<'_>, change: &Change) -> Result<(), ControlError> {
    let (applied, configuration) = &change.after;
    let mut tries = 0;
    loop {
        let running = engine.cib_to_patch()?;
        let patch = plan::difference(&running, &configuration.cluster, &configuration.packages, applied);
        let patch = patch.map_err(ControlError::Cib)?;
        tries += 1;
        match engine.patch(&patch) {
            // A cluster that has just formed changes its configuration several times a second.
            Err(error) if error.is_outdated_patch() && tries < PATCH_TRIES => {
                std::thread::sleep(Duration::from_millis(100) * tries as u32);
            }
            done => return Ok(done?),
        }
    }
}

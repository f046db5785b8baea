//! A change of the configuration, and what it concerns.

use std::time::Duration;

use super::{ClusterNodes, ControlError, Survey};
use crate::applied::Applied;
use crate::configuration::Configuration;
use crate::engine::{Engine, NodeEvent, Simulation, Step};
use crate::model::Node;
use crate::node::{HaltedNodes, Power, power_state};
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
pub(super) fn is_vouched_for(survey: &Survey, count: usize, size: usize) -> bool {
    !may_miss_a_change(count, size) || survey.is_quorate()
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

    /// The silent members that may be running the cluster while none of the connected nodes does, without those in `gone`. They
    /// would get a change that nothing has checked against their packages, or run them beside a cluster that has removed them.
    pub(super) fn in_doubt(&self, survey: &Survey, gone: &[String], paths: &Paths) -> Vec<&Node> {
        // Without a DC, Pacemaker knows nothing of the others yet.
        if survey.state().is_some_and(|state| state.dc.is_some()) {
            return Vec::new();
        }
        let (halted, removed) = (HaltedNodes::read(paths), self.removed());
        let listed = self.before.iter().flat_map(|(_, before)| &before.cluster.nodes);
        let silent = listed.filter(|node| !gone.contains(&node.name) && survey.node(&node.name).is_none());
        // A removal lets the others start without the node, so there the memory of a halt is never enough.
        let is_in_doubt = |node: &&Node| {
            removed.contains(&node.name.as_str())
                || halted.was_running(&node.name)
                || power_state(paths, node) == Power::On
        };
        silent.filter(is_in_doubt).collect()
    }

    /// The silent members that would miss a change of the list of nodes, without those in `gone`. With their old files they could
    /// start a second cluster, or fence a removed node.
    pub fn outdated(&self, survey: &Survey, gone: &[String]) -> Vec<&str> {
        let is_changed = !self.added().is_empty() || !self.removed().is_empty();
        let mut silent = Vec::from_iter(self.before.iter().flat_map(|(_, before)| Change::names(before)));
        silent.retain(|name| is_changed && survey.node(name).is_none());
        silent.retain(|name| !gone.iter().any(|one| one == name));
        silent
    }

    /// The packages that the change would halt and start. Empty if the cluster does not run.
    pub fn preview(&self, nodes: &ClusterNodes, survey: &Survey, paths: &Paths) -> Result<Vec<Step>, ControlError> {
        let has_packages = survey.state().is_some_and(|state| !state.package_names().is_empty());
        let Some(member) = survey.member(nodes).filter(|_| has_packages) else {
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

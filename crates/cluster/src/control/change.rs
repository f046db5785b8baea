//! A change of the configuration, and the nodes that it adds, removes or cannot reach. A "silent" node does not answer over ssh.

use super::Survey;
use crate::applied::Applied;
use crate::configuration::Configuration;

/// A new configuration and the one before it, each as the texts of its files and in parsed form.
pub struct Reconfiguration {
    /// What was in force; none for a new cluster.
    pub before: Option<(Applied, Configuration)>,
    /// What is to be put in force.
    pub after: (Applied, Configuration),
    /// The key with which members encrypt their messages.
    pub auth_key: Vec<u8>,
}

/// Whether a cluster of `size` nodes can change its list of nodes while `count` of them are silent. That is allowed only for fewer than
/// half, because exactly half could have a quorum of their own: in a cluster of two, or with a quorum server.
pub fn may_miss_a_change(count: usize, size: usize) -> bool {
    count * 2 < size
}

/// Whether a list of `size` nodes is known to be current. `count` of these nodes are known to have no newer list.
/// Fewer than half of the nodes can miss a change, so the list is current if `count` is at least half, or if the cluster has quorum.
pub(super) fn is_vouched_for(survey: &Survey, count: usize, size: usize) -> bool {
    !may_miss_a_change(count, size) || survey.is_quorate()
}

impl Reconfiguration {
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
            .map_or_default(|(_, before)| Reconfiguration::names(before));
        let new = |name: &&str| !before.contains(name);
        Reconfiguration::names(&self.after.1).into_iter().filter(new).collect()
    }

    /// Nodes that are in the cluster no more.
    pub fn removed(&self) -> Vec<&str> {
        let after = Reconfiguration::names(&self.after.1);
        self.before
            .as_ref()
            .map_or_default(|(_, before)| Reconfiguration::names(before))
            .into_iter()
            .filter(|name| !after.contains(name))
            .collect()
    }

    /// The silent members that would miss a change of the list of nodes, except those named in `gone`. With their old files they could
    /// start a second cluster, or fence a removed node.
    pub fn outdated(&self, survey: &Survey, gone: &[String]) -> Vec<&str> {
        let is_changed = !self.added().is_empty() || !self.removed().is_empty();
        if !is_changed {
            return Vec::new();
        }
        let mut silent: Vec<_> = self
            .before
            .iter()
            .flat_map(|(_, before)| Reconfiguration::names(before))
            .collect();
        silent.retain(|name| survey.node(name).is_none());
        silent.retain(|name| !gone.iter().any(|other| other == name));
        silent
    }
}

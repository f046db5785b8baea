//! Why a node has joined or left the cluster, and when its readiness has changed.
//!
//! Only the DC, Pacemaker's designated controller, records these events. A node is unclean while Pacemaker does not know that it is off.

use super::cause::Facts;
use super::claim::Claim;
use super::event::{Cause, Program};
use super::{Event, EventKind};
use crate::engine::{EngineNode, running_on};
use crate::model::PackageType;
use crate::readiness::Readiness;

/// Whether Pacemaker has lost a member: the node should be up, but is offline and was not being halted. `unclean` would not tell, because
/// it is also set for a node that Pacemaker has not seen since the cluster formed.
fn is_lost(node: &EngineNode) -> bool {
    !node.online && node.expected_up && !node.standby
}

impl Facts<'_> {
    pub(super) fn has_failed(&self, name: &str) -> bool {
        let failed = |node: &EngineNode| is_lost(node) || (!node.online && self.state.was_fenced(name));
        self.state.node(name).is_some_and(failed)
    }

    fn latest_of_node(&self, name: &str) -> Option<&Event> {
        self.events
            .iter()
            .rfind(|event| event.package.is_none() && event.node() == Some(name))
    }

    /// How a node has gone since a package started on it, if the package did not halt.
    pub(super) fn departure(&self, name: &str, start: &Event) -> Option<Cause> {
        let failed = |event: &Event| {
            event.kind == EventKind::NodeFailed && event.node() == Some(name) && event.order > start.order
        };
        let offline = self.state.node(name).is_some_and(|node| !node.online);
        if self.has_failed(name) || self.events.iter().any(failed) {
            Some(Cause::automatic(format!("node {name} failed")))
        } else if offline && self.state.was_confirmed_off(name) {
            Some(Cause::automatic(format!("node {name} confirmed as off")))
        } else {
            None
        }
    }

    /// The command that has made a node join (if `starts`) or leave (otherwise). The candidate is the latest command on the node since
    /// the node's last event; it counts only if it acts in that direction. Failed commands are skipped, because a command that has made
    /// the node join or leave succeeds.
    fn node_command(&self, name: &str, starts: bool) -> Option<Cause> {
        // A new DC may record a halt only after the command for the next start has begun. So if a command has caused the node's last
        // event, the search for a start does not stop at that event.
        let late_halt = |last: &&Event| starts && last.program().is_some();
        let last = self.latest_of_node(name).filter(|last| !late_halt(last));
        let since = last.map_or(0, |last| last.order);
        // The search for a halt skips a start that is still under way.
        let still_starting = |command: &Event| {
            let runs = |claim: &Claim| claim.command == *command && claim.outstanding.is_none();
            !starts && command.program() == Some(Program::RunNodes) && self.claims.iter().any(runs)
        };
        let failed = |command: &Event| self.events.iter().any(|event| event.is_failure_of(command));
        let command = self.events.iter().rfind(|event| {
            event.kind == EventKind::Command
                && event.order > since
                && event.program().is_some_and(|program| !program.is_about_packages())
                && event.names(name)
                && !failed(event)
                && !still_starting(event)
        })?;
        let is_start = command.program() == Some(Program::RunNodes);
        (is_start == starts).then(|| Cause::of(command))
    }

    /// The event for a node whose state differs from its latest event.
    fn node_change(&self, node: &EngineNode) -> Option<Event> {
        let name = node.name.as_str();
        let was_up = self
            .latest_of_node(name)
            .is_some_and(|last| last.kind == EventKind::NodeJoined);
        let left = |kind, cause| Some(Event::new(kind, None, Some(name), None, cause));
        if node.online && !node.unclean && !was_up {
            let cause = self.node_command(name, true).unwrap_or_else(Cause::unknown);
            Some(Event::new(EventKind::NodeJoined, None, None, Some(name), cause))
        } else if node.online || !was_up {
            None
        } else if !node.unclean && self.state.was_fenced(name) {
            left(EventKind::NodeFailed, Cause::automatic("not responding; fenced"))
        } else if is_lost(node) {
            left(EventKind::NodeFailed, Cause::automatic("not responding"))
        } else if let Some(command) = self.node_command(name, false) {
            left(EventKind::NodeHalted, command)
        } else if self.state.was_confirmed_off(name) {
            left(EventKind::NodeHalted, Cause::automatic("confirmed as off"))
        } else if node.unclean {
            // Nothing is known about it yet.
            None
        } else {
            left(EventKind::NodeHalted, Cause::unknown())
        }
    }

    /// The nodes whose state differs from their latest event, and the packages that were lost with them.
    pub fn node_changes(&self) -> Vec<Event> {
        let mut changes = Vec::new();
        for node in &self.state.nodes {
            let name = node.name.as_str();
            changes.extend(self.node_change(node));
            // Packages are lost only with a node that is known to be down, and that has not given them up by going into standby.
            if node.online || node.unclean || node.standby {
                continue;
            }
            for package in &self.configuration.packages {
                let moved = package.kind == PackageType::Failover && !running_on(self.state, &package.name).is_empty();
                // A package that was told to halt is not lost: its node may only have failed before it could publish the halt.
                let is_halted = self.state.instances(&package.name).any(|one| one.is_halted());
                // The history still has the package as up on this node, so it went down with the node.
                if !moved
                    && !is_halted
                    && let Some(last) = self.latest(package, name)
                    && last.is_up()
                    && last.node() == Some(name)
                    && let Some(cause) = self.departure(name, last)
                {
                    changes.push(Event::new(
                        EventKind::Lost,
                        Some(&package.name),
                        Some(name),
                        None,
                        cause,
                    ));
                }
            }
        }
        changes
    }
}

/// An event for each running node that has become unready or ready. There are none while a node's check is pending and not overdue.
pub(super) fn readiness_changes(readiness: &Readiness<'_>, events: &[Event]) -> Vec<Event> {
    if readiness
        .unchecked()
        .iter()
        .any(|node| readiness.reports.get(*node).is_some_and(|report| !report.is_overdue))
    {
        return Vec::new();
    }

    let troubles = readiness.troubles();
    let change = |node: &EngineNode| {
        let name = Some(node.name.as_str());
        let is_about =
            |event: &&Event| matches!(event.kind, EventKind::NotReady | EventKind::Ready) && event.node() == name;
        let was_ready = events
            .iter()
            .rfind(is_about)
            .is_none_or(|last| last.kind == EventKind::Ready);
        let (kind, cause) = match troubles.iter().find(|trouble| trouble.node.as_deref() == name) {
            Some(trouble) if was_ready => (EventKind::NotReady, trouble.what.as_str()),
            None if !was_ready && readiness.reports.contains_key(&node.name) => (EventKind::Ready, "all checks passed"),
            _ => return None,
        };
        Some(Event::new(kind, None, None, name, Cause::automatic(cause)))
    };
    readiness
        .state
        .nodes
        .iter()
        .filter(|node| node.online)
        .filter_map(change)
        .collect()
}

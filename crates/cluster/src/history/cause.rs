//! Why a package has started or halted. Pacemaker does not pass on its reasons, so they are derived from the state of the cluster
//! and from the events before.

use super::{Event, EventKind};
use crate::configuration::Configuration;
use crate::control::{ClusterView, running_on};
use crate::engine::EngineState;
use crate::model::{FailbackPolicy, PackageConfig, PackageType};

/// For how many milliseconds a command explains changes of packages that it does not name.
const RECENT: u64 = 10 * 60 * 1000;
/// A start within this many milliseconds of a halt completes a move, whatever other commands ran in between.
const IMMEDIATE: u64 = 15 * 1000;
/// Commands whose targets are packages.
const PACKAGE_COMMANDS: &[&str] = &["cmrunpkg", "cmhaltpkg", "cmmodpkg"];
/// Commands after which packages may start or move.
const STARTING_COMMANDS: &[&str] = &["cmruncl", "cmrunnode", "cmapplyconf", "cmmodpkg", "cmrunpkg"];

/// What is known when something happens.
pub(super) struct Facts<'a> {
    pub configuration: &'a Configuration,
    pub state: &'a EngineState,
    /// Oldest first.
    pub events: &'a [Event],
    /// Milliseconds since 1970.
    pub now: u64,
}

/// The text, and the user if it is a command.
type Cause = (String, Option<String>);

fn automatic(text: impl Into<String>) -> Cause {
    (text.into(), None)
}

fn cause_of(event: &Event) -> Cause {
    (event.cause.clone(), event.user.clone())
}

fn event(kind: EventKind, package: Option<&str>, from: Option<&str>, to: Option<&str>, (cause, user): Cause) -> Event {
    Event {
        kind,
        package: package.map(String::from),
        from: from.map(String::from),
        to: to.map(String::from),
        cause,
        user,
        ..Event::default()
    }
}

fn is_up(event: &Event) -> bool {
    matches!(event.kind, EventKind::Started | EventKind::Moved)
}

impl Facts<'_> {
    /// The latest event of a package; of a multi-node package, of its instance on this node.
    fn latest(&self, package: &PackageConfig, node: &str) -> Option<&Event> {
        let here = |event: &Event| event.to.as_deref().or(event.from.as_deref()) == Some(node);
        self.events.iter().rfind(|event| {
            event.package.as_deref() == Some(&package.name) && (package.kind == PackageType::Failover || here(event))
        })
    }

    /// The latest of these commands after an event. With `target`, one that names it; otherwise a recent one.
    fn command(&self, programs: &[&str], target: Option<&str>, after: Option<&Event>) -> Option<&Event> {
        self.events.iter().rfind(|event| {
            let program = event.program().unwrap_or_default();
            let applies = match target {
                Some(target) => event.targets.iter().any(|name| name == target),
                None => self.now.saturating_sub(event.time) < RECENT,
            };
            event.kind == EventKind::Command
                && programs.contains(&program)
                && applies
                && after.is_none_or(|after| event.order > after.order)
        })
    }

    fn has_failed(&self, node: &str) -> bool {
        let lost = |node: &crate::engine::EngineNode| !node.online && (node.unclean || node.expected_up);
        let online = self.state.node(node).is_some_and(|node| node.online);
        self.state.node(node).is_some_and(lost) || (!online && self.state.was_fenced(node))
    }

    /// The event for the start of a package on a node. None if a halt has cancelled it.
    pub fn start(&self, name: &str, node: &str, failure: Option<&str>) -> Option<Event> {
        let package = self.configuration.package(name)?;
        if let Some(why) = failure {
            let failed = event(EventKind::StartFailed, Some(name), None, Some(node), automatic(why));
            return (!self.state.is_stopping(name, node)).then_some(failed);
        }
        let last = self.latest(package, node);
        let by_name = |program| self.command(&[program], Some(name), last);
        let named = by_name("cmrunpkg").or(by_name("cmmodpkg"));
        let general = self.command(STARTING_COMMANDS, None, last);
        let started = |from: Option<&str>, cause| event(EventKind::Started, Some(name), from, Some(node), cause);
        let moved = |from: &str, cause, follows| Event {
            kind: if from == node {
                EventKind::Started
            } else {
                EventKind::Moved
            },
            follows,
            ..started(Some(from), cause)
        };
        let by_command = || named.or(general).map_or(automatic("automatic start"), cause_of);
        let Some(last) = last else {
            return Some(started(None, by_command()));
        };
        let previous = last.to.as_deref().or(last.from.as_deref()).unwrap_or_default();
        let restarted = self.command(&["cmruncl"], None, Some(last)).is_some();
        Some(match last.kind {
            // No halt was recorded: the node has failed, or it has an older version.
            _ if is_up(last) && !restarted && previous != node => {
                let cause = match self.state.failure_reason(name, previous) {
                    _ if self.has_failed(previous) || self.state.was_fenced(previous) => {
                        automatic(format!("node {previous} failed"))
                    }
                    Some(why) => automatic(why),
                    None => {
                        let halted = self.command(&["cmhaltnode"], Some(previous), Some(last));
                        let ran = self.command(&["cmrunpkg"], Some(name), Some(last));
                        ran.or(halted).or(general).map_or(automatic("unknown"), cause_of)
                    }
                };
                moved(previous, cause, None)
            }
            _ if named.is_some() || restarted => started(last.from.as_deref(), by_command()),
            EventKind::StartFailed => moved(previous, automatic(format!("start failed on {previous}")), None),
            EventKind::Halted | EventKind::Lost
                if (general.is_none() || self.now.saturating_sub(last.time) < IMMEDIATE)
                    && !matches!(last.program(), Some("cmhaltpkg" | "cmhaltcl")) =>
            {
                let recent = self.now.saturating_sub(last.time) < RECENT;
                moved(previous, cause_of(last), recent.then_some(last.order))
            }
            _ => started(last.from.as_deref(), by_command()),
        })
    }

    /// The event for the halt of a package on a node. None if it only cleans up after a failed start.
    pub fn halt(&self, name: &str, node: &str, failure: Option<&str>) -> Option<Event> {
        let package = self.configuration.package(name)?;
        let last = self.latest(package, node);
        let (kind, cause) = match failure {
            Some(why) => (EventKind::HaltFailed, automatic(why)),
            None if self
                .state
                .failure(name, node)
                .is_some_and(|failure| failure.task == "start") =>
            {
                return None;
            }
            None if last.is_some_and(|last| last.kind == EventKind::StartFailed && last.origin == node) => return None,
            None => (EventKind::Halted, self.halt_cause(package, node, last)),
        };
        Some(event(kind, Some(name), Some(node), None, cause))
    }

    fn halt_cause(&self, package: &PackageConfig, node: &str, last: Option<&Event>) -> Cause {
        let (state, name) = (self.state, package.name.as_str());
        let here = state.instances(name).find(|one| one.nodes.iter().any(|on| on == node));
        // A start is recorded with a delay, so a command that came right after it may precede it in the history.
        let halted = |event: &&Event| {
            event.kind == EventKind::Halted && event.package.as_deref() == Some(name) && event.origin == node
        };
        let previous_halt = self.events.iter().rfind(halted);
        let by = |programs: &[&str], target, otherwise: String| {
            let command = self.command(programs, target, previous_halt);
            command.map_or(automatic(otherwise), cause_of)
        };
        if last.is_some_and(|last| last.kind == EventKind::HaltFailed) {
            return by(PACKAGE_COMMANDS, Some(name), "halt retried".into());
        }
        if here.is_some_and(|instance| instance.failed) {
            return automatic(state.failure_reason(name, node).unwrap_or("package failed"));
        }
        if state.stops_everything {
            return by(&["cmhaltcl"], None, "cluster halted".into());
        }
        if !state.quorate && !state.nodes.is_empty() {
            return automatic("quorum lost");
        }
        if state.node(node).is_some_and(|node| node.standby || node.shutdown) {
            return by(&["cmhaltnode"], Some(node), format!("node {node} is in standby"));
        }
        let released = package.kind != PackageType::Failover
            && state
                .attribute(node, &crate::engine::attributes::disabled(name))
                .is_some();
        if released || here.is_some_and(|instance| instance.is_halted()) {
            return by(&["cmhaltpkg"], Some(name), "stopped in Pacemaker".into());
        }
        let view = ClusterView {
            cluster: &self.configuration.cluster,
            packages: &self.configuration.packages,
            state,
        };
        if let Some(why) = view.lost_resource(package, node) {
            return automatic(why);
        }
        let needs = || package.dependencies.iter().filter(|need| need.up);
        let broken = |other: &str| {
            let mut instances = state.instances(other);
            instances.any(|one| one.failed || one.nodes.iter().any(|on| self.has_failed(on)))
                || running_on(state, other).is_empty()
        };
        if let Some(need) = needs().find(|need| broken(&need.package)) {
            return automatic(format!("dependency {} failed", need.package));
        }
        let command = self.command(STARTING_COMMANDS, None, last);
        let primary = package.nodes_in(&self.configuration.cluster).first().copied();
        let returns = |primary: &&str| *primary != node && view.obstacle(package, primary).is_none();
        match primary
            .filter(returns)
            .filter(|_| package.failback_policy == FailbackPolicy::Automatic)
        {
            Some(primary) if command.is_none() => automatic(format!("failback to {primary}")),
            Some(_) => command.map_or_else(Cause::default, |by| {
                (format!("{} (failback)", by.cause), by.user.clone())
            }),
            None => match (needs().next(), command) {
                (_, Some(command)) if command.program() == Some("cmapplyconf") => cause_of(command),
                (Some(need), _) => automatic(format!("dependency {} moves", need.package)),
                (None, Some(command)) => cause_of(command),
                (None, None) => automatic("unknown"),
            },
        }
    }

    /// The nodes whose state differs from their latest event, and the packages that were lost with them.
    pub fn node_changes(&self) -> Vec<Event> {
        let mut changes = Vec::new();
        for node in &self.state.nodes {
            let name = node.name.as_str();
            let about = |event: &&Event| {
                event.package.is_none() && event.to.as_ref().or(event.from.as_ref()) == Some(&node.name)
            };
            let last = self.events.iter().rfind(about);
            let was_up = last.is_some_and(|last| last.kind == EventKind::NodeJoined);
            let by = |programs: &[&str], otherwise: &str| {
                let command = self.command(programs, Some(name), last);
                command.map_or(automatic(otherwise), cause_of)
            };
            if node.online && !node.unclean && !was_up {
                let cause = by(&["cmrunnode", "cmruncl"], "joined the cluster");
                changes.push(event(EventKind::NodeJoined, None, None, Some(name), cause));
            } else if was_up && self.has_failed(name) && !node.standby {
                let fenced = !node.unclean && self.state.was_fenced(name);
                let cause = if fenced {
                    "not responding; fenced"
                } else {
                    "not responding"
                };
                changes.push(event(EventKind::NodeFailed, None, Some(name), None, automatic(cause)));
            } else if was_up && !node.online {
                let cause = by(&["cmhaltnode"], "left the cluster");
                changes.push(event(EventKind::NodeHalted, None, Some(name), None, cause));
            }
            if !self.has_failed(name) || node.unclean || node.standby {
                continue;
            }
            for package in &self.configuration.packages {
                let ran_here = |last: &Event| is_up(last) && last.to.as_deref() == Some(name);
                let moved = package.kind == PackageType::Failover && !running_on(self.state, &package.name).is_empty();
                if self.latest(package, name).is_some_and(ran_here) && !moved {
                    let cause = automatic(format!("node {name} failed"));
                    changes.push(event(EventKind::Lost, Some(&package.name), Some(name), None, cause));
                }
            }
        }
        changes
    }
}

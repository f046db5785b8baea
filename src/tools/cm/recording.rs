//! Records in the history of the cluster when a command begins and how it ends, so that later events can name it as their cause.
//!
//! [`record`] is called before a command changes anything, and [`conclude`] when it has ended.

use std::sync::{Mutex, PoisonError};

use super::{Args, Site, Tool, command_line, login_name};
use dsau_cluster::history::Command;
use dsau_cluster::local_node::this_node;
use dsau_cluster::node::protocol::{Reply, Request};
use dsau_cluster::node::{ClusterNodes, Member};

/// Set by the start script cmcluster to what the system is doing.
const SYSTEM_EVENT: &str = "DSAU_SYSTEM_EVENT";

/// Whether the start script runs the command, and not an administrator.
pub(super) fn is_system_event() -> bool {
    std::env::var_os(SYSTEM_EVENT).is_some_and(|event| !event.is_empty())
}

/// How many of its latest events a halting node copies to the others. That is more than the halt itself produces.
const LATEST_EVENTS: usize = 500;

/// What a command does, as far as its record depends on that.
#[derive(Clone, Copy)]
pub(super) enum Effect {
    StartsNode,
    HaltsNode,
    HaltsCluster,
    Other,
}

/// A recorded command of this process.
struct Recording {
    /// The nodes that record the command. These are separate connections, because those of the command end before its result is known.
    nodes: ClusterNodes,
    /// During a halt: the online nodes, which are sent a copy of the events. Normally each node reads the events that the others publish
    /// in the cluster. But the published events of a node disappear when that node halts, perhaps before anybody has read them.
    witnesses: Vec<Member>,
}

impl Recording {
    fn tell(&self, command: Command) {
        // Errors are ignored: a command must not fail because of its history.
        drop(self.nodes.ask_all(&Request::Record { command }));
    }

    /// Copies the latest events to the witnesses. A witness that does not take them is not asked again.
    fn share(&mut self) {
        if self.witnesses.is_empty() {
            return;
        }

        let latest = |reply| match reply {
            Ok(Reply::History { mut events }) => events.split_off(events.len().saturating_sub(LATEST_EVENTS)),
            _ => Vec::new(),
        };
        let events = self
            .nodes
            .ask_all(&Request::History)
            .into_iter()
            .flat_map(latest)
            .collect();

        let witnesses = ClusterNodes {
            name: self.nodes.name.clone(),
            members: std::mem::take(&mut self.witnesses),
        };
        let command = Command::Copy { events };
        let replies = witnesses.ask_all(&Request::Record { command });
        self.witnesses = witnesses
            .members
            .into_iter()
            .zip(replies)
            .filter_map(|(member, reply)| reply.ok().map(|_| member))
            .collect();
    }
}

/// The nodes that are online, as seen by one of `nodes` on which the cluster runs.
fn online(nodes: &ClusterNodes) -> Vec<String> {
    let Some((_, state)) = nodes.running() else {
        return Vec::new();
    };
    state
        .nodes
        .into_iter()
        .filter(|node| node.online)
        .map(|node| node.name)
        .collect()
}

/// The commands that [`record`] has begun and [`conclude`] has not ended yet.
static RECORDINGS: Mutex<Vec<Recording>> = Mutex::new(Vec::new());

/// What the history shows in place of the command line if the system runs the command.
fn system_cause(effect: Effect, event: &str, node: &str) -> Option<String> {
    match (event, effect) {
        ("boot", Effect::StartsNode) | ("reboot" | "shutdown", Effect::HaltsNode) => Some(format!("{event} of {node}")),
        ("start", Effect::StartsNode) | ("stop", Effect::HaltsNode) => {
            Some(format!("{event} of cmcluster.service on {node}"))
        }
        _ => None,
    }
}

/// Adds the command to the history on these nodes, as a possible cause of events until [`conclude`]. `targets`: the packages or
/// nodes that it is about.
pub(super) fn record<'a>(
    tool: &Tool,
    args: &Args,
    effect: Effect,
    targets: &[impl ToString],
    members: impl IntoIterator<Item = &'a Member>,
) {
    let Ok(site) = Site::open(None) else { return };
    let names: Vec<&str> = members.into_iter().map(|member| member.name.as_str()).collect();
    let (nodes, _) = site.connect(&names);
    let here = this_node();
    let (line, user) = match system_cause(effect, &std::env::var(SYSTEM_EVENT).unwrap_or_default(), &here) {
        Some(cause) => (cause, Command::NO_USER.to_string()),
        None => (
            command_line(tool, args).trim_end().to_string(),
            format!("{}@{here}", login_name()),
        ),
    };

    let targets = targets.iter().map(ToString::to_string).collect();
    let halts = matches!(effect, Effect::HaltsNode | Effect::HaltsCluster);
    let witness_names = if halts { online(&nodes) } else { Vec::new() };
    let (witnesses, _) = site.connect(&witness_names.iter().map(String::as_str).collect::<Vec<_>>());
    let witnesses = witnesses.members;
    let mut recording = Recording { nodes, witnesses };
    recording.tell(Command::Begin { line, user, targets });
    recording.share();
    RECORDINGS
        .lock()
        .unwrap_or_else(PoisonError::into_inner)
        .push(recording);
}

/// Reports the end of the commands that this process has recorded.
pub fn conclude(succeeded: bool) {
    let recordings = std::mem::take(&mut *RECORDINGS.lock().unwrap_or_else(PoisonError::into_inner));
    for mut recording in recordings {
        recording.tell(Command::End { succeeded });
        recording.share();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn system_is_the_cause_only_of_its_own_commands() {
        let cause = |effect, event| system_cause(effect, event, "n1");
        assert_eq!(cause(Effect::HaltsNode, "reboot").unwrap(), "reboot of n1");
        assert_eq!(cause(Effect::StartsNode, "boot").unwrap(), "boot of n1");
        assert_eq!(cause(Effect::HaltsNode, "boot"), None);
        assert_eq!(cause(Effect::HaltsCluster, "shutdown"), None);
        assert_eq!(cause(Effect::StartsNode, ""), None);
    }
}

//! Telling the cluster's history when a command begins and how it ends.

use std::sync::{Mutex, PoisonError};

use super::{Args, Site, Tool, cmhaltcl, cmhaltnode, cmrunnode, command_line, login_name};
use dsau_cluster::control::ClusterNodes;
use dsau_cluster::history::{Command, Event};
use dsau_cluster::node::protocol::{Reply, Request};
use dsau_cluster::node::{Member, this_node};

/// Set by the start script cmcluster to what the system is doing.
const SYSTEM_EVENT: &str = "DSAU_SYSTEM_EVENT";
/// How many events of each node the others get after a halt of the cluster: more than that halt records.
const LATEST_EVENTS: usize = 500;

/// A recorded command of this process.
struct Recording {
    halts_cluster: bool,
    /// Connections of its own, because those of the command end before its result is known.
    nodes: ClusterNodes,
}

static RECORDINGS: Mutex<Vec<Recording>> = Mutex::new(Vec::new());

/// What the history shows in place of the command line if the system runs the command.
fn system_cause(tool: &Tool, event: &str, node: &str) -> Option<String> {
    let (starts, halts) = (tool.name == cmrunnode::TOOL.name, tool.name == cmhaltnode::TOOL.name);
    match (event, starts, halts) {
        ("boot", true, _) | ("reboot" | "shutdown", _, true) => Some(format!("{event} of {node}")),
        ("start", true, _) | ("stop", _, true) => Some(format!("{event} of cmcluster.service on {node}")),
        _ => None,
    }
}

/// Adds the command to the history on these nodes, as a possible cause of events until [`conclude`]. `targets`: the packages or
/// nodes that it is about.
pub(super) fn record<'a>(
    tool: &Tool,
    args: &Args,
    targets: &[impl ToString],
    members: impl IntoIterator<Item = &'a Member>,
) {
    let Ok(site) = Site::open(None) else { return };
    let names: Vec<&str> = members.into_iter().map(|member| member.name.as_str()).collect();
    let (nodes, _) = site.connect(&names);
    let here = this_node();
    let (line, user) = match system_cause(tool, &std::env::var(SYSTEM_EVENT).unwrap_or_default(), &here) {
        Some(cause) => (cause, Command::NO_USER.to_string()),
        None => (
            command_line(tool, args).trim_end().to_string(),
            format!("{}@{here}", login_name()),
        ),
    };
    let targets = targets.iter().map(ToString::to_string).collect();
    tell(&nodes, Command::Begin { line, user, targets });
    let halts_cluster = tool.name == cmhaltcl::TOOL.name;
    let mut recordings = RECORDINGS.lock().unwrap_or_else(PoisonError::into_inner);
    recordings.push(Recording { halts_cluster, nodes });
}

/// Reports the end of the commands that this process has recorded.
pub fn conclude(succeeded: bool) {
    let recordings = std::mem::take(&mut *RECORDINGS.lock().unwrap_or_else(PoisonError::into_inner));
    for Recording { halts_cluster, nodes } in recordings {
        tell(&nodes, Command::End { succeeded });
        if halts_cluster {
            let events = latest_events(&nodes);
            tell(&nodes, Command::Copy { events });
        }
    }
}

fn latest_events(nodes: &ClusterNodes) -> Vec<Event> {
    let latest = |reply| match reply {
        Ok(Reply::History { mut events }) => events.split_off(events.len().saturating_sub(LATEST_EVENTS)),
        _ => Vec::new(),
    };
    nodes.ask_all(&Request::History).into_iter().flat_map(latest).collect()
}

fn tell(nodes: &ClusterNodes, command: Command) {
    // Older versions refuse the request, and the history must not fail a command.
    drop(nodes.ask_all(&Request::Record { command }));
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn system_is_the_cause_only_of_its_own_commands() {
        let cause = |tool, event| system_cause(tool, event, "n1");
        assert_eq!(cause(&cmhaltnode::TOOL, "reboot").unwrap(), "reboot of n1");
        assert_eq!(cause(&cmrunnode::TOOL, "boot").unwrap(), "boot of n1");
        assert_eq!(cause(&cmhaltnode::TOOL, "boot"), None);
        assert_eq!(cause(&cmhaltcl::TOOL, "shutdown"), None);
        assert_eq!(cause(&cmrunnode::TOOL, ""), None);
    }
}

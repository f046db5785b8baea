//! Fencing by watchdogs alone, `FENCE_AGENT fence_watchdog`: sbd(8) resets a node that hangs or loses quorum, and the others
//! take over when that must have happened. Nothing confirms the reset, so the quorum and the timeouts must be right.

use std::ops::RangeInclusive;

use crate::model::{ClusterConfig, FenceDevice, Node, Pos};
use crate::plan::corosync::sync_timeout;

const AGENT: &str = "fence_watchdog";
/// The only parameter: the longest `SBD_WATCHDOG_TIMEOUT` of the nodes, in seconds.
const TIMEOUT: &str = "watchdog_timeout";
/// The seconds by which the watchdog timeout must exceed the wait for a quorum server. Without a server this is the shortest timeout, and
/// equals the default of sbd.
const MARGIN: u64 = 5;
const MAX_TIMEOUT: u64 = 3600;

/// A cluster file with which watchdog fencing would not be safe.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{problem}")]
pub struct WatchdogError {
    /// The node that it is about.
    pub node: String,
    /// The line.
    pub pos: Pos,
    problem: Misconfiguration,
}

#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
enum Misconfiguration {
    #[error("{AGENT} must be the only FENCE_AGENT of every node, without CLUSTER_LOCK_LUN")]
    Mixed,
    #[error(
        "{AGENT} needs a quorum server (QS_HOST) or a third node: if two nodes lose contact, both would keep running"
    )]
    TwoNodes,
    #[error("unknown parameter '{0}': {AGENT} takes only {TIMEOUT}")]
    Parameter(String),
    #[error("{TIMEOUT} must be a number of seconds from {0} to {MAX_TIMEOUT}")]
    Timeout(u64),
}

/// Whether a device stands for the node's own watchdog.
pub fn is_watchdog(device: &FenceDevice) -> bool {
    device.agent.rsplit('/').next() == Some(AGENT)
}

/// The seconds for which a node that is cut off may keep its quorum, waiting for the quorum server. Its watchdog timeout
/// begins only then.
pub(super) fn quorum_delay(cluster: &ClusterConfig) -> u64 {
    let server = cluster.quorum_server.as_ref();
    server.map_or(0, |server| sync_timeout(cluster, server).as_secs())
}

/// The values of `SBD_WATCHDOG_TIMEOUT` that are safe, in seconds; `None` if the cluster is not fenced by watchdogs.
///
/// # Errors
/// No value is safe.
pub fn watchdog_timeouts(cluster: &ClusterConfig) -> Result<Option<RangeInclusive<u64>>, WatchdogError> {
    if !cluster.nodes.iter().flat_map(|node| &node.fencing).any(is_watchdog) {
        return Ok(None);
    }

    // A shorter timeout could reset the surviving node as well, while it waits for the quorum server.
    let shortest = quorum_delay(cluster) + MARGIN;
    let mut longest = shortest;
    for node in &cluster.nodes {
        let device = match node.fencing.as_slice() {
            [device] if is_watchdog(device) && node.lock_lun.is_none() => device,
            _ => return Err(error(node, &node.name.pos, Misconfiguration::Mixed)),
        };
        if cluster.nodes.len() == 2 && cluster.quorum_server.is_none() {
            return Err(error(node, &device.agent.pos, Misconfiguration::TwoNodes));
        }

        for (name, value) in &device.parameters {
            if **name != TIMEOUT {
                return Err(error(node, &name.pos, Misconfiguration::Parameter(name.to_string())));
            }
            match value.parse() {
                Ok(seconds) if (shortest..=MAX_TIMEOUT).contains(&seconds) => longest = longest.max(seconds),
                _ => return Err(error(node, &name.pos, Misconfiguration::Timeout(shortest))),
            }
        }
    }
    Ok(Some(shortest..=longest))
}

fn error(node: &Node, pos: &Pos, problem: Misconfiguration) -> WatchdogError {
    WatchdogError {
        node: node.name.to_string(),
        pos: pos.clone(),
        problem,
    }
}

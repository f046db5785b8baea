//! Fetches the history of other nodes.

use super::protocol::{Reply, Request};
use super::{ClusterNodes, connect, root_ssh};
use crate::history::Recorder;

/// Copies the history of these nodes over ssh, as far as they answer.
pub fn fetch_history(recorder: &Recorder<'_>, nodes: &[&str]) {
    let cluster = &recorder.configuration.cluster;
    let targets = nodes
        .iter()
        .filter(|node| **node != recorder.node)
        .filter_map(|node| Some((*node, cluster.node(node)?.ips())));
    let (members, _) = connect(targets, recorder.node, &root_ssh(), recorder.paths);
    let name = cluster.name.to_string();
    for reply in (ClusterNodes { name, members }).ask_all(&Request::History) {
        if let Ok(Reply::History { events }) = reply {
            recorder.merge(events);
        }
    }
}

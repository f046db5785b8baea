//! The nodes that were halted when this node was last in the running cluster. A start does not wait for them if they are known to be down
//! now: somebody may be repairing them.
//!
//! Each node keeps its list in a file, and publishes it as a node attribute. When a cluster forms, the newest list counts.

use std::collections::BTreeSet;
use std::num::NonZeroU64;
use std::path::PathBuf;
use std::{fs, io};

use crate::engine::EngineState;
use crate::plan::attributes;
use dsau_base::sys::{Paths, clock, replace};

/// The names of the nodes that were halted at a certain time.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct HaltedNodes {
    /// That time, in seconds since 1970. `None`, which is written as 0, if this node has never been in a running cluster.
    as_of: Option<NonZeroU64>,
    nodes: BTreeSet<String>,
}

impl HaltedNodes {
    fn path(paths: &Paths) -> PathBuf {
        paths.at("/var/adm/cmcluster/halted-nodes")
    }

    /// `1766345678 n3 n4`
    fn parse(text: &str) -> HaltedNodes {
        let mut words = text.split_whitespace();
        let as_of = words.next().and_then(|word| word.parse().ok());
        HaltedNodes {
            as_of,
            nodes: words.map(String::from).collect(),
        }
    }

    /// Whether `node` was running when the list was made. False for all nodes if no list has ever been made.
    pub fn was_running(&self, node: &str) -> bool {
        self.as_of.is_some() && !self.nodes.contains(node)
    }

    /// Takes a node off the list.
    pub fn remove(&mut self, node: &str) {
        self.nodes.remove(node);
    }

    /// Removes the list when this node leaves its cluster.
    pub(super) fn forget(paths: &Paths) {
        // If the file cannot be removed, it affects only nodes with the same names.
        let _ = fs::remove_file(HaltedNodes::path(paths));
    }

    /// What this node knew last.
    pub fn read(paths: &Paths) -> HaltedNodes {
        HaltedNodes::parse(&fs::read_to_string(HaltedNodes::path(paths)).unwrap_or_default())
    }

    /// The list for the present state of a running cluster. With `whole_cluster_halts`, the nodes that are still running are listed too.
    pub fn now(state: &EngineState, whole_cluster_halts: bool) -> HaltedNodes {
        let halted = state.nodes.iter().filter(|node| {
            // A node that has only lost its connection is still expected to be up.
            let has_left = !node.online && !node.expected_up;
            // An unclean node has failed and is not fenced yet, so it may be running anything.
            !node.unclean && (whole_cluster_halts || has_left)
        });
        HaltedNodes {
            as_of: NonZeroU64::new(clock::seconds().max(1).unsigned_abs()),
            nodes: halted.map(|node| node.name.clone()).collect(),
        }
    }

    /// Saves the list.
    pub fn write(&self, paths: &Paths) -> io::Result<()> {
        let path = HaltedNodes::path(paths);
        if let Some(directory) = path.parent() {
            fs::create_dir_all(directory)?;
        }
        replace(&path, format!("{self}\n").as_bytes(), 0o644)
    }

    /// The nodes that are known to be halted: they are offline, and were not running according to the newest published list.
    /// `None` as long as an online node has not published its list.
    pub fn known(state: &EngineState) -> Option<BTreeSet<String>> {
        let published: Option<Vec<HaltedNodes>> = state
            .nodes
            .iter()
            .filter(|node| node.online)
            .map(|node| {
                state
                    .attribute(&node.name, attributes::HALTED_NODES)
                    .map(HaltedNodes::parse)
            })
            .collect();
        let latest = published?.into_iter().max_by_key(|list| list.as_of)?;

        let absent = state
            .nodes
            .iter()
            .filter(|node| !node.online)
            .map(|node| node.name.clone());
        Some(absent.filter(|name| !latest.was_running(name)).collect())
    }
}

impl std::fmt::Display for HaltedNodes {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "{}", self.as_of.map_or(0, NonZeroU64::get))?;
        self.nodes.iter().try_for_each(|node| write!(f, " {node}"))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::engine::EngineNode;

    fn state(online: &[&str], offline: &[&str], told: &[(&str, &str)]) -> EngineState {
        let node = |(name, online): (&&str, bool)| EngineNode {
            name: (*name).to_string(),
            online,
            ..EngineNode::default()
        };
        let nodes = online
            .iter()
            .zip(std::iter::repeat(true))
            .chain(offline.iter().zip(std::iter::repeat(false)));
        EngineState {
            nodes: nodes.map(node).collect(),
            attributes: told
                .iter()
                .map(|(node, text)| {
                    (
                        ((*node).to_string(), attributes::HALTED_NODES.to_string()),
                        (*text).to_string(),
                    )
                })
                .collect(),
            ..EngineState::default()
        }
    }

    #[test]
    fn node_that_was_there_last_knows_who_is_halted() {
        let known = |told: &[(&str, &str)]| {
            let known = HaltedNodes::known(&state(&["n1", "n2"], &["n3"], told));
            known.map(|nodes| nodes.into_iter().collect::<Vec<_>>().join(" "))
        };
        assert_eq!(known(&[("n1", "100 n3"), ("n2", "200")]).as_deref(), Some(""));
        assert_eq!(known(&[("n1", "300 n2 n3"), ("n2", "200")]).as_deref(), Some("n3"));
        assert_eq!(
            known(&[("n1", "0"), ("n2", "0")]).as_deref(),
            Some("n3"),
            "it has never run"
        );
        assert_eq!(known(&[("n1", "300 n3")]), None, "n2 has not told yet");
    }

    #[test]
    fn lost_node_is_not_halted() {
        let mut state = state(&["n1"], &["n2", "n3"], &[]);
        state.nodes[1].expected_up = true;
        assert!(HaltedNodes::now(&state, false).to_string().ends_with(" n3"));
        assert!(HaltedNodes::now(&state, true).to_string().ends_with(" n1 n2 n3"));
    }

    #[test]
    fn remembered_nodes_are_read_back() {
        let top = tempfile::tempdir().unwrap();
        let paths = Paths::under(top.path());
        assert_eq!(HaltedNodes::read(&paths), HaltedNodes::default());
        let halted = HaltedNodes::now(&state(&["n1"], &["n2", "n3"], &[]), false);
        halted.write(&paths).unwrap();
        assert_eq!(HaltedNodes::read(&paths), halted);
        assert!(halted.to_string().ends_with(" n2 n3"), "{halted}");
    }
}

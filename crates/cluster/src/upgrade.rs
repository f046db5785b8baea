//! The version of dsau on each node. A cluster is *mixed* while its nodes run different releases.
//!
//! A node that is off counts with the version that it was last seen with. Pacemaker forgets all when the cluster halts, so each node
//! keeps a table of these sightings in a file, and publishes it as a node attribute while it runs. The applied files have the table of
//! the command that made them, which is all that a new node knows. Of several sightings of a node, the latest counts.
//!
//! Other releases read the table, so its format never changes.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::{fmt, fs, io};

use crate::applied::{Applied, AppliedError, Sighting, Sightings};
use crate::config_files::ConfigKind;
use crate::engine::{Engine, EngineState, LocalRunner};
use crate::files::read_cluster;
use crate::local_node::this_node;
use crate::model::Node;
use crate::plan::attributes;
use dsau_base::sys::{Paths, clock, replace};
use dsau_base::version::{Release, VERSION};

/// The first release whose nodes publish their version.
const FIRST_PUBLISHED: &str = "0.9";

/// The latest sighting of each configured node.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Versions {
    here: String,
    nodes: Sightings,
}

/// The version on each node of a mixed cluster. It is empty if it is unknown.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Mixed(BTreeMap<String, String>);

impl Mixed {
    fn newest(&self) -> Release {
        self.0
            .values()
            .map(|version| Release::of(version))
            .max()
            .unwrap_or_default()
    }

    /// The nodes that lack the newest release.
    pub fn outdated(&self) -> Vec<&str> {
        let outdated = self
            .0
            .iter()
            .filter(|(_, version)| Release::of(version) < self.newest());
        outdated.map(|(node, _)| node.as_str()).collect()
    }

    pub fn hint(&self) -> String {
        let nodes = self.outdated().join(", ");
        format!(
            "upgrade {nodes} to dsau {}, or apply a cluster file that only removes nodes",
            self.newest()
        )
    }
}

impl fmt::Display for Mixed {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("an upgrade of dsau is under way")?;
        let mut separator = ':';
        for (node, version) in &self.0 {
            match version.as_str() {
                "" => write!(f, "{separator} {node} has a version before {FIRST_PUBLISHED}")?,
                version => write!(f, "{separator} {node} has {version}")?,
            }
            separator = ',';
        }
        Ok(())
    }
}

/// The configured nodes that are not known to run the release of this program; none on a machine that is in no cluster.
pub fn other_releases(paths: &Paths) -> Result<Vec<String>, AppliedError> {
    let Some(mut versions) = Versions::of_applied(paths)? else {
        return Ok(Vec::new());
    };
    // The file lags behind by some seconds, or for good on a full disk.
    if versions.others().next().is_some()
        && let Ok(state) = Engine::new(&LocalRunner).state()
    {
        versions.observe(&state);
    }
    Ok(versions.others().map(String::from).collect())
}

pub(crate) fn path(paths: &Paths) -> PathBuf {
    paths.at("/var/adm/cmcluster/versions")
}

/// A table that is missing or damaged has no sightings.
fn parse(text: &str) -> Sightings {
    serde_json::from_str(text).unwrap_or_default()
}

impl Versions {
    /// What this node knows of these nodes without asking anybody.
    pub fn load(paths: &Paths, applied: &Applied, nodes: &[Node]) -> Versions {
        let unseen = nodes.iter().map(|node| (node.name.to_string(), Sighting::default()));
        let mut versions = Versions {
            here: this_node(),
            nodes: unseen.collect(),
        };
        versions.merge(&applied.versions);
        versions.merge(&parse(&fs::read_to_string(path(paths)).unwrap_or_default()));
        versions
    }

    /// As [`Versions::load`], for the configuration that is in force on this node. None if there is none.
    pub(crate) fn of_applied(paths: &Paths) -> Result<Option<Versions>, AppliedError> {
        let path = ConfigKind::Applied.path(paths);
        let Some(applied) = Applied::read(&path)? else {
            return Ok(None);
        };
        let cluster =
            read_cluster("cluster", applied.cluster.as_bytes()).map_err(|problems| AppliedError::Damaged {
                path,
                why: problems.first().map_or_default(|problem| problem.message.clone()),
            })?;
        Ok(Some(Versions::load(paths, &applied, &cluster.config.nodes)))
    }

    fn merge(&mut self, sightings: &Sightings) {
        for (node, known) in &mut self.nodes {
            if let Some(sighting) = sightings.get(node).filter(|sighting| **sighting > *known) {
                known.clone_from(sighting);
            }
        }
    }

    /// Records the version that a node has now.
    pub fn note(&mut self, node: &str, version: &str) {
        if let Some(known) = self.nodes.get_mut(node).filter(|known| known.version != version) {
            // The clock of this node may be behind that of the last sighting.
            known.since = clock::seconds().max(known.since.saturating_add(1));
            known.version = version.to_string();
        }
    }

    /// Adds what the running nodes have published.
    pub fn observe(&mut self, state: &EngineState) {
        let online = state.nodes.iter().filter(|node| node.online);
        let published: Vec<_> = online
            .map(|node| (&node.name, state.attribute(&node.name, attributes::VERSIONS).map(parse)))
            .collect();
        for sightings in published.iter().filter_map(|(_, sightings)| sightings.as_ref()) {
            self.merge(sightings);
        }

        // The word of a running node about itself prevails over any sighting.
        for (node, sightings) in published {
            let has_published = |known: &Sighting| Release::of(&known.version) >= Release::of(FIRST_PUBLISHED);
            if let Some(own) = sightings.as_ref().and_then(|sightings| sightings.get(node)) {
                self.note(node, &own.version);
            } else if state.attribute(node, attributes::JOINED).is_some()
                && self.nodes.get(node).is_some_and(has_published)
            {
                // A node publishes its table before it sets `JOINED`, so this one has been downgraded.
                self.note(node, "");
            }
        }
        self.note(&self.here.clone(), VERSION);
    }

    /// The other nodes that are not known to run the release of this program.
    pub fn others(&self) -> impl Iterator<Item = &str> {
        self.nodes
            .iter()
            .filter(|(node, known)| **node != self.here && !Release::of(&known.version).is_ours())
            .map(|(node, _)| node.as_str())
    }

    /// None unless the cluster is mixed.
    pub fn mixed(&self) -> Option<Mixed> {
        self.others().next()?;
        let versions = self
            .nodes
            .iter()
            .map(|(node, known)| (node.clone(), known.version.clone()));
        let own = (self.here.clone(), VERSION.to_string());
        Some(Mixed(versions.chain([own]).collect()))
    }

    pub(crate) fn sightings(&self) -> &Sightings {
        &self.nodes
    }

    /// The table, as it is saved and published.
    pub(crate) fn encode(&self) -> String {
        serde_json::to_string(&self.nodes).unwrap_or_default()
    }

    /// Saves the table if it has changed.
    pub fn save(&self, paths: &Paths) -> io::Result<()> {
        let path = path(paths);
        let text = self.encode();
        if fs::read_to_string(&path).is_ok_and(|saved| saved == text) {
            return Ok(());
        }
        path.parent().map_or(Ok(()), fs::create_dir_all)?;
        replace(&path, text.as_bytes(), 0o644)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::engine::EngineNode;

    /// A cluster of this machine, n2 and n3, which was applied with these sightings.
    fn node_with(sightings: &[(&str, i64, &str)]) -> (tempfile::TempDir, Paths) {
        let root = tempfile::tempdir().unwrap();
        let paths = Paths::under(root.path());
        let mut applied = Applied {
            cluster: "CLUSTER_NAME c\n".into(),
            versions: table(sightings),
            ..Applied::default()
        };
        for (index, name) in [&this_node(), "n2", "n3"].into_iter().enumerate() {
            applied.cluster += &format!("NODE_NAME {name}\nNETWORK_INTERFACE eth0\nHEARTBEAT_IP 192.0.2.1{index}\n");
        }
        let path = ConfigKind::Applied.path(&paths);
        fs::create_dir_all(path.parent().unwrap()).unwrap();
        applied.write(&path).unwrap();
        (root, paths)
    }

    fn table(sightings: &[(&str, i64, &str)]) -> Sightings {
        let entry = |&(node, since, version): &(&str, i64, &str)| {
            let version = version.to_string();
            (node.to_string(), Sighting { since, version })
        };
        sightings.iter().map(entry).collect()
    }

    /// A round of the upkeep while n2 runs with this attribute. Returns the nodes of other releases according to the disk.
    fn after_round(paths: &Paths, attribute: &str, sightings: &[(&str, i64, &str)]) -> String {
        let value = serde_json::to_string(&table(sightings)).unwrap();
        let state = EngineState {
            nodes: vec![EngineNode {
                name: "n2".into(),
                online: true,
                ..EngineNode::default()
            }],
            attributes: [(("n2".into(), attribute.into()), value)].into(),
            ..EngineState::default()
        };
        let mut versions = Versions::of_applied(paths).unwrap().unwrap();
        versions.observe(&state);
        versions.save(paths).unwrap();
        Vec::from_iter(Versions::of_applied(paths).unwrap().unwrap().others()).join(" ")
    }

    #[test]
    fn new_nodes_are_known_before_they_join() {
        let (_root, paths) = node_with(&[("n2", 1, VERSION), ("n3", 1, VERSION)]);
        assert_eq!(other_releases(&paths).unwrap(), [""; 0]);
        assert_eq!(after_round(&paths, attributes::HALTED_NODES, &[]), "");
        assert_eq!(other_releases(&Paths::under(paths.at("/none"))).unwrap(), [""; 0]);
    }

    #[test]
    fn node_that_is_off_counts_as_it_was_last_seen() {
        let (_root, paths) = node_with(&[]);
        let published = |sightings| after_round(&paths, attributes::VERSIONS, sightings);
        assert_eq!(after_round(&paths, attributes::JOINED, &[]), "n2 n3");
        assert_eq!(published(&[("n2", 5, VERSION), ("n3", 5, "0.8.0")]), "n3");
        assert_eq!(published(&[("n2", 5, VERSION), ("n3", 7, VERSION)]), "");
        assert_eq!(
            published(&[("n2", 5, VERSION), ("n3", 5, "0.8.0")]),
            "",
            "that is an earlier sighting"
        );
    }

    #[test]
    fn running_node_knows_its_own_version_best() {
        let (_root, paths) = node_with(&[("n2", i64::MAX - 9, VERSION), ("n3", 1, VERSION)]);
        assert_eq!(after_round(&paths, attributes::JOINED, &[]), "n2");
        assert_eq!(after_round(&paths, attributes::VERSIONS, &[("n2", 1, VERSION)]), "");
        assert_eq!(after_round(&paths, attributes::VERSIONS, &[("n2", 1, "99.0.0")]), "n2");
    }

    #[test]
    fn nodes_behind_the_newest_release_are_outdated() {
        let nodes = [("n1", "0.9.0"), ("n2", "0.10.1"), ("n3", ""), ("n4", "0.10.0")];
        let mixed = Mixed(nodes.map(|(node, version)| (node.into(), version.into())).into());
        assert!(
            mixed
                .to_string()
                .ends_with(": n1 has 0.9.0, n2 has 0.10.1, n3 has a version before 0.9, n4 has 0.10.0")
        );
        assert!(mixed.hint().starts_with("upgrade n1, n3 to dsau 0.10,"));
    }
}

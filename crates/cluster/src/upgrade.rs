//! The version of dsau on each node. A cluster is *mixed* while its nodes run different releases.
//!
//! A node that is off counts with the version that it was last seen with. Pacemaker forgets all when the cluster halts, so each node
//! keeps a table of these sightings in a file, and publishes it as a node attribute while it runs. The applied files have the table of
//! the command that made them, which is all that a new node knows. Of several sightings of a node, the latest counts.
//!
//! Other releases read the table, so its format never changes.

use std::path::PathBuf;
use std::{fs, io};

use crate::applied::{Applied, AppliedError, Sighting, Sightings};
use crate::config_files::ConfigKind;
use crate::engine::{Engine, EngineState, LocalRunner};
use crate::files::read_cluster;
use crate::local_node::this_node;
use crate::model::ClusterConfig;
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
    Ok(versions.others().map(|(node, _)| node.to_string()).collect())
}

fn path(paths: &Paths) -> PathBuf {
    paths.at("/var/adm/cmcluster/versions")
}

/// A table that is missing or damaged has no sightings.
fn parse(text: &str) -> Sightings {
    serde_json::from_str(text).unwrap_or_default()
}

impl Versions {
    /// What this node knows of the nodes of `cluster` without asking anybody.
    pub fn load(paths: &Paths, applied: &Applied, cluster: &ClusterConfig) -> Versions {
        let unseen = cluster.nodes.iter().map(|node| (node.name.to_string(), Sighting::default()));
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
        let cluster = read_cluster("cluster", applied.cluster.as_bytes()).map_err(|problems| AppliedError::Damaged {
            path,
            why: problems.first().map_or_default(|problem| problem.message.clone()),
        })?;
        Ok(Some(Versions::load(paths, &applied, &cluster.config)))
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
            } else if state.attribute(node, attributes::JOINED).is_some() && self.nodes.get(node).is_some_and(has_published) {
                // A node publishes its table before it sets `JOINED`, so this one has been downgraded.
                self.note(node, "");
            }
        }
        self.note(&self.here.clone(), VERSION);
    }

    /// The other nodes that are not known to run the release of this program, each with its version. That is empty if it is unknown.
    pub fn others(&self) -> impl Iterator<Item = (&str, &str)> {
        self.nodes
            .iter()
            .filter(|(node, known)| **node != self.here && !Release::of(&known.version).is_ours())
            .map(|(node, known)| (node.as_str(), known.version.as_str()))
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

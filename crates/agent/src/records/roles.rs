//! What this host remembers about roles: which files came with them, and what they have left behind.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::path::Path;

use serde::{Deserialize, Serialize};

use super::leftovers::Leftover;
use dsau_transfer::state::Store;
use dsau_transfer::state::files::ROLES;

/// The records that a rollback leaves alone, because it removes neither packages nor data.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct RoleRecords {
    /// The digests of the files that packages and commands created in the first run of a role, by their escaped paths.
    pub generated: BTreeMap<String, String>,
    /// By role.
    pub left_behind: BTreeMap<String, BTreeSet<String>>,
    /// The lines of `left_behind` that are no longer listed.
    pub dismissed: BTreeSet<String>,
    /// The commands of `[[after_leaving]]`, by role. They are kept here, because a host that leaves a role loses its description.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub after_leaving: BTreeMap<String, Vec<KeptProbe>>,
}

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct KeptProbe {
    pub command: String,
    pub reason: Option<String>,
}

impl RoleRecords {
    pub fn read(state: &Path) -> RoleRecords {
        Store::load(&state.join(ROLES))
    }

    pub fn update(state: &Path, change: impl FnOnce(&mut RoleRecords)) -> io::Result<()> {
        let old = RoleRecords::read(state);
        let mut new = old.clone();
        change(&mut new);
        if new == old {
            return Ok(());
        }
        Store::open(state)?.put(ROLES, &new)
    }

    pub fn lines(&self) -> BTreeSet<String> {
        self.left_behind.values().flatten().cloned().collect()
    }

    /// `new` are the lines that this run has added.
    pub fn leftovers(&self, new: &BTreeSet<String>) -> Vec<Leftover> {
        self.lines()
            .difference(&self.dismissed)
            .map(|line| Leftover::other(format!("left behind: {line}"), new.contains(line)))
            .collect()
    }
}

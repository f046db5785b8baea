//! How far this host has got with removing what its revision no longer has.
//!
//! A *provider* is a copy rule, by its name in the ledger. A *leftover* is something that the agent cannot remove, and only reports.

use std::collections::BTreeSet;
use std::path::PathBuf;

use serde::{Deserialize, Serialize};

use crate::records::leftovers::{Leftover, Subject};
use dsau_transfer::state::files;

/// Leftovers that are listed. Further files stay in the ledger, and are listed when there is room.
const MAX_LEFTOVERS: usize = 1000;

/// A service, package or account that a rule for this host has named.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Named {
    pub subject: Subject,
    /// The files of a service.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub watch: Vec<PathBuf>,
}

#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct Progress {
    /// The ID of the revision to which the next two fields refer.
    revision: String,
    /// The copies, by their names in the ledger, that have nothing left to record or remove.
    settled: BTreeSet<String>,
    /// `actions/former` has removed or listed the files whose copies are gone.
    #[serde(rename = "is_swept")]
    pub is_searched: bool,
    /// The services, packages and accounts that rules have named, including those that are leftovers by now.
    #[serde(rename = "promised")]
    pub named_items: BTreeSet<Named>,
    /// The classes that have at some time been a group or a name of this host. Unlike a class such as `Monday`, such a class does not come
    /// back by itself once it has ceased to hold.
    #[serde(rename = "named")]
    pub host_classes: BTreeSet<String>,
    pub leftovers: Vec<Leftover>,
    /// The roles that have run on this host, and that it has not lost since.
    #[serde(skip_serializing_if = "BTreeSet::is_empty")]
    pub roles: BTreeSet<String>,
}

impl Progress {
    pub(super) const FILE: &str = files::PROGRESS;

    /// Begins anew if the run is served another revision than the recorded one. To be called before anything else.
    pub fn of(&mut self, revision: &str) -> &mut Progress {
        if self.revision != revision {
            self.revision = revision.into();
            self.is_searched = false;
            self.settled.clear();
        }
        self
    }

    /// A clone without `revision`, `settled` and `is_searched`. These fields only save work: a run that lacks them compares the ledger with
    /// its revision again.
    pub(super) fn without_revision(&self) -> Progress {
        let mut lasting = self.clone();
        // No revision has an empty ID, so this resets the three fields.
        lasting.of("");
        lasting
    }

    /// Whether the ledger is up to date for a provider. If so, and its copy changes no file, the run need not read the ledger.
    pub fn is_current(&self, provider: &str) -> bool {
        self.is_searched && self.settled.contains(provider)
    }

    pub fn set_settled(&mut self, provider: &str, is_settled: bool) {
        if is_settled {
            self.settled.insert(provider.into());
        } else {
            self.settled.remove(provider);
        }
    }

    /// Lists something as left behind, or updates the reason.
    pub fn leave(&mut self, subject: Subject, why: &str) {
        let mut new = Leftover::behind(subject, why);
        let has_room = self.leftovers.len() < MAX_LEFTOVERS;
        match self.leftovers.iter_mut().find(|old| old.subject == new.subject) {
            // Only an entry that this run has added has a `detail`.
            Some(old) if old.is_new => {
                old.text = new.text;
                old.detail = new.detail;
            }
            Some(old) => old.text = new.text,
            None if has_room => {
                new.is_new = true;
                self.leftovers.push(new);
            }
            None => {}
        }
    }
}

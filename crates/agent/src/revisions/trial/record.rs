//! The record of a generation: what it has done besides changing files, and what its runs have shown. An *objection* is a reason for
//! which the host refuses to confirm the generation. Promises and error messages are known here by their digests.
//!
//! A *generation* is one revision as one push gave it to this host. In the comments of [`Record`], "it" is that generation. *Drift* is a
//! difference that arose on the host, not from the revision.

use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;

use serde::{Deserialize, Serialize};

use crate::going_back::{Sequel, SideEffects, classes_of};

/// Why the last run of a generation does not allow a confirmation. It is stored as its message.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, thiserror::Error)]
#[serde(from = "String", into = "String")]
pub enum Objection {
    /// It stands until a run has ended.
    #[error("its run was interrupted")]
    Interrupted,
    /// It takes the place of `Interrupted` if the run has ended, but could not write its record.
    #[error("the result of its run could not be recorded")]
    Unwritten,
    /// The generation has no stored record, so only files have changed.
    #[error("the end of its run was not recorded")]
    Unrecorded,
    /// A failure that the run has reported.
    #[error("{0}")]
    Failure(String),
}

impl From<String> for Objection {
    fn from(stored: String) -> Objection {
        [Objection::Interrupted, Objection::Unwritten, Objection::Unrecorded]
            .into_iter()
            .find(|known| known.to_string() == stored)
            .unwrap_or(Objection::Failure(stored))
    }
}

impl From<Objection> for String {
    fn from(objection: Objection) -> String {
        objection.to_string()
    }
}

#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct Record {
    /// What it has done besides changing files.
    #[serde(flatten)]
    pub effects: SideEffects,
    /// A run has gone through the whole policy.
    pub is_applied: bool,
    /// Its journal is full, and records no further runs.
    pub is_closed: bool,
    /// It has changed something on this host besides the policy, and so was tested here.
    pub has_effect: bool,
    /// Digests of the promises that have succeeded. What they change from now on is drift.
    pub settled: BTreeSet<u64>,
    /// Digests of the commands that did not run in the first run of the generation, but that a changed golden file would have triggered.
    pub idle_steps: BTreeSet<u64>,
    /// `settled` and `idle_steps` of the earlier generations.
    pub inherited: BTreeSet<u64>,
    /// Digests of the promises that failed when they last ran.
    pub failing: BTreeSet<u64>,
    /// For those promises: digests of their error messages.
    pub errors: BTreeMap<u64, BTreeSet<u64>>,
    /// The digests in `failing` and `errors` at the end of the generation before; `None` if they are unknown.
    pub failed_before: Option<BTreeSet<u64>>,
    /// Why its last run does not allow a confirmation.
    pub objection: Option<Objection>,
    /// The policy files that the update phase of its first run covered.
    pub fetched: BTreeSet<PathBuf>,
    /// Set once its files are reverted.
    pub reverted: Option<Sequel>,
}

impl Record {
    pub fn is_interrupted(&self) -> bool {
        self.objection == Some(Objection::Interrupted)
    }

    /// Whether the record is not stored, but derived by [`Record::implied_successor`].
    pub fn is_implied(&self) -> bool {
        self.objection == Some(Objection::Unrecorded)
    }

    /// Whether the generation before is known not to have had this failure.
    pub fn is_new_failure(&self, digest: u64) -> bool {
        self.failed_before
            .as_ref()
            .is_some_and(|before| !before.contains(&digest))
    }

    /// Whether this record adds no more to the implied record `earlier` than that a run has ended without a failure. Such a record need
    /// not be synced: if it is lost, the next run counts as the first one, and a revert does the same.
    pub fn only_completes(&self, earlier: &Record, journaled: &BTreeSet<PathBuf>) -> bool {
        if !earlier.is_implied() {
            return false;
        }

        // Build the record that a plain, successful run would have made of `earlier`, and compare. Its classes can only be those that
        // follow from the journal.
        let implied = &earlier.effects.classes | &classes_of(journaled);
        let completed = Record {
            is_applied: true,
            objection: None,
            has_effect: self.has_effect,
            settled: self.settled.clone(),
            idle_steps: self.idle_steps.clone(),
            fetched: self.fetched.clone(),
            effects: SideEffects {
                classes: &self.effects.classes & &implied,
                ..earlier.effects.clone()
            },
            ..earlier.clone()
        };
        *self == completed
    }

    /// The record of the next generation as long as none is stored. `journaled` are the paths in the journal of that generation.
    pub fn implied_successor(&self, journaled: &BTreeSet<PathBuf>) -> Record {
        Record {
            objection: Some(Objection::Unrecorded),
            effects: SideEffects {
                classes: classes_of(journaled),
                ..SideEffects::default()
            },
            ..self.successor()
        }
    }

    /// The record with which the next generation begins.
    pub fn successor(&self) -> Record {
        /// The digests of older generations are taken over only up to this total.
        const MAX_INHERITED: usize = 50_000;
        let mut inherited = &self.settled | &self.idle_steps;
        let room = MAX_INHERITED.saturating_sub(inherited.len());
        inherited.extend(self.inherited.iter().take(room));

        let failures = self.failing.iter().chain(self.errors.values().flatten());
        Record {
            inherited,
            // A lock may keep a failing promise from running in the next generation, and it must still be known to fail then.
            failing: self.failing.clone(),
            errors: self.errors.clone(),
            failed_before: self.is_applied.then(|| failures.copied().collect()),
            ..Record::default()
        }
    }
}

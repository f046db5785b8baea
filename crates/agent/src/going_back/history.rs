//! What a plan is made from: the records of one journal.

use std::collections::BTreeSet;
use std::path::PathBuf;

use serde::{Deserialize, Serialize};

use super::commands::Repetition;
use super::loads::Loads;
use super::side_effects::SideEffects;
use crate::changes::undo::NetChange;
use crate::records::ledger::Ledger;
use crate::records::remnant::Remnant;

/// What one journal has recorded.
#[derive(Default)]
pub struct History<'a> {
    pub changes: Vec<NetChange>,
    pub effects: SideEffects,
    /// Triggered commands that are not saved in `effects`.
    pub commands: Vec<Repetition>,
    /// What the journal is known to lack.
    pub gaps: Vec<Remnant>,
    /// Names the other sources of a build.
    pub ledger: Option<&'a Ledger>,
    /// The end of its last command, in nanoseconds since the epoch.
    pub built_at: i128,
    /// Set if an interrupted attempt has restored its files. To revert them again would undo the work on the journal below.
    pub sequel: Option<Sequel>,
}

/// What follows from the files of one journal. The record of a revision stores it once they are restored, in case of a crash.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct Sequel {
    /// What is not undone.
    pub remains: Vec<Remnant>,
    #[serde(flatten)]
    pub loads: Loads,
    /// The changed paths that services watch, except those that are not UTF-8, which JSON cannot hold.
    pub watched: BTreeSet<PathBuf>,
    /// The classes whose files are restored. They trigger the commands to repeat.
    pub classes: BTreeSet<String>,
}

//! The record of *owed* commands: those that a changed file has triggered, and that have not succeeded.
//!
//! For example, the copy of `/etc/aliases` defines a class, which runs `newaliases`. In the next run the file is unchanged and the class is
//! gone. So a command that has failed or was cut off is recorded, and reported until it succeeds or is dismissed. It is not repeated,
//! because that may be unsafe. The exception is a command that the revert of a service has repeated already.

use std::collections::{BTreeMap, BTreeSet, HashSet};
use std::io;
use std::path::Path;

use bstr::BString;
use serde::{Deserialize, Serialize};

use crate::quiet_command::Failed;
use dsau_transfer::state::Store;
use dsau_transfer::state::files::OWED_COMMANDS;

/// The policy that has the rule, the command as it is written there, and the number of its expansion.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct CommandId {
    pub policy: String,
    pub written: String,
    pub expansion: usize,
}

/// A triggered command that has not succeeded.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Owed {
    pub command: String,
    /// Seconds since the epoch.
    pub at: i64,
    /// `None`: the agent was terminated before the command ended.
    pub failed: Option<Failed>,
    /// A service has reverted its files, and the command has failed when it was repeated with the restored files. The service then lacks
    /// what the command builds, so each run repeats the command.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_repeated: bool,
}

/// What the current run knows about triggered commands. It is not stored.
#[derive(Debug, Default)]
pub struct Triggers {
    /// The classes that changes of this run have defined.
    pub classes: HashSet<BString>,
    /// The classes of the golden files that this run has changed, and of their directories.
    pub of_files: HashSet<BString>,
    /// The classes of the directories above the golden files that this run has changed.
    pub of_directories: HashSet<BString>,
    /// Recorded by this run when their class was defined, and not started yet.
    pub announced: BTreeSet<CommandId>,
    /// Started by this run.
    pub started: BTreeSet<CommandId>,
    /// When the last command of this run has ended, in nanoseconds since the epoch.
    pub last_end: i128,
}

pub type OwedCommands = BTreeMap<CommandId, Owed>;

pub fn read(state: &Path) -> io::Result<OwedCommands> {
    let list: Option<Vec<(CommandId, Owed)>> = Store::peek(&state.join(OWED_COMMANDS))?;
    Ok(list.into_iter().flatten().collect())
}

pub fn update(state: &Path, change: impl FnOnce(&mut OwedCommands)) -> io::Result<()> {
    Store::open(state)?.update(OWED_COMMANDS, |list: &mut Vec<(CommandId, Owed)>| {
        let mut owed = list.drain(..).collect();
        change(&mut owed);
        list.extend(owed);
    })
}

/// Forgets all owed commands, and returns them.
pub fn dismiss_commands(state: &Path) -> io::Result<Vec<String>> {
    let mut commands = Vec::new();
    update(state, |owed| {
        commands.extend(std::mem::take(owed).into_values().map(|owed| owed.command))
    })?;
    Ok(commands)
}

/// See [`dsau_policy::changed_classes`].
pub(crate) fn changed_classes(path: &Path) -> impl Iterator<Item = BString> {
    dsau_policy::changed_classes(path.as_os_str().as_encoded_bytes())
}

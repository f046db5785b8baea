//! What a revision has done to a host besides changing files, as its record stores it. In the comments of [`SideEffects`], "it" is that
//! revision.

use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;
use std::time::Duration;

use bstr::BString;
use serde::{Deserialize, Serialize};

use super::commands::Repetition;
use crate::records::remnant::Remnants;
use crate::records::triggers::changed_classes;
use crate::services::{Neighbours, Spec};
use dsau_base::sys::process::{Argv, Command};
use dsau_transfer::state::key_of;

/// The limit of a repeated command that has none of its own.
const COMMAND_TIMEOUT: Duration = Duration::from_secs(120);

#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct SideEffects {
    /// The services that it watches, by their keys.
    pub services: BTreeMap<String, Service>,
    /// The other units that steps on these services have changed.
    pub neighbours: Neighbours,
    /// Commands that changed files triggered. They load the old files after a revert.
    pub commands: Vec<SavedCommand>,
    /// The command lines of those `commands` that the revert of a service has repeated since they last ran.
    #[serde(skip_serializing_if = "BTreeSet::is_empty")]
    pub repeated: BTreeSet<Vec<u8>>,
    /// The escaped classes that have triggered a command, also one that is not saved.
    #[serde(skip_serializing_if = "BTreeSet::is_empty")]
    pub triggers: BTreeSet<String>,
    /// The classes that its changes defined, escaped. The run after a revert has them too.
    pub classes: BTreeSet<String>,
    /// For some of these classes: the files whose changes defined them.
    pub sources: BTreeMap<String, BTreeSet<PathBuf>>,
    /// A change has triggered a `processes` rule.
    pub has_triggered_processes: bool,
    /// It has run a command whose effect only the commands of the earlier policy may take back, such as the checkout of a version.
    pub needs_earlier_commands: bool,
    /// What a revert does not take back.
    #[serde(flatten)]
    pub irreversible: Remnants,
    /// The files that it has installed with a secret, escaped. A revert keeps no copy of them.
    pub secrets: BTreeSet<String>,
}

/// What a generation has recorded about one service.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Service {
    pub spec: Spec,
    /// The class of its rule has held.
    pub applies: bool,
    /// [`Status::running`](crate::services::Status::running) and `enabled` before the generation acted on the service; `None` if the
    /// generation has not acted on it.
    pub before: Option<(bool, Option<bool>)>,
    /// `before` is the state of its socket, which started the service on demand.
    #[serde(default)]
    pub was_on_demand: bool,
    /// The effects of its steps are in [`SideEffects::neighbours`]. False in the records of version 0.3.0 and of killed runs.
    #[serde(default)]
    pub has_neighbours: bool,
    /// The service had rejected a change before the generation began. So its files differed from what the ledger says that copies have
    /// installed, and that difference is no drift.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub had_rejection: bool,
}

/// A command of `shellcommands:`, with all that a revert needs to run it again without the policy.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct SavedCommand {
    pub line: Vec<u8>,
    shell: bool,
    timeout: Option<Duration>,
    umask: Option<u32>,
    uid: Option<u32>,
    gid: Option<u32>,
    chdir: Option<PathBuf>,
    chroot: Option<PathBuf>,
    #[serde(default)]
    background: bool,
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    has_fixed_path: bool,
    /// The classes that triggered it; empty if they are not known.
    #[serde(default)]
    triggers: BTreeSet<String>,
}

impl SavedCommand {
    pub fn of(line: &[u8], command: &Command, triggers: BTreeSet<String>) -> SavedCommand {
        SavedCommand {
            line: line.to_vec(),
            shell: matches!(command.argv, Argv::Shell(_)),
            timeout: command.timeout,
            umask: command.umask,
            uid: command.uid,
            gid: command.gid,
            chdir: command.chdir.clone(),
            chroot: command.chroot.clone(),
            background: command.background,
            has_fixed_path: command.has_fixed_path,
            triggers,
        }
    }

    /// The command as a revert repeats it.
    pub fn repetition(&self) -> Repetition {
        let line = BString::from(self.line.clone());
        let timeout = self.timeout.unwrap_or(COMMAND_TIMEOUT);
        let command = Command {
            timeout: if self.background { None } else { Some(timeout) },
            umask: self.umask,
            uid: self.uid,
            gid: self.gid,
            chdir: self.chdir.clone(),
            chroot: self.chroot.clone(),
            background: self.background,
            search_path: true,
            has_fixed_path: self.has_fixed_path,
            ..Command::new(Argv::from_line(line.as_ref(), self.shell))
        };
        Repetition::new(line, command, self.triggers.clone())
    }
}

/// The escaped classes that changes of these paths define by their names.
pub fn classes_of(changed: &BTreeSet<PathBuf>) -> BTreeSet<String> {
    changed
        .iter()
        .flat_map(|path| changed_classes(path))
        .map(|class| key_of(&class))
        .collect()
}

impl SideEffects {
    /// Whether the generation has acted on the service with this key, and so has recorded its earlier state.
    pub fn has_acted_on(&self, key: &str) -> bool {
        self.services.get(key).is_some_and(Service::was_acted_on)
    }

    /// Whether a revert would still be complete if it had only `other`, because the newer record could not be written.
    pub fn reverts_like(&self, other: &SideEffects) -> bool {
        // The journal has the files, from which the classes follow. The rest of what is left out here only saves or adds a reload.
        let essential = |effects: &SideEffects| {
            let acted_on = Vec::from_iter(
                effects
                    .services
                    .iter()
                    .filter_map(|(key, service)| Some((key.clone(), service.before?))),
            );
            let rest = SideEffects {
                services: BTreeMap::new(),
                repeated: BTreeSet::new(),
                triggers: BTreeSet::new(),
                classes: BTreeSet::new(),
                sources: BTreeMap::new(),
                needs_earlier_commands: false,
                ..effects.clone()
            };
            (acted_on, rest)
        };
        essential(self) == essential(other)
    }

    /// The classes that changes of these paths have defined, by their names or through `define=`.
    pub(super) fn classes_defined_by(&self, paths: &BTreeSet<PathBuf>) -> BTreeSet<String> {
        let mut classes = classes_of(paths);
        for (class, files) in &self.sources {
            if !files.is_disjoint(paths) {
                classes.insert(class.clone());
            }
        }
        classes
    }

    /// The classes that have triggered a command.
    pub(super) fn all_triggers(&self) -> BTreeSet<&String> {
        // Records of version 0.6 lack `triggers`, and have only the triggers within their saved commands.
        let saved = self.commands.iter().flat_map(|command| &command.triggers);
        self.triggers.iter().chain(saved).collect()
    }
}

impl Service {
    pub fn of(spec: Spec) -> Service {
        Service {
            spec,
            applies: false,
            before: None,
            was_on_demand: false,
            has_neighbours: false,
            had_rejection: false,
        }
    }

    /// Whether the generation has started, stopped, reloaded or installed the service, and so has recorded its earlier state.
    pub fn was_acted_on(&self) -> bool {
        self.before.is_some()
    }

    /// Whether the generation has started or reloaded it.
    pub fn is_loaded(&self) -> bool {
        self.was_acted_on() && self.spec.running
    }
}

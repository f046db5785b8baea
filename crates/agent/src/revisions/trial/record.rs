//! The record of a generation: what it has done besides changing files, and what its runs have shown. An *objection* is a reason for
//! which the host refuses to confirm the generation. Promises and error messages are known here by their digests.
//!
//! A *generation* is one revision as one push gave it to this host. In the comments of [`Record`], "it" is that generation. *Drift* is a
//! difference that arose on the host, not from the revision.

use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;
use std::time::Duration;

use bstr::{BString, ByteSlice};
use serde::{Deserialize, Serialize};

use crate::records::leftovers::Remnant;
use crate::records::triggers::changed_classes;
use crate::reporting::event::program_of;
use crate::services::{ConfigChange, Neighbours, Spec};
use dsau_base::sys::process::{Argv, Command};
use dsau_transfer::state::key_of;

/// The objection until a run has ended.
pub(super) const INTERRUPTED: &str = "its run was interrupted";
/// It takes the place of [`INTERRUPTED`] if the run has ended, but could not write its record.
pub(super) const UNWRITTEN: &str = "the result of its run could not be recorded";
/// The objection of a generation without a stored record. Unlike [`INTERRUPTED`], it means that only files have changed.
const UNRECORDED: &str = "the end of its run was not recorded";
/// The limit of a repeated command that has none of its own.
const COMMAND_TIMEOUT: Duration = Duration::from_secs(120);

#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct Record {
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
    /// What a revert does not take back: `packages nginx`.
    pub irreversible: BTreeSet<String>,
    /// The whole texts of the commands in `irreversible`, which names only their programs.
    #[serde(skip_serializing_if = "BTreeSet::is_empty")]
    pub command_lines: BTreeSet<String>,
    /// The files that it has installed with a secret, escaped. A revert keeps no copy of them.
    pub secrets: BTreeSet<String>,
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
    pub objection: Option<String>,
    /// The policy files that the update phase of its first run covered.
    pub fetched: BTreeSet<PathBuf>,
    /// Set once its files are reverted.
    pub reverted: Option<Reverted>,
}

/// What is still to be done for a generation whose files are reverted.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub(super) struct Reverted {
    /// What was not undone.
    pub remains: Vec<Remnant>,
    /// What has changed for each service.
    pub services: BTreeMap<String, ConfigChange>,
    /// The same for the services that have reverted and loaded their files by themselves.
    #[serde(default)]
    pub recovered: BTreeMap<String, ConfigChange>,
    /// The lines of the commands that the reverts of those services have repeated.
    #[serde(default)]
    pub repeated: BTreeSet<Vec<u8>>,
    /// The reverted paths that services watch, except those that are not UTF-8, which JSON cannot hold.
    #[serde(default)]
    pub watched: BTreeSet<PathBuf>,
    /// The classes whose files were restored.
    pub classes: BTreeSet<String>,
}

/// What a generation has recorded about one service.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub(super) struct Service {
    pub spec: Spec,
    /// The class of its rule has held.
    pub applies: bool,
    /// [`Status::running`](crate::services::Status::running) and `enabled` before the generation acted on the service; `None` if the
    /// generation has not acted on it.
    pub before: Option<(bool, Option<bool>)>,
    /// `before` is the state of its socket, which started the service on demand.
    #[serde(default)]
    pub was_on_demand: bool,
    /// The effects of its steps are in [`Record::neighbours`]. False in the records of version 0.3.0 and of killed runs.
    #[serde(default)]
    pub has_neighbours: bool,
    /// The service had rejected a change before the generation began. So its files differed from what the ledger says that copies have
    /// installed, and that difference is no drift.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub had_rejection: bool,
}

/// A command of `shellcommands:`, with all that a revert needs to run it again without the policy.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub(super) struct SavedCommand {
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
            triggers,
        }
    }

    pub fn program(&self) -> String {
        program_of(&self.line.to_str_lossy()).to_string()
    }

    /// Whether one of these classes triggers the command. If its triggers are not known, any change does.
    pub fn is_triggered(&self, classes: &BTreeSet<String>) -> bool {
        self.triggers.is_empty() || !self.triggers.is_disjoint(classes)
    }

    pub fn command(&self) -> Command {
        let line = BString::from(self.line.clone());
        let timeout = self.timeout.unwrap_or(COMMAND_TIMEOUT);
        Command {
            timeout: if self.background { None } else { Some(timeout) },
            umask: self.umask,
            uid: self.uid,
            gid: self.gid,
            chdir: self.chdir.clone(),
            chroot: self.chroot.clone(),
            background: self.background,
            search_path: true,
            ..Command::new(Argv::from_line(line.as_ref(), self.shell))
        }
    }
}

pub(super) fn classes_of(changed: &BTreeSet<PathBuf>) -> BTreeSet<String> {
    changed
        .iter()
        .flat_map(|path| changed_classes(path))
        .map(|class| key_of(&class))
        .collect()
}

impl Record {
    pub fn is_interrupted(&self) -> bool {
        self.objection.as_deref() == Some(INTERRUPTED)
    }

    /// Whether the record is not stored, but derived by [`Record::implied_successor`].
    pub fn is_implied(&self) -> bool {
        self.objection.as_deref() == Some(UNRECORDED)
    }

    /// Whether the generation has acted on the service with this key, and so has recorded its earlier state.
    pub fn has_acted_on(&self, key: &str) -> bool {
        self.services.get(key).is_some_and(Service::was_acted_on)
    }

    /// Whether the generation before is known not to have had this failure.
    pub fn is_new_failure(&self, digest: u64) -> bool {
        self.failed_before
            .as_ref()
            .is_some_and(|before| !before.contains(&digest))
    }

    /// The classes that a revert defines again, so that the commands which they trigger run with the old files. `staying` are the paths
    /// that were not restored. A class is left out if all files that defined it are among them: a command that has set up a new
    /// directory, which therefore stays, must not run again.
    pub fn classes_restored(&self, staying: &BTreeSet<PathBuf>) -> BTreeSet<String> {
        let is_restored = |class: &&String| self.sources.get(*class).is_none_or(|files| !files.is_subset(staying));
        self.classes.iter().filter(is_restored).cloned().collect()
    }

    fn all_triggers(&self) -> BTreeSet<&String> {
        // Records of version 0.6 lack `triggers`, and have only the triggers within their saved commands.
        let saved = self.commands.iter().flat_map(|command| &command.triggers);
        self.triggers.iter().chain(saved).collect()
    }

    /// The classes of these paths that have triggered a command.
    pub fn triggers_of(&self, paths: &[PathBuf]) -> BTreeSet<BString> {
        let triggers = self.all_triggers();
        paths
            .iter()
            .flat_map(|path| changed_classes(path))
            .filter(|class| triggers.contains(&key_of(class)))
            .collect()
    }

    /// The paths among these whose classes have triggered a command.
    pub fn sources_of_commands(&self, mut paths: BTreeSet<PathBuf>) -> BTreeSet<PathBuf> {
        let triggers = self.all_triggers();
        paths.retain(|path| {
            !triggers.is_empty() && changed_classes(path).any(|class| triggers.contains(&key_of(&class)))
        });
        paths
    }

    /// Whether this record adds no more to the implied record `earlier` than that a run has ended without a failure. Such a record need
    /// not be synced: if it is lost, the next run counts as the first one, and a revert does the same.
    pub fn only_completes(&self, earlier: &Record, journaled: &BTreeSet<PathBuf>) -> bool {
        if !earlier.is_implied() {
            return false;
        }

        // Build the record that a plain, successful run would have made of `earlier`, and compare. Its classes can only be those that
        // follow from the journal.
        let implied = &earlier.classes | &classes_of(journaled);
        let completed = Record {
            is_applied: true,
            objection: None,
            has_effect: self.has_effect,
            settled: self.settled.clone(),
            idle_steps: self.idle_steps.clone(),
            fetched: self.fetched.clone(),
            classes: &self.classes & &implied,
            ..earlier.clone()
        };
        *self == completed
    }

    /// Whether a revert by this record would do and report the same as one by `other`. Files play no part, because they are in the
    /// journal.
    pub fn reverts_like(&self, other: &Record) -> bool {
        let acted_on = |record: &Record| {
            record
                .services
                .iter()
                .filter_map(|(key, service)| Some((key.clone(), service.before?)))
                .collect::<Vec<_>>()
        };
        acted_on(self) == acted_on(other)
            && self.neighbours == other.neighbours
            && self.commands == other.commands
            && self.has_triggered_processes == other.has_triggered_processes
            && self.irreversible == other.irreversible
            && self.secrets == other.secrets
    }

    /// The record of the next generation as long as none is stored. `journaled` are the paths in the journal of that generation.
    pub fn implied_successor(&self, journaled: &BTreeSet<PathBuf>) -> Record {
        Record {
            objection: Some(UNRECORDED.into()),
            classes: classes_of(journaled),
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

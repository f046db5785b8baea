//! The generations that are marked for a revert, and what the revert means for their commands and services.
//!
//! A *generation* is one revision as one push gave it to this host. The generations form a stack, and a revert takes the top ones off:
//! with 7, 8 and 9 on the stack and 8 withdrawn, 9 and 8 are marked, and the host returns to 7.

use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;

use super::goals::{Goal, goals, neighbours};
use super::loads::Loads;
use super::record::{Record, Reverted, SavedCommand};
use super::stack::{Generation, Generations, Stack};
use crate::changes::undo::{NetChange, Undo};
use crate::records::leftovers::Remnant;
use crate::services::{ConfigChange, Neighbours};

/// The marked generations, the latest first, and their services.
pub(super) struct Marked {
    pub generations: Vec<(Generation, Record)>,
    /// The state to which each of their services returns, by its key.
    pub goals: BTreeMap<String, Goal>,
    /// The record of the generation that the host returns to, if there is one.
    pub earlier: Option<Record>,
    /// Whether the revert leaves the neighbours as they are; see [`Marked::neighbours`]. A shortcut sets this if the next revision takes
    /// the services over.
    pub spares_neighbours: bool,
}

impl Marked {
    pub fn of(generations: &Generations, stack: &Stack) -> Marked {
        let (marked, kept): (Vec<_>, Vec<_>) = stack
            .generations
            .iter()
            .partition(|generation| generation.is_reverting());
        let with_record = |generation: &Generation| (generation.clone(), generations.record(generation));
        let marked: Vec<_> = marked.into_iter().rev().map(with_record).collect();
        let earlier = match kept.last() {
            Some(top) if !marked.is_empty() => Some(generations.record(top)),
            _ => None,
        };
        Marked {
            goals: goals(
                marked.iter().map(|(_, record)| record),
                earlier.as_ref().unwrap_or(&Record::default()),
            ),
            generations: marked,
            earlier,
            spares_neighbours: false,
        }
    }

    /// The earlier state of the units that systemd has started, stopped, enabled or disabled along with the services of these
    /// generations.
    pub fn neighbours(&self) -> Neighbours {
        if self.spares_neighbours {
            return Neighbours::default();
        }
        neighbours(self.generations.iter().map(|(_, record)| record))
    }

    /// The generations whose files are reverted already: the record of each, and what is still to be done for it.
    pub fn reverted(&self) -> impl Iterator<Item = (&Record, &Reverted)> {
        self.generations
            .iter()
            .map(|(_, record)| record)
            .filter_map(|record| Some((record, record.reverted.as_ref()?)))
    }

    /// The commands that a restored file triggers, each once. Those that a service has repeated already are left out.
    pub fn commands(&self) -> Vec<&SavedCommand> {
        let mut commands = Vec::<&SavedCommand>::new();
        for (record, reverted) in self.reverted() {
            for command in record
                .commands
                .iter()
                .filter(|command| command.is_triggered(&reverted.classes) && !reverted.repeated.contains(&command.line))
            {
                if commands.iter().all(|known| known.line != command.line) {
                    commands.push(command);
                }
            }
        }
        commands
    }

    /// The services that may have to load their files once more, after the earlier policy has run, each with what it has to load.
    ///
    /// A generation may have run a command, such as the checkout of a version, that only a command of the earlier policy takes back.
    /// Until then, the restored files of a service may not work.
    pub fn awaiting_commands(&self) -> BTreeMap<String, ConfigChange> {
        if !self.generations.iter().any(|(_, record)| record.needs_earlier_commands) {
            return BTreeMap::new();
        }
        let greatest_change = |key: &String| {
            self.reverted()
                .filter_map(|(_, reverted)| reverted.services.get(key).or(reverted.recovered.get(key)))
                .max()
        };
        self.goals
            .iter()
            .filter(|(_, goal)| goal.has_earlier_rule())
            .filter_map(|(key, _)| Some((key.clone(), *greatest_change(key)?)))
            .collect()
    }

    /// The services that the revert must attend to, each with what it has to load. These are the services whose files were restored,
    /// and those that a generation has started, stopped or reloaded, because their earlier state must come back.
    pub fn services(&self) -> impl Iterator<Item = (&Goal, Option<ConfigChange>)> {
        self.goals.iter().filter_map(|(key, goal)| {
            // The greatest change covers the others: the restart for a unit file also loads all other files.
            let change = self
                .reverted()
                .filter_map(|(_, reverted)| reverted.services.get(key))
                .max();
            let has_files_to_load = change.is_some();
            (has_files_to_load || goal.service.was_acted_on()).then_some((goal, change.copied()))
        })
    }
}

impl Reverted {
    /// Sums up the revert of one generation's files: which classes the restored files define, and what was not undone. Each thing that
    /// was not undone becomes a [`Remnant`], which is one line of the report.
    ///
    /// `incomplete_revision` is the number of the revision if its journal lacks changes. `unrestored_paths` are the files that could not
    /// be restored, and `file_remnants` are the lines that the revert of the files has produced for the report.
    pub(super) fn of(
        record: &Record,
        incomplete_revision: Option<u64>,
        unrestored_paths: &BTreeSet<PathBuf>,
        file_remnants: Vec<Remnant>,
    ) -> Reverted {
        let classes = record.classes_restored(unrestored_paths);
        // A command is undone by running it again with the restored files. If no restored file triggers a command, its effect stays.
        let unrepeated = record.commands.iter().filter(|command| !command.is_triggered(&classes));
        let mut not_undone = record.irreversible.clone();
        not_undone.extend(unrepeated.map(|command| format!("shellcommands {}", command.program())));

        let mut remains = Vec::new();
        if let Some(number) = incomplete_revision {
            remains.push(Remnant::other(format!(
                "what revision {number} added may remain: its journal is missing or incomplete"
            )));
        }
        if record.is_interrupted() {
            remains.push(Remnant::other(
                "the command or package at which its run was killed, if any".to_string(),
            ));
        }
        remains.extend(not_undone.into_iter().map(Remnant::from_stored));
        remains.extend(file_remnants);
        Reverted {
            remains,
            classes,
            ..Reverted::default()
        }
    }

    /// Adds what the services have to load, and which commands need not run again.
    pub(super) fn with(self, loads: Loads) -> Reverted {
        Reverted {
            services: loads.services,
            recovered: loads.recovered,
            repeated: loads.repeated,
            ..self
        }
    }
}

/// What a generation has changed, from the first state of each path to the last. If its journal cannot be read, there are no changes, and
/// the generation is marked as incomplete.
pub(super) fn net_changes(generations: &Generations, generation: &Generation, undo: &Undo) -> Vec<NetChange> {
    let changes = generations.journal(generation).net_changes(undo);
    changes
        .inspect_err(|_| generations.set_incomplete(Some(generation)))
        .unwrap_or_default()
}

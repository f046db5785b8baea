//! The generations that are marked for a revert, and what it means for their commands and services.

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
    pub goals: BTreeMap<String, Goal>,
    /// The record of the generation below them.
    pub earlier: Option<Record>,
    /// The units around their services stay as they are.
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

    pub fn neighbours(&self) -> Neighbours {
        if self.spares_neighbours {
            return Neighbours::default();
        }
        neighbours(self.generations.iter().map(|(_, record)| record))
    }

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

    /// The services whose restored files may work only after commands of the earlier policy have run, each with what it has to load.
    pub fn awaiting_commands(&self) -> BTreeMap<String, ConfigChange> {
        if !self.generations.iter().any(|(_, record)| record.needs_earlier_commands) {
            return BTreeMap::new();
        }
        let change_of = |key: &String| {
            self.reverted()
                .filter_map(|(_, reverted)| reverted.services.get(key).or(reverted.recovered.get(key)))
                .max()
        };
        self.goals
            .iter()
            .filter(|(_, goal)| goal.has_earlier_rule())
            .filter_map(|(key, _)| Some((key.clone(), *change_of(key)?)))
            .collect()
    }

    /// The services that need a step or a reload.
    pub fn services(&self) -> impl Iterator<Item = (&Goal, Option<ConfigChange>)> {
        self.goals.iter().filter_map(|(key, goal)| {
            let change = self
                .reverted()
                .filter_map(|(_, reverted)| reverted.services.get(key))
                .max();
            (change.is_some() || goal.service.before.is_some()).then_some((goal, change.copied()))
        })
    }
}

impl Reverted {
    /// `incomplete` is the number of the revision if its journal is incomplete. `staying` are the paths that are not restored, and
    /// `file_remains` the lines about them.
    pub(super) fn of(
        record: &Record,
        incomplete: Option<u64>,
        staying: &BTreeSet<PathBuf>,
        file_remains: Vec<Remnant>,
    ) -> Reverted {
        let classes = record.classes_restored(staying);
        let unrepeated = record.commands.iter().filter(|command| !command.is_triggered(&classes));
        let mut programs = record.irreversible.clone();
        programs.extend(unrepeated.map(|command| format!("shellcommands {}", command.program())));

        let mut remains = Vec::new();
        if let Some(number) = incomplete {
            remains.push(Remnant::other(format!(
                "what revision {number} added may remain: its journal is missing or incomplete"
            )));
        }
        if record.is_interrupted() {
            remains.push(Remnant::other(
                "the command or package at which its run was killed, if any".to_string(),
            ));
        }
        remains.extend(programs.into_iter().map(Remnant::from_stored));
        remains.extend(file_remains);
        Reverted {
            remains,
            classes,
            ..Reverted::default()
        }
    }

    pub(super) fn with(self, loads: Loads) -> Reverted {
        Reverted {
            services: loads.services,
            recovered: loads.recovered,
            repeated: loads.repeated,
            ..self
        }
    }
}

/// A journal that cannot be read counts as an empty one of an incomplete generation.
pub(super) fn net_changes(generations: &Generations, generation: &Generation, undo: &Undo) -> Vec<NetChange> {
    let changes = generations.journal(generation).net_changes(undo);
    changes
        .inspect_err(|_| generations.set_incomplete(Some(generation)))
        .unwrap_or_default()
}

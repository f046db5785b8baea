//! The generations that are marked for a revert: their plan, and the records that a revert leaves.
//!
//! A *generation* is one revision as one push gave it to this host. The generations form a stack, and a revert takes the top ones off:
//! with 7, 8 and 9 on the stack and 8 withdrawn, 9 and 8 are marked, and the host returns to 7. The *leftovers* of a generation are the
//! things that its revert has not undone, such as an installed package.

use std::collections::BTreeMap;
use std::fs;
use std::io;
use std::os::unix::fs::MetadataExt;
use std::path::Path;

use super::record::Record;
use super::stack::{Generation, Generations, Leftovers, Stack};
use crate::changes::undo::{Undo, secrets};
use crate::going_back::{History, Outcome, Parameters, Plan};
use crate::records::ledger::{DIR as LEDGERS, Ledger};
use crate::records::remnant::Remnant;
use crate::services::Watch;
use dsau_base::sys::Paths;
use dsau_transfer::fsx::{Dir, remove_tree};

/// The most reverted generations whose leftovers are remembered.
const MAX_LEFTOVERS: usize = 4;

/// The most lines of leftovers for one generation.
const MAX_REMAINS: usize = 20;

/// What the revert of generations has done, or would do.
#[derive(Default)]
pub struct Withdrawal {
    /// The numbers of the revisions, the latest first.
    pub revisions: Vec<u64>,
    pub outcome: Outcome,
    /// The services whose files a shortcut has changed, by their keys. The run that follows takes these watches over, and each service
    /// then accepts or rejects its changes.
    pub(crate) begun_services: BTreeMap<String, Watch>,
    /// The journals have brought back the whole policy of the earlier revision.
    pub(crate) has_earlier_policy: bool,
}

pub(super) struct Marked<'g> {
    pub store: &'g Generations,
    pub stack: Stack,
    /// The latest first.
    pub generations: Vec<(Generation, Record)>,
    /// The record of the generation that the host returns to, if there is one.
    pub earlier: Option<Record>,
    /// This is for a preview.
    pub is_dry: bool,
}

/// Saves the ledgers, which say what copies have installed, in the directory of a new generation. A ledger file is only ever replaced,
/// never written in place, so a hard link is as good as a copy.
pub(super) fn save_ledgers(state: &Path, generation: &Path) -> io::Result<()> {
    fs::create_dir(generation.join(LEDGERS))?;
    for entry in fs::read_dir(state.join(LEDGERS)).into_iter().flatten() {
        let (from, name) = entry.map(|entry| (entry.path(), entry.file_name()))?;
        let to = generation.join(LEDGERS).join(name);
        fs::hard_link(&from, &to).or_else(|_| fs::copy(&from, &to).map(drop))?;
    }
    Ok(())
}

pub(super) fn restore_ledgers(state: &Path, generation: &Path) -> io::Result<()> {
    if !generation.join(LEDGERS).is_dir() {
        return Ok(());
    }
    remove_tree(&Dir::open(state)?, LEDGERS.into(), &mut |_, _, _| ())?;
    fs::rename(generation.join(LEDGERS), state.join(LEDGERS))
}

/// Cuts leftovers to their limits. The unreported lines of a generation that is dropped go to the next one.
fn limit(leftovers: &mut Vec<Leftovers>) {
    while leftovers.len() > MAX_LEFTOVERS {
        let dropped = leftovers.remove(0);
        if !dropped.is_reported {
            leftovers[0].remains.splice(0..0, dropped.remains);
            leftovers[0].commands.splice(0..0, dropped.commands);
            leftovers[0].commands.truncate(MAX_REMAINS);
        }
    }
    for Leftovers { remains, .. } in leftovers
        .iter_mut()
        .filter(|leftover| leftover.remains.len() > MAX_REMAINS)
    {
        let more = remains.drain(MAX_REMAINS - 1..).count();
        remains.push(format!("and {more} more"));
    }
}

impl<'g> Marked<'g> {
    pub fn of(store: &'g Generations, stack: Stack) -> Marked<'g> {
        let (marked, kept): (Vec<_>, Vec<_>) = stack
            .generations
            .iter()
            .partition(|generation| generation.is_reverting());
        Marked {
            earlier: marked.first().and(kept.last()).map(|top| store.record(top)),
            generations: marked
                .into_iter()
                .rev()
                .map(|generation| (generation.clone(), store.record(generation)))
                .collect(),
            store,
            stack,
            is_dry: false,
        }
    }

    /// The plan to revert them. It has a stage for each generation.
    pub fn plan(&self, paths: &Paths, undo: &Undo, parameters: Parameters<'_>) -> Plan {
        let ledgers = Vec::from_iter(
            self.generations
                .iter()
                .map(|(generation, _)| Ledger::of(&self.store.dir_of(generation))),
        );
        let histories = self
            .generations
            .iter()
            .zip(&ledgers)
            .map(|((generation, record), ledger)| self.history(generation, record, ledger, undo))
            .collect();
        let parameters = Parameters {
            earlier: self.earlier.as_ref().map(|record| &record.effects),
            pauses_on_full_disk: true,
            ..parameters
        };
        Plan::new(paths, histories, &parameters)
    }

    fn history<'l>(&self, generation: &Generation, record: &Record, ledger: &'l Ledger, undo: &Undo) -> History<'l> {
        let changes = match record.reverted {
            Some(_) => Ok(Vec::new()),
            None => self.store.journal(generation).net_changes(undo),
        };
        if changes.is_err() && !self.is_dry {
            self.store.set_incomplete(Some(generation));
        }

        let mut gaps = Vec::new();
        if changes.is_err() || self.store.is_incomplete(generation) {
            let number = generation.number;
            gaps.push(format!(
                "what revision {number} added may remain: its journal is missing or incomplete"
            ));
        }
        if record.is_interrupted() {
            gaps.push("the command or package at which its run was killed, if any".into());
        }

        // The record is written after the last command, so the time of its directory is the end of the last build.
        let written = self.store.dir_of(generation).metadata();
        History {
            changes: changes.unwrap_or_default(),
            effects: record.effects.clone(),
            commands: Vec::new(),
            gaps: gaps.into_iter().map(Remnant::Other).collect(),
            ledger: Some(ledger),
            built_at: written.map_or(0, |meta| i128::from(meta.mtime()) * 1_000_000_000),
            sequel: record.reverted.clone(),
        }
    }

    pub fn revisions(&self) -> Vec<u64> {
        self.generations
            .iter()
            .map(|(generation, _)| generation.number)
            .collect()
    }

    /// Notes in the stack what the next run must follow up, and what was not undone. The failures of the revert are listed with the
    /// latest generation.
    pub fn note_outcome(&mut self, plan: &Plan, withdrawal: &mut Withdrawal) {
        withdrawal.revisions = self.revisions();
        let outcome = &mut withdrawal.outcome;
        let follow_up = self.stack.follow_up.get_or_insert_default();
        follow_up.commands.clone_from(&outcome.repeated);
        follow_up.reloads.extend(outcome.reloads.clone());

        let oldest_first = self.generations.iter().rev();
        let journals = Vec::from_iter(oldest_first.map(|(generation, _)| self.store.journal(generation)));
        let paths = plan
            .stages
            .iter()
            .flat_map(|stage| stage.effects.secrets.clone())
            .collect();
        follow_up.secrets.extend(secrets::delivered_contents(&journals, &paths));
        // The revert may have brought back a secret that was withdrawn earlier, and the next run would make new copies of it.
        follow_up.secrets.extend(self.stack.withdrawn_secrets.iter().cloned());

        let mut failures: Vec<String> = outcome
            .failures
            .iter()
            .map(|(object, cause)| format!("{object}, with the previous files: {cause}"))
            .chain(outcome.remains.iter().map(Remnant::to_string))
            .collect();

        // The latest generation comes first, so inserting each at the same index puts the oldest first.
        let index = self.stack.leftovers.len();
        for ((generation, _), stage) in self.generations.iter().zip(&plan.stages) {
            follow_up.classes.extend(stage.sequel.classes.iter().cloned());
            outcome.remains.extend(stage.sequel.remains.iter().cloned());

            let leftovers = Leftovers {
                generation: generation.name,
                number: generation.number,
                remains: failures
                    .drain(..)
                    .chain(stage.sequel.remains.iter().map(Remnant::to_string))
                    .collect(),
                commands: stage
                    .effects
                    .irreversible
                    .command_lines()
                    .into_iter()
                    .map(|line| line.0)
                    .collect(),
                is_reported: false,
            };
            self.stack.leftovers.insert(index, leftovers);
        }
        limit(&mut self.stack.leftovers);
    }

    /// Takes the generations off the stack.
    pub fn remove(&mut self) -> io::Result<()> {
        // If the bottom generation is reverted with an incomplete journal, its changes can no longer be told from the host's own files.
        // The next generation is then incomplete from its start.
        let first = self.stack.generations.first();
        if first.is_some_and(|first| first.is_reverting() && self.store.is_incomplete(first)) {
            self.store.set_incomplete(None);
        }

        self.stack.generations.retain(|generation| !generation.is_reverting());
        self.store.save(&self.stack)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn limit_drops_no_unreported_line() {
        let of = |number: u64| Leftovers {
            commands: Vec::new(),
            generation: number,
            number,
            remains: vec![number.to_string()],
            is_reported: number == 1,
        };
        let mut leftovers = Vec::from_iter((1..=7).map(of));
        limit(&mut leftovers);
        assert_eq!(leftovers.len(), MAX_LEFTOVERS);
        let lines: Vec<_> = leftovers.into_iter().flat_map(|one| one.remains).collect();
        assert_eq!(lines, ["2", "3", "4", "5", "6", "7"]);
    }
}

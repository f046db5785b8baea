//! The outcome of leaving withdrawn generations, by `revert` or by `shortcut`: [`Withdrawal`]. The steps that these two ways share are
//! here too, because each of them adds to the outcome.
//!
//! A *generation* is one revision as one push gave it to this host. Its *leftovers* are the things that a revert has not undone, such as
//! an installed package.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::io;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

use super::files::RevertedFiles;
use super::goals::Goal;
use super::loads::Loads;
use super::marked::{Marked, net_changes};
use super::record::{Record, Reverted, SavedCommand};
use super::stack::{Generation, Generations, Leftovers, Stack};
use crate::changes::undo::{NetChange, Renewal, Undo};
use crate::quiet_command;
use crate::records::ledger::{DIR as LEDGERS, Ledger};
use crate::records::leftovers::Remnant;
use crate::reporting::event::ChangeKind;
use crate::services::drain::{Drains, needs_drain};
use crate::services::{ConfigChange, Spec, Step, Watch};
use dsau_base::sys::Paths;
use dsau_transfer::fsx::{Dir, remove_tree};

/// The most reverted generations whose leftovers are remembered.
const MAX_LEFTOVERS: usize = 4;

/// The most lines of leftovers for one generation.
const MAX_REMAINS: usize = 20;

/// What was reverted, or would be.
#[derive(Default)]
pub struct Withdrawal {
    /// The numbers of the revisions, the latest first.
    pub revisions: Vec<u64>,
    /// What the revert has changed: paths outside the inputs directory, commands that it has run, and steps on services.
    pub changes: Vec<(String, ChangeKind)>,
    /// What was not undone.
    pub remains: Vec<Remnant>,
    /// Commands and services that fail with the restored files, each with the cause.
    pub failures: Vec<(String, String)>,
    /// Drain commands that have failed.
    pub warnings: Vec<String>,
    pub(crate) drains: Drains,
    /// The services whose files a shortcut has changed, by their keys. The run that follows takes these watches over, and each service
    /// then accepts or rejects its changes.
    pub(crate) begun_services: BTreeMap<String, Watch>,
    /// A run of the earlier policy must follow: for its `processes` rules or its commands, or to undrain.
    pub needs_run: bool,
    /// Why the generations are still on the stack. The next run continues.
    pub(crate) unfinished: Option<io::Error>,
    /// The journals have brought back the whole policy of the earlier revision.
    pub(crate) has_earlier_policy: bool,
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

fn restore_ledgers(state: &Path, generation: &Path) -> io::Result<()> {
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

/// Reverts changes of a generation. Files from which its commands have built something get a new time (see [`Renewal`]), and no copy
/// of a secret is kept.
pub(super) fn revert_changes(
    paths: &Paths,
    undo: &Undo,
    generations: &Generations,
    generation: &Generation,
    record: &Record,
    changes: Vec<NetChange>,
) -> RevertedFiles {
    // The record of the generation is written after its last command, so the time of its directory is the end of the last build.
    let written = generations.dir_of(generation).metadata();
    let built = written.map_or(0, |meta| i128::from(meta.mtime()) * 1_000_000_000);
    let restored = changes.iter().filter(|change| !change.is_void()).map(NetChange::path);
    if !record.triggers.is_empty() || !record.commands.is_empty() {
        let renewal = Renewal::after(built, record.sources_of_commands(restored.collect()));
        let triggers_of_removed = record.triggers_of(&NetChange::new_files(&changes));
        // The revert removes the files that the generation has added. A command such as make(1) would not notice that a source is gone,
        // so its remaining sources get a new time, which makes it build again.
        renewal.touch(&Ledger::of(&generations.dir_of(generation)).sources_of(&triggers_of_removed));
        undo.set_renewal(renewal);
    }

    undo.set_secrets(record.secrets.clone());

    let files = RevertedFiles::of(paths, changes);
    undo.set_secrets(BTreeSet::new());
    undo.set_renewal(Renewal::default());
    files
}

/// The changed paths that one of these services watches, as far as they are UTF-8.
fn watched_paths(paths: &Paths, goals: &BTreeMap<String, Goal>, changes: &[NetChange]) -> BTreeSet<PathBuf> {
    let scopes: Vec<_> = goals.values().map(|goal| goal.service.spec.scope(paths)).collect();
    changes
        .iter()
        .map(NetChange::path)
        .filter(|path| scopes.iter().any(|scope| scope.contains(path)) && path.to_str().is_some())
        .collect()
}

impl Withdrawal {
    pub(super) fn add_steps(&mut self, steps: impl IntoIterator<Item = (String, Step)>) {
        self.changes
            .extend(steps.into_iter().map(|(name, step)| (name, step.change_kind())));
    }

    /// Drains the services that the revert of these changes will restart.
    pub(super) fn drain_before(
        &mut self,
        paths: &Paths,
        goals: &BTreeMap<String, Goal>,
        loads: &Loads,
        changes: &[NetChange],
    ) {
        if !goals.values().any(Goal::drains) {
            return;
        }
        let reverted = changes.iter().map(NetChange::path).collect();
        for (key, change) in &loads.services {
            if goals[key].drains() {
                let is_dry = false;
                self.drain(&goals[key].spec_after(paths, &reverted), paths, Some(*change), is_dry);
            }
        }
    }

    /// Drains a service if this change interrupts it. A failure does not hold up the way back.
    pub(super) fn drain(&mut self, spec: &Spec, paths: &Paths, change: Option<ConfigChange>, is_dry: bool) {
        if !needs_drain(spec, paths, change) {
            return;
        }
        match self.drains.drain_once(spec, paths, is_dry) {
            Some(Ok(())) => self.changes.push((spec.name.clone(), ChangeKind::Drained)),
            Some(Err(failure)) => self.warnings.push(format!("service {}: {failure}", spec.name)),
            None => {}
        }
    }

    /// Reverts the files of the marked generations, the latest first. A generation that an interrupted attempt has finished is skipped: a
    /// second revert would take the restored files of the generation below for changes.
    ///
    /// Returns `None` when all are done. If a full or read-only disk postpones some files, it stops there, and returns the result for
    /// that generation.
    pub(super) fn revert_files(
        &mut self,
        paths: &Paths,
        undo: &Undo,
        generations: &Generations,
        marked: &mut Marked,
    ) -> io::Result<Option<RevertedFiles>> {
        let oldest = marked.generations.last().map(|(generation, _)| generation.slot);
        let mut has_policy = marked
            .generations
            .iter()
            .all(|(generation, _)| !generations.is_incomplete(generation));
        for (generation, record) in marked
            .generations
            .iter_mut()
            .filter(|(_, record)| record.reverted.is_none())
        {
            let changes = net_changes(generations, generation, undo);
            let loads = Loads::of(paths, &marked.goals, record, &changes);
            self.drain_before(paths, &marked.goals, &loads, &changes);
            let watched = watched_paths(paths, &marked.goals, &changes);

            let mut files = revert_changes(paths, undo, generations, generation, record, changes);
            self.changes.append(&mut files.changes);
            has_policy &= !files.lacks_policy && !generations.is_incomplete(generation);
            if !files.postponed.is_empty() {
                // Services may load what has been restored so far only if this is the oldest marked generation. Otherwise the restored
                // files are those of another withdrawn revision, so they are not returned as restored.
                if Some(generation.slot) == oldest {
                    self.has_earlier_policy = has_policy;
                    record.reverted = Some(Reverted {
                        watched,
                        ..Reverted::default().with(loads)
                    });
                } else {
                    files.restored.clear();
                }
                return Ok(Some(files));
            }

            restore_ledgers(&paths.state(), &generations.dir_of(generation))?;
            let incomplete = generations.is_incomplete(generation).then_some(generation.number);
            let reverted = Reverted::of(record, incomplete, &files.staying, files.remains);
            record.reverted = Some(Reverted {
                watched,
                ..reverted.with(loads)
            });
            // An error, such as a full disk, is ignored, because the services must be restored all the same.
            let _ = generations.save_record(generation, record);
        }
        self.has_earlier_policy = has_policy;
        Ok(None)
    }

    /// Takes the generations off the stack, and keeps what is left of each.
    pub(super) fn conclude(&mut self, generations: &Generations, marked: Marked, mut stack: Stack) -> io::Result<()> {
        self.add_leftovers(&marked, &mut stack);
        // If the bottom generation is reverted with an incomplete journal, its changes can no longer be told from the host's own files.
        // The next generation is then incomplete from its start.
        let first = stack.generations.first();
        if first.is_some_and(|first| first.is_reverting() && generations.is_incomplete(first)) {
            generations.set_incomplete(None);
        }
        stack.generations.retain(|generation| !generation.is_reverting());
        generations.save(&stack)
    }

    /// Lists what was not undone, here and in the stack. The failures of the withdrawal are listed with the latest generation.
    pub(super) fn add_leftovers(&mut self, marked: &Marked, stack: &mut Stack) {
        self.needs_run |= marked.goals.values().any(Goal::drains);
        let mut failures: Vec<String> = self
            .failures
            .iter()
            .map(|(object, cause)| format!("{object}, with the previous files: {cause}"))
            .chain(self.remains.iter().map(Remnant::to_string))
            .collect();
        // The latest generation comes first, so inserting each at the same index puts the oldest first.
        let index = stack.leftovers.len();
        for (generation, record) in &marked.generations {
            let remnants = record.reverted.clone().unwrap_or_default().remains;
            let mut remains: Vec<_> = remnants.iter().map(Remnant::to_string).collect();
            self.revisions.push(generation.number);
            self.remains.extend(remnants);
            self.needs_run |= record.has_triggered_processes;
            remains.splice(0..0, std::mem::take(&mut failures));
            let leftovers = Leftovers {
                generation: generation.name,
                number: generation.number,
                remains,
                commands: record.command_lines.iter().cloned().collect(),
                is_reported: false,
            };
            stack.leftovers.insert(index, leftovers);
        }
        limit(&mut stack.leftovers);
    }

    /// Runs the commands that the reverted files trigger, and notes their classes for the next run of the policy.
    pub(super) fn repeat_commands(
        &mut self,
        marked: &Marked,
        stack: &mut Stack,
        must_repeat: impl Fn(&SavedCommand) -> bool,
    ) {
        let follow_up = stack.follow_up.get_or_insert_default();
        let due = marked.commands();
        // The next run need not repeat what the reverts of services have repeated, unless another generation makes the command due again.
        follow_up.commands = marked
            .reverted()
            .flat_map(|(_, reverted)| &reverted.repeated)
            .filter(|line| due.iter().all(|saved| saved.line != **line))
            .cloned()
            .collect();
        follow_up.classes.extend(
            marked
                .reverted()
                .flat_map(|(_, reverted)| reverted.classes.iter().cloned()),
        );

        for saved in due.into_iter().filter(|saved| must_repeat(saved)) {
            match quiet_command::run(&saved.command()) {
                Ok(_) => {
                    follow_up.commands.insert(saved.line.clone());
                    self.changes.push((saved.program(), ChangeKind::Executed));
                }
                Err(failed) => self.failures.push((saved.program(), format!("failed {failed}"))),
            }
        }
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

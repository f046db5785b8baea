//! Reverts generations: their files, the commands that those triggered, and their services. Each step can be repeated after a
//! crash, because a generation leaves the stack last.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::io;
use std::path::{Path, PathBuf};

use super::files::{RevertedFiles, is_shown, obstacle};
use super::goals::{Goal, changes_for, goals, neighbours};
use super::record::{Record, Reverted, SavedCommand};
use super::restorer::Restorer;
use super::shortcut::Shortcut;
use super::stack::{Generation, Generations, Leftovers, Stack};
use super::state::State;
use crate::changes::undo::{NetChange, Undo, Verdict};
use crate::quiet_command;
use crate::records::ledger::DIR as LEDGERS;
use crate::records::leftovers;
use crate::reporting::event::ChangeKind;
use crate::services::{self, Change, Failure, Files, Neighbours, Step};
use dsau_base::sys::Paths;
use dsau_transfer::fsx::{Dir, Revision, remove_tree};

/// Reverted generations whose leftovers are remembered.
const MAX_LEFTOVERS: usize = 4;
/// Lines of leftovers for one generation.
const MAX_REMAINS: usize = 20;

/// What was reverted, or would be.
#[derive(Default)]
pub struct Withdrawal {
    /// The numbers of the revisions, the latest first.
    pub revisions: Vec<u64>,
    /// Paths outside the inputs directory, programs and services.
    pub changes: Vec<(String, ChangeKind)>,
    /// One line for each thing that was not undone.
    pub remains: Vec<String>,
    /// Commands and services that fail with the restored files, each with the cause.
    pub failures: Vec<(String, String)>,
    /// A daemon gets the restored files only by a `processes` rule, in a run of the earlier policy.
    pub needs_run: bool,
}

/// Keeps the ledgers as they are before a generation. They are replaced, never written to, so a link is a copy.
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

/// Whether there is something to revert.
pub fn is_due(state: &Path, withdrawn: &[u64]) -> bool {
    let generations = Generations::of(state);
    generations.peek().mark(withdrawn, None) > 0 || !withdrawn.is_empty() && generations.has_old_state()
}

/// The generations that a paused host reverts: those on trial that are withdrawn, and those whose revert was interrupted.
pub fn withdrawn_trials(state: &Path, withdrawn: &[u64]) -> Vec<u64> {
    let before = Generations::of(state).peek();
    let mut after = before.clone();
    after.mark(withdrawn, None);
    let both = before.generations.iter().zip(&after.generations);
    let due = both.filter(|(before, after)| before.state != State::Kept && after.state == State::Reverting);
    due.map(|(generation, _)| generation.name).collect()
}

/// Reverts the generations that are `withdrawn`, or that `served` replaces. After an error the next run continues.
pub fn withdraw(paths: &Paths, undo: &Undo, withdrawn: &[u64], served: Option<&Revision>) -> io::Result<Withdrawal> {
    let generations = Generations::of(&paths.state());
    let mut stack = generations.open()?;
    stack.mark(withdrawn, served);
    revert_marked(paths, undo, &generations, stack)
}

/// The marked generations, the latest first, and their services.
pub(super) struct Marked {
    pub generations: Vec<(Generation, Record)>,
    pub goals: BTreeMap<String, Goal>,
    /// That of the generation below them.
    pub earlier: Option<Record>,
    /// The units around their services stay as they are.
    pub spares_neighbours: bool,
}

impl Marked {
    pub fn of(generations: &Generations, stack: &Stack) -> Marked {
        let (marked, kept): (Vec<_>, Vec<_>) = stack.generations.iter().partition(|one| one.state == State::Reverting);
        let with_record = |generation: &Generation| (generation.clone(), generations.record(generation));
        let marked: Vec<_> = marked.into_iter().rev().map(with_record).collect();
        let earlier = kept
            .last()
            .filter(|_| !marked.is_empty())
            .map(|top| generations.record(top));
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
        let records = self.generations.iter().map(|(_, record)| record);
        neighbours(records.filter(|_| !self.spares_neighbours))
    }

    pub fn reverted(&self) -> impl Iterator<Item = (&Record, &Reverted)> {
        let records = self.generations.iter().map(|(_, record)| record);
        records.filter_map(|record| Some((record, record.reverted.as_ref()?)))
    }

    /// The commands that a restored file triggers, each once.
    fn commands(&self) -> Vec<&SavedCommand> {
        let mut commands = Vec::<&SavedCommand>::new();
        for (record, reverted) in self.reverted() {
            for command in record
                .commands
                .iter()
                .filter(|command| command.is_triggered(&reverted.classes))
            {
                if commands.iter().all(|known| known.line != command.line) {
                    commands.push(command);
                }
            }
        }
        commands
    }

    /// The services that need a step or a reload.
    pub fn services(&self) -> impl Iterator<Item = (&Goal, Option<Change>)> {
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
    /// `staying` are the paths that are not restored, and `remains` the lines about them.
    pub(super) fn of(
        record: &Record,
        incomplete: Option<u64>,
        staying: &BTreeSet<PathBuf>,
        remains: Vec<String>,
    ) -> Reverted {
        let classes = record.classes_restored(staying);
        let gap = |number| format!("what revision {number} added may remain: its journal is missing or incomplete");
        let killed = record
            .is_interrupted()
            .then(|| "the command or package at which its run was killed, if any".to_string());
        let unrepeated = record.commands.iter().filter(|command| !command.is_triggered(&classes));
        let mut programs = record.irreversible.clone();
        programs.extend(unrepeated.map(|command| format!("shellcommands {}", command.program())));
        Reverted {
            remains: incomplete
                .map(gap)
                .into_iter()
                .chain(killed)
                .chain(programs)
                .chain(remains)
                .collect(),
            services: BTreeMap::new(),
            watched: BTreeSet::new(),
            classes,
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

/// Cuts leftovers to their limits. The unreported lines of a generation that is dropped go to the next one.
fn limit(leftovers: &mut Vec<Leftovers>) {
    while leftovers.len() > MAX_LEFTOVERS {
        let dropped = leftovers.remove(0);
        if !dropped.is_reported {
            leftovers[0].remains.splice(0..0, dropped.remains);
        }
    }
    for Leftovers { remains, .. } in leftovers.iter_mut().filter(|one| one.remains.len() > MAX_REMAINS) {
        let more = remains.drain(MAX_REMAINS - 1..).count();
        remains.push(format!("and {more} more"));
    }
}

impl Withdrawal {
    pub(super) fn add_steps(&mut self, steps: impl IntoIterator<Item = (String, Step)>) {
        let steps = steps.into_iter();
        self.changes
            .extend(steps.map(|(name, step)| (name, step.change_kind())));
    }

    /// Reverts the files of each generation once: a later attempt would take the revert of an earlier generation for a change.
    fn revert_files(
        &mut self,
        paths: &Paths,
        undo: &Undo,
        generations: &Generations,
        marked: &mut Marked,
    ) -> io::Result<()> {
        for (generation, record) in marked
            .generations
            .iter_mut()
            .filter(|(_, record)| record.reverted.is_none())
        {
            undo.set_secrets(record.secrets.clone());
            let changes = net_changes(generations, generation, undo);
            let services = changes_for(paths, &marked.goals, &changes);
            let scopes = Vec::from_iter(marked.goals.values().map(|goal| goal.service.spec.scope(paths)));
            let watched = changes.iter().map(NetChange::path);
            let watched = watched.filter(|path| scopes.iter().any(|scope| scope.contains(path)));
            let watched = watched.filter(|path| path.to_str().is_some()).collect();
            let files = RevertedFiles::of(paths, changes);
            undo.set_secrets(BTreeSet::new());
            let files = files?;
            self.changes.extend(files.changes);
            restore_ledgers(&paths.state(), &generations.dir_of(generation))?;
            let incomplete = generations.is_incomplete(generation).then_some(generation.number);
            let reverted = Reverted::of(record, incomplete, &files.staying, files.remains);
            record.reverted = Some(Reverted {
                services,
                watched,
                ..reverted
            });
            // Without room for this, the services are still restored.
            let _ = generations.save_record(generation, record);
        }
        Ok(())
    }

    /// Takes the generations off the stack, and keeps what is left of each.
    pub(super) fn conclude(&mut self, generations: &Generations, marked: Marked, mut stack: Stack) -> io::Result<()> {
        self.add_leftovers(&marked, &mut stack);
        // What is left of an older revision cannot be told from the host's own files.
        let first = stack.generations.first();
        if first.is_some_and(|first| first.state == State::Reverting && generations.is_incomplete(first)) {
            generations.set_incomplete(None);
        }
        stack.generations.retain(|one| one.state != State::Reverting);
        generations.save(&stack)
    }

    pub(super) fn add_leftovers(&mut self, marked: &Marked, stack: &mut Stack) {
        let failures = self
            .failures
            .iter()
            .map(|(object, cause)| format!("{object}, with the previous files: {cause}"));
        let failures = failures.chain(self.remains.iter().cloned());
        let (mut failures, at): (Vec<String>, _) = (failures.collect(), stack.leftovers.len());
        for (generation, record) in &marked.generations {
            let mut remains = record.reverted.clone().unwrap_or_default().remains;
            self.revisions.push(generation.number);
            self.remains.extend(remains.iter().cloned());
            self.needs_run |= record.has_triggered_processes;
            remains.splice(0..0, std::mem::take(&mut failures));
            let leftovers = Leftovers {
                generation: generation.name,
                number: generation.number,
                remains,
                is_reported: false,
            };
            stack.leftovers.insert(at, leftovers);
        }
        limit(&mut stack.leftovers);
    }

    /// Runs the commands that the reverted files trigger, and notes their classes for the next run of the policy.
    pub(super) fn repeat_commands(
        &mut self,
        marked: &Marked,
        stack: &mut Stack,
        is_repeated: impl Fn(&SavedCommand) -> bool,
    ) {
        let follow_up = stack.follow_up.get_or_insert_default();
        follow_up.commands.clear();
        follow_up.classes.extend(
            marked
                .reverted()
                .flat_map(|(_, reverted)| reverted.classes.iter().cloned()),
        );
        for saved in marked.commands().into_iter().filter(|saved| is_repeated(saved)) {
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

pub(super) fn revert_marked(
    paths: &Paths,
    undo: &Undo,
    generations: &Generations,
    mut stack: Stack,
) -> io::Result<Withdrawal> {
    let (mut marked, mut withdrawal) = (Marked::of(generations, &stack), Withdrawal::default());
    if marked.generations.is_empty() {
        return Ok(withdrawal);
    }
    // On a full disk the files are still reverted, which may free it.
    let _ = generations.save(&stack);
    let mut restorer = Restorer::new(paths, marked.neighbours(), marked.goals.values());
    restorer.stop_first(marked.goals.values(), &mut withdrawal)?;
    withdrawal.revert_files(paths, undo, generations, &mut marked)?;
    withdrawal.repeat_commands(&marked, &mut stack, |_| true);
    let reverted = marked.reverted().flat_map(|(_, reverted)| &reverted.watched);
    restorer.restore_all(marked.services(), &reverted.cloned().collect(), &mut withdrawal)?;
    withdrawal.conclude(generations, marked, stack)?;
    // With a full disk the push still lists them.
    let _ = leftovers::add_not_undone(&paths.state(), &withdrawal.remains);
    Ok(withdrawal)
}

/// What [`withdraw`] would do, and the files that it would restore, in their order. With a shortcut, what that would. Changes nothing.
pub fn preview(
    paths: &Paths,
    withdrawn: &[u64],
    served: Option<&Revision>,
    shortcut: Option<&Shortcut>,
) -> (Withdrawal, Vec<NetChange>) {
    let generations = Generations::of(&paths.state());
    let mut stack = generations.peek();
    stack.mark(withdrawn, served);
    let (mut marked, mut withdrawal) = (Marked::of(&generations, &stack), Withdrawal::default());
    let (mut files, mut restored) = (Vec::new(), BTreeSet::new());

    shortcut.inspect(|shortcut| drop(shortcut.take_services(&mut marked)));
    for (generation, record) in &mut marked.generations {
        let mut changes = generations
            .journal(generation)
            .net_changes(&Undo::default())
            .unwrap_or_default();
        shortcut.inspect(|shortcut| shortcut.spare(paths, &mut changes));
        let services = changes_for(paths, &marked.goals, &changes);
        let (mut staying, mut remains) = (BTreeSet::new(), Vec::new());
        for change in changes.into_iter().filter(|change| is_shown(paths, change)) {
            // What a later generation has changed too is as that one found it by the time it is reverted.
            let is_again = restored.contains(&change.path());
            if let Some(why) = obstacle(&change).filter(|_| !is_again) {
                remains.push(format!("{}: {why}", change.path().display()));
                staying.insert(change.path());
            } else if is_again || !matches!(change.verdict(), Ok(Verdict::Already)) {
                restored.insert(change.path());
                files.push(change);
            }
        }
        let incomplete = generations.is_incomplete(generation).then_some(generation.number);
        let reverted = match shortcut {
            Some(shortcut) => shortcut.reverted(record, incomplete, &restored, remains),
            None => Reverted::of(record, incomplete, &staying, remains),
        };
        withdrawal.revisions.push(generation.number);
        withdrawal.remains.extend(reverted.remains.iter().cloned());
        record.reverted = Some(Reverted { services, ..reverted });
    }
    let commands = marked.commands().into_iter();
    let commands = commands.filter(|saved| shortcut.is_none_or(|shortcut| shortcut.must_repeat(&marked, saved)));
    let programs = commands.map(SavedCommand::program);
    withdrawal
        .changes
        .extend(programs.map(|program| (program, ChangeKind::Executed)));
    for (goal, change) in marked.services() {
        let spec = goal.spec_after(paths, &restored);
        let result = services::forecast(
            &spec,
            services::manager_of(&spec, paths).as_mut(),
            change,
            Files::Previous,
        );
        // The revert brings its start script back.
        let start = (result.failure == Some(Failure::NotInstalled)).then_some(Step::Start);
        withdrawal.add_steps(
            result
                .steps
                .into_iter()
                .chain(start)
                .map(|step| (spec.name.clone(), step)),
        );
    }
    withdrawal.add_steps(marked.neighbours().plan(paths).unwrap_or_default());
    (withdrawal, files)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn limit_drops_no_unreported_line() {
        let of = |number: u64| Leftovers {
            generation: number,
            number,
            remains: vec![number.to_string()],
            is_reported: number == 1,
        };
        let mut leftovers = Vec::from_iter((1..=7).map(of));
        limit(&mut leftovers);
        assert_eq!(leftovers.len(), MAX_LEFTOVERS);
        let lines = Vec::from_iter(leftovers.into_iter().flat_map(|one| one.remains));
        assert_eq!(lines, ["2", "3", "4", "5", "6", "7"]);
    }
}

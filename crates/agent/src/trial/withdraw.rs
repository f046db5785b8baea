//! Reverts generations: their files, the commands that those triggered, and their services. Each step can be repeated after a
//! crash, because a generation leaves the stack last.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::io;
use std::path::{Path, PathBuf};

use bstr::ByteSlice;

use super::record::{Record, SavedCommand, Service};
use super::stack::{Generation, Generations, Leftovers, Stack};
use super::state::State;
use crate::check;
use crate::event::{ChangeKind, program_of};
use crate::services::{self, Change, Spec, Step, Watch};
use crate::undo::{NetChange, ObjectState, Restored, Undo, Verdict};
use dsau_base::sys::Paths;
use dsau_transfer::fsx::{Dir, Revision, remove_tree};

/// The directory in which `classdirs=true` records what it has created.
const LEDGERS: &str = "classdirs";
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

/// Reverts the generations that are `withdrawn`, or that `served` replaces. After an error the next run continues.
pub fn withdraw(paths: &Paths, undo: &Undo, withdrawn: &[u64], served: Option<&Revision>) -> io::Result<Withdrawal> {
    let generations = Generations::of(&paths.state());
    let mut stack = generations.open()?;
    stack.mark(withdrawn, served);
    revert_marked(paths, undo, &generations, stack)
}

/// The marked generations, the latest first, with what stays below them.
struct Marked {
    generations: Vec<(Generation, Record)>,
    /// The record of the generation that the host returns to.
    earlier: Record,
}

impl Marked {
    fn of(generations: &Generations, stack: &Stack) -> Marked {
        let (marked, kept): (Vec<_>, Vec<_>) = stack.generations.iter().partition(|one| one.state == State::Reverting);
        let with_record = |generation: &Generation| (generation.clone(), generations.record(generation));
        Marked {
            generations: marked.into_iter().rev().map(with_record).collect(),
            earlier: kept.last().map(|top| generations.record(top)).unwrap_or_default(),
        }
    }

    /// Each service with its latest rule and its earliest status.
    fn services(&self) -> BTreeMap<&String, Service> {
        let mut services = BTreeMap::<&String, Service>::new();
        for (key, service) in self.generations.iter().flat_map(|(_, record)| &record.services) {
            let known = services.entry(key).or_insert_with(|| service.clone());
            known.before = service.before.or(known.before);
        }
        services
    }

    fn commands(&self) -> Vec<&SavedCommand> {
        let mut commands = Vec::new();
        for command in self.generations.iter().flat_map(|(_, record)| &record.commands) {
            if !commands.contains(&command) {
                commands.push(command);
            }
        }
        commands
    }

    /// What a service returns to: the state and the checks of its earlier rule, else the state that it had. The checks of a
    /// withdrawn rule say nothing about the old files.
    fn goal(&self, paths: &Paths, key: &str, service: &Service) -> Spec {
        let mut spec = service.spec.clone();
        (spec.validate, spec.health) = Default::default();
        let earlier = self.earlier.services.get(key).filter(|earlier| earlier.applies);
        let status = || services::manager_of(&spec, paths).status().ok();
        let state = match (service.before, earlier) {
            (Some(_), Some(earlier)) => Some((earlier.spec.running, Some(earlier.spec.enabled))),
            (Some(before), None) => Some(before),
            (None, _) => status().map(|status| (status.running, status.enabled)),
        };
        if let Some((running, enabled)) = state {
            (spec.running, spec.enabled) = (running, enabled.unwrap_or(spec.enabled));
        }
        if let Some(Service { spec: earlier, .. }) = earlier {
            (spec.validate, spec.health) = (earlier.validate.clone(), earlier.health.clone());
            (spec.health_timeout, spec.settle) = (earlier.health_timeout, earlier.settle);
            spec.restart |= earlier.restart;
        }
        spec
    }
}

/// What a generation leaves whatever its files do.
fn irreversible(generations: &Generations, generation: &Generation, record: &Record) -> Vec<String> {
    let gap = format!(
        "what revision {} added may remain: its journal is missing or incomplete",
        generation.number
    );
    let gap = generations.is_incomplete(generation).then_some(gap);
    gap.into_iter().chain(record.irreversible.iter().cloned()).collect()
}

/// Sorts the changes of a journal into those to revert, and the lines about those that stay. The backup of a file that stays is
/// kept, because it has the old content.
fn sort_out(paths: &Paths, changes: Vec<NetChange>, remains: &mut Vec<String>) -> Vec<NetChange> {
    let (mut revertible, mut staying) = (Vec::new(), Vec::new());
    for change in changes {
        match change.verdict() {
            // An object may still be moved by the revert of another one.
            Ok(Verdict::Can | Verdict::Already) | Err(_) => revertible.push(change),
            Ok(Verdict::Changed(why) | Verdict::Lost(why)) => {
                if is_shown(paths, &change) {
                    remains.push(format!("{}: {why}", change.path().display()));
                }
                staying.push(change);
            }
        }
    }
    revertible.retain(|change| !(change.is_backup() && staying.iter().any(|stays| change.is_backup_of(stays))));
    revertible
}

/// The next update phase fetches the policy in any case.
fn is_shown(paths: &Paths, change: &NetChange) -> bool {
    !change.is_backup() && !change.path().starts_with(paths.inputs())
}

/// Whether an attempt in the next run may succeed.
fn is_transient(error: &io::Error) -> bool {
    use io::ErrorKind::{QuotaExceeded, ReadOnlyFilesystem, StorageFull};
    matches!(error.kind(), StorageFull | QuotaExceeded | ReadOnlyFilesystem)
}

fn step_changes(spec: &Spec, steps: &[Step]) -> Vec<(String, ChangeKind)> {
    steps
        .iter()
        .map(|step| (spec.name.clone(), step.change_kind()))
        .collect()
}

impl Withdrawal {
    fn revert_files(&mut self, paths: &Paths, changes: Vec<NetChange>, remains: &mut Vec<String>) -> io::Result<()> {
        for change in sort_out(paths, changes, remains) {
            let path = change.path().display().to_string();
            match change.revert() {
                Err(error) if is_transient(&error) => {
                    return Err(io::Error::new(error.kind(), format!("cannot revert {path}: {error}")));
                }
                _ if !is_shown(paths, &change) => {}
                Ok(Restored::Already) => {}
                Ok(Restored::Back) if *change.was() == ObjectState::Nothing => {
                    self.changes.push((path, ChangeKind::Removed))
                }
                Ok(Restored::Back) => self.changes.push((path, ChangeKind::Reverted)),
                Ok(Restored::Stays) => remains.push(format!("{path}: the directory is not empty")),
                Err(error) => remains.push(format!("{path}: {error}")),
            }
        }
        Ok(())
    }

    /// A reload that fails stays owed.
    fn activate(&mut self, paths: &Paths, spec: &Spec, change: Option<Change>) -> io::Result<()> {
        let mut done = Vec::new();
        let result = services::activate(spec, paths, (change, false), &mut |_| (), &mut done);
        self.changes.extend(step_changes(spec, &done));
        let Err(failure) = result else { return Ok(()) };
        self.failures.push((spec.name.clone(), failure.to_string()));
        let mut watch = Watch::open(&paths.state(), spec.key(), spec.scope(paths));
        watch.lock()?;
        watch.update(|record| record.owed = record.owed.max(change))
    }
}

/// What has changed for a service. One that has loaded nothing of a generation needs no reload, unless a run was interrupted.
fn change_for(paths: &Paths, service: &Service, journaled: &BTreeSet<PathBuf>) -> Option<Change> {
    let scope = service.spec.scope(paths);
    if service.spec.has_unit_file(paths, journaled) {
        return Some(Change::Unit);
    }
    let is_changed = service.before.is_some() && journaled.iter().any(|path| scope.contains(path));
    is_changed.then_some(Change::Files)
}

pub(super) fn revert_marked(
    paths: &Paths,
    undo: &Undo,
    generations: &Generations,
    mut stack: Stack,
) -> io::Result<Withdrawal> {
    let (marked, mut withdrawal) = (Marked::of(generations, &stack), Withdrawal::default());
    if marked.generations.is_empty() {
        return Ok(withdrawal);
    }
    // On a full disk the files are still reverted, which may free it.
    let _ = generations.save(&stack);
    let services = marked.services();
    let goals: Vec<(&Service, Spec)> = services
        .iter()
        .map(|(key, service)| (service, marked.goal(paths, key, service)))
        .collect();
    // The revert may remove the start script or unit that is needed to stop a service.
    for (_, goal) in goals
        .iter()
        .filter(|(service, goal)| service.before.is_some() && !goal.running)
    {
        withdrawal.activate(paths, goal, None)?;
    }
    let (mut journaled, mut leftovers) = (BTreeSet::new(), Vec::new());
    for (generation, record) in &marked.generations {
        let changes = generations.journal(generation).net_changes(undo).unwrap_or_else(|_| {
            generations.set_incomplete(Some(generation));
            Vec::new()
        });
        journaled.extend(changes.iter().map(NetChange::path));
        let mut remains = irreversible(generations, generation, record);
        withdrawal.revert_files(paths, changes, &mut remains)?;
        restore_ledgers(&paths.state(), &generations.dir_of(generation))?;
        withdrawal.revisions.push(generation.number);
        withdrawal.remains.extend(remains.iter().cloned());
        leftovers.push((generation, remains));
    }
    let follow_up = stack.follow_up.get_or_insert_default();
    follow_up.commands.clear();
    for (_, record) in &marked.generations {
        follow_up.classes.extend(record.classes.iter().cloned());
    }
    for saved in marked.commands() {
        let program = program_of(&saved.line.to_str_lossy()).to_string();
        match check::run(&saved.command()) {
            Ok(_) => {
                follow_up.commands.insert(saved.line.clone());
                withdrawal.changes.push((program, ChangeKind::Executed));
            }
            Err(failed) => withdrawal.failures.push((program, format!("failed {failed}"))),
        }
    }
    for (service, goal) in &goals {
        let change = change_for(paths, service, &journaled);
        if change.is_some() || service.before.is_some() {
            withdrawal.activate(paths, goal, change)?;
        }
    }
    if let Some((_, remains)) = leftovers.first_mut() {
        let failures = withdrawal.failures.iter();
        remains.extend(failures.map(|(object, cause)| format!("{object}, with the previous files: {cause}")));
    }
    for (generation, mut remains) in leftovers.into_iter().rev() {
        if remains.len() > MAX_REMAINS {
            let more = remains.drain(MAX_REMAINS - 1..).count();
            remains.push(format!("and {more} more"));
        }
        stack.leftovers.push(Leftovers {
            generation: generation.name,
            number: generation.number,
            remains,
            is_reported: false,
        });
    }
    stack
        .leftovers
        .drain(..stack.leftovers.len().saturating_sub(MAX_LEFTOVERS));
    // What is left of an older revision cannot be told from the host's own files.
    if stack
        .generations
        .first()
        .is_some_and(|first| first.state == State::Reverting && generations.is_incomplete(first))
    {
        generations.set_incomplete(None);
    }
    stack.generations.retain(|one| one.state != State::Reverting);
    generations.save(&stack)?;
    Ok(withdrawal)
}

/// What [`withdraw`] would do, and the files that it would restore, in their order. Changes nothing.
pub fn preview(paths: &Paths, withdrawn: &[u64], served: Option<&Revision>) -> (Withdrawal, Vec<NetChange>) {
    let generations = Generations::of(&paths.state());
    let mut stack = generations.peek();
    stack.mark(withdrawn, served);
    let (marked, mut withdrawal) = (Marked::of(&generations, &stack), Withdrawal::default());
    let (mut files, mut journaled) = (Vec::new(), BTreeSet::new());
    for (generation, record) in &marked.generations {
        let changes = generations.journal(generation).net_changes(&Undo::default());
        // A file that a later generation has changed too is as that one found it by the time it is reverted.
        let changes = changes.unwrap_or_default().into_iter();
        let (again, first): (Vec<_>, Vec<_>) = changes.partition(|change| journaled.contains(&change.path()));
        journaled.extend(first.iter().map(NetChange::path));
        withdrawal.revisions.push(generation.number);
        withdrawal
            .remains
            .extend(irreversible(&generations, generation, record));
        let mut first = sort_out(paths, first, &mut withdrawal.remains);
        first.retain(|change| !matches!(change.verdict(), Ok(Verdict::Already)));
        files.extend(again.into_iter().chain(first).filter(|change| is_shown(paths, change)));
    }
    for saved in marked.commands() {
        let program = program_of(&saved.line.to_str_lossy()).to_string();
        withdrawal.changes.push((program, ChangeKind::Executed));
    }
    for (key, service) in marked.services() {
        let (goal, change) = (
            marked.goal(paths, key, &service),
            change_for(paths, &service, &journaled),
        );
        if (change.is_some() || service.before.is_some())
            && let Ok(status) = services::manager_of(&goal, paths).status()
        {
            withdrawal
                .changes
                .extend(step_changes(&goal, &services::plan(&goal, status, change)));
        }
    }
    (withdrawal, files)
}

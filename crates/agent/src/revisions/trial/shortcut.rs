//! Goes from withdrawn generations straight to the next revision. A *generation* is one revision as one push gave it to this host.
//!
//! A plain revert may pass through a state that nobody wants. If the host went from revision 6 to 8, and must now go to 7, it would first
//! load 6. If 8 has repaired a file that somebody had edited on the host (*drift*), the revert would bring that edit back.
//!
//! The *shortcut* avoids that. A dry run first computes what the revert followed by a run of the next revision would leave. A change is
//! reverted only if that result differs from what is on the disk now. The run of the next revision then has the services load the
//! reverted files together with its own changes. The journals of the services record both kinds of change, so that a rejection restores
//! everything.
//!
//! The withdrawn generations are also called *marked*. If the next revision is new to the host, it takes over their journals.

use std::collections::{BTreeMap, BTreeSet, HashSet};
use std::io;
use std::path::{Path, PathBuf};

use super::files::{RevertedFiles, is_shown};
use super::goals::Goal;
use super::loads::Loads;
use super::marked::{Marked, net_changes};
use super::outcome::{Withdrawal, revert_changes};
use super::record::{INTERRUPTED, Record, Reverted, SavedCommand, classes_of};
use super::restorer::Restorer;
use super::stack::{Generation, Generations, Stack, generation_of};
use super::state::State;
use crate::changes::planned::{Node, Planned};
use crate::changes::undo::{NetChange, ObjectState, Undo};
use crate::records::ledger::Ledger;
use crate::records::leftovers::{self, Remnant};
use crate::records::rewrites::{self, Rewrites};
use crate::services::{Watch, commit};
use dsau_base::sys::Paths;
use dsau_transfer::fsx::Revision;

/// What the rules of a dry run have promised.
#[derive(Debug, Default)]
pub struct Promised {
    /// The keys of the services that have a rule.
    pub services: BTreeSet<String>,
    /// Action and name of each promise.
    pub titles: BTreeSet<String>,
    /// The paths that copies provide.
    pub copies: HashSet<PathBuf>,
    pub has_failed_copy: bool,
}

/// How the marked generations are left.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Way {
    /// A revert leads to the next revision, or has begun.
    Revert,
    /// A revert leads to the next revision with drift, so a shortcut is better.
    PreferShortcut,
    /// The host has never had the next revision. If it cannot fetch that, it keeps its present revision `number`, unless that is on trial.
    Shortcut { number: u64, is_on_trial: bool },
}

/// Whether a generation has replaced a copied file that was not as the copy had left it. What a service had restored, or the policy had
/// rewritten, is no drift.
fn has_repaired_drift(paths: &Paths, generations: &Generations, generation: &Generation, undo: &Undo) -> bool {
    let saved = Ledger::of(&generations.dir_of(generation));
    let rewrites = Rewrites::read(&paths.state());
    let rejected: Vec<_> = generations
        .record(generation)
        .services
        .values()
        .filter(|service| service.had_rejection)
        .map(|service| service.spec.scope(paths))
        .collect();
    let is_explained = |path: &Path| rewrites.get(path).is_some() || rejected.iter().any(|scope| scope.contains(path));

    // The ledger says what a copy had installed before the generation. The file had drifted if it was missing, or had other content.
    let is_drift = |change: &NetChange| {
        let entry = saved
            .get(&change.path())
            .ok()
            .flatten()
            .filter(|entry| !entry.is_dir && !entry.is_blank());
        entry.is_some_and(|entry| match change.was() {
            ObjectState::Nothing => true,
            ObjectState::File(_) if !change.is_of_permissions() => {
                change.old_digest().is_some_and(|digest| !entry.is_newest(&digest))
            }
            _ => false,
        })
    };

    let changes = generations.journal(generation).net_changes(undo).unwrap_or_default();
    NetChange::digest_ahead(&changes, undo);
    changes
        .iter()
        .any(|change| is_drift(change) && !is_explained(&change.path()))
}

/// Chooses how to leave the withdrawn generations. `target` is the generation that takes their place, if the master has named it but
/// has not `served` it yet.
pub fn way(paths: &Paths, undo: &Undo, withdrawn: &[u64], served: Option<&Revision>, target: Option<u64>) -> Way {
    let generations = Generations::of(&paths.state());
    let before = generations.peek();
    let count = before.clone().mark(withdrawn, served);
    // The marked generations are the top `count` ones of the stack.
    let (below, marked) = before.generations.split_at(before.generations.len() - count);
    let Some(top) = marked.last().filter(|top| !top.is_reverting()) else {
        return Way::Revert;
    };

    let target_revision = target.map(|generation| Revision {
        generation,
        ..Revision::default()
    });
    let next = served.or(target_revision.as_ref());
    match below.last() {
        // The generation below is later than the next revision, as after a restore of the master.
        Some(below) if next.is_some_and(|next| !below.is(next) && next.precedes(below.name)) => Way::Revert,
        // The revert itself leads to the next revision, or none is known.
        Some(below) if next.is_none_or(|next| below.is(next)) => {
            let has_drift = marked
                .iter()
                .any(|generation| has_repaired_drift(paths, &generations, generation, undo));
            if has_drift { Way::PreferShortcut } else { Way::Revert }
        }
        // No generation is left below, or the next revision is later than the one below.
        _ => Way::Shortcut {
            number: top.number,
            is_on_trial: top.state.is_on_trial(),
        },
    }
}

/// Reverts `update.conf` alone: that of a withdrawn revision may be the reason why the host cannot fetch.
pub fn revert_update_conf(paths: &Paths, undo: &Undo, withdrawn: &[u64]) {
    let generations = Generations::of(&paths.state());
    let path = paths.inputs().join("update.conf");
    let mut stack = generations.peek();
    stack.mark(withdrawn, None);
    for generation in stack
        .generations
        .iter()
        .rev()
        .filter(|generation| generation.is_reverting())
    {
        let mut changes = net_changes(&generations, generation, undo);
        changes.retain(|change| change.path() == path && matches!(change.was(), ObjectState::File(_)));
        // The result is ignored, because the next attempt to fetch shows whether the revert has helped.
        RevertedFiles::of(paths, changes);
    }
}

impl std::fmt::Debug for Shortcut {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "shortcut to revision {}", self.revision.number)
    }
}

/// A planned shortcut to `revision`, with the results of its dry run.
pub struct Shortcut {
    pub revision: Revision,
    pub promised: Promised,
    /// The disk after the revert and a run of the revision.
    pub outcome: Planned,
    /// What copies have installed so far.
    pub ledger: Ledger,
    /// The host has had the revision: it is the generation below the withdrawn ones.
    pub is_known: bool,
}

/// Opens the journals of services, by their keys.
fn watch_all(paths: &Paths, goals: &BTreeMap<String, Goal>) -> io::Result<BTreeMap<String, Watch>> {
    let mut watches = BTreeMap::new();
    for (key, goal) in goals {
        commit::resume(&paths.state(), key)?;
        watches.insert(
            key.clone(),
            Watch::open(&paths.state(), key, goal.service.spec.scope(paths)),
        );
    }
    Ok(watches)
}

fn has_same_content(one: &Node, other: &Node) -> bool {
    let digest = |node: &Node| node.digest().ok().flatten();
    if one.target != other.target {
        return false;
    }
    !one.meta.is_file() || digest(one).is_some_and(|digest_of_one| Some(digest_of_one) == digest(other))
}

impl Shortcut {
    /// Whether a change stays, because the revision makes the object as it is now, or replaces it as a whole.
    fn spares(&self, change: &NetChange) -> bool {
        let path = change.path();
        // After a failed copy the dry run does not show what the revision provides, so no copied file is reverted.
        if self.promised.has_failed_copy && self.ledger.get(&path).is_ok_and(|entry| entry.is_some()) {
            return true;
        }

        let kind = |node: &Node| (node.meta.is_file(), node.meta.is_dir(), node.meta.is_link());
        let permissions = |node: &Node| (node.meta.mode() & 0o7777, node.meta.uid(), node.meta.gid());
        // `now` is the object on the disk, and `then` what the revert and a run of the revision would leave.
        match (Planned::default().node(&path), self.outcome.node(&path)) {
            (Ok(Some(now)), Ok(Some(then))) if kind(&now) == kind(&then) => {
                // A directory that both revisions create stays in any case. Anything else stays if its content is the same or a copy
                // replaces it, and if its permissions are the same; those of a link mean nothing.
                let is_new_directory = now.meta.is_dir() && *change.was() == ObjectState::Nothing;
                let is_content_settled = self.promised.copies.contains(&path) || has_same_content(&now, &then);
                is_new_directory
                    || (is_content_settled && (now.meta.is_link() || permissions(&now) == permissions(&then)))
            }
            (Ok(None), Ok(None)) => true,
            _ => false,
        }
    }

    /// Leaves in `changes` only those that must be reverted, and their backups. Policy files are not among them, because the update phase
    /// replaces these.
    pub(super) fn spare(&self, paths: &Paths, changes: &mut Vec<NetChange>) {
        let reverted: BTreeSet<_> = changes
            .iter()
            .filter(|change| is_shown(paths, change) && !self.spares(change))
            .map(NetChange::path)
            .collect();
        changes.retain(|change| {
            reverted.contains(&change.path()) || (change.is_backup() && reverted.contains(&change.main_path()))
        });
    }

    /// Takes the services that the next revision has a rule for out of `marked`, and returns them. The run of that revision sets their
    /// state, so the revert does not.
    pub(super) fn take_services(&self, marked: &mut Marked) -> BTreeMap<String, Goal> {
        let (taken_over, others): (BTreeMap<_, _>, _) = std::mem::take(&mut marked.goals)
            .into_iter()
            .partition(|(key, _)| self.promised.services.contains(key));
        marked.goals = others;
        // A revision that is new to the host also takes over the units that systemd has started or stopped along with these services.
        marked.spares_neighbours = !self.is_known && taken_over.values().any(|goal| goal.service.was_acted_on());
        taken_over
    }

    /// Whether a line begins with the action and name of a promise of the revision, followed by a space, a colon or nothing.
    fn has_promise(&self, line: &str) -> bool {
        line.match_indices([' ', ':'])
            .map(|(end, _)| end)
            .chain([line.len()])
            .any(|end| self.promised.titles.contains(&line[..end]))
    }

    /// As [`Reverted::of`], when only the paths `restored` have changed.
    pub(super) fn reverted(
        &self,
        record: &Record,
        incomplete: Option<u64>,
        restored: &BTreeSet<PathBuf>,
        remains: Vec<Remnant>,
    ) -> Reverted {
        let by_name = classes_of(restored);
        let has_source = |class: &String| {
            record
                .sources
                .get(class)
                .is_some_and(|files| !files.is_disjoint(restored))
        };
        let mut record = record.clone();
        record.irreversible.retain(|line| !self.has_promise(line));
        record.commands.clear();

        Reverted {
            classes: record
                .classes
                .iter()
                .filter(|class| by_name.contains(*class) || has_source(class))
                .cloned()
                .collect(),
            ..Reverted::of(&record, incomplete, &BTreeSet::new(), remains)
        }
    }

    /// Whether the shortcut itself must repeat a command: some restored file defines a class, and the next revision has no such command,
    /// so its run will not execute it.
    pub(super) fn must_repeat(&self, marked: &Marked, command: &SavedCommand) -> bool {
        marked.reverted().any(|(_, reverted)| !reverted.classes.is_empty())
            && !self.has_promise(&format!("shellcommands {}", command.program()))
    }

    /// Takes the shortcut. After an error or a crash the next run begins again, because the generations stay withdrawn until the end.
    pub fn take(&self, paths: &Paths, undo: &Undo, withdrawn: &[u64]) -> io::Result<Withdrawal> {
        let generations = Generations::of(&paths.state());
        let mut stack = generations.open()?;
        stack.mark(withdrawn, Some(&self.revision));
        let mut marked = Marked::of(&generations, &stack);
        let mut withdrawal = Withdrawal::default();
        let (Some((top, _)), Some((first, _))) = (marked.generations.first(), marked.generations.last()) else {
            return Ok(withdrawal);
        };

        let top = top.clone();
        let first_dir = generations.dir_of(first);
        let taken_over = self.take_services(&mut marked);
        let watches = watch_all(paths, &taken_over)?;
        let mut restorer = Restorer::new(paths, marked.neighbours(), marked.goals.values());
        restorer.stop_first(marked.goals.values(), &mut withdrawal);

        // A revision that is new to the host takes over the top journal. That must also record this revert, so that it still leads from
        // the first state to the last.
        let journal = generations.journal(&top);
        journal.set_optional();
        if !self.is_known {
            undo.attach(&journal);
        }
        for watch in watches.values() {
            undo.attach(&watch.journal);
        }

        let restored = self.revert_files(paths, undo, &generations, &mut marked, &taken_over, &mut withdrawal);
        undo.flush();
        for watch in watches.values() {
            undo.detach(&watch.journal);
        }
        undo.detach(&journal);
        if journal.finish(false).is_err() {
            generations.set_incomplete(Some(&top));
        }

        let restored = restored?;
        self.restore_ledger(&Ledger::of(&first_dir), &restored, &watches)?;
        rewrites::following(&paths.state(), || {
            withdrawal.repeat_commands(&marked, &mut stack, |command| self.must_repeat(&marked, command));
            restorer.restore_all(marked.services(), &restored, &mut withdrawal)
        })?;
        withdrawal.begun_services = watches;
        withdrawal.begun_services.retain(|_, watch| watch.journal.is_touched());

        // The withdrawn generations leave the stack if the next revision is the one below them. Otherwise they become its generations.
        if self.is_known {
            withdrawal.conclude(&generations, marked, stack)?;
        } else {
            withdrawal.add_leftovers(&marked, &mut stack);
            self.rename(&generations, marked, stack)?;
        }
        let _ = leftovers::add_not_undone(&paths.state(), &withdrawal.remains);
        Ok(withdrawal)
    }

    /// Gives the restored paths the entries that they had in the ledger before the generations.
    fn restore_ledger(
        &self,
        saved: &Ledger,
        restored: &BTreeSet<PathBuf>,
        watches: &BTreeMap<String, Watch>,
    ) -> io::Result<()> {
        for path in restored {
            let is_watched = watches.values().any(|watch| watch.journal.has_touched_path(path));
            // A watched file that the revert has removed keeps its present entry: the service may bring it back, and a later run must
            // then know which copy it belongs to.
            if !is_watched || path.symlink_metadata().is_ok() {
                self.ledger.set(path, saved.get(path)?)?;
            }
        }
        self.ledger.progress().clone_from(&saved.progress());
        self.ledger.save()
    }

    /// Returns the restored paths. The services in `taken_over` are only drained here; the run of the revision has them load the files.
    fn revert_files(
        &self,
        paths: &Paths,
        undo: &Undo,
        generations: &Generations,
        marked: &mut Marked,
        taken_over: &BTreeMap<String, Goal>,
        withdrawal: &mut Withdrawal,
    ) -> io::Result<BTreeSet<PathBuf>> {
        let mut all = BTreeSet::new();
        for (generation, record) in &mut marked.generations {
            let mut changes = net_changes(generations, generation, undo);
            self.spare(paths, &mut changes);
            withdrawal.drain_before(
                paths,
                taken_over,
                &Loads::of(paths, taken_over, record, &changes),
                &changes,
            );
            let loads = Loads::of(paths, &marked.goals, record, &changes);
            withdrawal.drain_before(paths, &marked.goals, &loads, &changes);
            let mut restored: BTreeSet<_> = changes.iter().map(NetChange::path).collect();
            let files = revert_changes(paths, undo, generations, generation, record, changes);
            files.check()?;
            restored.retain(|path| !files.staying.contains(path));
            withdrawal.changes.extend(files.changes);
            let incomplete = generations.is_incomplete(generation).then_some(generation.number);
            record.reverted = Some(self.reverted(record, incomplete, &restored, files.remains).with(loads));
            all.extend(restored);
        }
        Ok(all)
    }

    /// Turns the marked generations into generations of the revision, which no run has applied yet.
    fn rename(&self, generations: &Generations, marked: Marked, mut stack: Stack) -> io::Result<()> {
        let first = marked.earlier.unwrap_or_default().successor();
        let top = marked.generations.first().map_or(0, |(top, _)| top.slot);
        for (generation, mut old) in marked.generations {
            old.services.retain(|key, _| self.promised.services.contains(key));
            old.irreversible.retain(|line| self.has_promise(line));
            let record = Record {
                services: old.services,
                neighbours: if marked.spares_neighbours {
                    old.neighbours
                } else {
                    Default::default()
                },
                commands: old.commands,
                triggers: old.triggers,
                needs_earlier_commands: old.needs_earlier_commands,
                classes: old.classes,
                sources: old.sources,
                irreversible: old.irreversible,
                command_lines: old.command_lines,
                secrets: old.secrets,
                objection: (generation.slot == top).then(|| INTERRUPTED.into()),
                ..first.clone()
            };
            generations.save_record(&generation, &record)?;
        }

        // Only the top generation can be on trial. Those below it get the default state, `Kept`.
        let mut state = State::first(self.revision.confirm_timeout);
        for generation in stack
            .generations
            .iter_mut()
            .rev()
            .filter(|generation| generation.is_reverting())
        {
            generation.name = generation_of(&self.revision);
            generation.number = self.revision.number;
            generation.id.clone_from(&self.revision.id);
            generation.state = std::mem::take(&mut state);
        }
        generations.save(&stack)
    }
}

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

use super::marked::{Marked, Withdrawal};
use super::record::{Objection, Record};
use super::stack::{Generation, Generations};
use super::state::State;
use crate::changes::planned::{Node, Planned};
use crate::changes::undo::{NetChange, ObjectState, Undo};
use crate::going_back::{History, NextRevision, Parameters, Plan, is_shown};
use crate::records::ledger::{Copied, Ledger};
use crate::records::leftovers;
use crate::records::rewrites::Rewrites;
use crate::services::{Watch, commit};
use dsau_base::sys::Paths;
use dsau_transfer::fsx::Revision;
use dsau_transfer::state::key_of;

/// What the rules of a dry run have promised.
#[derive(Debug, Default)]
pub struct Promised {
    pub next: NextRevision,
    /// The paths that copies provide.
    pub copies: HashSet<PathBuf>,
    /// The files of ssh keys that the rules of accounts complete as they are.
    pub key_files: HashSet<PathBuf>,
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
        .effects
        .services
        .values()
        .filter(|service| service.had_rejection)
        .map(|service| service.spec.scope(paths))
        .collect();
    let is_explained = |path: &Path| rewrites.get(path).is_some() || rejected.iter().any(|scope| scope.contains(path));

    // The saved ledger says what a copy had installed before the generation.
    let is_drift = |change: &NetChange| {
        saved
            .has(&change.path(), |entry| entry.had_drifted(change, Copied::is_newest))
            .unwrap_or(false)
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

    let marked = stack
        .generations
        .iter()
        .rev()
        .filter(|generation| generation.is_reverting());
    let histories = marked.map(|generation| History {
        changes: generations.journal(generation).net_changes(undo).unwrap_or_default(),
        ..History::default()
    });
    let parameters = Parameters {
        only: Some(&|change| change.path() == path && matches!(change.was(), ObjectState::File(_))),
        ..Parameters::default()
    };
    // The result is ignored, because the next attempt to fetch shows whether the revert has helped.
    Plan::new(paths, histories.collect(), &parameters).execute(paths, undo, &mut |_, _| Ok(()));
}

/// What a withdrawal would do.
pub struct Preview {
    /// The revisions that it would revert.
    pub revisions: Vec<u64>,
    pub plan: Plan,
    /// The ledger as it was before those revisions.
    pub earlier_ledger: Option<Ledger>,
}

/// Plans [`super::withdraw()`], or the `shortcut`.
pub fn preview(paths: &Paths, withdrawn: &[u64], served: Option<&Revision>, shortcut: Option<&Shortcut>) -> Preview {
    let generations = Generations::of(&paths.state());
    let mut stack = generations.peek();
    stack.mark(withdrawn, served);
    let marked = Marked {
        is_dry: true,
        ..Marked::of(&generations, stack)
    };

    let undo = Undo::default();
    let plan = match shortcut {
        Some(shortcut) => shortcut.plan(paths, &undo, &marked),
        None => marked.plan(paths, &undo, Parameters::default()),
    };
    let oldest = marked.generations.last();
    Preview {
        revisions: marked.revisions(),
        plan,
        earlier_ledger: oldest.map(|(generation, _)| Ledger::of(&generations.dir_of(generation))),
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
        if self.promised.key_files.contains(&path) {
            return true;
        }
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

    /// Policy files are not reverted, because the update phase replaces them. A secret value that it would remove is reverted all the same,
    /// because the update phase would leave a copy in the journal.
    fn plan(&self, paths: &Paths, undo: &Undo, marked: &Marked<'_>) -> Plan {
        let is_withdrawn_secret = |change: &NetChange| {
            let key = key_of(&change.entry().path);
            let is_secret = marked
                .generations
                .iter()
                .any(|(_, record)| record.effects.secrets.contains(&key));
            is_secret && matches!(self.outcome.node(&change.path()), Ok(None))
        };
        let parameters = Parameters {
            only: Some(&|change| (is_shown(paths, change) || is_withdrawn_secret(change)) && !self.spares(change)),
            next: Some(&self.promised.next),
            ..Parameters::default()
        };
        marked.plan(paths, undo, parameters)
    }

    /// Whether the host has had the revision: it is the generation below the withdrawn ones.
    pub fn is_known(&self) -> bool {
        !self.promised.next.is_new
    }

    /// Takes the shortcut. After an error or a crash the next run begins again, because the generations stay withdrawn until the end.
    pub fn take(&self, paths: &Paths, undo: &Undo, withdrawn: &[u64]) -> io::Result<Withdrawal> {
        let generations = Generations::of(&paths.state());
        let mut stack = generations.lock()?;
        stack.mark(withdrawn, Some(&self.revision));
        let mut marked = Marked::of(&generations, stack);
        let (Some((top, _)), Some((first, _))) = (marked.generations.first(), marked.generations.last()) else {
            return Ok(Withdrawal::default());
        };
        let mut plan = self.plan(paths, undo, &marked);

        let mut watches = BTreeMap::new();
        for (key, goal) in &plan.taken_over {
            commit::resume(&paths.state(), key)?;
            let watch = Watch::open(&paths.state(), key, goal.service.spec.scope(paths));
            undo.attach(&watch.journal);
            watches.insert(key.clone(), watch);
        }
        // A revision that is new to the host takes over the top journal. That must also record this revert, so that it still leads from
        // the first state to the last.
        let journal = generations.journal(top);
        journal.set_optional();
        if !self.is_known() {
            undo.attach(&journal);
        }

        let saved_ledger = Ledger::of(&generations.dir_of(first));
        let mut outcome = plan.execute(paths, undo, &mut |_, stage| {
            undo.flush();
            self.restore_ledger(&saved_ledger, &stage.files.reverted_paths(), &watches)
        });

        undo.flush();
        for watch in watches.values() {
            undo.detach(&watch.journal);
        }
        undo.detach(&journal);
        if journal.finish(false).is_err() {
            generations.set_incomplete(Some(top));
        }
        if let Some(error) = outcome.unfinished.take() {
            return Err(error);
        }

        watches.retain(|_, watch| watch.journal.is_touched());
        let mut withdrawal = Withdrawal {
            outcome,
            begun_services: watches,
            ..Withdrawal::default()
        };
        marked.note_outcome(&plan, &mut withdrawal);
        if self.is_known() {
            marked.remove()?;
        } else {
            self.rename(marked, &plan)?;
        }
        let _ = leftovers::add_not_undone(&paths.state(), &withdrawal.outcome.remains);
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

    /// Turns the marked generations into generations of the revision, which no run has applied yet. They keep the side effects that it
    /// takes over.
    fn rename(&self, marked: Marked<'_>, plan: &Plan) -> io::Result<()> {
        let Marked {
            store,
            mut stack,
            generations,
            earlier,
            ..
        } = marked;

        let first = earlier.unwrap_or_default().successor();
        for (index, (generation, Record { effects, .. })) in generations.into_iter().enumerate() {
            let effects = plan.handed_over(effects);
            let objection = (index == 0).then_some(Objection::Interrupted);
            store.save_record(
                &generation,
                &Record {
                    effects,
                    objection,
                    ..first.clone()
                },
            )?;
        }

        // Only the top generation can be on trial. Those below it get the default state, `Kept`.
        let mut state = State::first(self.revision.confirm_timeout);
        for generation in stack
            .generations
            .iter_mut()
            .rev()
            .filter(|generation| generation.is_reverting())
        {
            generation.name = self.revision.generation;
            generation.number = self.revision.number;
            generation.id.clone_from(&self.revision.id);
            generation.state = std::mem::take(&mut state);
        }
        store.save(&stack)
    }
}

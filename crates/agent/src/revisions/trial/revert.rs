//! Reverts generations: their files, the commands that those triggered, and their services. Each step can be repeated after a
//! crash, because a generation leaves the stack last. A full disk postpones only the steps that need room on it.
//!
//! A *generation* is one revision as one push gave it to this host. It is *marked* if it is to be reverted.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::path::Path;

use super::marked::Marked;
use super::outcome::Withdrawal;
use super::restorer::Restorer;
use super::stack::{Generations, Stack};
use super::state::State;
use crate::changes::undo::{Scope, Undo};
use crate::records::{leftovers, rewrites};
use crate::services::{ConfigChange, Watch, key_of_name};
use dsau_base::sys::Paths;
use dsau_transfer::fsx::Revision;

/// Whether there is something to revert.
pub fn is_due(state: &Path, withdrawn: &[u64]) -> bool {
    let generations = Generations::of(state);
    generations.peek().mark(withdrawn, None) > 0 || (!withdrawn.is_empty() && generations.has_old_state())
}

/// The generations that a paused host reverts: those on trial that are withdrawn, and those whose revert was interrupted.
pub fn withdrawn_trials(state: &Path, withdrawn: &[u64]) -> Vec<u64> {
    let before = Generations::of(state).peek();
    let mut after = before.clone();
    after.mark(withdrawn, None);
    before
        .generations
        .iter()
        .zip(&after.generations)
        .filter(|(before, after)| before.state != State::Kept && after.is_reverting())
        .map(|(generation, _)| generation.name)
        .collect()
}

/// Reverts the generations that are `withdrawn`, or that `served` replaces. After an error the next run continues.
pub fn withdraw(paths: &Paths, undo: &Undo, withdrawn: &[u64], served: Option<&Revision>) -> io::Result<Withdrawal> {
    let generations = Generations::of(&paths.state());
    let mut stack = generations.open()?;
    stack.mark(withdrawn, served);
    Ok(revert_marked(paths, undo, &generations, stack))
}

/// Reverts the generations that are marked in `stack`. An error is returned in [`Withdrawal::unfinished`].
pub(super) fn revert_marked(paths: &Paths, undo: &Undo, generations: &Generations, stack: Stack) -> Withdrawal {
    let mut withdrawal = Withdrawal::default();
    withdrawal.unfinished = revert(paths, undo, generations, stack, &mut withdrawal).err();
    withdrawal
}

fn revert(
    paths: &Paths,
    undo: &Undo,
    generations: &Generations,
    mut stack: Stack,
    withdrawal: &mut Withdrawal,
) -> io::Result<()> {
    let mut marked = Marked::of(generations, &stack);
    let Some(oldest) = marked.generations.last().map(|(generation, _)| generation.clone()) else {
        return Ok(());
    };

    // On a full disk the files are still reverted, which may free it.
    let _ = generations.save(&stack);
    let mut restorer = Restorer::new(paths, marked.neighbours(), marked.goals.values());
    restorer.stop_first(marked.goals.values(), withdrawal);
    let unfinished_files = withdrawal.revert_files(paths, undo, generations, &mut marked)?;
    let watched = marked
        .reverted()
        .flat_map(|(_, reverted)| &reverted.watched)
        .cloned()
        .collect();

    // Some files are postponed. Only the services that have all their files back are restored, and the generations stay on the stack.
    if let Some(files) = unfinished_files {
        let ready = marked
            .services()
            .filter(|(goal, _)| files.completes(&goal.service.spec.scope(paths)));
        let restored = restorer.restore_all(ready, &watched, withdrawal);
        return files.check().and(restored);
    }

    // If the stack cannot be saved, as on a full disk, every later run comes here again. Only the first of them may repeat commands and
    // restart services; it leaves a marker, which `is_restored` finds.
    let is_done_already = withdrawal.changes.is_empty() && generations.is_restored(&oldest);
    rewrites::following(&paths.state(), || {
        withdrawal.repeat_commands(&marked, &mut stack, |_| !is_done_already)
    });
    if !is_done_already {
        // Some services may work only after the commands of the earlier policy have run, so a run of that policy must follow.
        let mut reloads = marked.awaiting_commands();
        withdrawal.needs_run |= !reloads.is_empty();
        // A drained service takes no requests, so its restart is deferred to that run. Any other service is restored now, because the
        // host may need it to fetch and run that policy.
        let deferred = owe_drained(paths, &mut reloads, withdrawal);
        let services = marked
            .services()
            .filter(|(goal, _)| !deferred.contains(goal.service.spec.key()));
        rewrites::following(&paths.state(), || restorer.restore_all(services, &watched, withdrawal))?;
        // The services that are still in `reloads` are tried again by the run that follows, which reports the result. So their failures
        // are dropped here.
        withdrawal
            .failures
            .retain(|(name, _)| key_of_name(name).is_none_or(|key| !reloads.contains_key(key)));
        stack.follow_up.get_or_insert_default().reloads.extend(reloads);
    }

    if let Err(error) = withdrawal.conclude(generations, marked, stack) {
        // An empty marker file, which even a full disk takes, tells the next run that commands and services are done.
        if withdrawal.failures.is_empty() {
            generations.set_restored(&oldest);
        }
        let text = format!("cannot record the revert in {}: {error}", paths.state().display());
        return Err(io::Error::new(error.kind(), text));
    }

    // If a full disk prevents this, the report of the push still lists what remains.
    let _ = leftovers::add_not_undone(&paths.state(), &withdrawal.remains);
    Ok(())
}

/// Takes the drained services out of `reloads`, and leaves their restarts to the next run. Returns their keys.
fn owe_drained(
    paths: &Paths,
    reloads: &mut BTreeMap<String, ConfigChange>,
    withdrawal: &Withdrawal,
) -> BTreeSet<String> {
    let mut deferred = BTreeSet::new();
    for (key, change) in reloads.iter().filter(|(key, _)| withdrawal.drains.has_drained(key)) {
        // If the owed restart cannot be recorded, the service is not deferred, and so is restarted at once.
        if Watch::open(&paths.state(), key, Scope::Below(Vec::new()))
            .add_owed(Some(*change))
            .is_ok()
        {
            deferred.insert(key.clone());
        }
    }
    reloads.retain(|key, _| !deferred.contains(key));
    deferred
}

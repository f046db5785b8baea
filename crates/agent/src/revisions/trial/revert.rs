//! The withdrawal: takes the marked generations back as a whole. After a crash it is repeated, because they leave the stack last.
//!
//! A *generation* is one revision as one push gave it to this host. It is *marked* if it is to be reverted.

use std::io;
use std::path::Path;

use super::marked::{Marked, Withdrawal, restore_ledgers};
use super::record::Record;
use super::stack::{Generations, Stack};
use super::state::State;
use crate::changes::undo::Undo;
use crate::going_back::{Parameters, Stage, is_shown};
use crate::records::leftovers;
use dsau_base::sys::Paths;
use dsau_transfer::fsx::Revision;

/// Whether there is something to revert.
pub fn is_due(state: &Path, withdrawn: &[u64]) -> bool {
    Generations::of(state).peek().mark(withdrawn, None) > 0
}

/// Whether the master has withdrawn the present generation, if it offers this revision.
pub fn is_withdrawn(state: &Path, offered: &Revision) -> bool {
    Generations::of(state).peek().mark(&[], Some(offered)) > 0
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
    let mut stack = generations.lock()?;
    stack.mark(withdrawn, served);
    Ok(revert_marked(paths, undo, &generations, stack))
}

/// Reverts the generations that are marked in `stack`. An error is returned in the outcome.
pub(super) fn revert_marked(paths: &Paths, undo: &Undo, generations: &Generations, stack: Stack) -> Withdrawal {
    let mut marked = Marked::of(generations, stack);
    let Some(oldest) = marked.generations.last().map(|(generation, _)| generation.clone()) else {
        return Withdrawal::default();
    };
    // On a full disk the files are still reverted, which may free it.
    let _ = generations.save(&marked.stack);

    let parameters = Parameters {
        was_completed: generations.is_restored(&oldest),
        ..Parameters::default()
    };
    let mut plan = marked.plan(paths, undo, parameters);
    let outcome = plan.execute(paths, undo, &mut |index, stage| {
        let (generation, record) = &marked.generations[index];
        restore_ledgers(&paths.state(), &generations.dir_of(generation))?;
        // An error, such as a full disk, is ignored, because the services must be restored all the same.
        let _ = generations.save_record(
            generation,
            &Record {
                reverted: Some(stage.sequel.clone()),
                ..record.clone()
            },
        );
        Ok(())
    });

    let has_policy = |stage: &Stage| {
        stage.is_tried
            && stage
                .files
                .staying()
                .all(|(change, _)| is_shown(paths, change) || change.has_backup_name())
    };
    let is_complete = marked
        .generations
        .iter()
        .all(|(generation, _)| !generations.is_incomplete(generation));
    let mut withdrawal = Withdrawal {
        outcome,
        has_earlier_policy: is_complete && plan.stages.iter().all(has_policy),
        ..Withdrawal::default()
    };
    if withdrawal.outcome.unfinished.is_some() {
        return withdrawal;
    }

    marked.note_outcome(&plan, &mut withdrawal);
    let outcome = &mut withdrawal.outcome;
    match marked.remove() {
        // If a full disk prevents this, the report of the push still lists what remains.
        Ok(()) => _ = leftovers::add_not_undone(&paths.state(), &outcome.remains),
        Err(error) => {
            // Every later run comes here again. An empty marker file, which even a full disk takes, tells them that commands and
            // services are done.
            if outcome.failures.is_empty() {
                generations.set_restored(&oldest);
            }
            let text = format!("cannot record the revert in {}: {error}", paths.state().display());
            outcome.unfinished = Some(io::Error::new(error.kind(), text));
        }
    }
    withdrawal
}

//! The dry run of a withdrawal. A *generation* is one revision as one push gave it to this host. A *revert* takes back all changes of the
//! withdrawn generations; a *shortcut* only those that the next revision would not make again.

use std::collections::BTreeSet;

use super::files::{is_shown, obstacle};
use super::loads::Loads;
use super::marked::Marked;
use super::outcome::Withdrawal;
use super::record::Reverted;
use super::shortcut::Shortcut;
use super::stack::Generations;
use crate::changes::undo::{NetChange, Undo, Verdict};
use crate::records::leftovers::Remnant;
use crate::reporting::event::ChangeKind;
use crate::services::{self, Failure, Files, Step};
use dsau_base::sys::Paths;
use dsau_transfer::fsx::Revision;

/// What [`super::withdraw()`] or the `shortcut` would do, and the files that it would restore, in their order. Changes nothing.
pub fn preview(
    paths: &Paths,
    withdrawn: &[u64],
    served: Option<&Revision>,
    shortcut: Option<&Shortcut>,
) -> (Withdrawal, Vec<NetChange>) {
    let generations = Generations::of(&paths.state());
    let mut stack = generations.peek();
    stack.mark(withdrawn, served);
    let mut marked = Marked::of(&generations, &stack);
    let mut withdrawal = Withdrawal::default();
    let mut files = Vec::new();
    let mut restored = BTreeSet::new();

    if let Some(shortcut) = shortcut {
        shortcut.take_services(&mut marked);
    }
    // First the files, from the latest generation down. The commands and the services follow from them.
    for (generation, record) in &mut marked.generations {
        let mut changes = generations
            .journal(generation)
            .net_changes(&Undo::default())
            .unwrap_or_default();
        if let Some(shortcut) = shortcut {
            shortcut.spare(paths, &mut changes);
        }

        let loads = Loads::of(paths, &marked.goals, record, &changes);
        let mut staying = BTreeSet::new();
        let mut remains = Vec::new();
        for change in changes.into_iter().filter(|change| is_shown(paths, change)) {
            // If a later generation has changed the path too, its revert comes first. The present file then does not show what this
            // revert would find, so the change is assumed to be revertible.
            let is_restored_above = restored.contains(&change.path());
            if !is_restored_above && let Some(why) = obstacle(&change) {
                remains.push(Remnant::file(&change.path(), why));
                staying.insert(change.path());
            } else if is_restored_above || !matches!(change.verdict(), Ok(Verdict::Already)) {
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
        record.reverted = Some(reverted.with(loads));
    }

    for command in marked.commands() {
        if shortcut.is_none_or(|shortcut| shortcut.must_repeat(&marked, command)) {
            withdrawal.changes.push((command.program(), ChangeKind::Executed));
        }
    }

    for (goal, change) in marked.services() {
        let spec = goal.spec_after(paths, &restored);
        let is_dry = true;
        withdrawal.drain(&spec, paths, change, is_dry);
        let mut result = services::forecast(
            &spec,
            services::manager_of(&spec, paths).as_mut(),
            change,
            Files::Previous,
        );
        // A service that is missing now gets its start script back with the revert.
        if result.failure == Some(Failure::NotInstalled) {
            result.steps.push(Step::Start);
        }
        withdrawal.add_steps(result.steps.into_iter().map(|step| (spec.name.clone(), step)));
    }
    withdrawal.add_steps(marked.neighbours().plan(paths).unwrap_or_default());
    (withdrawal, files)
}

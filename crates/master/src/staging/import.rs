//! A step of the migration: completes the targets of release 0.3, which have no stacks and do not say how the last rollout has ended.

use std::collections::{BTreeMap, BTreeSet};

use super::stack::{Entry, Target};
use super::targets::{RolloutState, StopCause, Targets, UnfinishedRollout};
use crate::history::{Outcome, Push};

impl Targets {
    pub(super) fn lack_stacks(&self) -> bool {
        self.default.stack.is_empty()
    }

    pub(super) fn derive_stacks(&mut self, pushes: &[Push]) {
        for target in self.hosts.values_mut().chain([&mut self.default]) {
            target.derive_stack(&self.ids, pushes);
        }
        if let Some(last) = pushes.last().filter(|last| last.stopped) {
            let state = if last.outcome == Outcome::Unfinished {
                RolloutState::Interrupted
            } else {
                RolloutState::Stopped
            };
            self.rollout = Some(UnfinishedRollout {
                revision: last.tree,
                state,
                is_untouched: false,
            });
            if state == RolloutState::Stopped {
                self.mark_stopped(last.tree, [], StopCause::Failure, BTreeSet::new());
            }
        }
    }
}

impl Target {
    /// Builds the stack by replaying `earlier`, the oldest revision first. Each generation gets the number of its revision, as it has
    /// on the hosts.
    fn derive_stack(&mut self, ids: &BTreeMap<u64, String>, pushes: &[Push]) {
        // A trial has ended with its rollout, and the host returns to its previous revision.
        if self.trial.take().is_some()
            && let Some((previous, _)) = self.earlier.first()
        {
            self.move_to(*previous);
        }

        let push_of = |number: u64| pushes.iter().find(|push| push.number == number);
        let earlier = self.earlier.iter().rev().map(|(revision, _)| *revision);
        for revision in earlier.chain([self.revision]) {
            let push = push_of(revision);
            let restored = push
                .and_then(|push| push_of(push.restores))
                .map(|restored| restored.tree);
            let is_same =
                |entry: &Entry| ids.get(&entry.revision) == ids.get(&revision) || Some(entry.push) == restored;
            let is_amended = push.is_some_and(|push| push.outcome.is_amendment());

            // A return to an earlier tree replaces the entry of that tree, and an amendment replaces the top entry.
            let replaced = match self.stack.iter().rposition(is_same) {
                None if is_amended => self.stack.len().checked_sub(1),
                same => same,
            };
            // The new entry inherits the push and the origin of the entry that it replaces. That entry and all above it are dropped.
            let push = replaced.map_or(restored.unwrap_or(revision), |at| self.stack[at].push);
            let origin = replaced.map_or(revision, |at| self.stack[at].origin);
            self.stack.retain(|entry| entry.push < push);
            for entry in &mut self.stack {
                entry.has_old_settings |= is_amended;
            }

            self.stack.push(Entry {
                generation: revision,
                push,
                revision,
                origin,
                ..Entry::default()
            });
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn derived(moves: &[u64], ids: &str, pushes: &[Push]) -> Vec<u64> {
        let (last, earlier) = moves.split_last().unwrap();
        let mut target = Target {
            revision: *last,
            earlier: earlier.iter().rev().map(|revision| (*revision, 0)).collect(),
            ..Target::default()
        };
        target.derive_stack(&(1..).zip(ids.chars().map(String::from)).collect(), pushes);
        target.stack.iter().map(|entry| entry.revision).collect()
    }

    #[test]
    fn old_moves_become_a_stack() {
        let push = |number, restores, outcome: &str| Push {
            number,
            tree: number,
            restores,
            outcome: outcome.to_string().into(),
            ..Push::default()
        };
        assert_eq!(derived(&[1, 2, 3], "abc", &[]), [1, 2, 3]);
        assert_eq!(derived(&[1, 2, 3, 2], "abc", &[]), [1, 2], "a stopped rollout");
        let rollback = [push(2, 0, ""), push(4, 2, "")];
        assert_eq!(derived(&[1, 2, 3, 4], "abcd", &rollback), [1, 4]);
        let amended = [push(3, 0, "csync_wizard: settings changed")];
        assert_eq!(derived(&[1, 2, 3], "abc", &amended), [1, 3]);
    }
}

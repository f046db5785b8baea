//! The targets after a push. The module `stack` defines the stack of a host, its entries, and the *origin* of an entry.

use std::collections::BTreeMap;

use super::stack::{Entry, Target};
use super::targets::{KEPT_REVISIONS, Targets};
use super::{Plan, Staging, StagingError};
use crate::history::TreeState;
use dsau_transfer::fsx::Revision;

/// How the revision that a host has compares with the pushed one.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Likeness {
    Same,
    /// Only the list of clients differs.
    OtherClients,
    Different,
}

impl Staging<'_> {
    /// Gives the revision of the tree `frozen` to some hosts; with `None`, to all. `push` is the number in the history.
    ///
    /// A host that already has this content gets no new entry on its stack, even if the list of clients differs. A host that has this
    /// very revision further down its stack returns to that entry, because only a rollback brings an old revision into the working tree.
    pub fn plan_push(
        &self,
        (revision, frozen): (&Revision, &TreeState),
        push: u64,
        hosts: Option<&[&str]>,
    ) -> Result<Plan, StagingError> {
        let mut plan = self.plan();

        // Compare each revision that some host has now with the pushed one.
        let mut likenesses = BTreeMap::new();
        let log = self.master.push_log()?;
        for number in self.targets.current() {
            let likeness = if self.targets.ids.get(&number) == Some(&revision.id) {
                Likeness::Same
            } else if log.tree_or_empty(number).differs_only_in_clients(frozen) {
                Likeness::OtherClients
            } else {
                Likeness::Different
            };
            likenesses.insert(number, likeness);
        }
        drop(log);

        // If some host has this content already, the new entries share its origin, so that a rollback withdraws them together.
        let same = self
            .targets
            .all()
            .find(|target| likenesses[&target.revision] != Likeness::Different);
        let entry = Entry {
            origin: same.map_or(revision.number, Target::origin),
            ..Entry::new(push, revision.number)
        };
        let wanted = &mut plan.wanted;
        wanted.ids.insert(revision.number, revision.id.clone());

        for target in wanted.targets_mut(hosts) {
            match likenesses[&target.revision] {
                Likeness::Same => {}
                Likeness::OtherClients => target.amend(revision.number),
                Likeness::Different => {
                    match target.stack.iter().rposition(|old| old.revision == revision.number) {
                        Some(at) => {
                            target.truncate(at + 1);
                        }
                        None => target.push(entry),
                    }
                    plan.pushed = Some(target.origin());
                }
            }
        }
        wanted.give_history(&self.targets);
        // A revision that is pushed again does not count as rolled back.
        wanted.rolled_back.retain(|origin| Some(*origin) != plan.pushed);
        Ok(plan)
    }
}

impl Targets {
    /// Fills the stack of each new host that gets its first revision by this push.
    ///
    /// Such a host has no earlier revision for a rollback to return to. So it borrows the common history of the established hosts that
    /// have the same revision: if `web1` went from 7 to 8, the new `web2` gets the stack 7, 8, and a rollback takes both to 7.
    fn give_history(&mut self, before: &Targets) {
        let has_stopped_waiting = |name: &&String| before.is_waiting(name) && !self.is_waiting(name);
        let mut histories = BTreeMap::<u64, Vec<Entry>>::new();
        for name in Vec::from_iter(before.hosts.keys().filter(has_stopped_waiting)) {
            let origin = self.target_of(name).origin();
            let history = histories.entry(origin).or_insert_with(|| {
                let others = self
                    .registry
                    .identities
                    .keys()
                    .filter(|other| !before.is_waiting(other))
                    .map(|other| self.target_of(other))
                    .filter(|other| other.origin() == origin);
                let mut stack = Target::common(&Vec::from_iter(others)).unwrap_or_default().stack;
                stack.retain(|entry| entry.origin != origin);
                stack.split_off(stack.len().saturating_sub(KEPT_REVISIONS))
            });

            // The history goes below the entry of this push.
            let target = self.target_mut(name);
            let top = target.stack.pop();
            for entry in history.iter().copied().chain(top) {
                target.stack_up(entry);
            }
        }
    }
}

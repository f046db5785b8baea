//! The targets after a push. The module `stack` defines the stack of a host, its entries, and the *origin* of an entry.

use std::collections::BTreeMap;

use super::stack::{Entry, Target};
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
            let has_same_content = || {
                let tree = log.tree_or_empty(number);
                tree.expands_ranges == frozen.expands_ranges && tree.differs_only_in_clients(frozen)
            };
            let likeness = if self.targets.ids.get(&number) == Some(&revision.id) {
                Likeness::Same
            } else if frozen.rebuild.is_none() && has_same_content() {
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
        self.give_history(wanted, frozen)?;
        // A revision that is pushed again does not count as rolled back.
        wanted.rolled_back.retain(|origin| Some(*origin) != plan.pushed);
        Ok(plan)
    }
}

//! The targets after a push.

use std::collections::BTreeMap;

use super::stack::{Entry, Target};
use super::targets::{KEPT_REVISIONS, Targets};
use super::{Plan, Staging, StagingError};
use crate::history::TreeState;
use dsau_transfer::fsx::Revision;

impl Staging<'_> {
    /// Gives the revision of the tree `frozen` to some hosts; with `None`, to all. `push` is the number in the history.
    ///
    /// A host that has this content gets no new entry, also if the list of clients differs. One that has this very revision further
    /// down returns to it: only a rollback brings an old revision into the working tree.
    pub fn plan_push(
        &self,
        (revision, frozen): (&Revision, &TreeState),
        push: u64,
        hosts: Option<&[&str]>,
    ) -> Result<Plan, StagingError> {
        let mut plan = self.plan();
        let mut is_alike = BTreeMap::new();
        let log = self.master.push_log()?;
        for number in self.targets.current() {
            let has_id = self.targets.ids.get(&number) == Some(&revision.id);
            is_alike.insert(
                number,
                (
                    has_id,
                    has_id || log.tree_or_empty(number).differs_only_in_clients(frozen),
                ),
            );
        }

        drop(log);
        let same = self.targets.all().find(|target| is_alike[&target.revision].1);
        let entry = Entry {
            origin: same.map_or(revision.number, Target::origin),
            ..Entry::new(push, revision.number)
        };
        let wanted = &mut plan.wanted;
        wanted.ids.insert(revision.number, revision.id.clone());

        for target in wanted.targets_mut(hosts) {
            match is_alike[&target.revision] {
                (true, _) => {}
                (false, true) => target.amend(revision.number),
                (false, false) => {
                    match target.stack.iter().rposition(|old| old.revision == revision.number) {
                        Some(at) => drop(target.truncate(at + 1)),
                        None => target.push(entry),
                    }
                    plan.pushed = Some(target.origin());
                }
            }
        }
        wanted.give_history(&self.targets);
        wanted.rolled_back.retain(|origin| Some(*origin) != plan.pushed);
        Ok(plan)
    }
}

impl Targets {
    /// Gives each host whose wait a push ends the earlier revisions of the hosts that have its new one, so that a rollback takes it
    /// back with them.
    fn give_history(&mut self, before: &Targets) {
        let has_ended = |name: &&String| before.is_waiting(name) && !self.is_waiting(name);
        let mut histories = BTreeMap::<u64, Vec<Entry>>::new();
        for name in Vec::from_iter(before.hosts.keys().filter(has_ended)) {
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

            let target = self.target_mut(name);
            let top = target.stack.pop();
            history
                .iter()
                .copied()
                .chain(top)
                .for_each(|entry| target.stack_up(entry));
        }
    }
}

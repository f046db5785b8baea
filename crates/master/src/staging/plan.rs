//! The targets as they are after a push. A plan changes nothing: it is committed at once or batch by batch, or offered to a preview.

use std::collections::BTreeMap;

use super::stack::{Entry, Target};
use super::targets::Targets;
use super::{Staging, StagingError};
use crate::pushes::{HostMove, TreeState};
use dsau_transfer::fsx::Revision;

#[derive(Clone)]
pub struct Plan {
    pub(super) before: Targets,
    pub(super) wanted: Targets,
    /// The origin of the revision that a push gives to some host; `None` if all have it, and for a rollback.
    pub(super) pushed: Option<u64>,
    /// In a dry run: the tree of revision 0.
    pub candidate: Option<TreeState>,
}

impl Plan {
    /// The revision that a host has before.
    pub fn revision_before(&self, host: &str) -> Revision {
        self.before.revision_of(host)
    }

    /// The revision that a host gets.
    pub fn revision_of(&self, host: &str) -> Revision {
        self.wanted.revision_of(host)
    }

    /// The hosts that get another revision.
    pub fn moves(&self, hosts: &[&str]) -> Vec<HostMove> {
        let revisions = |host| [&self.before, &self.wanted].map(|targets| targets.target_of(host).revision);
        HostMove::of(hosts.iter().map(|host| (*host, revisions(host)[0], revisions(host)[1])))
    }

    /// Notes that the entries of this push came from a checkout.
    pub(crate) fn set_checkout(&mut self, push: u64) {
        let entries = self
            .wanted
            .targets_mut(None)
            .into_iter()
            .flat_map(|target| &mut target.stack);
        entries
            .filter(|entry| entry.push == push)
            .for_each(|entry| entry.is_checkout = true);
    }

    /// The same plan, in which these hosts keep what they have.
    pub(crate) fn without(&self, hosts: &[&str]) -> Plan {
        let mut plan = self.clone();
        for host in hosts {
            plan.wanted.target_mut(host).clone_from(self.before.target_of(host));
        }
        plan
    }

    /// Whether it gives some host a revision, and is no rollback.
    pub(crate) fn is_push(&self) -> bool {
        self.pushed.is_some()
    }
}

impl Staging<'_> {
    /// A plan that changes no target.
    pub(super) fn plan(&self) -> Plan {
        let mut wanted = self.targets.clone();
        (wanted.rollout, wanted.rollback, wanted.was_refused) = (None, None, false);
        Plan {
            before: self.targets.clone(),
            wanted,
            pushed: None,
            candidate: None,
        }
    }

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

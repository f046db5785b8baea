//! The targets as they are after a push. A plan changes nothing: it is committed at once or batch by batch, or offered to a preview.

use std::collections::{BTreeMap, BTreeSet};

use super::stack::{Entry, Target};
use super::targets::Targets;
use super::{Staging, StagingError};
use crate::pushes::TreeState;
use dsau_transfer::fsx::Revision;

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
}

impl Staging<'_> {
    /// A plan that changes no target.
    pub(super) fn plan(&self) -> Plan {
        let mut wanted = self.targets.clone();
        (wanted.rollout, wanted.rollback) = (None, None);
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
        let ids = &self.targets.ids;
        let mut targets = plan.wanted.targets_mut(hosts);
        let is_other = |number: &u64| ids.get(number) != Some(&revision.id);
        let others: BTreeSet<u64> = targets.iter().map(|target| target.revision).filter(is_other).collect();
        let (log, mut is_alike) = (self.master.push_log()?, BTreeMap::new());
        for number in others {
            let tree = log.tree(number).ok().flatten();
            is_alike.insert(number, tree.is_some_and(|tree| tree.differs_only_in_clients(frozen)));
        }
        for target in targets
            .iter_mut()
            .filter(|target| is_alike.get(&target.revision) == Some(&true))
        {
            target.amend(revision.number);
        }
        let wanted = &mut plan.wanted;
        wanted.ids.insert(revision.number, revision.id.clone());
        let same = wanted
            .all()
            .find(|target| wanted.ids.get(&target.revision) == Some(&revision.id));
        let entry = Entry {
            origin: same.map_or(revision.number, Target::origin),
            ..Entry::new(push, revision.number)
        };
        let mut targets = wanted.targets_mut(hosts);
        targets.retain(|target| is_alike.get(&target.revision) == Some(&false));
        for target in targets {
            match target.stack.iter().rposition(|old| old.revision == revision.number) {
                Some(at) => drop(target.truncate(at + 1)),
                None => target.push(entry),
            }
            plan.pushed = Some(target.origin());
        }
        wanted.rolled_back.retain(|origin| Some(*origin) != plan.pushed);
        Ok(plan)
    }
}

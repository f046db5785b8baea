//! The targets and the working tree after a rollback. Both follow from the stacks of the hosts, not from the order of the history.
//!
//! The *origin* of a revision is the revision that it was before the wizard changed its own settings in it; see [`Entry::origin`].

use std::collections::BTreeMap;

use super::stack::Entry;
use super::targets::UnfinishedRollback;
use super::update::lost;
use super::{Plan, Staging, StagingError};
use crate::history::{Outcome, TreeState};

/// Rolled-back revisions that are remembered.
const MAX_ROLLED_BACK: usize = 32;

/// The revision that only a dry run has. Its tree is not in the history, but in [`Plan::candidate`].
const UNRECORDED: u64 = 0;

/// A planned rollback: the new targets of the hosts, and the files of the working tree.
pub struct Rollback {
    pub plan: Plan,
    /// The revision that the working tree returns to, and its files.
    pub restores: u64,
    pub tree: TreeState,
    /// Some host has never had `tree`, and so gets it as a new revision.
    pub is_new: bool,
    /// The tree is older than the stack of some host, which therefore cannot revert all that came after it.
    pub is_beyond_stack: bool,
}

impl Rollback {
    /// The newest revision that one of these hosts returns to.
    pub fn destination(&self, hosts: &[&str]) -> Option<u64> {
        self.plan
            .moves(hosts)
            .iter()
            .map(|step| step.to)
            .max()
            .filter(|revision| *revision > 0)
    }

    /// The newest revision that a listed host has after this rollback, if that revision was rolled back on other hosts.
    pub fn still_in_use(&self) -> Option<u64> {
        let wanted = &self.plan.wanted;
        let top = wanted
            .newest_top()
            .filter(|top| wanted.rolled_back.contains(&top.origin));
        top.map(|top| top.revision).filter(|revision| *revision > 0)
    }

    /// The push to which one more rollback of these hosts would return.
    pub fn further(&self, hosts: &[&str]) -> Option<u64> {
        let newest = hosts
            .iter()
            .map(|host| self.plan.wanted.target_of(host))
            .filter(|target| target.previous().is_some())
            .max_by_key(|target| target.stack.last().map(|top| top.push))?;
        newest.previous().map(|entry| entry.push)
    }
}

#[derive(Debug, thiserror::Error)]
pub enum RollbackError {
    #[error("there is no earlier push to roll back to")]
    NoEarlier,
    #[error("the last push was refused or stopped, and these hosts do not have it, so nothing was rolled back")]
    NotPushed,
    #[error("cannot restore the files of push {0}: {1}")]
    Lost(u64, #[source] std::io::Error),
    #[error(transparent)]
    Staging(#[from] StagingError),
}

impl Staging<'_> {
    pub(crate) fn tree_of(&self, revision: u64) -> Result<TreeState, RollbackError> {
        let tree = self.master.push_log().and_then(|log| log.tree(revision));
        tree.and_then(|tree| tree.ok_or_else(|| lost("the tree", revision)))
            .map_err(|error| RollbackError::Lost(revision, error))
    }

    /// The tree of `revision` with the wizard's settings of the revision `current`, and whether these settings have changed the tree.
    fn with_settings(&self, revision: u64, current: u64) -> Result<(TreeState, bool), RollbackError> {
        let old = self.tree_of(revision)?;
        let current = self.tree_of(current)?;
        let mut tree = old.clone();
        self.master
            .push_log()
            .and_then(|log| log.with_site(&mut tree, Some(&current)))
            .map_err(|error| RollbackError::Lost(revision, error))?;
        let has_changed = tree != old;
        Ok((tree, has_changed))
    }

    /// Whether the next rollback only completes the last one.
    pub fn has_unfinished_rollback(&self) -> bool {
        self.targets.rollback.is_some()
    }

    /// Whether the last thing that happened is a push which reached no host.
    pub fn was_refused(&self) -> bool {
        self.targets.was_refused && self.targets.rollback.is_none() && self.targets.rollout.is_none()
    }

    /// The origin of the most recently pushed revision that can be withdrawn from one of these hosts. For all hosts, the default revision
    /// counts only if no known host has one to withdraw.
    fn newest_origin(&self, hosts: Option<&[&str]>) -> Option<u64> {
        let newest_of = |hosts: &mut dyn Iterator<Item = &str>| {
            hosts
                .map(|host| self.targets.target_of(host))
                .filter(|target| target.previous().is_some())
                .filter_map(|target| target.stack.last())
                .max_by_key(|top| top.push)
                .map(|top| top.origin)
        };
        match hosts {
            Some(hosts) => newest_of(&mut hosts.iter().copied()),
            // The empty name has the default target.
            None => newest_of(&mut self.targets.registry.identities.keys().map(String::as_str))
                .or_else(|| newest_of(&mut [""].into_iter())),
        }
    }

    /// Plans a plain `--rollback`, which withdraws one revision from those of the hosts that have it. Normally that is the most recently
    /// pushed revision that one of them has.
    ///
    /// If the last rollout or rollback did not finish, its revision is withdrawn instead. If the last push was refused on a strict site,
    /// the rollback is meant for that push, so nothing is withdrawn. A dry run records no revision for the wizard's settings.
    pub fn plan_rollback(&self, hosts: Option<&[&str]>, is_dry: bool) -> Result<Rollback, RollbackError> {
        // The origin to withdraw, if the last command has left one. An unfinished return to a certain push is planned again instead.
        let unfinished = match &self.targets.rollback {
            Some(UnfinishedRollback::Return(to, None)) => return self.plan_return(hosts, *to, is_dry),
            Some(UnfinishedRollback::Return(to, Some(named))) => {
                let is_asked = |name: &&str| hosts.is_none_or(|hosts| hosts.contains(name));
                let named: Vec<&str> = named.iter().map(String::as_str).filter(is_asked).collect();
                return self.plan_return(Some(&named), *to, is_dry);
            }
            Some(UnfinishedRollback::Withdraw(origin)) => Some(*origin),
            // No revision has the origin 0, so nothing is withdrawn.
            None if self.was_refused() && self.site_rules().rollback_undoes_last_attempt => Some(0),
            None => self.targets.rollout.map(|rollout| rollout.revision),
        };

        let withdrawn = unfinished
            .or(self.newest_origin(hosts))
            .ok_or(RollbackError::NoEarlier)?;
        let mut plan = self.plan();
        plan.note_rolled_back([withdrawn]);

        let wanted = &mut plan.wanted;
        if hosts.is_none() {
            // The default target is for hosts that are not known yet. Take off it the revisions that were rolled back, and that no listed
            // host has any more.
            let is_on_some_host = |origin: u64| {
                self.targets
                    .registry
                    .identities
                    .keys()
                    .any(|host| self.targets.target_of(host).origin() == origin)
            };
            while wanted.default.stack.len() > 1
                && wanted.rolled_back.contains(&wanted.default.origin())
                && !is_on_some_host(wanted.default.origin())
            {
                wanted.default.truncate(wanted.default.stack.len() - 1);
            }
        }

        for target in wanted.targets_mut(hosts) {
            if target.origin() == withdrawn && target.previous().is_some() {
                target.truncate(target.stack.len().saturating_sub(1));
            }
        }
        wanted.rollback = Some(UnfinishedRollback::Withdraw(withdrawn));
        self.update_settings(&mut plan, is_dry)?;
        plan.mark_rolled_back();

        // The working tree returns to the newest revision that was not rolled back anywhere.
        let wanted = &plan.wanted;
        let entry = wanted
            .newest(|entry| !wanted.rolled_back.contains(&entry.origin))
            .or_else(|| wanted.newest(|_| true))
            .ok_or(RollbackError::NoEarlier)?;
        // Only the tree of an entry with old settings needs the current ones put in.
        let tree = match &plan.candidate {
            Some(candidate) if entry.revision == UNRECORDED => candidate.clone(),
            _ if entry.has_old_settings => {
                let (tree, _) = self.with_settings(entry.revision, self.targets.default.revision)?;
                tree
            }
            _ => self.tree_of(entry.revision)?,
        };
        Ok(Rollback {
            plan,
            restores: if entry.revision == UNRECORDED {
                entry.origin
            } else {
                entry.revision
            },
            tree,
            is_new: false,
            is_beyond_stack: false,
        })
    }

    /// Withdraws what was pushed after the push `to`. A host that has never had its tree then gets it as a new revision.
    pub fn plan_return(&self, hosts: Option<&[&str]>, to: u64, is_dry: bool) -> Result<Rollback, RollbackError> {
        let cannot = |error| RollbackError::Lost(to, error);
        let (id, pushes) = {
            let log = self.master.push_log().map_err(cannot)?;
            (log.tree_at(to).map_err(cannot)?.id(), log.pushes().map_err(cannot)?)
        };
        let revision = pushes
            .iter()
            .find(|push| push.number == to)
            .map_or(to, |push| push.tree);

        // The entry for the hosts that have never had the tree. It gets the number that this rollback will have in the history.
        let next = pushes.iter().map(|push| push.number + 1).max().unwrap_or(to);
        let entry = Entry {
            has_old_settings: true,
            is_checkout: pushes.iter().any(|push| push.number == to && !push.from.is_empty()),
            ..Entry::new(next, revision)
        };
        let mut plan = self.plan();
        let mut withdrawn = Vec::new();
        let mut is_new = false;
        let mut is_beyond_stack = false;
        // An entry has the wanted tree if it comes from that push, from that revision, or from another revision with the same content.
        let is_wanted =
            |old: &Entry| old.push == to || old.origin == revision || self.targets.ids.get(&old.revision) == Some(&id);

        for target in plan.wanted.targets_mut(hosts) {
            // Look for the tree in the stack, first among the entries up to the push `to`. A return to a later push of the same tree would
            // not revert what was added in between. If the stack lacks the tree, withdraw all from `to` on, and push the tree.
            let found = target
                .stack
                .iter()
                .rposition(|old| old.push <= to && is_wanted(old))
                .or_else(|| target.stack.iter().rposition(is_wanted));
            let older = target.stack.iter().take_while(|old| old.push < to).count();
            withdrawn.extend(target.truncate(found.map_or(older, |at| at + 1)));
            if found.is_none() {
                target.push(entry);
                is_new = true;
                is_beyond_stack |= older == 0;
            }
        }

        plan.wanted.ids.insert(revision, id.clone());
        plan.note_rolled_back(withdrawn);
        let named = hosts.map(|hosts| hosts.iter().map(ToString::to_string).collect());
        plan.wanted.rollback = Some(UnfinishedRollback::Return(to, named));
        plan.wanted.rolled_back.retain(|number| *number != revision);
        self.update_settings(&mut plan, is_dry)?;
        plan.mark_rolled_back();

        // The tree gets the current settings of the wizard, unless some host has it with these already.
        let current = self.targets.newest(|entry| !entry.has_old_settings);
        let up_to_date = plan
            .wanted
            .newest(|old| is_wanted(old) && old.revision == revision && !old.has_old_settings);
        let tree = match (up_to_date, current) {
            (None, Some(current)) => {
                let (tree, _) = self.with_settings(revision, current.revision)?;
                tree
            }
            _ => self.tree_of(revision)?,
        };
        Ok(Rollback {
            plan,
            restores: to,
            tree,
            is_new,
            is_beyond_stack,
        })
    }

    /// Checks that the revisions which hosts return to are still kept, and gives them the current settings of the wizard.
    fn update_settings(&self, plan: &mut Plan, is_dry: bool) -> Result<(), RollbackError> {
        let before = &plan.before;
        // A cache, so that each amended revision is recorded only once. The key is the revision that a host returns to, and whether it
        // has old settings. The value is the revision that the host gets.
        let mut amended = BTreeMap::new();
        let wanted = &mut plan.wanted;
        let mut ids = BTreeMap::new();
        let of_hosts = wanted
            .hosts
            .iter_mut()
            .map(|(name, target)| (before.target_of(name), target));
        for (previous, target) in of_hosts.chain([(&before.default, &mut wanted.default)]) {
            let revision = target.revision;
            let has_old_settings = target.stack.last().is_some_and(|top| top.has_old_settings);
            if revision == previous.revision {
                continue;
            }

            let key = (revision, has_old_settings);
            let number = match amended.get(&key) {
                Some(number) => *number,
                None if !has_old_settings => {
                    // This only checks that the tree is still kept.
                    self.tree_of(revision)?;
                    revision
                }
                None => match self.with_settings(revision, previous.revision)? {
                    (tree, has_changed) if has_changed && !is_dry => {
                        let is_partial = true;
                        let new = self.record(
                            &tree,
                            Outcome::Settings("settings kept".into()),
                            is_partial,
                            Some(Vec::new()),
                        )?;
                        ids.insert(new.number, new.id);
                        new.number
                    }
                    // A dry run can offer only one tree that is not recorded. Further revisions keep their old settings.
                    (tree, has_changed) if has_changed && plan.candidate.is_none() => {
                        ids.insert(UNRECORDED, tree.id());
                        plan.candidate = Some(tree);
                        UNRECORDED
                    }
                    _ => revision,
                },
            };
            amended.insert(key, number);
            target.amend(number);
        }
        wanted.ids.extend(ids);
        Ok(())
    }
}

impl Plan {
    fn note_rolled_back(&mut self, revisions: impl IntoIterator<Item = u64>) {
        let list = &mut self.wanted.rolled_back;
        for revision in revisions {
            list.retain(|known| *known != revision);
            list.push(revision);
        }
        list.drain(..list.len().saturating_sub(MAX_ROLLED_BACK));
    }
}

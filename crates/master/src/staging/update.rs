//! Changes the targets. Each change replaces one file atomically, after the revision that it names is on the disk.

use std::collections::BTreeSet;
use std::fs::File;
use std::sync::Arc;
use std::time::Duration;

use bstr::ByteSlice;

use super::stopped_edits::KnownEdits;
use super::targets::{ACTIVE_LOCK, RolloutState, StopCause, Targets, UnfinishedRollout};
use super::{CANDIDATE, PREVIEW, Plan, StagingError, mark};
use crate::history::{HostMove, Outcome, Push, TreeState};
use crate::records::TARGETS;
use crate::registry::Findings;
use crate::{Master, PushLock};
use dsau_base::sys::lock;
use dsau_base::text::normalized_host_name;
use dsau_policy::{Outline, SiteRules};
use dsau_transfer::fsx::{Dir, Revision};
use dsau_transfer::state::Store;

/// The targets of a master, open for changes.
pub struct Staging<'a> {
    pub(super) master: &'a Master,
    lock: &'a PushLock,
    pub(super) targets: Targets,
    /// Locked while trials or a candidate are valid.
    active: Option<File>,
    /// The files of a preview exist.
    is_offering: bool,
    /// What the last registration of hosts has found.
    pub(super) findings: Findings,
    pub(super) known_edits: KnownEdits,
}

impl Drop for Staging<'_> {
    fn drop(&mut self) {
        if self.is_offering {
            let records = self.master.records();
            for (dir, name) in [(records.to_path_buf(), PREVIEW), (self.master.history_dir(), CANDIDATE)] {
                // Errors are harmless: a file that stays is not served without the active lock, and the next preview replaces it.
                let _ = std::fs::remove_file(dir.join(name));
                let _ = std::fs::remove_file(dir.join(format!("{name}.lock")));
            }
        }
    }
}

impl<'a> Staging<'a> {
    /// `None` without staging. Trials that an interrupted rollout has left are ended.
    pub fn open(master: &'a Master, lock: &'a PushLock) -> Result<Option<Self>, StagingError> {
        let Some(mut targets) = Targets::read_stored(master)? else {
            return Ok(None);
        };
        // This is not left to the migration, because a backup that is unpacked over migrated records leaves their mark in place.
        if targets.lack_stacks() {
            targets.derive_stacks(&master.push_log()?.pushes()?);
        }
        let mut staging = Staging::with(master, lock, targets);
        staging.targets.mark_interrupted();
        Ok(Some(staging))
    }

    pub(super) fn with(master: &'a Master, lock: &'a PushLock, mut targets: Targets) -> Self {
        targets.expire();
        Staging {
            master,
            lock,
            findings: Findings::default(),
            known_edits: KnownEdits::default(),
            targets,
            active: None,
            is_offering: false,
        }
    }

    pub fn master(&self) -> &Master {
        self.master
    }

    pub fn targets(&self) -> &Targets {
        &self.targets
    }

    /// Writes the targets.
    pub fn save(&mut self) -> Result<(), StagingError> {
        self.targets.tidy();
        Store::open(self.master.records())?.put(TARGETS, &self.targets)?;
        Ok(mark::mark(self.master)?)
    }

    /// The rules of the revision that was pushed last.
    pub fn site_rules(&self) -> SiteRules {
        let newest = self.targets.newest_top().map_or(0, |top| top.revision);
        self.outline(&self.master.tree_or_empty(newest)).site_rules()
    }

    pub(crate) fn outline(&self, tree: &TreeState) -> Arc<Outline> {
        tree.outline("cfagent.conf", &self.master.contents())
    }

    /// Notes on the disk that a push to these hosts, or to all, was refused. The changes that were made to `self` are not written.
    pub(crate) fn note_refusal(&self, hosts: Option<&[&str]>) -> Result<(), StagingError> {
        Store::open(self.master.records())?.update(TARGETS, |stored: &mut Targets| {
            // The hosts of this push join those of an earlier command that is still unfinished.
            let earlier = if stored.is_unfinished() {
                stored.unfinished_hosts.take()
            } else {
                Some(BTreeSet::new())
            };
            // `None` means all hosts.
            stored.unfinished_hosts = match (earlier, normalized(hosts)) {
                (Some(earlier), Some(new)) => Some(&earlier | &new),
                _ => None,
            };
            stored.was_refused = true;
        })?;
        Ok(())
    }

    /// Notes the hosts of a plan before it is carried out. `None` means all hosts.
    pub(crate) fn note_hosts(&mut self, hosts: Option<&[&str]>) {
        self.remember_undeployed(hosts);
        self.targets.unfinished_hosts = normalized(hosts);
    }

    /// Updates [`Targets::undeployed`] before a new command for `hosts`. The targets describe only the last command, so its failure would
    /// be forgotten. If it has failed, its hosts therefore join `undeployed`, except those that the new command is for.
    fn remember_undeployed(&mut self, hosts: Option<&[&str]>) {
        let targets = &mut self.targets;
        let is_stopped = targets
            .rollout
            .is_some_and(|rollout| rollout.state == RolloutState::Stopped);
        if (targets.was_refused || is_stopped) && targets.has_checkouts() {
            let all = || targets.registry.identities.keys().cloned().collect();
            let failed = targets.unfinished_hosts.clone().unwrap_or_else(all);
            targets.undeployed.extend(failed);
        }

        // The hosts of the new command leave the set. Without names, it is for all hosts.
        let named = normalized(hosts);
        targets
            .undeployed
            .retain(|host| named.as_ref().is_some_and(|named| !named.contains(host)));
    }

    /// Prepares a rollback of `hosts`. A rollback normally completes the last command if that command is unfinished. But if it is
    /// unfinished only for other hosts, this rollback must not complete it, so the command is forgotten.
    pub(crate) fn ignore_others(&mut self, hosts: Option<&[&str]>) {
        let Some(named) = normalized(hosts) else { return };
        // The last deployment of all these hosts has failed, even if commands for other hosts have followed it.
        let was_refused = named.is_subset(&self.targets.undeployed);
        self.remember_undeployed(hosts);
        let targets = &mut self.targets;
        let concerns_only_others = targets
            .unfinished_hosts
            .as_ref()
            .is_some_and(|others| others.is_disjoint(&named));
        if was_refused || concerns_only_others {
            targets.rollout = None;
            targets.rollback = None;
            targets.was_refused = was_refused;
            targets.unfinished_hosts = Some(named);
        }
    }

    /// A plan that changes no target.
    pub(super) fn plan(&self) -> Plan {
        let mut wanted = self.targets.clone();
        wanted.rollout = None;
        wanted.rollback = None;
        wanted.was_refused = false;
        Plan {
            before: self.targets.clone(),
            wanted,
            pushed: None,
            candidate: None,
        }
    }

    /// Sets the targets of a plan.
    pub fn commit(&mut self, plan: &Plan) -> Result<(), StagingError> {
        let wanted = &plan.wanted;
        let hosts: BTreeSet<String> = self.targets.hosts.keys().chain(wanted.hosts.keys()).cloned().collect();
        for host in hosts {
            self.targets.target_mut(&host).adopt(wanted.target_of(&host));
        }

        let targets = &mut self.targets;
        targets.default.adopt(&wanted.default);
        targets.ids.extend(wanted.ids.clone());
        targets.was_refused = false;
        targets.rollout = wanted.rollout;
        targets.rollback = wanted.rollback.clone();
        targets.stopped = wanted.stopped.clone();
        targets.rolled_back = wanted.rolled_back.clone();

        let saved = self.save();
        // The sync of the directory can fail after the file has been replaced. The new targets are then served although `save` has
        // failed, so that case gets an error of its own.
        let is_in_force =
            || Targets::read_stored(self.master).is_ok_and(|stored| stored.as_ref() == Some(&self.targets));
        match saved {
            Err(StagingError::Write(error)) if is_in_force() => Err(StagingError::Unsynced(error)),
            saved => saved,
        }
    }

    /// Begins to carry out a plan in batches. From now on a rollback concerns this plan, whether or not a host gets it.
    pub fn begin_rollout(&mut self, plan: &Plan) -> Result<(), StagingError> {
        self.activate()?;
        self.targets.was_refused = false;
        if plan.pushed.is_some() || plan.wanted.rollback.is_some() {
            self.targets.rollback.clone_from(&plan.wanted.rollback);
            self.targets.rollout = plan.pushed.map(|revision| UnfinishedRollout {
                revision,
                state: RolloutState::Running,
                is_untouched: true,
            });
        }
        self.save()
    }

    /// Sets the targets of a plan for a batch of a rollout. A new revision is on trial: it holds until [`Staging::keep`] or
    /// [`Staging::take_back`], or until this value is dropped.
    pub fn try_out(&mut self, plan: &Plan, hosts: &[&str], confirm_timeout: Duration) -> Result<(), StagingError> {
        self.targets.ids.extend(plan.wanted.ids.clone());
        if let Some(rollout) = self.targets.rollout.as_mut()
            && plan.pushed.is_some()
        {
            rollout.is_untouched = false;
        }
        for host in hosts {
            let target = self.targets.target_mut(host);
            let wanted = plan.wanted.target_of(host);
            let is_first = target.is_waiting() && !wanted.is_waiting();
            // Only a new revision is on trial: the first one of a host, or one that the plan puts directly above the present top of the
            // stack.
            let below_wanted_top = wanted.stack.iter().rev().nth(1);
            let is_new = is_first || below_wanted_top == target.stack.last();
            target.adopt(wanted);
            target.trial = is_new.then_some(confirm_timeout.as_secs().max(1));
        }
        self.save()
    }

    /// Ends the trials of hosts that have not begun them.
    pub fn leave_out(&mut self, plan: &Plan, hosts: &[&str]) -> Result<(), StagingError> {
        for host in hosts {
            self.targets.target_mut(host).adopt(plan.before.target_of(host));
        }
        self.save()
    }

    /// Ends the trials of a good batch.
    pub fn keep(&mut self, hosts: &[&str]) -> Result<(), StagingError> {
        for host in hosts {
            self.targets.target_mut(host).trial = None;
        }
        self.save()
    }

    /// Returns hosts to what they had before a plan, and marks its change as stopped for those that have `failed`.
    pub fn take_back(&mut self, plan: &Plan, hosts: &[&str], failed: &[&str]) -> Result<(), StagingError> {
        for host in hosts {
            self.targets.target_mut(host).return_to(plan.before.target_of(host));
        }
        if let Some(rollout) = self.targets.rollout.as_mut()
            && plan.pushed.is_some()
        {
            rollout.state = RolloutState::Stopped;
            let revision = rollout.revision;
            // The stopped change is the difference from what each failed host had before. A host that had the same revision already, or
            // had none yet, shows no such difference.
            let bases = failed
                .iter()
                .map(|host| plan.before.target_of(host))
                .filter(|base| base.origin() != revision && !base.is_waiting());
            let failed = normalized(Some(failed)).unwrap_or_default();
            self.targets
                .mark_stopped(revision, bases.map(|base| base.revision), StopCause::Failure, failed);
        }

        // Even if the targets cannot be written, the trials end here.
        let saved = self.save();
        self.active = None;
        saved
    }

    /// After a rollback is complete: the next one goes further back.
    pub fn end_rollback(&mut self) -> Result<(), StagingError> {
        match self.targets.rollback.take() {
            Some(_) => self.save(),
            None => Ok(()),
        }
    }

    /// Lets dry runs read the revisions of a plan until this value is dropped. The targets do not change.
    pub fn offer(&mut self, plan: &Plan) -> Result<(), StagingError> {
        if let Some(tree) = &plan.candidate {
            let log = self.master.push_log()?;
            log.store.put(CANDIDATE, tree)?;
        }
        let records = Store::open(self.master.records())?;
        records.put(PREVIEW, &plan.wanted)?;
        self.is_offering = true;
        self.activate()
    }

    /// Takes the lock [`ACTIVE_LOCK`], which keeps trials and the candidate of a preview valid.
    fn activate(&mut self) -> Result<(), StagingError> {
        if self.active.is_some() {
            return Ok(());
        }

        // What an interrupted rollout or preview has left must be gone before the lock would make it valid again.
        if let Some(mut stored) = Targets::read_stored(self.master)? {
            let stale = stored.clone();
            stored.expire();
            if stored != stale {
                Store::open(self.master.records())?.put(TARGETS, &stored)?;
            }
        }

        if !self.is_offering {
            Store::open(self.master.records())?.remove(PREVIEW)?;
        }

        let file = Dir::open(self.master.records())?.open_or_create(ACTIVE_LOCK.as_bytes().as_bstr(), 0o600)?;
        lock::exclusive(&file)?;
        self.active = Some(file);
        Ok(())
    }

    /// Adds a tree to the history, without a push. See [`Push::moves`].
    pub(super) fn record(
        &self,
        tree: &TreeState,
        outcome: Outcome,
        partial: bool,
        moves: Option<Vec<HostMove>>,
    ) -> Result<Revision, StagingError> {
        let log = self.master.push_log()?;
        let entry = Push {
            outcome,
            partial,
            moves,
            ..self.lock.entry()
        };
        let push = log.record(entry, tree)?;
        Ok(log.revision(push, tree)?)
    }
}

fn normalized(hosts: Option<&[&str]>) -> Option<BTreeSet<String>> {
    hosts.map(|hosts| {
        hosts
            .iter()
            .map(|host| normalized_host_name(host).into_owned())
            .collect()
    })
}

pub(super) fn lost(what: &str, revision: u64) -> std::io::Error {
    std::io::Error::other(format!("{what} of revision {revision} is missing"))
}

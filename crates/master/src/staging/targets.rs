//! The file `targets`: which revision each host gets, and how the master recognizes it. Its existence switches staging on.
//!
//! The *target* of a host is its revision, with the stack of those that it had before. The *origin* of a revision is the revision that it
//! was before the wizard changed its own settings in it.

mod stored;

use std::collections::{BTreeMap, BTreeSet};
use std::fs::File;
use std::time::Duration;

use serde::{Deserialize, Serialize};

use super::stack::{Entry, Target};
use super::{StagingError, mark};
use crate::Master;
use crate::records::TARGETS;
use crate::registry::{Handover, Registry};
use crate::shared::Shared;
use dsau_base::sys::lock;
use dsau_base::text::normalized_host_name;
use dsau_transfer::fsx::Revision;
use dsau_transfer::state::Store;
use stored::StoredTargets;

/// The file that a rollout or preview keeps locked. Trials and candidates are valid only that long, so they end with a killed
/// `cfrun` or a failover, whatever the clocks say.
pub(super) const ACTIVE_LOCK: &str = "active.lock";
/// Stopped changes that are remembered.
const MAX_STOPPED: usize = 16;
/// The revisions at the top of each stack that no limit of the history drops: three rollbacks are always possible.
pub(super) const KEPT_REVISIONS: usize = 4;

/// What has become of a rollout that did not succeed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum RolloutState {
    Running,
    /// Its `cfrun` ended before the last batch was good. Hosts of earlier batches keep the revision.
    Interrupted,
    /// A host failed, and the revision was withdrawn.
    Stopped,
}

/// The last rollout, until it succeeds or another push or a rollback follows.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct UnfinishedRollout {
    pub revision: u64,
    pub state: RolloutState,
    /// No host has been given the revision yet.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_untouched: bool,
}

/// A rollback that was interrupted or stopped, or has failed on a strict site. The next one completes it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub(super) enum UnfinishedRollback {
    /// The rollback withdraws the revision with this origin.
    Withdraw(u64),
    /// The rollback returns to the push with this number. It is for the named hosts, or with `None` for all.
    Return(u64, Option<Vec<String>>),
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum StopCause {
    /// Its rollout ended before the last batch.
    Interruption,
    Rollback,
    /// A host failed in its rollout.
    #[default]
    Failure,
}

/// The change from `base` to `revision` was taken back.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Stopped {
    pub revision: u64,
    pub base: u64,
    #[serde(default)]
    pub cause: StopCause,
    /// A rollout to these hosts completes the change: those that have failed, or those of an interrupted rollout. If it is empty, only
    /// one to all hosts does.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub hosts: BTreeSet<String>,
}

/// The revisions of all hosts. Names are those of `cfrun.hosts`, in lower case.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(from = "StoredTargets", into = "StoredTargets")]
pub struct Targets {
    /// The target of the hosts without an entry of their own: new and unknown ones, and those that had every push.
    pub(super) default: Target,
    pub(super) hosts: Shared<BTreeMap<String, Target>>,
    /// The IDs of all revisions that are named here.
    pub(super) ids: BTreeMap<u64, String>,
    pub(crate) registry: Registry,
    pub(super) rollout: Option<UnfinishedRollout>,
    pub(super) rollback: Option<UnfinishedRollback>,
    /// The last push was refused, and reached no host.
    pub(super) was_refused: bool,
    /// The hosts of the refused push, or of the unfinished rollout or rollback. `None` if that command was for all hosts.
    pub(super) unfinished_hosts: Option<BTreeSet<String>>,
    /// On a site that is deployed from checkouts: the hosts whose last deployment was refused or stopped, and was followed by a command
    /// for others.
    pub(super) undeployed: BTreeSet<String>,
    /// The last changes that were stopped or rolled back, the oldest first.
    pub(super) stopped: Vec<Stopped>,
    /// The origins of the last revisions that were rolled back on some host. The working tree does not return to them.
    pub(super) rolled_back: Vec<u64>,
}

impl Targets {
    /// The targets as they hold now; `None` without staging. Damaged or lost ones are an error, never a reason to serve the working tree.
    pub fn read(master: &Master) -> Result<Option<Targets>, StagingError> {
        let mut targets = Targets::read_stored(master)?;
        if let Some(targets) = targets.as_mut()
            && !is_active(master)
        {
            targets.expire();
        }
        Ok(targets)
    }

    pub(crate) fn read_stored(master: &Master) -> Result<Option<Targets>, StagingError> {
        let path = master.records().join(TARGETS);
        match Store::peek(&path).map_err(|source| StagingError::Read { path, source })? {
            None => mark::check_disabled(master).map(|()| None),
            targets => Ok(targets),
        }
    }

    /// Ends what is valid only while a `cfrun` is active: the running rollout, and the trials.
    pub(super) fn expire(&mut self) {
        if let Some(rollout) = &mut self.rollout
            && rollout.state == RolloutState::Running
        {
            rollout.state = RolloutState::Interrupted;
        }
        self.hosts.values_mut().for_each(Target::expire);
    }

    /// A rollout that has ended before its first batch has left nothing to finish.
    pub fn unfinished_rollout(&self) -> Option<UnfinishedRollout> {
        self.rollout
            .filter(|rollout| !rollout.is_untouched || rollout.state == RolloutState::Running)
    }

    /// Whether a new host has no revision of the site yet, and waits for a push.
    pub fn is_waiting(&self, host: &str) -> bool {
        self.target_of(host).is_waiting()
    }

    pub(super) fn target_of(&self, host: &str) -> &Target {
        self.hosts.get(&*normalized_host_name(host)).unwrap_or(&self.default)
    }

    /// The target of a host, which gets an entry of its own.
    pub(super) fn target_mut(&mut self, host: &str) -> &mut Target {
        let entry = self.hosts.entry(normalized_host_name(host).into_owned());
        entry.or_insert_with(|| self.default.clone())
    }

    /// The targets of some hosts; with `None`, of all, including those that are off or not known yet.
    pub(super) fn targets_mut(&mut self, hosts: Option<&[&str]>) -> Vec<&mut Target> {
        let Some(hosts) = hosts else {
            return self.hosts.values_mut().chain([&mut self.default]).collect();
        };

        // Each of the hosts first gets an entry of its own.
        for host in hosts {
            self.target_mut(host);
        }
        let named: BTreeSet<_> = hosts.iter().map(|host| normalized_host_name(host)).collect();
        self.hosts
            .iter_mut()
            .filter(|(name, _)| named.contains(name.as_str()))
            .map(|(_, target)| target)
            .collect()
    }

    /// The revision that a host of `cfrun.hosts` should have.
    pub fn revision_of(&self, host: &str) -> Revision {
        self.revision(self.target_of(host))
    }

    pub(super) fn revision(&self, target: &Target) -> Revision {
        Revision {
            number: target.revision,
            id: self.ids.get(&target.revision).cloned().unwrap_or_default(),
            confirm_timeout: target.trial.map(Duration::from_secs),
            generation: target.stack.last().map_or(target.revision, |top| top.generation),
            withdrawn: target.withdrawn.clone(),
        }
    }

    pub(super) fn all(&self) -> impl Iterator<Item = &Target> {
        self.hosts.values().chain([&self.default])
    }

    /// The revisions that hosts get now.
    pub fn current(&self) -> BTreeSet<u64> {
        self.all().map(|target| target.revision).collect()
    }

    /// The revisions that must be kept: the current ones, those that rollbacks return to, and those of stopped rollouts.
    pub fn in_use(&self) -> BTreeSet<u64> {
        let previous = self.all().filter_map(|target| Some(target.earlier.first()?.0));
        let stacked = self
            .all()
            .flat_map(|target| target.stack.iter().rev().take(KEPT_REVISIONS))
            .map(|entry| entry.revision);
        let stopped = self.stopped.iter().flat_map(|stopped| [stopped.revision, stopped.base]);

        previous.chain(stacked).chain(stopped).chain(self.current()).collect()
    }

    /// The most recently pushed entry that a listed host has on top.
    pub(super) fn newest_top(&self) -> Option<Entry> {
        self.registry
            .identities
            .keys()
            .filter_map(|name| self.target_of(name).stack.last())
            .max_by_key(|top| top.push)
            .or(self.default.stack.last())
            .copied()
    }

    /// The revision that was pushed last, of those that some host has.
    pub(crate) fn newest_revision(&self) -> Option<u64> {
        self.newest_top().map(|top| top.revision)
    }

    /// The revisions from checkouts that the working tree may lack: those of these hosts, and the newest of all hosts.
    pub(crate) fn of_checkouts(&self, hosts: &[&str]) -> BTreeSet<u64> {
        hosts
            .iter()
            .filter_map(|host| self.target_of(host).stack.last().copied())
            .chain(self.newest_top())
            .filter(|top| top.is_checkout)
            .map(|top| top.revision)
            .collect()
    }

    /// The revisions that a push to these hosts replaces. For a new host that waits, the newest one takes that place.
    pub(crate) fn revisions_before_push(&self, hosts: &[&str]) -> BTreeSet<u64> {
        let newest = self.newest(|entry| !entry.is_placeholder).map(|entry| entry.revision);
        let revision = |target: &Target| {
            if target.is_waiting() {
                newest
            } else {
                Some(target.revision)
            }
        };
        hosts.iter().filter_map(|host| revision(self.target_of(host))).collect()
    }

    /// Whether the revision that was pushed last came from a checkout.
    pub fn has_checkouts(&self) -> bool {
        !self.of_checkouts(&[]).is_empty()
    }

    /// The most recently pushed entry that `is_wanted` accepts. The stacks of removed hosts do not count.
    pub(super) fn newest(&self, is_wanted: impl Fn(&Entry) -> bool) -> Option<Entry> {
        self.hosts
            .iter()
            .filter(|(name, _)| !self.registry.is_removed(name))
            .map(|(_, target)| target)
            .chain([&self.default])
            .flat_map(|target| &target.stack)
            .filter(|entry| is_wanted(entry))
            .max_by_key(|entry| entry.push)
            .copied()
    }

    /// Records `revision` as a stopped change. A change is the difference from a base revision, and hosts may have had different ones. So
    /// there is a record for each of `bases`, which the failed hosts had, and one for the newest other revision that was not rolled back.
    pub(super) fn mark_stopped(
        &mut self,
        revision: u64,
        bases: impl IntoIterator<Item = u64>,
        cause: StopCause,
        hosts: BTreeSet<String>,
    ) {
        let newest = self
            .newest(|entry| entry.origin != revision && !self.rolled_back.contains(&entry.origin))
            .filter(|entry| !entry.is_placeholder)
            .map(|entry| entry.revision);
        self.stopped.retain(|stopped| stopped.revision != revision);
        for base in BTreeSet::from_iter(bases.into_iter().chain(newest)) {
            self.add_stopped(Stopped {
                revision,
                base,
                cause,
                hosts: hosts.clone(),
            });
        }
    }

    pub(super) fn add_stopped(&mut self, new: Stopped) {
        self.stopped
            .retain(|old| (old.revision, old.base) != (new.revision, new.base));
        self.stopped.push(new);
        self.stopped.drain(..self.stopped.len().saturating_sub(MAX_STOPPED));
    }

    /// Marks the change of a rollout that has ended with its `cfrun`.
    pub(super) fn mark_interrupted(&mut self) {
        let is_marked = |revision| self.stopped.iter().any(|stopped| stopped.revision == revision);
        if let Some(rollout) = self.unfinished_rollout()
            && rollout.state == RolloutState::Interrupted
            && !is_marked(rollout.revision)
        {
            let hosts = self.unfinished_hosts.clone().unwrap_or_default();
            self.mark_stopped(rollout.revision, [], StopCause::Interruption, hosts);
        }
    }

    /// After a registration: a target follows its host to a new name, and is dropped when the registry forgets the host.
    pub(super) fn follow_registry(&mut self, handovers: &[Handover]) {
        // All are removed first, because two hosts may have exchanged their names.
        let moved: Vec<_> = handovers
            .iter()
            .filter_map(|Handover { from, to }| to.clone().zip(self.hosts.remove(from)))
            .collect();
        self.hosts.extend(moved);
        self.hosts
            .retain(|name, _| self.registry.identities.contains_key(name) || self.registry.is_removed(name));
    }

    /// Whether the last command has left something for a rollback to complete.
    pub(super) fn is_unfinished(&self) -> bool {
        self.was_refused || self.rollout.is_some() || self.rollback.is_some()
    }

    /// Drops what is not needed: the hosts of a finished command, targets that equal the default, and the IDs of revisions in no target.
    pub(super) fn tidy(&mut self) {
        if !self.is_unfinished() {
            self.unfinished_hosts = None;
        }
        self.hosts.retain(|_, target| *target != self.default);
        let earlier = self.all().flat_map(|target| &target.earlier);
        let stacked = self.all().flat_map(|target| &target.stack).map(|entry| entry.revision);
        let named: BTreeSet<u64> = earlier
            .map(|(revision, _)| *revision)
            .chain(stacked)
            .chain(self.current())
            .collect();
        self.ids.retain(|revision, _| named.contains(revision));
    }
}

/// Whether a rollout or preview is running.
pub(super) fn is_active(master: &Master) -> bool {
    let file = File::open(master.records().join(ACTIVE_LOCK));
    file.and_then(lock::is_held).unwrap_or(false)
}

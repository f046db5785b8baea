//! The file `targets`: which revision each host gets, and how the master recognizes it. Its existence switches staging on.

use std::collections::{BTreeMap, BTreeSet};
use std::fs::File;
use std::time::Duration;

use serde::{Deserialize, Serialize};

use super::registry::{FormerHost, Record};
use super::stack::Target;
use super::stopped::Stopped;
use super::{StagingError, mark};
use crate::Master;
use crate::records::TARGETS;
use crate::shared::{Shared, dense_map};
use dsau_base::sys::lock;
use dsau_base::text::normalized_host_name;
use dsau_transfer::fsx::Revision;
use dsau_transfer::state::Store;

/// The file that a rollout or preview keeps locked. Trials and candidates are valid only that long, so they end with a killed
/// `cfrun` or a failover, whatever the clocks say.
pub(super) const ACTIVE_LOCK: &str = "active.lock";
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
}

/// A rollback that was interrupted or stopped, or has failed on a strict site. The next one completes it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub(super) enum UnfinishedRollback {
    /// Of the revision with this origin.
    Withdraw(u64),
    /// To this push, of these hosts or all.
    Return(u64, Option<Vec<String>>),
}

/// The revisions of all hosts. Names are those of `cfrun.hosts`, in lower case.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Targets {
    /// For hosts without an entry of their own: new and unknown ones, and those that had every push.
    pub(super) default: Target,
    #[serde(deserialize_with = "dense_map")]
    pub(super) hosts: Shared<BTreeMap<String, Target>>,
    /// The IDs of all revisions that are named here.
    pub(super) ids: BTreeMap<u64, String>,
    /// The registry.
    #[serde(deserialize_with = "dense_map")]
    pub(super) identities: Shared<BTreeMap<String, Record>>,
    /// The oldest first.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub(super) former: Vec<FormerHost>,
    /// Directories of `master_files` that belong or belonged to a host or group, as class names in lower case. A directory does not
    /// become public when its host or group is removed.
    pub(super) private: Shared<BTreeSet<String>>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(super) rollout: Option<UnfinishedRollout>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(super) rollback: Option<UnfinishedRollback>,
    /// The last push was refused, and reached no host.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub(super) was_refused: bool,
    /// The hosts of that push, or of the unfinished rollout or rollback, unless it was for all.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(super) unfinished_hosts: Option<BTreeSet<String>>,
    /// On a site that is deployed from checkouts: the hosts whose last deployment was refused or stopped, and was followed by a command
    /// for others.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub(super) undeployed: BTreeSet<String>,
    /// The last changes that were stopped or rolled back, the oldest first.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub(super) stopped: Vec<Stopped>,
    /// The origins of the last revisions that were rolled back on some host. The working tree does not return to them.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub(super) rolled_back: Vec<u64>,
}

impl Targets {
    /// The targets as they hold now; `None` without staging. Damaged or lost ones are an error, never a reason to serve the working tree.
    pub fn read(master: &Master) -> Result<Option<Targets>, StagingError> {
        let mut targets = Targets::read_stored(master)?;
        if let Some(targets) = targets.as_mut().filter(|_| !is_active(master)) {
            targets.expire();
        }
        Ok(targets)
    }

    pub(super) fn read_stored(master: &Master) -> Result<Option<Targets>, StagingError> {
        let path = master.records().join(TARGETS);
        match Store::peek(&path).map_err(|source| StagingError::Read { path, source })? {
            None => mark::check_disabled(master).map(|()| None),
            targets => Ok(targets),
        }
    }

    pub(super) fn expire(&mut self) {
        if let Some(rollout) = self
            .rollout
            .as_mut()
            .filter(|rollout| rollout.state == RolloutState::Running)
        {
            rollout.state = RolloutState::Interrupted;
        }
        self.hosts.values_mut().for_each(Target::expire);
    }

    pub fn unfinished_rollout(&self) -> Option<UnfinishedRollout> {
        self.rollout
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
        hosts.iter().for_each(|host| _ = self.target_mut(host));
        let named: BTreeSet<_> = hosts.iter().map(|host| normalized_host_name(host)).collect();
        let targets = self.hosts.iter_mut().filter(|(name, _)| named.contains(name.as_str()));
        targets.map(|(_, target)| target).collect()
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
            generation: target.stack.last().map_or(0, |top| top.generation),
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
            .flat_map(|target| target.stack.iter().rev().take(KEPT_REVISIONS));
        let stopped = self.stopped.iter().flat_map(|stopped| [stopped.revision, stopped.base]);
        let stacked = stacked.map(|entry| entry.revision);
        previous.chain(stacked).chain(stopped).chain(self.current()).collect()
    }

    /// Whether the last command has left something for a rollback to complete.
    pub(super) fn is_unfinished(&self) -> bool {
        self.was_refused || self.rollout.is_some() || self.rollback.is_some()
    }

    /// Drops what nothing refers to.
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

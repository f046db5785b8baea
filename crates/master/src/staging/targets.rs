//! The file `targets`: which revision each host gets, and how the master recognizes it. Its existence switches staging on.

use std::collections::{BTreeMap, BTreeSet};
use std::fs::{File, TryLockError};
use std::time::Duration;

use serde::{Deserialize, Serialize};

use super::StagingError;
use super::hosts::Identity;
use crate::Master;
use crate::records::TARGETS;
use dsau_base::sys::clock;
use dsau_base::text::normalized_host_name;
use dsau_transfer::fsx::Revision;
use dsau_transfer::state::Store;

/// The file that a rollout or preview keeps locked. Trials and candidates are valid only that long, so they end with a killed
/// `cfrun` or a failover, whatever the clocks say.
pub(super) const ACTIVE_LOCK: &str = "active.lock";
/// Earlier revisions that are remembered for each host.
const MAX_EARLIER: usize = 4;

/// The revision of a host.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Target {
    pub revision: u64,
    /// The revisions before it, the latest first, each with its end in nanoseconds since the epoch.
    pub earlier: Vec<(u64, i64)>,
    /// The revision is not confirmed yet: the seconds after which the host reverts.
    pub trial: Option<u64>,
}

impl Target {
    pub fn move_to(&mut self, revision: u64, now: i64) {
        if revision != self.revision {
            self.earlier.insert(0, (self.revision, now));
            self.earlier.truncate(MAX_EARLIER);
            self.revision = revision;
        }
    }

    /// Ends a trial that was not confirmed.
    pub fn expire(&mut self) {
        if self.trial.take().is_some()
            && let Some((previous, _)) = self.earlier.first()
        {
            self.move_to(*previous, now());
        }
    }
}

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

/// The revisions of all hosts. Names are those of `cfrun.hosts`, in lower case.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Targets {
    /// For hosts without an entry of their own: new and unknown ones, and those that had every push.
    pub(super) default: Target,
    pub(super) hosts: BTreeMap<String, Target>,
    /// The IDs of all revisions that are named here.
    pub(super) ids: BTreeMap<u64, String>,
    /// The ID of the tree that is being previewed.
    pub(super) candidate: Option<String>,
    pub(super) identities: BTreeMap<String, Identity>,
    /// Directories of `master_files` that belong or belonged to a host or group, as class names in lower case. A directory does not
    /// become public when its host or group is removed.
    pub(super) private: BTreeSet<String>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(super) rollout: Option<UnfinishedRollout>,
}

impl Targets {
    /// The targets as they hold now; `None` without staging. Damaged ones are an error, never a reason to serve the working tree.
    pub fn read(master: &Master) -> Result<Option<Targets>, StagingError> {
        let mut targets = Targets::read_stored(master)?;
        if let Some(targets) = targets.as_mut().filter(|_| !is_active(master)) {
            targets.expire();
        }
        Ok(targets)
    }

    pub(super) fn read_stored(master: &Master) -> Result<Option<Targets>, StagingError> {
        let path = master.records().join(TARGETS);
        Store::peek(&path).map_err(|source| StagingError::Read { path, source })
    }

    pub(super) fn expire(&mut self) {
        self.candidate = None;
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

    pub(super) fn target_of(&self, host: &str) -> &Target {
        self.hosts.get(&*normalized_host_name(host)).unwrap_or(&self.default)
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
        }
    }

    pub(super) fn all(&self) -> impl Iterator<Item = &Target> {
        self.hosts.values().chain([&self.default])
    }

    /// The revisions that hosts get now.
    pub fn current(&self) -> BTreeSet<u64> {
        self.all().map(|target| target.revision).collect()
    }

    /// The revisions that must be kept: the current ones and their predecessors.
    pub fn in_use(&self) -> BTreeSet<u64> {
        let previous = self.all().filter_map(|target| Some(target.earlier.first()?.0));
        previous.chain(self.current()).collect()
    }

    /// Drops what nothing refers to.
    pub(super) fn tidy(&mut self) {
        self.hosts.retain(|_, target| *target != self.default);
        let earlier = self.all().flat_map(|target| &target.earlier);
        let named: BTreeSet<u64> = earlier.map(|(revision, _)| *revision).chain(self.current()).collect();
        self.ids.retain(|revision, _| named.contains(revision));
    }
}

/// Whether a rollout or preview is running.
pub(super) fn is_active(master: &Master) -> bool {
    let file = File::open(master.records().join(ACTIVE_LOCK));
    file.is_ok_and(|file| matches!(file.try_lock_shared(), Err(TryLockError::WouldBlock)))
}

pub(super) fn now() -> i64 {
    i64::try_from(clock::now()).unwrap_or(i64::MAX)
}

//! Changes the targets. Each change replaces one file atomically, after the revision that it names is on the disk.

use std::collections::BTreeMap;
use std::fs::File;
use std::time::Duration;

use bstr::ByteSlice;

use super::targets::{ACTIVE_LOCK, RolloutState, Target, Targets, UnfinishedRollout, now};
use super::{CANDIDATE, GOLDEN, StagingError};
use crate::pushes::{MAX_POLICY, ObjectKind, Retention, TreeState};
use crate::records::TARGETS;
use crate::{Master, PushLock};
use dsau_base::text::normalized_host_name;
use dsau_transfer::fsx::{Dir, Revision};
use dsau_transfer::state::{Store, key_of};

/// The targets of a master, open for changes.
pub struct Staging<'a> {
    pub(super) master: &'a Master,
    lock: &'a PushLock,
    pub(super) targets: Targets,
    /// Locked while trials or a candidate are valid.
    active: Option<File>,
}

impl<'a> Staging<'a> {
    /// `None` without staging. Trials that an interrupted rollout has left are ended.
    pub fn open(master: &'a Master, lock: &'a PushLock) -> Result<Option<Self>, StagingError> {
        let targets = Targets::read_stored(master)?;
        Ok(targets.map(|targets| Staging::with(master, lock, targets)))
    }

    fn with(master: &'a Master, lock: &'a PushLock, mut targets: Targets) -> Self {
        targets.expire();
        Staging {
            master,
            lock,
            targets,
            active: None,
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
        Store::open(self.master.records())?.update(TARGETS, |stored: &mut Targets| stored.clone_from(&self.targets))?;
        Ok(())
    }

    /// Stores the working tree.
    pub fn freeze(&mut self) -> Result<TreeState, StagingError> {
        let frozen = self
            .master
            .push_log()?
            .freeze(Retention::Revision)
            .map_err(StagingError::Freeze)?;
        let is_link = |name: &&str| {
            frozen
                .get(name.as_bytes())
                .is_some_and(|found| found.kind == ObjectKind::Link)
        };
        if let Some(name) = ["inputs", GOLDEN].into_iter().find(is_link) {
            return Err(StagingError::Link(name));
        }
        frozen.get(b"inputs/cfagent.conf").ok_or(StagingError::NoPolicy)?;
        self.protect(&frozen);
        Ok(frozen)
    }

    /// Sets the revision of some hosts; with `None`, of all, including those that are off or not known yet.
    pub fn assign(&mut self, revision: &Revision, hosts: Option<&[&str]>) -> Result<(), StagingError> {
        self.targets.rollout = None;
        self.keep(revision, hosts)
    }

    /// As [`Staging::assign`], for a batch of a rollout that goes on.
    pub fn keep(&mut self, revision: &Revision, hosts: Option<&[&str]>) -> Result<(), StagingError> {
        let now = now();
        self.targets.ids.insert(revision.number, revision.id.clone());
        let move_on = |target: &mut Target| {
            target.move_to(revision.number, now);
            target.trial = None;
        };
        match hosts {
            Some(hosts) => hosts.iter().for_each(|host| move_on(self.target_mut(host))),
            None => self
                .targets
                .hosts
                .values_mut()
                .chain([&mut self.targets.default])
                .for_each(move_on),
        }
        self.save()
    }

    /// Sets the revision of hosts until they are assigned another or the same one, or until this value is dropped.
    pub fn try_out(
        &mut self,
        revision: &Revision,
        hosts: &[&str],
        confirm_timeout: Duration,
    ) -> Result<(), StagingError> {
        self.activate()?;
        let now = now();
        self.targets.rollout = Some(UnfinishedRollout {
            revision: revision.number,
            state: RolloutState::Running,
        });
        self.targets.ids.insert(revision.number, revision.id.clone());
        for host in hosts {
            let target = self.target_mut(host);
            if target.revision != revision.number {
                target.move_to(revision.number, now);
                target.trial = Some(confirm_timeout.as_secs().max(1));
            }
        }
        self.save()
    }

    /// Returns hosts to revisions that they had.
    pub fn take_back(&mut self, hosts: &[(&str, Revision)]) -> Result<(), StagingError> {
        let now = now();
        for (host, revision) in hosts {
            self.targets.ids.insert(revision.number, revision.id.clone());
            let target = self.target_mut(host);
            target.move_to(revision.number, now);
            target.trial = None;
        }
        if let Some(rollout) = &mut self.targets.rollout {
            rollout.state = RolloutState::Stopped;
        }
        // Even if the targets cannot be written, the trials end here.
        let saved = self.save();
        self.active = None;
        saved
    }

    /// Lets dry runs read a frozen tree until this value is dropped; returns its ID.
    pub fn offer(&mut self, frozen: &TreeState) -> Result<String, StagingError> {
        let log = self.master.push_log()?;
        log.store
            .update(CANDIDATE, |stored: &mut TreeState| stored.clone_from(frozen))?;
        self.activate()?;
        let id = frozen.id();
        self.targets.candidate = Some(id.clone());
        self.save().map(|()| id)
    }

    fn activate(&mut self) -> Result<(), StagingError> {
        if self.active.is_none() {
            // Stale trials must be gone before the lock would make them valid again.
            self.save()?;
            let file = Dir::open(self.master.records())?.open_or_create(ACTIVE_LOCK.as_bytes().as_bstr(), 0o600)?;
            file.lock()?;
            self.active = Some(file);
        }
        Ok(())
    }

    fn target_mut(&mut self, host: &str) -> &mut Target {
        let entry = self.targets.hosts.entry(normalized_host_name(host).into_owned());
        entry.or_insert_with(|| self.targets.default.clone())
    }

    /// Adds a tree to the history, without a push.
    fn record(&self, tree: &TreeState, outcome: &str, partial: bool) -> Result<Revision, StagingError> {
        let log = self.master.push_log()?;
        let mut entry = self.lock.entry();
        (entry.outcome, entry.partial) = (outcome.into(), partial);
        let push = log.record(entry, tree)?;
        Ok(log.revision(push, tree)?)
    }
}

fn lock(master: &Master) -> Result<PushLock, StagingError> {
    let mut wait = |holder: &str| {
        ::log::warn!("waiting for another push: {holder}");
        true
    };
    Ok(PushLock::acquire(master, "csync_wizard", &mut wait)?)
}

/// Whether hosts get revisions instead of the working tree.
pub fn is_enabled(master: &Master) -> bool {
    master.records().join(TARGETS).exists()
}

/// Switches staging on, with the working tree as the revision of all hosts; returns the default revision. If staging is on
/// already nothing changes, unless its targets are damaged.
pub fn enable(master: &Master) -> Result<u64, StagingError> {
    let lock = lock(master)?;
    if let Ok(Some(targets)) = Targets::read(master) {
        return Ok(targets.default.revision);
    }
    let mut staging = Staging::with(master, &lock, Targets::default());
    staging.register_listed()?;
    let frozen = staging.freeze()?;
    let revision = staging.record(&frozen, "staging enabled", false)?;
    staging.targets.default.revision = revision.number;
    staging.assign(&revision, None)?;
    Ok(revision.number)
}

/// Switches staging off: all hosts get the working tree again, private directories included.
pub fn disable(master: &Master) -> Result<(), StagingError> {
    let _lock = lock(master)?;
    Store::open(master.records())?.remove(TARGETS)?;
    Ok(Dir::open(master.records())?.sync()?)
}

/// Takes note of hosts that were added, removed or given new keys. Does nothing without staging.
pub fn refresh_hosts(master: &Master) -> Result<(), StagingError> {
    with_staging(master, |staging| {
        staging.register_listed().and_then(|()| staging.save())
    })
}

/// A file of the revision that a host gets; without `host`, of the default one. `None` if it has no such file, and without staging.
pub fn read(master: &Master, host: Option<&str>, path: &str) -> Result<Option<Vec<u8>>, StagingError> {
    let Some(targets) = Targets::read(master)? else {
        return Ok(None);
    };
    let number = targets.target_of(host.unwrap_or_default()).revision;
    let log = master.push_log()?;
    let tree = log.tree(number)?.ok_or_else(|| lost("the tree", number))?;
    let file = tree
        .get(path.as_bytes())
        .filter(|object| object.kind == ObjectKind::File);
    let content = file.map(|file| {
        log.contents
            .text(&file.digest, MAX_POLICY)
            .ok_or_else(|| lost(path, number))
    });
    Ok(content.transpose()?)
}

fn lost(what: &str, revision: u64) -> std::io::Error {
    std::io::Error::other(format!("{what} of revision {revision} is missing"))
}

/// Gets the path and content of a file, and returns its new content; `None` leaves it as it is.
pub type Edit<'a> = dyn FnMut(&str, &[u8]) -> Option<Vec<u8>> + 'a;

/// Applies an edit of the files at `paths` to every revision that hosts get now, without publishing anything else from the working
/// tree. `what` describes it in the history. Does nothing without staging.
pub fn amend(master: &Master, what: &str, paths: &[&str], edit: &mut Edit<'_>) -> Result<(), StagingError> {
    with_staging(master, |staging| {
        let mut amended = BTreeMap::new();
        for number in staging.targets.current() {
            if let Some(tree) = edited(master, number, paths, edit)? {
                staging.protect(&tree);
                let revision = staging.record(
                    &tree,
                    &format!("csync_wizard: {what}"),
                    number != staging.targets.default.revision,
                )?;
                staging.targets.ids.insert(revision.number, revision.id);
                amended.insert(number, revision.number);
            }
        }
        let (now, Targets { hosts, default, .. }) = (now(), &mut staging.targets);
        for target in hosts.values_mut().chain([default]) {
            target.move_to(amended.get(&target.revision).copied().unwrap_or(target.revision), now);
        }
        staging.save()
    })
}

/// A revision after an edit; `None` if it is unchanged.
fn edited(master: &Master, number: u64, paths: &[&str], edit: &mut Edit<'_>) -> std::io::Result<Option<TreeState>> {
    let log = master.push_log()?;
    let mut tree = log.tree(number)?.ok_or_else(|| lost("the tree", number))?;
    let (mut batch, mut changed) = (log.contents.batch(0)?, false);
    for path in paths {
        let object = tree.objects.get_mut(&key_of(path.as_bytes()));
        let Some(object) = object.filter(|object| object.kind == ObjectKind::File) else {
            continue;
        };
        let old = log
            .contents
            .text(&object.digest, MAX_POLICY)
            .ok_or_else(|| lost(path, number))?;
        if let Some(new) = edit(path, &old).filter(|new| *new != old) {
            *object = object.with_content(batch.add(&mut new.as_slice())?);
            changed = true;
        }
    }
    batch.commit()?;
    Ok(changed.then_some(tree))
}

fn with_staging(
    master: &Master,
    change: impl FnOnce(&mut Staging<'_>) -> Result<(), StagingError>,
) -> Result<(), StagingError> {
    if !is_enabled(master) {
        return Ok(());
    }
    let lock = lock(master)?;
    Staging::open(master, &lock)?.as_mut().map_or(Ok(()), change)
}

//! Changes the targets. Each change replaces one file atomically, after the revision that it names is on the disk.

use std::collections::{BTreeMap, BTreeSet};
use std::fs::File;
use std::sync::Arc;
use std::time::Duration;

use bstr::ByteSlice;

use super::registry::Findings;
use super::stack::Entry;
use super::stopped::StopCause;
use super::targets::{ACTIVE_LOCK, RolloutState, Targets, UnfinishedRollout};
use super::{CANDIDATE, GOLDEN, KNOWN_HOSTS, PREVIEW, PRIVATE, Plan, StagingError, VALUES, mark};
use crate::pushes::{AMENDED, Contents, HostMove, MAX_POLICY, ObjectKind, Push, Retention, TreeState};
use crate::records::TARGETS;
use crate::{Master, PushLock};
use dsau_base::sys::lock;
use dsau_base::text::normalized_host_name;
use dsau_policy::Outline;
use dsau_transfer::fsx::{Dir, Revision};
use dsau_transfer::state::{Store, key_of};

/// The targets of a master, open for changes.
pub struct Staging<'a> {
    pub(super) master: &'a Master,
    lock: &'a PushLock,
    pub(super) targets: Targets,
    /// Locked while trials or a candidate are valid.
    active: Option<File>,
    /// The files of a preview exist.
    is_offering: bool,
    /// Of the last registration.
    pub(super) findings: Findings,
}

impl Drop for Staging<'_> {
    fn drop(&mut self) {
        if self.is_offering {
            let records = self.master.records();
            for (dir, name) in [(records.to_path_buf(), PREVIEW), (records.join("pushes"), CANDIDATE)] {
                // What stays is not served without the lock, and the next preview replaces it.
                let _ = std::fs::remove_file(dir.join(name));
                let _ = std::fs::remove_file(dir.join(format!("{name}.lock")));
            }
        }
    }
}

impl<'a> Staging<'a> {
    /// `None` without staging. Trials that an interrupted rollout has left are ended.
    pub fn open(master: &'a Master, lock: &'a PushLock) -> Result<Option<Self>, StagingError> {
        let Some(targets) = Targets::read_stored(master)? else {
            return Ok(None);
        };
        let mut staging = Staging::with(master, lock, targets);
        if staging.targets.default.stack.is_empty() {
            staging.targets.derive_stacks(&master.push_log()?.pushes()?);
        }
        staging.targets.mark_interrupted();
        Ok(Some(staging))
    }

    fn with(master: &'a Master, lock: &'a PushLock, mut targets: Targets) -> Self {
        targets.expire();
        Staging {
            master,
            lock,
            findings: Findings::default(),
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

    /// Whether the revision that was pushed last is that of a strict site.
    pub fn is_strict(&self) -> bool {
        let newest = self.targets.newest_top().map_or(0, |top| top.revision);
        let tree = self.master.push_log().map(|log| log.tree_or_empty(newest));
        self.outline(&tree.unwrap_or_default()).is_strict()
    }

    pub(crate) fn outline(&self, tree: &TreeState) -> Arc<Outline> {
        tree.outline("cfagent.conf", &Contents::of(&self.master.records().join("pushes")))
    }

    /// Notes that a push to these hosts, or to all, was refused. Nothing else of this value is written.
    pub(crate) fn note_refusal(&self, hosts: Option<&[&str]>) -> Result<(), StagingError> {
        Store::open(self.master.records())?.update(TARGETS, |stored: &mut Targets| {
            let earlier = if stored.is_unfinished() {
                stored.unfinished_hosts.take()
            } else {
                Some(BTreeSet::new())
            };
            stored.unfinished_hosts = earlier.zip(normalized(hosts)).map(|(earlier, new)| &earlier | &new);
            stored.was_refused = true;
        })?;
        Ok(())
    }

    /// Before a plan for these hosts, or for all, is carried out.
    pub(crate) fn note_hosts(&mut self, hosts: Option<&[&str]>) {
        self.remember_undeployed(hosts);
        self.targets.unfinished_hosts = normalized(hosts);
    }

    /// Before a command for these hosts takes the place of the last one: keeps in mind the other hosts for which that has failed.
    fn remember_undeployed(&mut self, hosts: Option<&[&str]>) {
        let targets = &mut self.targets;
        let is_stopped = targets
            .rollout
            .is_some_and(|rollout| rollout.state == RolloutState::Stopped);
        if (targets.was_refused || is_stopped) && targets.has_checkouts() {
            let all = || targets.identities.keys().cloned().collect();
            let failed = targets.unfinished_hosts.clone().unwrap_or_else(all);
            targets.undeployed.extend(failed);
        }
        let own = normalized(hosts);
        targets
            .undeployed
            .retain(|host| own.as_ref().is_some_and(|own| !own.contains(host)));
    }

    /// Before a rollback of these hosts: only what was left unfinished for them is theirs to complete.
    pub(crate) fn ignore_others(&mut self, hosts: Option<&[&str]>) {
        let Some(own) = normalized(hosts) else { return };
        let was_refused = own.is_subset(&self.targets.undeployed);
        self.remember_undeployed(hosts);
        let targets = &mut self.targets;
        if was_refused
            || targets
                .unfinished_hosts
                .as_ref()
                .is_some_and(|others| others.is_disjoint(&own))
        {
            (targets.rollout, targets.rollback, targets.was_refused) = (None, None, was_refused);
            targets.unfinished_hosts = Some(own);
        }
    }

    /// Stores the working tree, with the members of its groups as far as they are known.
    pub fn freeze(&mut self) -> Result<TreeState, StagingError> {
        let mut frozen = self
            .master
            .push_log()?
            .freeze(Retention::Revision)
            .map_err(StagingError::Freeze)?;
        let outline = self.accept(&frozen)?;
        self.add_members(&mut frozen, &outline)?;
        Ok(frozen)
    }

    /// For a stored tree that is new to its hosts: fails unless its members and secrets can be served. An earlier revision keeps the
    /// members that it has.
    pub(crate) fn complete(&mut self, frozen: &mut TreeState, keeps_members: bool) -> Result<(), StagingError> {
        let outline = self.accept(frozen)?;
        if !keeps_members && let Some(doubt) = self.add_members(frozen, &outline)? {
            return Err(StagingError::Members(doubt));
        }
        self.check_secrets(frozen)
    }

    /// Checks that a tree can be served, and protects its directories. Returns its policy.
    fn accept(&mut self, frozen: &TreeState) -> Result<Arc<Outline>, StagingError> {
        let is_link = |name: &&str| {
            frozen
                .get(name.as_bytes())
                .is_some_and(|found| found.kind == ObjectKind::Link)
        };
        if let Some(name) = ["inputs", GOLDEN, VALUES].into_iter().find(is_link) {
            return Err(StagingError::Link(name));
        }
        frozen.get(b"inputs/cfagent.conf").ok_or(StagingError::NoPolicy)?;
        let outline = self.outline(frozen);
        self.targets.protect_directories(frozen, &outline);
        Ok(outline)
    }

    /// Sets the targets of a plan.
    pub fn commit(&mut self, plan: &Plan) -> Result<(), StagingError> {
        let wanted = &plan.wanted;
        let own = self.targets.hosts.keys().chain(wanted.hosts.keys());
        for host in own.cloned().collect::<BTreeSet<String>>() {
            self.targets.target_mut(&host).adopt(wanted.target_of(&host));
        }
        let targets = &mut self.targets;
        targets.default.adopt(&wanted.default);
        targets.ids.extend(wanted.ids.clone());
        targets.was_refused = false;
        (targets.rollout, targets.rollback) = (wanted.rollout, wanted.rollback.clone());
        (targets.stopped, targets.rolled_back) = (wanted.stopped.clone(), wanted.rolled_back.clone());
        self.save()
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
            });
        }
        self.save()
    }

    /// Sets the targets of a plan for a batch of a rollout. A new revision is on trial: it holds until [`Staging::keep`] or
    /// [`Staging::take_back`], or until this value is dropped.
    pub fn try_out(&mut self, plan: &Plan, hosts: &[&str], confirm_timeout: Duration) -> Result<(), StagingError> {
        self.targets.ids.extend(plan.wanted.ids.clone());
        for host in hosts {
            let (target, wanted) = (self.targets.target_mut(host), plan.wanted.target_of(host));
            let is_first = target.is_waiting() && !wanted.is_waiting();
            let is_new = is_first || wanted.stack.iter().rev().nth(1) == target.stack.last();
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
        hosts.iter().for_each(|host| self.targets.target_mut(host).trial = None);
        self.save()
    }

    /// Returns hosts to what they had before a plan, and marks its change as stopped for those that have `failed`.
    pub fn take_back(&mut self, plan: &Plan, hosts: &[&str], failed: &[&str]) -> Result<(), StagingError> {
        for host in hosts {
            self.targets.target_mut(host).return_to(plan.before.target_of(host));
        }
        if let Some(rollout) = self.targets.rollout.as_mut().filter(|_| plan.pushed.is_some()) {
            rollout.state = RolloutState::Stopped;
            let revision = rollout.revision;
            let bases = failed.iter().map(|host| plan.before.target_of(host));
            let bases = bases.filter(|base| base.origin() != revision && !base.is_waiting());
            self.targets
                .mark_stopped(revision, bases.map(|base| base.revision), StopCause::Failure);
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
        outcome: &str,
        partial: bool,
        moves: Option<Vec<HostMove>>,
    ) -> Result<Revision, StagingError> {
        let log = self.master.push_log()?;
        let entry = Push {
            outcome: outcome.into(),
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

fn lock(master: &Master) -> Result<PushLock, StagingError> {
    let mut wait = |holder: &str| {
        ::log::warn!("waiting for another push: {holder}");
        true
    };
    Ok(PushLock::acquire(master, "csync_wizard", &mut wait)?)
}

/// Whether hosts get revisions instead of the working tree.
pub fn is_enabled(master: &Master) -> bool {
    master.records().join(TARGETS).exists() || mark::check_disabled(master).is_err()
}

/// Switches staging on, with the working tree as the revision of all hosts; returns the default revision. If staging is on
/// already nothing changes, unless its targets are damaged or lost.
pub fn enable(master: &Master) -> Result<u64, StagingError> {
    let lock = lock(master)?;
    if let Ok(Some(targets)) = Targets::read(master) {
        return Ok(targets.default.revision);
    }
    let path = master.records().join(PRIVATE);
    let private = Store::peek(&path).map_err(|source| StagingError::Read { path, source })?;
    let path = master.records().join(KNOWN_HOSTS);
    let known = Store::peek(&path).map_err(|source| StagingError::Read { path, source })?;
    let (identities, former) = known.unwrap_or_default();
    let targets = Targets {
        private: private.unwrap_or_default(),
        identities,
        former,
        ..Targets::default()
    };
    let mut staging = Staging::with(master, &lock, targets);
    staging.register_listed(&[])?;
    let frozen = staging.freeze()?;
    if let Some(refusal) = staging.review(&frozen, &[])?.refusals.into_iter().next() {
        return Err(StagingError::Privacy(refusal));
    }
    let revision = staging.record(&frozen, "staging enabled", false, None)?;
    staging.targets.default.revision = revision.number;
    staging.targets.default.stack = vec![Entry::new(revision.number, revision.number)];
    staging.targets.ids.insert(revision.number, revision.id);
    staging.save()?;
    // If the targets are damaged later, these claims would be outdated.
    Store::open(master.records())?.remove(KNOWN_HOSTS)?;
    Ok(revision.number)
}

/// Switches staging off: all hosts get the working tree again, private directories included.
pub fn disable(master: &Master) -> Result<(), StagingError> {
    let _lock = lock(master)?;
    let records = Store::open(master.records())?;
    if let Ok(Some(targets)) = Targets::read_stored(master) {
        records.put(PRIVATE, &targets.private)?;
        records.put(KNOWN_HOSTS, &(targets.identities, targets.former))?;
    }
    records.remove(TARGETS)?;
    mark::unmark(master)?;
    Ok(Dir::open(master.records())?.sync()?)
}

/// Takes note of hosts that were added, removed or given new keys, and records the names of those in `renewed` anew. Does nothing
/// without staging.
pub fn refresh_hosts(master: &Master, renewed: &[String]) -> Result<(), StagingError> {
    with_staging(master, |staging| {
        staging.register_listed(renewed)?;
        staging.save()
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

pub(super) fn lost(what: &str, revision: u64) -> std::io::Error {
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
                let hosts = staging
                    .targets
                    .identities
                    .keys()
                    .filter(|host| staging.targets.target_of(host).revision == number);
                let moves = HostMove::of(hosts.map(|host| (host.as_str(), number, 0)));
                let is_partial = number != staging.targets.default.revision;
                let revision = staging.record(&tree, &format!("{AMENDED}{what}"), is_partial, Some(moves))?;
                staging.targets.ids.insert(revision.number, revision.id);
                amended.insert(number, revision.number);
            }
        }
        for target in staging.targets.targets_mut(None) {
            if let Some(revision) = amended.get(&target.revision) {
                target.stack.iter_mut().for_each(|entry| entry.has_old_settings = true);
                target.amend(*revision);
            }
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

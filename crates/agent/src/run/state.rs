//! What one run leaves for the next: the locks of promises, digests, the undo log.
//!
//! The *lock* of a promise is the time of its last check. Runs skip the promise for `IfElapsed` minutes after that time.

use std::collections::BTreeMap;
use std::rc::Rc;
use std::time::{Duration, Instant};

use super::measurements::RunRecord;
use super::releases::ReleaseState;
use super::rewrites::RewriteState;
use super::roles::RoleState;
use crate::changes::undo::Undo;
use crate::records::listed::Found;
use crate::records::triggers::Triggers;
use crate::reporting::report::Report;
use crate::revisions::trial::{Shortcut, Trial};
use crate::rules::promise::Job;
use crate::services::drain::{Drainer, Drains};
use crate::services::{Watch, Watches};
use dsau_policy::Phase;
use dsau_transfer::fsx::Digests;
use dsau_transfer::state::{Digests as FileDigests, Durability, Promises, Store, key_of};

/// How long locks may stay unwritten. Writing them all takes longer than checking many promises.
const SAVE_INTERVAL: Duration = Duration::from_secs(1);

/// The age of a state file at which a run syncs its latest version. A run that has changed files waits longer, because it has
/// made enough syncs already.
const CHECKPOINT_AGE: Duration = Duration::from_secs(3600);
const CHECKPOINT_AGE_AFTER_CHANGES: Duration = Duration::from_secs(24 * 3600);

/// Seconds after which an unused lock is dropped: 90 days.
const LOCK_LIFETIME: i64 = 90 * 24 * 3600;

/// The state of earlier runs and of this one.
#[derive(Debug)]
pub struct RunState {
    store: Option<Store>,
    /// This phase is a dry run, which leaves nothing for the next run.
    pub(super) is_read_only: bool,
    /// The locks that were read or have been saved.
    known: Promises,
    /// The locks that this run has set and not saved yet.
    fresh: Promises,
    /// The highest durability that one of the fresh locks needs.
    durability: Durability,
    /// Locks to remove.
    released: Vec<String>,
    /// The locks of the promises that have failed since the last [`RunState::save`], and of those that triggered them. If the failures
    /// cannot be written down, these locks are removed, so that the next run finds the failures again.
    pub(crate) failed: Vec<String>,
    /// The digests of `checksum=`.
    pub watched: WatchedDigests,
    /// For [`super::statistics`].
    pub history: RunRecord,
    /// The services that this phase watches.
    pub(crate) services: Watches,
    /// The services, by their keys, for which a [`Shortcut`] has changed files. The run goes on with their journals.
    pub(crate) begun_services: BTreeMap<String, Watch>,
    /// The services that this phase drains before it interrupts them.
    pub(crate) drainers: Rc<[Drainer]>,
    pub(crate) drains: Drains,
    pub(crate) triggers: Triggers,
    pub(crate) rewrites: RewriteState,
    pub(crate) releases: ReleaseState,
    pub(crate) roles: RoleState,
    pub(crate) trial: Trial,
    /// The policy of the main phase is the one that this run has fetched.
    pub(crate) has_current_policy: bool,
    /// A pause has ended, and no complete run has taken place since. Like a push, this run then ignores most locks.
    pub(crate) is_resumed: bool,
    /// This dry run has shown a revert, which a real one would have carried out first.
    pub(crate) has_planned_withdrawal: bool,
    /// The shortcut that this dry run shows in the place of a revert.
    pub(crate) shortcut: Option<Shortcut>,
    /// The leftovers that this run has examined.
    pub(crate) found: Found,
    /// When the locks were last saved.
    written: Instant,
    /// Digests of copied files; read when first needed.
    digests: Option<Rc<Digests>>,
    undo: Undo,
}

/// The files of [`Digests`].
const SUMS: &str = "sums";
const RECENT_SUMS: &str = "sums.recent";

impl RunState {
    /// Without a state directory.
    pub fn none() -> RunState {
        RunState {
            store: None,
            is_read_only: false,
            known: Promises::default(),
            fresh: Promises::default(),
            durability: Durability::Unsynced,
            released: Vec::new(),
            failed: Vec::new(),
            watched: WatchedDigests::default(),
            history: RunRecord::default(),
            services: Watches::default(),
            begun_services: BTreeMap::new(),
            drainers: Rc::default(),
            drains: Drains::default(),
            triggers: Triggers::default(),
            rewrites: RewriteState::default(),
            releases: ReleaseState::default(),
            roles: RoleState::default(),
            trial: Trial::default(),
            has_current_policy: false,
            is_resumed: false,
            has_planned_withdrawal: false,
            shortcut: None,
            found: Found::default(),
            written: Instant::now(),
            digests: None,
            undo: Undo::default(),
        }
    }

    pub fn digests(&mut self) -> Rc<Digests> {
        let store = &self.store;
        let digests = self.digests.get_or_insert_with(|| {
            let file = |name| store.as_ref().and_then(|store| store.file(name));
            let digests = Digests::from_files(file(SUMS), file(RECENT_SUMS));
            if let Some(store) = store {
                digests.spill_into(store.dir());
            }
            Rc::new(digests)
        });
        self.undo.set_digests(Rc::clone(digests));
        Rc::clone(digests)
    }

    /// Writes new digests. An error only means that the files are read again.
    pub fn save_digests(&self) {
        let (Some(store), Some(digests)) = (&self.store, &self.digests) else {
            return;
        };
        let Some(unsaved) = digests.unsaved() else { return };
        let name = if unsaved.is_whole { SUMS } else { RECENT_SUMS };
        // A crash between the two steps leaves digests in both files, which does no harm.
        if store.keep_with(name, |file| unsaved.write_to(file)).is_ok() && unsaved.is_whole {
            let _ = store.remove(RECENT_SUMS);
        }
    }

    /// The state in a directory. The locks are not read yet; see [`RunState::read_locks`].
    pub fn open(store: Store) -> RunState {
        RunState {
            store: Some(store),
            ..RunState::none()
        }
    }

    /// Checks the stored results of promises. A lock without its result could hide a failure, so if the results are damaged, this removes
    /// them and all locks, and returns false.
    pub fn verify_results(&self, report: &mut Report<'_>) -> bool {
        let Some(store) = &self.store else { return true };
        let file = store.dir().join(Promises::RESULTS);
        if !file.is_file() || store.cached(Promises::RESULTS).is_some() {
            return true;
        }
        report.error(format_args!(
            "{} is damaged; all promises are checked again",
            file.display()
        ));
        // If this fails, as in a dry run, the next run finds the same file.
        let released = store.update(Promises::FILE, |promises: &mut Promises| promises.last.clear());
        let _ = released.and_then(|_| store.remove(Promises::RESULTS));
        false
    }

    /// Reads the locks that earlier runs have left.
    pub fn read_locks(&mut self, report: &mut Report<'_>) {
        let Some(store) = &self.store else { return };
        match store.read::<Promises>(Promises::FILE) {
            Ok((known, _)) => self.known = known,
            Err(error) => report.error(format_args!(
                "Cannot read the promise locks in {}: {error}",
                store.dir().display()
            )),
        }
    }

    /// Begins the undo log of this run.
    pub fn note_changes(&mut self, at: i64) {
        if let Some(store) = &self.store {
            self.undo = Undo::below(store.dir(), at);
        }
    }

    pub fn undo(&self) -> Undo {
        self.undo.clone()
    }

    pub fn store(&self) -> Option<&Store> {
        self.store.as_ref()
    }

    /// The store for what this run leaves behind. A dry run has none.
    pub fn writable_store(&self) -> Option<&Store> {
        if self.is_read_only { None } else { self.store() }
    }

    /// The name of the lock of a promise. It has the phase, the action and the objects in readable form, and a digest of the
    /// attributes, so that two rules for one object have two locks.
    pub fn key(phase: Phase, operator: &str, job: &Job) -> String {
        let mut hasher = blake3::Hasher::new();
        for attr in &job.rule.attrs.0 {
            hasher.update(attr.name.as_bytes());
            hasher.update(&[0]);
            hasher.update(&attr.value);
            hasher.update(&[0]);
        }
        hasher.update(format!("{:?}", bodies(job)).as_bytes());

        let digest = hasher.finalize().to_hex();
        let phase = if phase == Phase::Update { "update" } else { "main" };
        format!(
            "{phase}.{operator}.{}.{}.{}",
            key_of(&job.object),
            key_of(&job.other),
            &digest.as_str()[..16]
        )
    }

    /// The name of a promise in messages.
    pub fn shown(operator: &str, job: &Job) -> String {
        format!("{operator}.{}", job.object)
    }

    /// Minutes since the promise was last checked.
    pub fn elapsed(&self, key: &str, now: i64) -> Option<i64> {
        let last = self.fresh.last.get(key).or_else(|| self.known.last.get(key))?;
        // `now` is the start of this run. Another run may have set the lock later, while this run was waiting, so for a lock that is newer
        // than `now` the clock is read again.
        let now = if *last <= now {
            now
        } else {
            jiff::Timestamp::now().as_second()
        };
        // If the lock is still in the future, the clock was set back. The lock would hold too long, so it is ignored.
        (*last <= now).then(|| (now - last) / 60)
    }

    /// Locks a promise.
    pub fn record(&mut self, key: String, now: i64, durability: Durability) {
        self.fresh.last.insert(key, now);
        self.durability = self.durability.max(durability);
    }

    /// Lets the next run check a promise.
    pub fn unlock(&mut self, key: String) {
        self.fresh.last.remove(&key);
        self.known.last.remove(&key);
        self.released.push(key);
    }

    /// As [`RunState::save`], at most once a second.
    pub fn save_at_times(&mut self, report: &mut Report<'_>) {
        if self.written.elapsed() >= SAVE_INTERVAL {
            self.save(report);
        }
    }

    /// Writes the new locks, merged with those of other runs.
    pub fn save(&mut self, report: &mut Report<'_>) {
        let Some(store) = &self.store else { return };
        self.watched.save(store, report);
        // The results of the promises are written before their locks. If that fails, the new locks are kept only in memory and the locks
        // of failed promises are removed, so that the next run checks those promises again.
        if let Err(error) = report.before_locks() {
            let dir = store.dir().display();
            let text = format_args!("Cannot write the results of promises in {dir}: {error}; no locks are set");
            report.error_once("results", text);
            self.known.last.append(&mut self.fresh.last);
            self.released.append(&mut self.failed);
        }

        self.failed.clear();
        if self.fresh.last.is_empty() && self.released.is_empty() {
            return;
        }

        let newest = self.fresh.last.values().max().copied().unwrap_or(0);
        self.written = Instant::now();
        let fresh = std::mem::take(&mut self.fresh);
        let released = std::mem::take(&mut self.released);
        let mut durability = std::mem::replace(&mut self.durability, Durability::Unsynced);
        if !released.is_empty() {
            durability = Durability::Synced;
        }

        let result = store.update_as(Promises::FILE, durability, |promises: &mut Promises| {
            for key in &released {
                promises.last.remove(key);
            }
            promises.merge(&fresh, newest - LOCK_LIFETIME)
        });
        if let Err(error) = result {
            report.error(format_args!(
                "Cannot write the promise locks in {}: {error}",
                store.dir().display()
            ));
        }
        self.known.merge(&fresh, newest - LOCK_LIFETIME);
    }

    /// At the end of a run: syncs the state files that have gone unsynced for too long, so that a power cut loses little. After an error
    /// the next run tries again.
    pub fn checkpoint(&self) {
        let max_age = match self.undo.changes() {
            0 => CHECKPOINT_AGE,
            _ => CHECKPOINT_AGE_AFTER_CHANGES,
        };
        if let Some(store) = &self.store {
            let _ = store.checkpoint(max_age);
        }
    }
}

/// The body of a rule as text, for its lock. Positions are left out, because they change when other lines of the policy do.
fn bodies(job: &Job) -> Vec<String> {
    use dsau_policy::Body;
    match &job.rule.body {
        Body::Edit(commands) => commands
            .iter()
            .map(|command| format!("{} {:?}", command.name, command.arg))
            .collect(),
        Body::Link { to, children, force } => vec![format!("{to:?} {children} {force}")],
        Body::Restart(command) => vec![format!("{command:?}")],
        Body::Call(args) => args.iter().map(|arg| format!("{arg:?}")).collect(),
        Body::None | Body::SetOptionString | Body::Pairs(_) | Body::Words(_) | Body::Members(_) => Vec::new(),
    }
}

/// The digests of `checksum=`. Read once in a run, and written together with the locks.
#[derive(Debug, Default)]
pub struct WatchedDigests {
    pub known: Option<FileDigests>,
    pub fresh: BTreeMap<String, BTreeMap<String, String>>,
}

impl WatchedDigests {
    pub fn save(&mut self, store: &Store, report: &mut Report<'_>) {
        if self.fresh.is_empty() {
            return;
        }
        let fresh = std::mem::take(&mut self.fresh);
        let written = store.update(FileDigests::FILE, |digests: &mut FileDigests| {
            for (key, news) in fresh {
                digests.files.entry(key).or_default().extend(news);
            }
        });
        if let Err(error) = written {
            report.error(format_args!("Cannot record checksums: {error}"));
        }
    }
}

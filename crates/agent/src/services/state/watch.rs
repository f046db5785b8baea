//! What a host remembers of a service, in `services/NAME` of the state directory: the journal of its watched files, which
//! stays until the service has loaded them, and a record of the owed reload and of rejected changes.
//!
//! A reload is *owed* if a later run must still carry it out. A change is *rejected* if the service has failed with it, and later runs
//! then *hold* it back (see `hold`). A *method* is a policy that another one, its *caller*, runs in an agent of its own.

use std::collections::{BTreeMap, BTreeSet, HashSet};
use std::io;
use std::path::{Path, PathBuf};
use std::time::Duration;

use bstr::BString;
use serde::{Deserialize, Serialize};

use super::DIR;
use super::checks::AcceptedChecks;
use super::rejection::{Hold, Rejection, Stated, baseline, is_stable, key_of_path, state_of};
use crate::changes::undo::{Journal, Scope, Undo};
use crate::method_call::AgentId;
use crate::services::decisions::failure::Failure;
use crate::services::decisions::machine::State;
use crate::services::decisions::outcome::Activated;
use crate::services::decisions::plan::ConfigChange;
use crate::services::decisions::round::PromiseId;
use crate::services::decisions::spec::Spec;
use crate::services::links::linked_files;
use crate::services::managers::history::monotonic_now;
use crate::services::neighbours::Survey;
use dsau_base::sys::Paths;
use dsau_base::sys::lock::LockGuard;
use dsau_transfer::state::Store;
use dsau_transfer::state::files::SERVICE;

/// `services/NAME#ID` has the rejection of one call of a method. Unlike the rest of the state, it describes the rules of one policy.
pub(super) const METHOD_MARK: char = '#';

#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct Record {
    /// The service may have loaded files that were reverted since.
    pub owed: Option<ConfigChange>,
    /// `onchange=restart` does not apply to the files for which the reload is owed.
    #[serde(default)]
    pub is_reload_enough: bool,
    pub rejection: Option<Rejection>,
    /// The service was stopped and disabled when a rule first tried to run it. Its previous files were never meant to be loaded, so it
    /// stays off if it rejects the new ones.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub was_off: bool,
}

/// Who accepts or reverts the changes.
#[derive(Debug, PartialEq)]
enum Owner {
    Policy,
    /// This method, with the directory of its rejection.
    Method(PathBuf),
    /// A caller of this method.
    Caller,
}

/// What earlier runs had left to do when the watching began.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Inherited {
    Nothing,
    Reload,
    Journal,
}

/// A spec that the service has met in this run.
#[derive(Debug)]
pub struct Observed {
    pub spec: Spec,
    /// When the service was last compared with it, on the monotonic clock.
    pub at: Duration,
    pub holds: bool,
}

/// One service during a phase: its stored state, and what the phase has done with it so far. In the comments of its methods, "it" is this
/// service.
#[derive(Debug)]
pub struct Watch {
    pub journal: Journal,
    pub record: Record,
    pub state: State,
    owner: Owner,
    pub inherited: Inherited,
    /// The promises of the service, once they have been carried out.
    pub promises: Vec<PromiseId>,
    pub observed: Option<Observed>,
    /// See `machine::Facts::aborted_by`; until its next turn.
    pub aborted_by: Option<String>,
    /// When the watching began, on the monotonic clock.
    pub since: Duration,
    /// This run has tried to load new files.
    pub has_tried: bool,
    /// The units of the host before its first try, if that may stop others.
    pub survey: Option<Survey>,
    pub(super) hold: Hold,
}

/// A service that the rules stop.
#[derive(Debug)]
pub struct Retiring {
    pub spec: Spec,
    pub paths: Paths,
    /// The files that must stay until it is stopped; found when the run first removes anything.
    pub needs: Option<Scope>,
}

/// The services that a phase watches, by their keys.
#[derive(Debug, Default)]
pub struct Watches {
    /// A generated unit without a rule whose source this run has removed. It exists until the next daemon-reload.
    pub obsolete_unit: Option<Spec>,
    pub by_key: BTreeMap<String, Watch>,
    /// The lock keys of promises that were skipped or failed: this run cannot tell what they would change.
    pub unchecked: HashSet<String>,
    /// The numbers of the rules of the `unchecked` promises.
    pub unchecked_rules: HashSet<usize>,
    /// The members of downloads that a copy has yet to install, each with its depth in its download.
    pub missing_members: BTreeMap<PathBuf, usize>,
    /// When a step of a service, or a rule that follows the services, has last acted; on the monotonic clock.
    pub last_action: Duration,
    /// The rounds of the phase are used up: promises that are still due fail.
    pub is_exhausted: bool,
    /// The calls of methods that were made, or were not due.
    pub calls: BTreeSet<AgentId>,
    /// For the rules of unfinished services, by their numbers: the classes that an earlier run may have defined with its changes.
    pub resumed: BTreeMap<usize, Vec<BString>>,
    /// The services that this run is sure to stop, in the order of their rules.
    pub retiring: Vec<Retiring>,
    /// The services that were stopped early, before their files were removed, by their keys. The promise of each reports that later.
    pub early_stops: BTreeMap<String, Activated>,
    /// In a dry run: the keys of the services that a withdrawal would start, perhaps with a unit file that it restores.
    pub restored: BTreeSet<String>,
    /// By key: the locks that keep cluster packages from reacting to the steps of a service.
    pub claims: BTreeMap<String, Vec<LockGuard>>,
    /// What the promises of this run intend for each path.
    pub(super) stated: BTreeMap<String, Stated>,
}

impl Watch {
    /// Reads the state of a service. A damaged record counts as an owed reload.
    pub fn open(state: &Path, key: &str, scope: Scope) -> Watch {
        Watch::of(Journal::new(state.join(DIR).join(key), scope), Owner::Policy)
    }

    /// For a method; `call` identifies it and its arguments. If a caller watches the service, its journal is among the `lent` ones.
    pub fn in_method(state: &Path, key: &str, scope: Scope, call: &str, lent: &[Journal]) -> Watch {
        let dir = state.join(DIR).join(key);
        if let Some(journal) = lent
            .iter()
            .find(|journal| journal.is_borrowed() && journal.dir() == dir)
        {
            journal.widen_scope(scope);
            return Watch::of(journal.clone(), Owner::Caller);
        }
        let name = format!("{key}{METHOD_MARK}{}", &blake3::hash(call.as_bytes()).to_hex()[..16]);
        Watch::of(Journal::new(dir, scope), Owner::Method(state.join(DIR).join(name)))
    }

    fn of(journal: Journal, owner: Owner) -> Watch {
        let mut watch = Watch {
            journal,
            record: Record::default(),
            state: State::Idle,
            owner,
            inherited: Inherited::Journal,
            promises: Vec::new(),
            observed: None,
            aborted_by: None,
            since: monotonic_now(),
            has_tried: false,
            survey: None,
            hold: Hold::default(),
        };
        watch.read();
        if watch.journal.is_empty() {
            watch.inherited = if watch.record.owed.is_some() {
                Inherited::Reload
            } else {
                Inherited::Nothing
            };
        }
        watch
    }

    fn read(&mut self) {
        self.record = Store::load_or(&self.journal.dir().join(SERVICE), || Record {
            owed: Some(ConfigChange::Files),
            ..Record::default()
        });
        match &self.owner {
            Owner::Policy => {}
            Owner::Method(dir) => self.record.rejection = Store::load::<Record>(&dir.join(SERVICE)).rejection,
            Owner::Caller => self.record.rejection = None,
        }
    }

    pub fn belongs_to_caller(&self) -> bool {
        self.owner == Owner::Caller
    }

    /// In a method: whether the caller has rejected all of these changes before.
    pub fn is_rejected_by_caller(&self, changed: &BTreeSet<PathBuf>) -> bool {
        let is_rejected = |record: Record| {
            record
                .rejection
                .is_some_and(|old| changed.iter().all(|path| old.has_state(path)))
        };
        self.journal.is_contested() && is_rejected(Store::load(&self.journal.dir().join(SERVICE)))
    }

    /// Keeps other agents away from the service, and reads what they have recorded meanwhile.
    pub fn lock(&mut self) -> io::Result<()> {
        self.journal.lock()?;
        self.read();
        Ok(())
    }

    /// Takes the lock, and adds to what the service has to load.
    pub fn add_owed(&mut self, change: Option<ConfigChange>) -> io::Result<()> {
        self.lock()?;
        self.update(|record| record.owed = record.owed.max(change))
    }

    /// Changes the record, durably.
    pub fn update(&mut self, change: impl FnOnce(&mut Record)) -> io::Result<()> {
        let before = self.record.clone();
        change(&mut self.record);
        let new = &self.record;
        let write = |dir: &Path, change: &dyn Fn(&mut Record)| Store::open(dir)?.update(SERVICE, change);
        if self.owner == Owner::Policy {
            return if *new == before {
                Ok(())
            } else {
                write(self.journal.dir(), &|record| record.clone_from(new))
            };
        }

        // A method shares these fields with all agents, but has a rejection of its own.
        let shared = |record: &Record| (record.owed, record.is_reload_enough, record.was_off);
        if shared(new) != shared(&before) {
            write(self.journal.dir(), &|record| {
                (record.owed, record.is_reload_enough, record.was_off) = shared(new)
            })?;
        }
        if let Owner::Method(dir) = &self.owner
            && new.rejection != before.rejection
        {
            write(dir, &|record| record.rejection.clone_from(&new.rejection))?;
        }
        Ok(())
    }

    /// Whether the service has files to load: changes since its last turn, a journal that it has not loaded, or an owed reload.
    pub fn has_changes(&self) -> bool {
        self.journal.is_touched() || (!self.is_loaded() && !self.journal.is_empty()) || self.record.owed.is_some()
    }

    /// The spec with the checks that have accepted the files which it runs with, if these are known.
    pub fn with_accepted_checks(&self, spec: &Spec) -> Spec {
        AcceptedChecks::read(self.journal.dir()).map_or_else(|| spec.clone(), |checks| checks.apply_to(spec))
    }

    /// Whether it has loaded the changes in its journal, and waits for the services that share them.
    pub fn is_loaded(&self) -> bool {
        matches!(self.state, State::Loaded(..))
    }

    /// Whether a later action has left it in another state, or unhealthy.
    pub fn is_disturbed(&self) -> bool {
        self.observed.as_ref().is_some_and(|observed| !observed.holds)
    }

    /// Whether its promise is due whatever its lock says.
    pub fn is_pending(&self) -> bool {
        self.has_changes() || self.record.rejection.is_some() || self.is_disturbed()
    }

    /// Whether its files have changed since its promises were carried out.
    pub fn is_outdated(&self) -> bool {
        !self.promises.is_empty() && self.journal.is_touched()
    }

    /// Records the changes as they are now as rejected. [`Watch::note_baseline`] completes that after the revert. `spared` has the files
    /// with login keys, which are never reverted.
    pub fn reject(
        &mut self,
        failure: Failure,
        changed: &BTreeSet<PathBuf>,
        spec: &Spec,
        paths: &Paths,
        spared: &Scope,
    ) -> io::Result<()> {
        let mut rejection = Rejection::of(failure, changed, self.journal.causes());
        // `environment` lists further paths whose change ends the rejection. It begins with the environment files of the units.
        rejection.environment = spec.environment_files(paths);

        // The revert may remove or repoint a link, and the fault is then corrected in its target.
        let scope = spec.scope(paths);
        let behind = changed.iter().flat_map(|link| scope.behind(link));
        let linked = linked_files(&Vec::from_iter(changed.clone()));

        // The fault may also be corrected in a directory that the revert renames back.
        let moves = self.journal.moves();
        let staged = moves
            .iter()
            .flat_map(|(from, to)| self.journal.scope().before_move(from, to));
        rejection
            .environment
            .extend(behind.chain(linked).chain(staged).filter(is_stable));

        // A login key may be revoked behind a link, or in a renamed directory. That must end the rejection too, or it would be held back.
        let keys = changed.iter().flat_map(|link| spared.behind(link));
        let staged_keys = moves.iter().flat_map(|(from, to)| spared.before_move(from, to));
        rejection.environment.extend(keys.chain(staged_keys));

        // These paths have changed only after the held promises were released, so no promise asks for them while those are held.
        rejection.dependents = std::mem::take(&mut self.hold.missed);
        rejection.dependents.extend(moves.iter().map(|(_, to)| key_of_path(to)));
        // If the same changes were rejected before, what was learned then still holds.
        if let Some(earlier) = self
            .record
            .rejection
            .as_ref()
            .filter(|old| old.files == rejection.files)
        {
            rejection.dependents.extend(earlier.dependents.iter().cloned());
            rejection.is_retried = earlier.is_retried;
        }
        self.update(|record| record.rejection = Some(rejection))
    }

    /// Adds further paths to the rejection, as they are now.
    pub fn reject_too(&mut self, changed: &BTreeSet<PathBuf>) -> io::Result<()> {
        self.update_rejection(|rejection| {
            rejection
                .files
                .extend(changed.iter().map(|path| (key_of_path(path), state_of(path))))
        })
    }

    /// Takes the directories out of the rejection that the revert has left as they were, because they hold a file of `spared`.
    /// No later run asks for them, so its changes would never equal the rejected ones.
    pub fn spare_directories(&mut self, changed: &BTreeSet<PathBuf>, spared: &Scope) -> io::Result<()> {
        self.update(|record| {
            if let Some(rejection) = &mut record.rejection {
                for path in changed {
                    if spared.is_inside(path) && rejection.has_state(path) {
                        rejection.files.remove(&key_of_path(path));
                    }
                }
            }
            // A rejection that has no files left is dropped. A later run would otherwise take it for a change that the administrator has
            // withdrawn.
            record.rejection.take_if(|rejection| rejection.files.is_empty());
        })
    }

    pub fn update_rejection(&mut self, change: impl FnOnce(&mut Rejection)) -> io::Result<()> {
        self.update(|record| record.rejection.as_mut().map_or((), change))
    }

    /// Adds the intents of this run to the rejection, so that the next run holds these changes.
    pub fn note_intents(&mut self, watches: &Watches, is_triggered: &dyn Fn(PromiseId) -> bool) -> io::Result<()> {
        self.update_rejection(|rejection| rejection.learn(&watches.stated, is_triggered))
    }

    /// Lets the next run try the rejected changes again, by clearing the baseline: an empty one equals no digest.
    pub fn dismiss(&mut self) -> io::Result<()> {
        self.update_rejection(|rejection| rejection.baseline.clear())
    }

    /// As [`Watch::dismiss`], but only once for the same changes: each attempt interrupts the service.
    pub fn retry_once(&mut self) -> io::Result<()> {
        self.update_rejection(|rejection| {
            if !std::mem::replace(&mut rejection.is_retried, true) {
                rejection.baseline.clear();
            }
        })
    }

    pub fn note_baseline(&mut self, spec: &Spec, rules: &str) -> io::Result<()> {
        self.update_rejection(|rejection| {
            // The service has not tried these files. Each run tries the release again, and its build may need them.
            if !matches!(rejection.failure, Failure::Release(_)) {
                rejection.baseline = baseline(spec, &rejection.environment, rules);
            }
        })
    }
}

impl Watches {
    pub fn note_action(&mut self) {
        self.last_action = monotonic_now();
    }

    /// Whether a service has yet to accept a change of this path.
    pub fn may_revert(&self, path: &Path) -> bool {
        self.by_key.values().any(|watch| {
            let is_inherited = watch.inherited == Inherited::Journal && watch.journal.scope().contains(path);
            is_inherited || watch.journal.has_touched_path(path)
        })
    }

    /// Ends the watching, and releases the locks.
    pub fn close(&mut self, undo: &Undo) {
        for watch in std::mem::take(self).by_key.into_values() {
            undo.detach(&watch.journal);
        }
    }
}

//! What a host remembers of a service, in `services/NAME` of the state directory: the journal of its watched files, which
//! stays until the service has loaded them, and a record of the owed reload and of rejected changes.

use std::collections::{BTreeMap, BTreeSet, HashSet};
use std::io;
use std::path::{Path, PathBuf};
use std::time::Duration;

use bstr::BString;
use serde::{Deserialize, Serialize};

use super::activate::{Change, Failure};
use super::checks::Passed;
use super::history::monotonic_now;
use super::rejection::{Held, Intent, PromiseId, Rejection, Stated, baseline, is_stable, key_of_path};
use super::spec::Spec;
use crate::method_call::AgentId;
use crate::undo::{Journal, Scope, Undo};
use dsau_base::sys::Paths;
use dsau_transfer::state::Store;

pub(super) const DIR: &str = "services";
const RECORD: &str = "record";
/// `services/NAME#ID` has the rejection of one call of a method. Unlike the rest of the state, it describes the rules of one policy.
pub(super) const METHOD_MARK: char = '#';

#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct Record {
    /// The service may have loaded files that were reverted since.
    pub owed: Option<Change>,
    /// `onchange=restart` does not apply to the files for which the reload is owed.
    #[serde(default)]
    pub is_reload_enough: bool,
    pub rejection: Option<Rejection>,
}

/// Changes that a service has loaded. They stay in its journal while another service may still revert a part of them.
#[derive(Debug)]
pub struct Loaded {
    pub spec: Spec,
    pub change: Option<Change>,
    /// `None` after a failure for which the files are not to blame.
    pub passed: Option<Passed>,
}

/// How the changes of a run relate to the rejected ones.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Attempt {
    Same,
    /// Other changes, or none.
    Different,
}

#[derive(Debug)]
pub struct Watch {
    pub journal: Journal,
    pub record: Record,
    /// The directory of the rejection, if it is not that of the journal.
    rejection_dir: Option<PathBuf>,
    /// A caller of this method accepts or reverts the changes.
    pub belongs_to_caller: bool,
    /// The rules of methods were carried out, because no rule of this agent applied.
    pub is_settled_for_methods: bool,
    /// An earlier run has left changes to load.
    pub is_unfinished: bool,
    /// A digest of the rules of methods, as last seen.
    methods: Option<String>,
    /// The journal was empty when the watching began.
    pub began_empty: bool,
    /// The promises of the service, once they have been carried out.
    pub promises: Vec<PromiseId>,
    /// The changed files with which the service has failed in this run, while they are not reverted yet.
    pub postponed: Option<(BTreeSet<PathBuf>, Failure)>,
    pub loaded: Option<Loaded>,
    /// The spec that the service has met in this run, and when that was last seen, on the monotonic clock.
    pub observed: Option<(Spec, Duration)>,
    /// It no longer meets that spec.
    pub is_disturbed: bool,
    /// When the watching began, on the monotonic clock.
    pub since: Duration,
    /// Whether the rejection keeps its changes from being tried in this run.
    is_holding: bool,
    held: Held,
    /// The rejected paths that no promise asked for before the held ones were released.
    missed: BTreeSet<String>,
}

/// The services that a phase watches, by their keys.
#[derive(Debug, Default)]
pub struct Watches {
    pub by_key: BTreeMap<String, Watch>,
    /// The lock keys of promises that were skipped or failed: this run cannot tell what they would change.
    pub unchecked: HashSet<String>,
    /// When a step of a service, or a rule that follows the services, has last acted; on the monotonic clock.
    pub last_action: Duration,
    /// The rounds of the phase are used up: promises that are still due fail.
    pub is_exhausted: bool,
    /// The calls of methods that were made, or were not due.
    pub calls: BTreeSet<AgentId>,
    /// For the rules of unfinished services, by their numbers: the classes that an earlier run may have defined with its changes.
    pub resumed: BTreeMap<usize, Vec<BString>>,
    /// By path.
    stated: BTreeMap<String, Stated>,
}

impl Watch {
    /// A damaged record counts as an owed reload.
    pub fn open(state: &Path, key: &str, scope: Scope) -> Watch {
        Watch::of(Journal::new(state.join(DIR).join(key), scope), None)
    }

    /// For a method; `call` identifies it and its arguments. If a caller watches the service, its journal is among the `lent` ones.
    pub fn in_method(state: &Path, key: &str, scope: Scope, (call, lent): (&str, &[Journal])) -> Watch {
        let dir = state.join(DIR).join(key);
        let journal = match lent
            .iter()
            .find(|journal| journal.is_borrowed() && journal.dir() == dir)
        {
            Some(journal) => {
                journal.widen_scope(scope);
                journal.clone()
            }
            None => Journal::new(dir, scope),
        };
        Watch::of(journal, Some(&blake3::hash(call.as_bytes()).to_hex()[..16]))
    }

    fn of(journal: Journal, call: Option<&str>) -> Watch {
        let mut watch = Watch {
            record: Record::default(),
            rejection_dir: call.map(|call| {
                let mut dir = journal.dir().as_os_str().to_owned();
                dir.push(format!("{METHOD_MARK}{call}"));
                dir.into()
            }),
            belongs_to_caller: false,
            is_settled_for_methods: false,
            is_unfinished: false,
            methods: None,
            began_empty: journal.is_empty(),
            journal,
            promises: Vec::new(),
            postponed: None,
            loaded: None,
            observed: None,
            is_disturbed: false,
            since: monotonic_now(),
            is_holding: false,
            held: Held::default(),
            missed: BTreeSet::new(),
        };
        watch.read();
        watch.is_unfinished = !watch.began_empty || watch.record.owed.is_some();
        watch
    }

    fn read(&mut self) {
        let read = |dir: &Path| Store::peek::<Record>(&dir.join(RECORD)).map(Option::unwrap_or_default);
        self.record = read(self.journal.dir()).unwrap_or_else(|_| Record {
            owed: Some(Change::Files),
            ..Record::default()
        });
        if let Some(dir) = &self.rejection_dir {
            let record = read(dir).ok().filter(|_| !self.belongs_to_caller);
            self.record.rejection = record.and_then(|record| record.rejection);
        }
    }

    pub fn leave_to_caller(&mut self) {
        (self.belongs_to_caller, self.record.rejection) = (true, None);
    }

    /// In a method: whether the caller has rejected all of these changes before.
    pub fn is_rejected_by_caller(&self, changed: &BTreeSet<PathBuf>) -> bool {
        let is_rejected = |record: Record| {
            record
                .rejection
                .is_some_and(|old| changed.iter().all(|path| old.has_state(path)))
        };
        self.journal.is_contested()
            && Store::peek(&self.journal.dir().join(RECORD))
                .ok()
                .flatten()
                .is_some_and(is_rejected)
    }

    /// Once the rules of methods have changed, a rejection no longer holds in this run.
    pub fn note_methods(&mut self, digest: String) {
        self.is_holding &= self.methods.as_ref().is_none_or(|old| *old == digest);
        self.methods = Some(digest);
    }

    /// Tells methods whether their changes may be rejected ones.
    pub fn warn_methods(&self) {
        if !self.belongs_to_caller {
            self.journal.set_contested(self.is_holding);
        }
    }

    /// Keeps other agents away from the service, and reads what they have recorded meanwhile.
    pub fn lock(&mut self) -> io::Result<()> {
        self.journal.lock()?;
        self.read();
        Ok(())
    }

    /// Changes the record, durably.
    pub fn update(&mut self, change: impl FnOnce(&mut Record)) -> io::Result<()> {
        let before = self.record.clone();
        change(&mut self.record);
        let new = &self.record;
        let write = |dir: &Path, change: &dyn Fn(&mut Record)| Store::open(dir)?.update(RECORD, change).map(drop);
        let Some(dir) = &self.rejection_dir else {
            return if *new == before {
                Ok(())
            } else {
                write(self.journal.dir(), &|record| record.clone_from(new))
            };
        };
        if (new.owed, new.is_reload_enough) != (before.owed, before.is_reload_enough) {
            write(self.journal.dir(), &|record| {
                (record.owed, record.is_reload_enough) = (new.owed, new.is_reload_enough)
            })?;
        }
        if new.rejection != before.rejection {
            write(dir, &|record| record.rejection.clone_from(&new.rejection))?;
        }
        Ok(())
    }

    /// Lets the rejection take effect in this run, unless the rules or the watched files have changed since. Does nothing once
    /// a change has been made or held.
    pub fn hold_rejected(&mut self, spec: &Spec, rules: impl FnOnce() -> String) {
        if !self.journal.is_touched() && !self.has_held() {
            let rejection = self.record.rejection.as_ref();
            self.is_holding = rejection
                .is_some_and(|rejection| rejection.baseline == baseline(spec, &rejection.environment, &rules()));
        }
    }

    /// Whether the change is held. `intent` is `None` for a promise that only needs the object.
    fn hold(&mut self, path: &str, intent: Option<Intent<'_>>, promises: &[PromiseId]) -> bool {
        let Some(rejection) = self.record.rejection.as_ref().filter(|_| self.is_holding) else {
            return false;
        };
        let is_rejected = intent.is_some_and(|intent| rejection.has_intent(path, &intent.text()));
        if (!is_rejected || self.held.has_new_change) && !self.held.blocks(path) {
            return false;
        }
        let is_known = rejection.files.contains_key(path);
        // Other intents come from the rules, which the baseline covers.
        self.held.has_new_change |= match intent {
            Some(Intent::Copy(..) | Intent::Link(_)) => !is_rejected,
            Some(_) => !is_known,
            None => false,
        };
        if is_known {
            *self.held.paths.entry(path.into()).or_default() |= !matches!(intent, Some(Intent::Perms(_)));
        }
        self.held.promises.extend(promises);
        true
    }

    /// Compares the changes of this run, made or held, with the rejected ones.
    pub fn attempt(&self, changed: &BTreeSet<PathBuf>, unchecked: &HashSet<String>) -> Attempt {
        let Some(rejection) = &self.record.rejection else {
            return Attempt::Different;
        };
        let is_incomplete = rejection.causes.iter().any(|cause| unchecked.contains(cause));
        let is_same = if self.is_holding {
            !self.held.has_new_change
                && changed.iter().all(|path| rejection.has_state(path))
                && (is_incomplete
                    || (self.has_held() || !changed.is_empty()) && rejection.missed(changed, &self.held).is_empty())
        } else {
            changed.is_empty() && is_incomplete
        };
        if is_same { Attempt::Same } else { Attempt::Different }
    }

    /// Whether the service has files to load: from this run, or from an earlier one that did not finish.
    pub fn has_changes(&self) -> bool {
        self.journal.is_touched() || self.loaded.is_none() && !self.journal.is_empty() || self.record.owed.is_some()
    }

    /// Whether its promise is due whatever its lock says.
    pub fn is_pending(&self) -> bool {
        self.has_changes() || self.record.rejection.is_some() || self.is_disturbed
    }

    /// Whether its files have changed since its promises were carried out.
    pub fn is_outdated(&self) -> bool {
        !self.promises.is_empty() && self.journal.is_touched()
    }

    pub fn has_held(&self) -> bool {
        !self.held.paths.is_empty()
    }

    /// Records the changes as they are now as rejected. [`Watch::note_baseline`] completes that after the revert.
    pub fn reject(
        &mut self,
        failure: Failure,
        changed: &BTreeSet<PathBuf>,
        (spec, paths): (&Spec, &Paths),
        spared: &Scope,
    ) -> io::Result<()> {
        let mut rejection = Rejection::of(failure, changed, self.journal.causes());
        rejection.environment = spec.environment_files(paths);
        // The revert may remove or repoint a link, and the fault is then corrected in its target.
        let scope = spec.scope(paths);
        let behind = changed.iter().flat_map(|link| scope.behind(link));
        let linked = super::links::linked_files(&Vec::from_iter(changed.clone()));
        // Likewise in a directory that the revert renames back.
        let moves = self.journal.moves();
        let staged = moves
            .iter()
            .flat_map(|(from, to)| self.journal.scope().before_move(from, to));
        rejection
            .environment
            .extend(behind.chain(linked).chain(staged).filter(is_stable));
        // A link or rename that is held must not hold back a key that is revoked behind it.
        let keys = changed.iter().flat_map(|link| spared.behind(link));
        let staged_keys = moves.iter().flat_map(|(from, to)| spared.before_move(from, to));
        rejection.environment.extend(keys.chain(staged_keys));
        // They have changed only after the release.
        rejection.dependents = std::mem::take(&mut self.missed);
        rejection.dependents.extend(moves.iter().map(|(_, to)| key_of_path(to)));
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
            // It would pass for a change that has been withdrawn.
            record.rejection.take_if(|rejection| rejection.files.is_empty());
        })
    }

    /// Adds the intents of this run to the rejection, so that the next run holds these changes.
    pub fn note_intents(&mut self, watches: &Watches, is_triggered: &dyn Fn(PromiseId) -> bool) -> io::Result<()> {
        self.update(|record| {
            if let Some(rejection) = &mut record.rejection {
                rejection.learn(&watches.stated, is_triggered);
            }
        })
    }

    /// Lets the next run try the rejected changes again.
    pub fn dismiss(&mut self) -> io::Result<()> {
        self.update(|record| {
            if let Some(rejection) = &mut record.rejection {
                rejection.baseline.clear();
            }
        })
    }

    /// As [`Watch::dismiss`], but only once for the same changes: each attempt interrupts the service.
    pub fn retry_once(&mut self) -> io::Result<()> {
        self.update(|record| {
            if let Some(rejection) = record.rejection.as_mut().filter(|rejection| !rejection.is_retried) {
                (rejection.baseline, rejection.is_retried) = (String::new(), true);
            }
        })
    }

    pub fn note_baseline(&mut self, spec: &Spec, rules: &str) -> io::Result<()> {
        self.update(|record| {
            if let Some(rejection) = &mut record.rejection {
                rejection.baseline = baseline(spec, &rejection.environment, rules);
            }
        })
    }
}

impl Watches {
    fn rejected(&self) -> impl Iterator<Item = &String> {
        let rejections = self.by_key.values().filter_map(|watch| watch.record.rejection.as_ref());
        rejections.flat_map(|rejection| rejection.files.keys())
    }

    pub fn has_rejections(&self) -> bool {
        self.rejected().next().is_some()
    }

    /// Whether a reverted file is at or below a path. Its times say nothing about its content.
    pub fn has_reverted_below(&self, top: &Path) -> bool {
        let top = key_of_path(top);
        self.rejected().any(|path| Path::new(path).starts_with(&top))
    }

    /// Whether promises must leave a path alone, because a service has rejected this change or one that it depends on. Without
    /// an intent only the latter counts.
    pub fn hold(&mut self, path: &Path, intent: Option<Intent<'_>>, promises: &[PromiseId]) -> bool {
        let path = key_of_path(path);
        let mut is_held = false;
        for watch in self.by_key.values_mut() {
            is_held |= watch.hold(&path, intent, promises);
        }
        if let Some(intent) = intent.filter(|_| !is_held) {
            let stated = self.stated.entry(path).or_default();
            stated.intents.insert(intent.text());
            stated.promises.extend(promises);
        }
        is_held
    }

    /// Announces a change below a new directory. If it is not among the rejected ones, the directory is not held, so that the
    /// change is made at its place in the action sequence.
    pub fn announce_below(&mut self, dir: &Path, path: &Path, intent: Intent<'_>) {
        let (dir, path, intent) = (key_of_path(dir), key_of_path(path), intent.text());
        for watch in self.by_key.values_mut().filter(|watch| watch.is_holding) {
            let is_new = |old: &Rejection| old.files.contains_key(&dir) && !old.has_intent(&path, &intent);
            watch.held.has_new_change |= watch.record.rejection.as_ref().is_some_and(is_new);
        }
    }

    /// Whether a change below a directory is held.
    pub fn has_held_below(&self, dir: &Path) -> bool {
        let dir = key_of_path(dir);
        self.by_key.values().any(|watch| watch.held.has_below(&dir))
    }

    /// Whether a change of the promise is held.
    pub fn is_held(&self, promise: PromiseId) -> bool {
        self.by_key.values().any(|watch| watch.held.promises.contains(&promise))
    }

    /// The promises that were held although the changes for their service differ from the rejected ones. They must run again,
    /// so that the service is tried with all its new files.
    pub fn release(&mut self) -> Vec<PromiseId> {
        let mut promises = Vec::new();
        for watch in self.by_key.values_mut().filter(|watch| watch.has_held()) {
            let changed = watch.journal.changed().unwrap_or_default();
            if watch.attempt(&changed, &self.unchecked) == Attempt::Different {
                watch.is_holding = false;
                let held = std::mem::take(&mut watch.held);
                if let Some(rejection) = &watch.record.rejection {
                    watch.missed = rejection.missed(&changed, &held);
                }
                promises.extend(held.promises);
            }
        }
        promises
    }

    pub fn note_action(&mut self) {
        self.last_action = monotonic_now();
    }

    /// Ends the watching, and releases the locks.
    pub fn close(&mut self, undo: &Undo) {
        for watch in std::mem::take(self).by_key.into_values() {
            undo.detach(&watch.journal);
        }
    }
}

//! What a host remembers of a service, in `services/NAME` of the state directory: the journal of its watched files, which
//! stays until the service has loaded them, and a record of the owed reload and of rejected content.

use std::collections::{BTreeMap, BTreeSet, HashSet};
use std::io;
use std::os::unix::ffi::OsStrExt;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

use serde::{Deserialize, Serialize};

use super::activate::{Change, Failure};
use super::spec::Spec;
use crate::undo::{Journal, Perms, Scope, Undo};
use dsau_transfer::fsx::{self, Dir};
use dsau_transfer::state::{Store, key_of};

const DIR: &str = "services";
const RECORD: &str = "record";
/// Objects below the watched paths that count for [`Rejection::baseline`].
const MAX_BASELINE: usize = 100_000;

#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct Record {
    /// The service may have loaded files that were reverted since.
    pub owed: Option<Change>,
    pub rejection: Option<Rejection>,
}

/// Changes that were reverted.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Rejection {
    pub failure: Failure,
    /// Each path, and what it had become.
    pub files: BTreeMap<String, String>,
    /// The lock keys of the promises that made them.
    pub causes: BTreeSet<String>,
    /// A digest of the rule and of the watched files after the revert. Once it differs, the changes get another try.
    pub baseline: String,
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
    /// The promises of the service, once they have been carried out.
    pub promises: Vec<(usize, usize)>,
    /// Whether the rejection keeps its changes from being tried in this run.
    is_holding: bool,
    /// The paths that were not copied because of it, and their promises.
    held: BTreeMap<String, (usize, usize)>,
}

/// The services that a phase watches, by their keys.
#[derive(Debug, Default)]
pub struct Watches {
    pub by_key: BTreeMap<String, Watch>,
    /// The lock keys of promises that were skipped or failed: this run cannot tell what they would change.
    pub unchecked: HashSet<String>,
}

fn key_of_path(path: &Path) -> String {
    key_of(path.as_os_str().as_bytes())
}

fn file_state(perms: Perms, digest: &[u8; 32]) -> String {
    let digest = blake3::Hash::from_bytes(*digest);
    format!("{:o} {}:{} {digest}", perms.mode, perms.uid, perms.gid)
}

/// Type, permissions and content of what has a path now.
fn state_of(path: &Path) -> String {
    let Ok(meta) = path.symlink_metadata() else {
        return "none".into();
    };
    let (mode, uid, gid) = (meta.mode() & 0o7777, meta.uid(), meta.gid());
    let digest = if meta.is_file() {
        dsau_base::sys::at::open_plain(path).and_then(fsx::digest_of).ok()
    } else {
        let target = path.read_link().unwrap_or_default();
        Some(*blake3::hash(format!("{:o} {target:?}", meta.mode()).as_bytes()).as_bytes())
    };
    file_state(Perms { mode, uid, gid }, &digest.unwrap_or_default())
}

/// See [`Rejection::baseline`].
fn baseline(spec: &Spec) -> String {
    let mut hasher = blake3::Hasher::new();
    hasher.update(&serde_json::to_vec(spec).unwrap_or_default());
    let mut queue: BTreeSet<PathBuf> = spec
        .watch
        .iter()
        .map(|path| path.canonicalize().unwrap_or_else(|_| path.clone()))
        .collect();
    for _ in 0..MAX_BASELINE {
        let Some(path) = queue.pop_first() else { break };
        let Ok(meta) = path.symlink_metadata() else { continue };
        if meta.is_dir() {
            queue.extend(
                path.read_dir()
                    .into_iter()
                    .flatten()
                    .flatten()
                    .map(|entry| entry.path()),
            );
        } else {
            // A restored link has a new time.
            let time = meta.is_file().then(|| (meta.mtime(), meta.mtime_nsec()));
            hasher.update(format!("{:?}", (&path, meta.mode(), meta.uid(), meta.size(), time)).as_bytes());
        }
    }
    hasher.finalize().to_hex().to_string()
}

impl Watch {
    /// A damaged record counts as an owed reload.
    pub fn open(state: &Path, key: &str, scope: Scope) -> Watch {
        let mut watch = Watch {
            journal: Journal::new(state.join(DIR).join(key), scope),
            record: Record::default(),
            promises: Vec::new(),
            is_holding: false,
            held: BTreeMap::new(),
        };
        watch.read();
        watch
    }

    fn read(&mut self) {
        self.record = match Store::peek(&self.journal.dir().join(RECORD)) {
            Ok(record) => record.unwrap_or_default(),
            Err(_) => Record {
                owed: Some(Change::Files),
                rejection: None,
            },
        };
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
        if self.record == before {
            return Ok(());
        }
        let store = Store::open(self.journal.dir())?;
        store
            .update(RECORD, |record: &mut Record| record.clone_from(&self.record))
            .map(drop)
    }

    /// Lets the rejection take effect in this run, unless the rule or the watched files have changed since.
    pub fn hold_rejected(&mut self, spec: &Spec) {
        let rejection = self.record.rejection.as_ref();
        self.is_holding = rejection.is_some_and(|rejection| rejection.baseline == baseline(spec));
    }

    /// Compares the changes of this run, made or held, with the rejected ones.
    pub fn attempt(&self, changed: &BTreeSet<PathBuf>, unchecked: &HashSet<String>) -> Attempt {
        let Some(rejection) = &self.record.rejection else {
            return Attempt::Different;
        };
        let is_incomplete = rejection.causes.iter().any(|cause| unchecked.contains(cause));
        let is_rejected = |path: &PathBuf| rejection.files.get(&key_of_path(path)) == Some(&state_of(path));
        let is_same = if self.is_holding {
            let attempted: BTreeSet<String> = changed
                .iter()
                .map(|path| key_of_path(path))
                .chain(self.held.keys().cloned())
                .collect();
            changed.iter().all(is_rejected) && (is_incomplete || attempted.len() == rejection.files.len())
        } else {
            changed.is_empty() && is_incomplete
        };
        if is_same { Attempt::Same } else { Attempt::Different }
    }

    /// Whether the service has changed files, an owed reload or a rejection.
    pub fn is_pending(&self) -> bool {
        self.journal.is_touched() || !self.journal.is_empty() || self.record != Record::default()
    }

    pub fn has_held(&self) -> bool {
        !self.held.is_empty()
    }

    /// The rejection of the changes as they are now. [`Watch::note_baseline`] completes it after the revert.
    pub fn rejection(&self, failure: Failure, changed: &BTreeSet<PathBuf>) -> Rejection {
        Rejection {
            failure,
            files: changed.iter().map(|path| (key_of_path(path), state_of(path))).collect(),
            causes: self.journal.causes(),
            baseline: String::new(),
        }
    }

    pub fn note_baseline(&mut self, spec: &Spec) -> io::Result<()> {
        self.update(|record| {
            if let Some(rejection) = &mut record.rejection {
                rejection.baseline = baseline(spec);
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

    /// Whether a promise must leave a path alone, because a service has rejected this file there.
    pub fn hold(&mut self, promise: (usize, usize), path: &Path, perms: Perms, digest: &[u8; 32]) -> bool {
        let mut watches = self.by_key.values_mut().filter(|watch| watch.is_holding);
        let is_rejected =
            |rejection: &Rejection| rejection.files.get(&key_of_path(path)) == Some(&file_state(perms, digest));
        let watch = watches.find(|watch| watch.record.rejection.as_ref().is_some_and(is_rejected));
        watch
            .map(|watch| watch.held.insert(key_of_path(path), promise))
            .is_some()
    }

    /// The promises that were held although the changes for their service differ from the rejected ones. They must run again,
    /// so that the service is tried with all its new files.
    pub fn release(&mut self) -> Vec<(usize, usize)> {
        let mut promises = Vec::new();
        for watch in self.by_key.values_mut().filter(|watch| watch.has_held()) {
            let changed = watch.journal.changed().unwrap_or_default();
            if watch.attempt(&changed, &self.unchecked) == Attempt::Different {
                watch.is_holding = false;
                promises.extend(std::mem::take(&mut watch.held).into_values());
            }
        }
        promises
    }

    /// The promises of services whose files have changed again since they were carried out.
    pub fn unsettled(&self) -> Vec<(usize, usize)> {
        let touched = self.by_key.values().filter(|watch| watch.journal.is_touched());
        touched.flat_map(|watch| watch.promises.iter().copied()).collect()
    }

    /// Ends the watching, and releases the locks.
    pub fn close(&mut self, undo: &Undo) {
        for watch in std::mem::take(self).by_key.into_values() {
            undo.detach(&watch.journal);
        }
    }

    /// Removes the state of the services that `is_known` denies.
    pub fn forget_others(state: &Path, is_known: impl Fn(&str) -> bool) -> io::Result<()> {
        for key in keys(state)?.into_iter().filter(|key| !is_known(key)) {
            fsx::remove_tree(&Dir::open(&state.join(DIR))?, key.as_str().into(), &mut |_, _, _| ())?;
        }
        Ok(())
    }
}

fn keys(state: &Path) -> io::Result<Vec<String>> {
    match Dir::open(&state.join(DIR)) {
        Ok(dir) => Ok(dir.names()?.iter().map(ToString::to_string).collect()),
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(Vec::new()),
        Err(error) => Err(error),
    }
}

/// Lets the next run try rejected changes again. Returns the services that had any.
pub fn dismiss_rejections(state: &Path) -> io::Result<Vec<String>> {
    let mut dismissed = Vec::new();
    for key in keys(state)? {
        let mut watch = Watch::open(state, &key, Scope::Below(Vec::new()));
        watch.lock()?;
        watch.update(|record| {
            if let Some(rejection) = &mut record.rejection {
                rejection.baseline.clear();
                dismissed.push(key);
            }
        })?;
    }
    Ok(dismissed)
}

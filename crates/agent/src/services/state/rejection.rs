//! Changes that a service has rejected, and how a later run recognizes them before it makes them again.
//!
//! Every action states its [`Intent`] before it changes a path. A rejection stores the intents of the reverted changes. In a
//! later run a change with the same intent is *held*: it is not made. If the run then turns out to want other changes than the
//! rejected ones, the held promises are released and run again.

use std::collections::{BTreeMap, BTreeSet};
use std::os::unix::ffi::OsStrExt;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

use bstr::BStr;
use serde::{Deserialize, Serialize};

use crate::changes::undo::{Perms, expand};
use crate::services::decisions::failure::Failure;
use crate::services::decisions::round::PromiseId;
use crate::services::decisions::spec::Spec;
use crate::services::links;
use dsau_transfer::fsx;
use dsau_transfer::state::key_of;

/// The most objects below the watched paths that count for [`Rejection::baseline`].
const MAX_BASELINE: usize = 100_000;
/// Directories whose files change by themselves. Any change of the baseline gives rejected files another try, which interrupts the
/// service. So a file in these directories does not count for the baseline if only a link leads to it.
const VOLATILE: &[&str] = &[
    "/proc",
    "/run",
    "/sys",
    "/var/cache",
    "/var/lib",
    "/var/log",
    "/var/spool",
];
/// The state of a path without an object.
const MISSING: &str = "none";

/// What a promise is about to do to a path.
#[derive(Clone, Copy, Debug)]
pub enum Intent<'a> {
    /// Install a file of a copy, whose listing may lack the digest.
    Copy(Perms, Option<[u8; 32]>),
    /// Write content with this digest.
    Edit([u8; 32]),
    /// Create a directory, an empty file or a special file with this mode, including its type.
    Create(u32),
    /// Link to this target.
    Link(&'a BStr),
    Perms(Perms),
    Remove,
}

impl Intent<'_> {
    /// The stored form. That of a copy or a removal equals the resulting [`state_of`].
    pub(super) fn text(&self) -> String {
        match self {
            Intent::Copy(perms, Some(digest)) => file_state(*perms, digest),
            Intent::Copy(_, None) => "copy".into(),
            Intent::Edit(digest) => format!("edit {}", blake3::Hash::from_bytes(*digest)),
            Intent::Create(mode) => format!("create {mode:o}"),
            Intent::Link(target) => format!("link {}", key_of(target)),
            Intent::Perms(perms) => format!("perms {:o} {}:{}", perms.mode, perms.uid, perms.gid),
            Intent::Remove => MISSING.into(),
        }
    }
}

/// The intents of this run for one path, and the promises that stated them.
#[derive(Debug, Default)]
pub struct Stated {
    pub intents: BTreeSet<String>,
    pub promises: BTreeSet<PromiseId>,
    /// It changes only because another path has.
    pub is_consequence: bool,
}

/// Changes that were reverted.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Rejection {
    pub failure: Failure,
    /// Each path, and what it had become.
    pub files: BTreeMap<String, String>,
    /// The lock keys of the promises that made them.
    pub causes: BTreeSet<String>,
    /// A digest of the rules and of the watched files after the revert. Once it differs, the changes get another try.
    pub baseline: String,
    /// What the promises intended for each path, in the form of [`Intent::text`].
    #[serde(default)]
    pub intents: BTreeMap<String, BTreeSet<String>>,
    /// Paths that change only in consequence of other changes. No promise asks for them while those are held.
    #[serde(default)]
    pub dependents: BTreeSet<String>,
    /// Further paths whose change gives the rejected files another try, because the fault may be corrected there: the environment files
    /// of the rejected units, and what lies behind rejected links and renames. After the revert, the service may no longer watch these.
    #[serde(default)]
    pub environment: Vec<PathBuf>,
    /// The service has failed with its old files too, so the cause may lie elsewhere.
    #[serde(default)]
    pub is_doubtful: bool,
    /// The rejection was doubtful once, and the changes have had their one further try.
    #[serde(default)]
    pub is_retried: bool,
}

impl Rejection {
    /// The rejection of the changes as they are now, without its baseline.
    pub(super) fn of(failure: Failure, changed: &BTreeSet<PathBuf>, causes: BTreeSet<String>) -> Rejection {
        Rejection {
            failure,
            files: changed.iter().map(|path| (key_of_path(path), state_of(path))).collect(),
            causes,
            baseline: String::new(),
            intents: BTreeMap::new(),
            dependents: BTreeSet::new(),
            environment: Vec::new(),
            is_doubtful: false,
            is_retried: false,
        }
    }

    /// Adds what the promises of this run have stated for the rejected paths, and finds the [`Rejection::dependents`] among these.
    /// `is_triggered` says whether a promise runs only after another change.
    pub(super) fn learn(&mut self, stated: &BTreeMap<String, Stated>, is_triggered: &dyn Fn(PromiseId) -> bool) {
        for path in self.files.keys() {
            let is_dependent = match stated.get(path) {
                Some(statement) => {
                    let intents = self.intents.entry(path.clone()).or_default();
                    intents.extend(statement.intents.iter().cloned());
                    statement.is_consequence || statement.promises.iter().all(|promise| is_triggered(*promise))
                }
                // No promise has named the path. It is a dependent if it is the new parent of a named path, or was inside a removed
                // directory.
                None => {
                    let is_removed = |above: &str| {
                        stated
                            .get(above)
                            .is_some_and(|statement| statement.intents.contains(MISSING))
                    };
                    has_below(stated, path) || ancestors(path).any(is_removed)
                }
            };
            if is_dependent {
                self.dependents.insert(path.clone());
            }
        }
    }

    pub(super) fn has_intent(&self, path: &str, intent: &str) -> bool {
        self.files.get(path).is_some_and(|state| state == intent)
            || self.intents.get(path).is_some_and(|known| known.contains(intent))
    }

    pub fn has_path(&self, path: &Path) -> bool {
        self.files.contains_key(&key_of_path(path))
    }

    /// Whether a path is again what it was when it was rejected.
    pub(super) fn has_state(&self, path: &Path) -> bool {
        self.files.get(&key_of_path(path)) == Some(&state_of(path))
    }

    /// The rejected paths that this run has neither changed nor held, although it would have if it wanted the same changes.
    pub(super) fn missed(&self, changed: &BTreeSet<PathBuf>, held: &Held) -> BTreeSet<String> {
        let changed: BTreeSet<String> = changed.iter().map(|path| key_of_path(path)).collect();
        let is_covered = |path: &String, state: &String| {
            changed.contains(path)
                || held.paths.contains_key(path)
                || self.dependents.contains(path)
                // A rejected removal of a directory is covered if a change inside it is held, because a directory is removed only once it
                // is empty.
                || (state == MISSING && held.has_below(path))
        };
        self.files
            .iter()
            .filter(|(path, state)| !is_covered(path, state))
            .map(|(path, _)| path.clone())
            .collect()
    }
}

/// The changes that a rejection has kept from being made in this run.
#[derive(Debug, Default)]
pub(super) struct Held {
    /// The paths of the held changes. The value is true if more than mode and owner was held, so that later promises do not find the
    /// object that they expect.
    pub paths: BTreeMap<String, bool>,
    pub promises: BTreeSet<PromiseId>,
    /// The promises that have run, but have read a path whose change is held.
    pub readers: BTreeSet<PromiseId>,
    /// The run wants a change that is not among the rejected ones. From then on only what depends on a held change is held.
    pub has_new_change: bool,
}

impl Held {
    /// Whether the object at a path, or a directory above it, is not what earlier promises would have made it.
    pub fn blocks(&self, path: &str) -> bool {
        ancestors(path).any(|above| self.paths.get(above).is_some_and(|blocks| *blocks))
    }

    pub fn has_below(&self, path: &str) -> bool {
        has_below(&self.paths, path)
    }
}

/// The path itself comes first.
fn ancestors(path: &str) -> impl Iterator<Item = &str> {
    Path::new(path).ancestors().filter_map(Path::to_str)
}

pub(super) fn has_below<T>(by_path: &BTreeMap<String, T>, dir: &str) -> bool {
    let prefix = format!("{dir}/");
    by_path
        .range(prefix.clone()..)
        .next()
        .is_some_and(|(path, _)| path.starts_with(&prefix))
}

pub fn key_of_path(path: &Path) -> String {
    key_of(path.components().collect::<PathBuf>().as_os_str().as_bytes())
}

fn file_state(perms: Perms, digest: &[u8; 32]) -> String {
    let digest = blake3::Hash::from_bytes(*digest);
    format!("{:o} {}:{} {digest}", perms.mode, perms.uid, perms.gid)
}

/// Type, permissions and content of what has a path now.
pub fn state_of(path: &Path) -> String {
    let Ok(meta) = path.symlink_metadata() else {
        return MISSING.into();
    };
    let mode = meta.mode() & 0o7777;
    let uid = meta.uid();
    let gid = meta.gid();
    let digest = if meta.is_file() {
        dsau_base::sys::at::open_plain(path).and_then(fsx::digest_of).ok()
    } else {
        let target = path.read_link().unwrap_or_default();
        Some(*blake3::hash(format!("{:o} {target:?}", meta.mode()).as_bytes()).as_bytes())
    };
    file_state(Perms { mode, uid, gid }, &digest.unwrap_or_default())
}

#[allow(clippy::ptr_arg, reason = "for Iterator::filter")]
pub(super) fn is_stable(path: &PathBuf) -> bool {
    !VOLATILE.iter().any(|top| path.starts_with(top))
}

/// See [`Rejection::baseline`]. `rules` is a digest of the rules that change the watched files.
pub(super) fn baseline(spec: &Spec, environment: &[PathBuf], rules: &str) -> String {
    let mut hasher = blake3::Hasher::new();
    hasher.update(&serde_json::to_vec(spec).unwrap_or_default());
    hasher.update(rules.as_bytes());
    // The files: what the watched patterns match, the watched paths themselves, what links in them lead to, and the further files of the
    // rejection.
    let mut queue: BTreeSet<PathBuf> = spec
        .watch
        .iter()
        .flat_map(|pattern| expand(pattern))
        .filter(|path| !path.is_symlink())
        .chain(spec.watch.iter().cloned())
        .chain(links::linked_files(&spec.watch).into_iter().filter(is_stable))
        .chain(environment.iter().flat_map(|pattern| expand(pattern)))
        .map(|path| path.canonicalize().unwrap_or(path))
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
            // Only the time of a regular file counts, because a link gets a new time whenever it is restored.
            let time = meta.is_file().then(|| (meta.mtime(), meta.mtime_nsec()));
            hasher.update(format!("{:?}", (&path, meta.mode(), meta.uid(), meta.size(), time)).as_bytes());
        }
    }
    hasher.finalize().to_hex().to_string()
}

/// The effect of one service's rejection on this run.
#[derive(Debug, Default)]
pub(super) struct Hold {
    /// Whether the rejection keeps its changes from being tried.
    pub is_active: bool,
    pub held: Held,
    /// A digest of the rules of methods, as last seen.
    pub methods: Option<String>,
    /// The rejected paths that no promise asked for before the held ones were released.
    pub missed: BTreeSet<String>,
}

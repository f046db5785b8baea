//! Copied files that a command or a service of the policy changes afterwards, as `npm install` does with its lock file. To repair such a
//! file would start its writer again, in every run. So the host remembers which content was made from which copy, and copies
//! leave that content alone. This file has the record; `run/rewrites` fills it during a run.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::io;
use std::os::unix::ffi::OsStrExt;
use std::path::{Path, PathBuf};

use bstr::ByteVec;
use serde::{Deserialize, Serialize};

use crate::records::leftovers::Leftover;
use crate::records::short_digest;
use dsau_transfer::fsx::{Digests, Place};
use dsau_transfer::state::files::REWRITES;
use dsau_transfer::state::{Store, key_of};

const MAX_FILES: usize = 20_000;
/// Versions that are kept of one file, because a revert may bring an earlier one back.
const MAX_VERSIONS: usize = 12;
/// How many of its files the line about a writer names.
const NAMED_FILES: usize = 3;
/// Stands for the digest of a file that its writer has removed.
pub const REMOVED: &str = "removed";

/// The command or service that has rewritten a file.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Writer {
    Command {
        program: String,
        /// The escaped command line, as its rule has it.
        written: String,
    },
    /// A service, by its key.
    Service(String),
}

/// The content of a file before and after it was rewritten. Both fields are digests in the form of [`short_digest`].
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Version {
    /// What the copy has provided.
    pub delivered: String,
    /// What the writer has made of that.
    pub rewritten: String,
}

/// What is known about one rewritten file.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Rewrite {
    pub writer: Writer,
    /// The escaped classes that trigger the command.
    pub triggers: BTreeSet<String>,
    /// The newest first.
    versions: Vec<Version>,
    /// A repair would only be rewritten again, so copies leave these versions alone.
    pub is_expected: bool,
    /// After `cfagent --dismiss`, the file is no longer listed.
    is_dismissed: bool,
}

/// The rewritten files of this host, by their escaped paths.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct Rewrites(BTreeMap<String, Rewrite>);

/// The rewritten files as they are before a command or a service runs, by their paths.
#[derive(Debug, Default)]
pub struct Origins(BTreeMap<PathBuf, Version>);

impl fmt::Display for Writer {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Writer::Command { program, .. } => write!(f, "the command {program}"),
            Writer::Service(key) => write!(f, "service {key}"),
        }
    }
}

fn key(path: &Path) -> String {
    key_of(path.as_os_str().as_bytes())
}

fn path_of(key: &str) -> PathBuf {
    Vec::unescape_bytes(key).into_path_buf_lossy()
}

/// The digest of the file at a path, or [`REMOVED`] if nothing is there. `None` if the object is no regular file, or cannot be read.
pub fn digest_now(path: &Path, digests: &Digests) -> Option<String> {
    let is_missing = |error: io::Error| error.kind() == io::ErrorKind::NotFound;
    if path.symlink_metadata().is_err_and(is_missing) {
        return Some(REMOVED.into());
    }

    let place = Place::of(path).ok()?;
    let meta = place.look().ok()?.filter(|meta| meta.is_file())?;
    let digested = digests.of(&place.dir, place.name(), &meta, &mut || Ok(())).ok()?;
    Some(short_digest(&digested.digest))
}

impl Rewrite {
    pub fn new(writer: Writer, triggers: BTreeSet<String>, is_expected: bool) -> Rewrite {
        Rewrite {
            writer,
            triggers,
            versions: Vec::new(),
            is_expected,
            is_dismissed: false,
        }
    }

    pub fn has(&self, version: &Version) -> bool {
        self.versions.contains(version)
    }

    fn add(&mut self, version: Version) {
        self.versions.retain(|known| *known != version);
        self.versions.insert(0, version);
        self.versions.truncate(MAX_VERSIONS);
    }

    /// The known version that the file has now.
    fn version_at(&self, path: &Path, digests: &Digests) -> Option<&Version> {
        let found = digest_now(path, digests)?;
        self.versions.iter().find(|version| version.rewritten == found)
    }
}

impl Origins {
    pub fn has(&self, path: &Path) -> bool {
        self.0.contains_key(path)
    }
}

impl Rewrites {
    pub fn read(state: &Path) -> Rewrites {
        Store::load(&state.join(REWRITES))
    }

    pub fn save(&self, state: &Path) -> io::Result<()> {
        Store::open(state)?.put(REWRITES, self)
    }

    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    pub fn get(&self, path: &Path) -> Option<&Rewrite> {
        self.0.get(&key(path))
    }

    /// Records that a copied file was rewritten. If the file has been rewritten before, by any writer, the rewrite becomes expected (see
    /// [`Rewrite::is_expected`]).
    pub fn note(&mut self, path: &Path, mut rewrite: Rewrite, version: Version) {
        if let Some(earlier) = self.0.remove(&key(path)) {
            rewrite.is_expected = true;
            rewrite.is_dismissed = earlier.is_dismissed;
            rewrite.versions = earlier.versions;
        } else if self.0.len() >= MAX_FILES {
            return;
        }
        rewrite.add(version);
        self.0.insert(key(path), rewrite);
    }

    /// The current versions of the files that pass `is_wanted`. To be called before something runs that may rewrite them again.
    pub fn origins(&self, digests: &Digests, is_wanted: impl Fn(&Path) -> bool) -> Origins {
        let mut origins = Origins::default();
        for (key, rewrite) in &self.0 {
            let path = path_of(key);
            if is_wanted(&path)
                && let Some(version) = rewrite.version_at(&path, digests)
            {
                origins.0.insert(path, version.clone());
            }
        }
        origins
    }

    /// Records what has become of the files since [`Rewrites::origins`]. Returns whether one of them has a new version.
    pub fn follow(&mut self, origins: &Origins, digests: &Digests) -> bool {
        let mut has_changed = false;
        for (path, before) in &origins.0 {
            if let Some(rewritten) = digest_now(path, digests)
                && rewritten != before.rewritten
                && let Some(rewrite) = self.0.get_mut(&key(path))
            {
                let delivered = before.delivered.clone();
                rewrite.add(Version { delivered, rewritten });
                has_changed = true;
            }
        }
        has_changed
    }

    /// Forgets a file if its content is none of its rewritten versions, or if its writer has removed it and no rule copies it any more.
    /// Returns whether any file was forgotten.
    pub fn prune(&mut self, digests: &Digests, is_copied: impl Fn(&Path) -> bool) -> bool {
        let count = self.0.len();
        self.0.retain(|key, rewrite| {
            let path = path_of(key);
            let version = rewrite.version_at(&path, digests);
            version.is_some_and(|version| version.rewritten != REMOVED || is_copied(&path))
        });
        self.0.len() < count
    }

    /// One line for each writer, for `cfagent --leftovers` and the report. A line is new if one of its files is in `new`; these files
    /// are named first.
    pub fn leftovers(&self, new: &BTreeSet<PathBuf>) -> Vec<Leftover> {
        let mut by_writer = BTreeMap::<&Writer, Vec<&str>>::new();
        for (key, rewrite) in self.0.iter().filter(|(_, rewrite)| !rewrite.is_dismissed) {
            by_writer.entry(&rewrite.writer).or_default().push(key);
        }

        let line = |(writer, mut files): (&Writer, Vec<&str>)| {
            let is_old = |key: &&str| !new.contains(&path_of(key));
            let is_new = !files.iter().all(is_old);
            // `false` sorts first, so the new files are named first.
            files.sort_by_key(is_old);

            let named = files[..files.len().min(NAMED_FILES)].join(", ");
            let text = match files.len().saturating_sub(NAMED_FILES) {
                0 => format!("rewritten by {writer}: {named}"),
                more => format!("rewritten by {writer}: {named} and {more} more"),
            };
            Leftover::other(text, is_new)
        };
        by_writer.into_iter().map(line).collect()
    }
}

/// Runs commands or services outside of a phase, and records what they make of the files that they are known to rewrite.
pub fn following<T>(state: &Path, work: impl FnOnce() -> T) -> T {
    let mut rewrites = Rewrites::read(state);
    let digests = Digests::default();
    let origins = rewrites.origins(&digests, |_| true);

    let result = work();
    if rewrites.follow(&origins, &digests) {
        // Without the record, the next run repairs the files once.
        let _ = rewrites.save(state);
    }
    result
}

/// Stops listing the rewritten files. Copies still leave them alone.
pub fn dismiss(state: &Path) -> io::Result<()> {
    let mut rewrites = Rewrites::read(state);
    if rewrites.is_empty() {
        return Ok(());
    }
    for rewrite in rewrites.0.values_mut() {
        rewrite.is_dismissed = true;
    }
    rewrites.save(state)
}

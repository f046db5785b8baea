//! Records which watched files are as the policy provides them for this host. Only a node of a cluster does that. When the nodes compare
//! their files, the record distinguishes a template that rightly differs between them from a file that is out of date or was edited.

use std::collections::{BTreeMap, BTreeSet};
use std::fs::Metadata;
use std::io;
use std::os::unix::ffi::OsStrExt;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::time::{Duration, SystemTime};

use serde::{Deserialize, Serialize};

use super::rejection::{is_stable, key_of_path, state_of};
use crate::changes::undo::{Pattern, Scope, expand, resolve_parent};
use crate::services::decisions::spec::Spec;
use dsau_base::sys::Paths;
use dsau_transfer::fsx;
use dsau_transfer::state::Store;
use dsau_transfer::state::files::PROVISIONS;

/// The most files that are listed for one service.
pub const MAX_FILES: usize = 10_000;
/// In bytes. A larger file is not recorded.
const MAX_SIZE: u64 = 4 << 20;
/// The most versions that are recorded for one file. A revert brings an earlier version back.
const MAX_VERSIONS: usize = 4;
const MAX_REVISIONS: usize = 8;
/// The times of files lag behind the clock by less than this.
const CLOCK_TICK: Duration = Duration::from_millis(20);
/// Backups, and what a running service leaves among its files.
const IGNORED: &[&str] = &[
    "*.cfsaved",
    "*.cfnew",
    "*.cfedited",
    "*.cfdisabled",
    "*.dpkg-*",
    "*.ucf-*",
    "*.rpmnew",
    "*.rpmsave",
    "*.bak",
    "*.orig",
    "*.log",
    "*.pid",
    "*.lock",
    "__pycache__",
];

/// Links to these are not followed: they hold the files of software packages, or those of a running system.
const NOT_FOLLOWED: [&str; 7] = ["/lib", "/usr/lib", "/usr/share", "/proc", "/run", "/sys", "/var/log"];

/// The class directory that a file comes from.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Origin {
    All,
    Group,
    Host,
    /// No class directory, or an unknown one.
    Other,
}

/// The runs that have left one version of a file in place.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Provision {
    pub origin: Origin,
    /// With staging: the IDs of their latest revisions.
    pub revisions: Vec<String>,
    /// Without staging: from the beginning of the first run to the end of the last, in seconds since the epoch.
    pub period: Option<(u64, u64)>,
}

impl Provision {
    /// Whether one policy has asked for both versions of a file, so that they rightly differ between two nodes.
    pub fn matches(&self, other: &Provision) -> bool {
        // If one node has the version for all hosts and the other that for a group, the first node is probably missing from the group.
        // That difference is a mistake, even under one policy.
        let origins = [self.origin, other.origin];
        if origins.contains(&Origin::All) && origins.contains(&Origin::Group) {
            return false;
        }

        let shares_revision = self.revisions.iter().any(|id| other.revisions.contains(id));
        let overlaps_in_time = match (self.period, other.period) {
            (Some((began, ended)), Some((other_began, other_ended))) => began <= other_ended && other_began <= ended,
            _ => false,
        };
        shares_revision || overlaps_in_time
    }

    /// Adds the earlier runs that have provided the same version.
    fn after(mut self, earlier: Provision) -> Provision {
        let older: Vec<_> = earlier
            .revisions
            .into_iter()
            .filter(|id| !self.revisions.contains(id))
            .collect();
        self.revisions.extend(older);
        self.revisions.truncate(MAX_REVISIONS);
        self.period = self
            .period
            .map(|(began, ended)| (earlier.period.map_or(began, |(first_began, _)| first_began), ended));
        self
    }
}

/// By path: the latest states of the file, newest first, each with the runs that have provided it so.
#[derive(Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct Provisions(BTreeMap<String, Vec<(String, Provision)>>);

impl Provisions {
    pub fn read(dir: &Path) -> Provisions {
        Store::load(&dir.join(PROVISIONS))
    }

    /// `None` if the file has changed since.
    pub fn get(&self, path: &Path) -> Option<Provision> {
        let versions = self.0.get(&key_of_path(path))?;
        let state = state_of(path);
        versions
            .iter()
            .find(|(known, _)| *known == state)
            .map(|(_, provision)| provision.clone())
    }

    /// Whether a run has provided any version of the file.
    pub fn knows(&self, path: &Path) -> bool {
        self.0.contains_key(&key_of_path(path))
    }

    /// Whether somebody has edited the file before the run that began at `begun`: a run has provided it once, it is older than this run,
    /// and it equals none of the recorded versions.
    pub fn is_edited(&self, path: &Path, begun: SystemTime) -> bool {
        let is_older = |meta: Metadata| {
            let changed = Duration::from_secs(meta.ctime().unsigned_abs())
                + Duration::from_nanos(meta.ctime_nsec().unsigned_abs());
            SystemTime::UNIX_EPOCH + changed + CLOCK_TICK < begun
        };
        self.knows(path) && path.symlink_metadata().is_ok_and(is_older) && self.get(path).is_none()
    }

    /// `provided` says whether this run has left a file as its rules want it.
    pub fn record(dir: &Path, files: &[PathBuf], provided: impl Fn(&Path) -> Option<Provision>) -> io::Result<()> {
        let old = Provisions::read(dir);
        let entry = |path: &PathBuf| {
            if path.symlink_metadata().ok()?.size() > MAX_SIZE {
                return None;
            }
            let mut versions = old.0.get(&key_of_path(path)).cloned().unwrap_or_default();
            if let Some(mut provision) = provided(path) {
                let state = state_of(path);
                // If the file is still the newest recorded version, this run is added to that entry.
                if versions.first().is_some_and(|(known, _)| *known == state) {
                    provision = provision.after(versions.remove(0).1);
                }
                versions.insert(0, (state, provision));
                versions.truncate(MAX_VERSIONS);
            }
            (!versions.is_empty()).then(|| (key_of_path(path), versions))
        };
        let new = Provisions(files.iter().filter_map(entry).collect());
        if new == old {
            Ok(())
        } else {
            Store::open(dir)?.put(PROVISIONS, &new)
        }
    }
}

/// The patterns of a scope that all nodes should have alike. The units of software packages and generated ones are left out.
pub fn common_trees(paths: &Paths, spec: &Spec, scope: &Scope) -> BTreeSet<PathBuf> {
    let Scope::Below(patterns) = scope else {
        return BTreeSet::new();
    };
    let vendor = ["/lib", "/usr/lib", "/usr/share"].map(|top| paths.at(top));
    patterns
        .iter()
        .filter_map(Pattern::tree)
        .map(PathBuf::from)
        .filter(|tree| is_stable(tree) && !vendor.iter().any(|top| tree.starts_with(top)))
        .chain(spec.watch.iter().cloned())
        .collect()
}

/// The files and links in these trees, and the files that the links lead to, outside of `excluded`. A link to a directory is followed
/// only at the top of a tree. A list with more than [`MAX_FILES`] is incomplete.
pub fn files_in(trees: &BTreeSet<PathBuf>, excluded: &BTreeSet<PathBuf>) -> Vec<PathBuf> {
    let is_ignored =
        |name: &[u8]| fsx::is_work_file(name) || IGNORED.iter().any(|pattern| fsx::matches(pattern.as_bytes(), name));
    let tops: BTreeSet<_> = trees.iter().flat_map(|tree| expand(tree)).collect();
    let mut queue = tops.clone();
    let mut files = BTreeSet::new();
    while files.len() <= MAX_FILES
        && let Some(path) = queue.pop_first()
    {
        let resolved = resolve_parent(&path).unwrap_or_default();
        let has_ignored_name = is_ignored(path.file_name().unwrap_or_default().as_bytes()) && !trees.contains(&path);
        let is_excluded = resolved
            .ancestors()
            .chain(path.ancestors())
            .any(|dir| excluded.contains(dir));
        if has_ignored_name || is_excluded {
            continue;
        }

        match path.symlink_metadata() {
            Ok(meta) if meta.is_dir() => queue.extend(
                path.read_dir()
                    .into_iter()
                    .flatten()
                    .flatten()
                    .map(|entry| entry.path()),
            ),
            Ok(meta) if (meta.is_file() || meta.is_symlink()) && !files.contains(&path) => {
                // A link is followed to a file, or at the top of a tree also to a directory, but never into the directories of
                // `NOT_FOLLOWED`.
                let target = path.canonicalize().ok().filter(|target| {
                    meta.is_symlink()
                        && (target.is_file() || tops.contains(&path))
                        && !NOT_FOLLOWED.iter().any(|top| target.starts_with(top))
                });
                queue.extend(target);
                files.insert(path);
            }
            _ => {}
        }
    }
    Vec::from_iter(files)
}

/// The digest of the content of a file, or of the target of a link.
pub fn digest_of(path: &Path) -> io::Result<[u8; 32]> {
    let meta = path.symlink_metadata()?;
    if meta.is_symlink() {
        Ok(blake3::hash(path.read_link()?.as_os_str().as_bytes()).into())
    } else {
        dsau_base::sys::at::open_plain(path).and_then(fsx::digest_of)
    }
}

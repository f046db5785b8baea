//! What this host remembers of its built releases: which are complete, which a rollback can reach, and which migrations have run.

use std::collections::{BTreeMap, BTreeSet};
use std::ffi::OsString;
use std::io;
use std::os::unix::ffi::{OsStrExt, OsStringExt};
use std::path::{Path, PathBuf};

use bstr::ByteVec;
use serde::{Deserialize, Serialize};

use super::leftovers::Leftover;
use dsau_policy::release::{RELEASES_SUFFIX, with_suffix};
use dsau_transfer::state::files::RELEASES;
use dsau_transfer::state::{Store, key_of};

/// Undoes [`key_of`].
pub fn path_of(key: &str) -> PathBuf {
    OsString::from_vec(Vec::unescape_bytes(key)).into()
}

/// The directory that has the releases of the rule for `link`.
pub fn releases_dir(link: &Path) -> PathBuf {
    with_suffix(link, RELEASES_SUFFIX)
}

/// The ID of the release to which a link of the rule for `link` leads, if it has this target.
pub fn id_of_target(link: &Path, target: &Path) -> Option<String> {
    let name = target.strip_prefix(releases_dir(link)).ok()?.to_str()?;
    (!name.is_empty() && !name.contains('/')).then(|| name.into())
}

/// The ID of the release that a link leads to on the disk.
pub fn current_id(link: &Path) -> Option<String> {
    id_of_target(link, &link.read_link().ok()?)
}

/// A directory of a release. Paths are below it, and escaped by [`key_of`].
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct Release {
    /// False from before the directory is made until its build is complete and synced.
    pub is_built: bool,
    /// The generations in which it has been current, by their slots; see `revisions/trial`.
    pub generations: BTreeSet<u64>,
    /// The shared paths, for which it has got links.
    pub shared: BTreeSet<String>,
    /// The golden files that it has.
    pub golden: BTreeSet<String>,
    /// The members that the build or the migration has changed, each with its state afterwards.
    pub rewritten: BTreeMap<String, String>,
    /// The digest of the settings with which it was built; `None` from version 0.7.
    pub settings: Option<String>,
    /// The digest of the other settings that a run has last said it lacks.
    pub lacks_settings: Option<String>,
    /// The digest of those settings that `buildinput=` names; empty without that attribute.
    pub inputs: String,
    /// The `cfrun --rebuild` for which it was built, by its time.
    pub rebuild: i64,
    /// When it has last become current, in seconds since the epoch; 0 if it never has, or under version 0.7.
    pub switched: i64,
    /// From its first switch until the link has last left it, in milliseconds since the epoch. 0 stands for an unknown start, and for no
    /// end.
    pub served_from: i64,
    pub served_until: i64,
    /// The link has come here, and the services or the trial have not accepted that yet. If the link is elsewhere, they have rejected it.
    pub is_unproved: bool,
}

impl Release {
    /// Whether these settings are neither those of its build nor the last with which it has served, as far as that is known.
    pub fn has_never_had(&self, settings: &str) -> bool {
        self.settings.as_deref().is_some_and(|built| built != settings)
            && self.lacks_settings.as_deref() != Some(settings)
    }
}

/// A migration that the current release lacks.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Skipped {
    /// Without its database.
    pub key: String,
    /// Its line among the leftovers; `None` if a shared database excuses it.
    pub line: Option<String>,
}

/// A command that was started. If a run finds this, the agent that started it was killed.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Started {
    /// The value by which its processes are known.
    pub mark: String,
    pub is_migration: bool,
}

/// The releases of one rule.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct Application {
    /// By their IDs.
    pub releases: BTreeMap<String, Release>,
    /// All paths that have ever been shared.
    pub shared: BTreeSet<String>,
    /// The directories that were in use before a built release, by their absolute paths.
    pub originals: BTreeSet<String>,
    /// Of the newest release whose migration has begun: when it was pushed.
    pub newest: i64,
    /// The keys of the last migrations that have succeeded, the oldest first; each with `@` and its database, if that is declared.
    pub migrations: Vec<String>,
    pub skipped: Option<Skipped>,
    pub started: Option<Started>,
    /// The line that reports members which were changed after the build.
    pub drift: Option<String>,
}

#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct ReleaseRecords {
    /// By the escaped paths of their rules.
    pub applications: BTreeMap<String, Application>,
    /// What is listed among the leftovers.
    pub lines: BTreeSet<String>,
    /// The lines that `cfagent --dismiss` has accepted.
    pub dismissed: BTreeSet<String>,
}

impl ReleaseRecords {
    /// Fails if the records are damaged. Without them, a migration could run again, and a release that a rollback needs could be removed.
    pub fn check(state: &Path) -> io::Result<()> {
        let path = state.join(RELEASES);
        Store::peek::<ReleaseRecords>(&path)
            .map(drop)
            .map_err(|error| io::Error::new(error.kind(), format!("cannot read {}: {error}", path.display())))
    }

    /// Stops listing the lines, and sets damaged records aside.
    pub fn dismiss(state: &Path) -> io::Result<()> {
        Store::open(state)?.read::<ReleaseRecords>(RELEASES)?;
        ReleaseRecords::update(state, |records| records.dismissed = records.lines.clone())
    }

    pub fn read(state: &Path) -> ReleaseRecords {
        Store::load(&state.join(RELEASES))
    }

    /// Changes the records durably. Nothing is written if they stay the same.
    pub fn update(state: &Path, change: impl Fn(&mut ReleaseRecords)) -> io::Result<()> {
        let old = ReleaseRecords::read(state);
        let mut new = old.clone();
        change(&mut new);
        if new == old {
            return Ok(());
        }
        ReleaseRecords::check(state)?;
        Store::open(state)?.update(RELEASES, change)
    }

    /// The rules' paths, each with its releases.
    pub fn by_link(&self) -> impl Iterator<Item = (PathBuf, &Application)> {
        self.applications
            .iter()
            .map(|(key, application)| (path_of(key), application))
    }

    /// `new` has the lines that this run has added.
    pub fn leftovers(&self, new: &BTreeSet<String>) -> Vec<Leftover> {
        let is_skip = |line: &String| self.applications.values().any(|one| one.skipped_line() == Some(line));
        self.lines
            .difference(&self.dismissed)
            .map(|line| Leftover {
                is_skipped_migration: is_skip(line),
                ..Leftover::other(line.clone(), new.contains(line))
            })
            .collect()
    }

    /// Notes that a trial has proved the releases that are current.
    pub fn accept_current(state: &Path) -> io::Result<()> {
        ReleaseRecords::update(state, |records| {
            for (key, application) in &mut records.applications {
                let current = current_id(&path_of(key));
                if let Some(release) = current.and_then(|id| application.releases.get_mut(&id)) {
                    release.is_unproved = false;
                }
            }
        })
    }
}

impl Application {
    /// Notes that the link leads to this release, and since `now` no longer to another one. `now` is in milliseconds since the epoch.
    pub fn note_current(&mut self, current: &str, now: i64) {
        for (id, release) in &mut self.releases {
            if id == current {
                release.served_until = 0;
            } else if release.served_until == 0 && (release.switched != 0 || release.served_from != 0) {
                release.served_until = now;
            }
        }
    }

    pub fn skipped_line(&self) -> Option<&String> {
        self.skipped.as_ref()?.line.as_ref()
    }

    /// Whether the release with this ID was given the link for a shared path.
    pub fn had_link(&self, id: Option<&str>, rel: &[u8]) -> bool {
        id.and_then(|id| self.releases.get(id))
            .is_some_and(|release| release.shared.contains(&key_of(rel)))
    }

    pub fn read(state: &Path, link: &Path) -> Application {
        let key = key_of(link.as_os_str().as_bytes());
        ReleaseRecords::read(state)
            .applications
            .remove(&key)
            .unwrap_or_default()
    }

    pub fn update(state: &Path, link: &Path, change: impl Fn(&mut Application)) -> io::Result<()> {
        let key = key_of(link.as_os_str().as_bytes());
        ReleaseRecords::update(state, |records| {
            change(records.applications.entry(key.clone()).or_default())
        })
        .map_err(|error| io::Error::new(error.kind(), format!("cannot update {}: {error}", state.display())))
    }
}

//! The files of one journal on the way back: first what can become of each, and then what has become of it.
//!
//! One change can depend on another in either order, as a file does on the directory that was renamed around it. So those that cannot be
//! reverted yet are tried again for as long as others succeed.

use std::collections::{BTreeSet, HashSet};
use std::io;
use std::path::PathBuf;

use crate::changes::undo::{NetChange, ObjectState, RestoreBatch, Restored, Verdict};
use crate::records::remnant::Remnant;
use crate::reporting::event::ChangeKind;
use dsau_base::sys::Paths;
use dsau_transfer::fsx::{Place, sweep};

/// What becomes of an object that somebody has changed after the agent.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum LaterEdits {
    /// It stays, and is listed as not undone.
    #[default]
    Keep,
    Overwrite,
    /// If the forecast has any object that stays, none is restored.
    Refuse,
}

/// Why an object is not restored.
#[derive(Debug, thiserror::Error)]
pub enum Obstacle {
    /// See [`Verdict`].
    #[error("{0}")]
    Changed(String),
    #[error("{0}")]
    Lost(String),
    #[error("{0}")]
    Io(io::Error),
    #[error("the directory is not empty")]
    NotEmpty,
    #[error("it now belongs to package {0}")]
    Packaged(String),
    #[error("it has the old content of a file that stays")]
    HasOldContent,
}

/// What becomes of an object: a forecast before [`Files::restore`], and the result after it.
#[derive(Debug)]
pub enum Fate {
    Restored,
    /// It is as before already.
    Unchanged,
    Stays(Obstacle),
}

type Step = (NetChange, Fate);

#[derive(Default)]
pub struct Files {
    /// In the order in which they are reverted.
    pub steps: Vec<Step>,
    /// The directories of restored files that could not be synced.
    pub unsynced: Vec<(PathBuf, io::Error)>,
    later_edits: LaterEdits,
}

/// Whether a change appears in reports. Backups do not, nor do the policy, its values and its roles, which the next update phase
/// fetches in any case.
pub fn is_shown(paths: &Paths, change: &NetChange) -> bool {
    let path = change.path();
    let inputs = paths.inputs();
    !change.is_backup()
        && !path.starts_with(&inputs)
        && !["values", "roles"]
            .iter()
            .any(|name| path.starts_with(inputs.with_file_name(name)))
}

/// Whether an attempt in the next run may succeed.
pub fn is_transient(error: &io::Error) -> bool {
    use io::ErrorKind::{QuotaExceeded, ReadOnlyFilesystem, StorageFull};
    matches!(error.kind(), StorageFull | QuotaExceeded | ReadOnlyFilesystem)
}

/// Takes the *keepers* out of `steps`, and returns them. If `a.conf` cannot be reverted and so is `staying`, its backup
/// `a.conf.cfsaved` or the copy that `disable` has made still has its old content. The change that created such a file is a keeper: its
/// revert would remove that content.
fn split_off_keepers(steps: &mut Vec<Step>, staying: &[Step]) -> Vec<Step> {
    let contents: BTreeSet<_> = staying.iter().filter_map(|(change, _)| change.old_identity()).collect();
    steps
        .extract_if(.., |(change, _)| change.is_new_name() && change.holds_any(&contents))
        .collect()
}

impl Fate {
    pub fn stays(&self) -> bool {
        matches!(self, Fate::Stays(_))
    }
}

impl Files {
    /// The forecast for these changes. A later journal restores the paths in `restored_above` first. The disk does not show what will be
    /// there then, so they are taken to be restorable.
    pub(super) fn plan(changes: Vec<NetChange>, later_edits: LaterEdits, restored_above: &HashSet<PathBuf>) -> Files {
        let mut files = Files {
            later_edits,
            ..Files::default()
        };
        for change in changes {
            let fate = if restored_above.contains(&change.path()) {
                Fate::Restored
            } else {
                files.forecast(&change)
            };
            files.steps.push((change, fate));
        }
        files
    }

    fn forecast(&self, change: &NetChange) -> Fate {
        if let Some(package) = change.adopter() {
            return Fate::Stays(Obstacle::Packaged(package.into()));
        }

        let verdict = if self.later_edits == LaterEdits::Keep {
            change.verdict()
        } else {
            change.look()
        };
        match verdict {
            Ok(Verdict::Already) => Fate::Unchanged,
            Ok(Verdict::Changed(how)) if self.later_edits != LaterEdits::Overwrite => {
                Fate::Stays(Obstacle::Changed(how))
            }
            Ok(Verdict::Can | Verdict::Changed(_)) => Fate::Restored,
            Ok(Verdict::Lost(why)) => Fate::Stays(Obstacle::Lost(why)),
            Err(error) => Fate::Stays(Obstacle::Io(error)),
        }
    }

    /// Makes the forecast again, after a later journal was reverted.
    pub(super) fn reconsider(&mut self) {
        let changes = self.steps.drain(..).map(|(change, _)| change).collect();
        *self = Files::plan(changes, self.later_edits, &HashSet::new());
    }

    /// Restores the files, and puts the results in the place of the forecast.
    pub(super) fn restore(&mut self) {
        self.sweep_directories();

        // First revert everything except the keepers of the changes that look blocked. The blocked changes are tried too, but last,
        // because the revert of others may unblock them.
        let (blocked, mut free): (Vec<_>, Vec<_>) = self.steps.drain(..).partition(|(_, fate)| fate.stays());
        let mut keepers = split_off_keepers(&mut free, &blocked);
        free.extend(blocked);
        let pending = self.restore_in_passes(free);

        // Then the keepers that are not needed after all, and once more the changes that are left.
        let needed_keepers = split_off_keepers(&mut keepers, &pending);
        keepers.extend(pending);
        let pending = self.restore_in_passes(keepers);

        self.steps.extend(pending);
        for (change, _) in needed_keepers {
            self.steps.push((change, Fate::Stays(Obstacle::HasOldContent)));
        }
    }

    /// Removes the temporary files that a killed run or revert has left beside these files. No later run may write there again.
    fn sweep_directories(&self) {
        let mut seen = HashSet::new();
        for location in self.steps.iter().map(|(change, _)| change.location()) {
            if seen.insert(location.parent().map(PathBuf::from)) {
                // An error must not hold up the way back.
                let _ = Place::of(&location).and_then(|place| sweep(&place.dir));
            }
        }
    }

    /// Reverts changes until a pass makes no progress. Returns those that are left.
    fn restore_in_passes(&mut self, mut pending: Vec<Step>) -> Vec<Step> {
        loop {
            let count = pending.len();
            let mut rest = std::mem::take(&mut pending).into_iter();
            // A batch is synced as a whole. It decides how many of the next changes it takes.
            while !rest.as_slice().is_empty() {
                let (mut batch, length) =
                    RestoreBatch::begin(rest.as_slice().iter().map(|(change, _)| change.batch_entry()));
                for (change, _) in rest.by_ref().take(length) {
                    let fate = self.restore_one(&change, &mut batch);
                    // An object may seem as before only because its directory is missing, which another change may bring back.
                    let is_open = match fate {
                        Fate::Restored => false,
                        Fate::Unchanged => change.path().parent().is_some_and(|dir| !dir.exists()),
                        Fate::Stays(_) => true,
                    };
                    let list = if is_open { &mut pending } else { &mut self.steps };
                    list.push((change, fate));
                }
                self.unsynced.extend(batch.finish());
            }

            if pending.len() == count {
                return pending;
            }
        }
    }

    fn restore_one(&self, change: &NetChange, batch: &mut RestoreBatch) -> Fate {
        // Most changes look for an obstacle as part of their revert. The others are checked here first.
        if !change.judges_itself()
            && let fate @ (Fate::Stays(_) | Fate::Unchanged) = self.forecast(change)
        {
            return fate;
        }

        let force = match self.later_edits {
            LaterEdits::Keep => change.is_own_difference(),
            LaterEdits::Overwrite => true,
            LaterEdits::Refuse => false,
        };
        match change.revert(batch, force) {
            Ok(Restored::Back) => Fate::Restored,
            Ok(Restored::Already) => Fate::Unchanged,
            Ok(Restored::Stays) => Fate::Stays(Obstacle::NotEmpty),
            // An obstacle explains a refusal better than the error does.
            Err(error) => match self.forecast(change) {
                fate @ Fate::Stays(_) => fate,
                _ => Fate::Stays(Obstacle::Io(error)),
            },
        }
    }

    pub fn restored(&self) -> impl Iterator<Item = &NetChange> {
        self.steps
            .iter()
            .filter(|(_, fate)| matches!(fate, Fate::Restored))
            .map(|(change, _)| change)
    }

    pub fn staying(&self) -> impl Iterator<Item = (&NetChange, &Obstacle)> {
        self.steps.iter().filter_map(|(change, fate)| match fate {
            Fate::Stays(obstacle) => Some((change, obstacle)),
            _ => None,
        })
    }

    /// The paths that an error has kept from being restored, each with that error. The other obstacles are intended.
    pub fn failures(&self) -> Vec<(PathBuf, String)> {
        self.staying()
            .filter(|(_, obstacle)| matches!(obstacle, Obstacle::Lost(_) | Obstacle::Io(_)))
            .map(|(change, obstacle)| (change.path(), obstacle.to_string()))
            .chain(
                self.unsynced
                    .iter()
                    .map(|(path, error)| (path.clone(), error.to_string())),
            )
            .collect()
    }

    /// The paths that are as before in the end.
    pub fn reverted_paths(&self) -> BTreeSet<PathBuf> {
        self.steps
            .iter()
            .filter(|(_, fate)| !fate.stays())
            .map(|(change, _)| change.path())
            .collect()
    }

    /// The paths that a later run must try again, because their disk is full or read-only, or has failed to sync them.
    pub(super) fn postponed(&self) -> impl Iterator<Item = (PathBuf, &io::Error)> {
        let unwritten = self.staying().filter_map(|(change, obstacle)| match obstacle {
            Obstacle::Io(error) if is_transient(error) => Some((change.path(), error)),
            _ => None,
        });
        unwritten.chain(self.unsynced.iter().map(|(path, error)| (path.clone(), error)))
    }

    /// The restored paths, for the report.
    pub(super) fn changes(&self, paths: &Paths) -> impl Iterator<Item = (String, ChangeKind)> {
        self.restored().filter(|change| is_shown(paths, change)).map(|change| {
            let kind = match change.was() {
                ObjectState::Nothing => ChangeKind::Removed,
                _ => ChangeKind::Reverted,
            };
            (change.path().display().to_string(), kind)
        })
    }

    /// What is not undone, for the report.
    pub(super) fn remains(&self, paths: &Paths) -> Vec<Remnant> {
        let mut remains = Vec::new();
        for (change, fate) in self.steps.iter().filter(|(change, _)| is_shown(paths, change)) {
            match (fate, change.was()) {
                (Fate::Stays(obstacle), _) => remains.push(Remnant::file(change.path(), obstacle)),
                // A restored file is a copy, so it loses its hard links. The other name of a backup is only in an undo log.
                (Fate::Restored, ObjectState::File(file))
                    if file.is_linked && !change.is_of_permissions() && !change.has_backup_name() =>
                {
                    remains.push(Remnant::file(
                        change.path(),
                        "it is no longer a hard link to its other names",
                    ));
                }
                _ => {}
            }
        }
        remains
    }
}

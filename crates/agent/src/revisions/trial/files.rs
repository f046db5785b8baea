//! Reverts the files of one journal. One change can depend on another in either order, as a file does on the directory that was
//! renamed around it, so those that cannot be reverted yet are tried again as long as others succeed.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::path::PathBuf;

use crate::changes::undo::{NetChange, ObjectState, RestoreBatch, Restored, Scope, Verdict};
use crate::records::leftovers::Remnant;
use crate::reporting::event::ChangeKind;
use dsau_base::sys::Paths;

#[derive(Default)]
pub(super) struct RevertedFiles {
    /// The reverted paths for the report, which leaves out backups and policy files.
    pub changes: Vec<(String, ChangeKind)>,
    /// One line of the report for each thing that was not undone.
    pub remains: Vec<Remnant>,
    /// The paths that are not as before.
    pub staying: BTreeSet<PathBuf>,
    /// The paths that could not be reverted because their disk is full or read-only. A later run tries again.
    pub postponed: BTreeMap<PathBuf, io::Error>,
    /// The paths that this attempt has restored.
    pub restored: BTreeSet<PathBuf>,
    /// A file of the policy or its values is not as before.
    pub lacks_policy: bool,
}

/// A change that is not reverted yet, and the reason to report. The reason is `None` before the first attempt, and for an object that
/// seems reverted only because its directory is missing: the revert of another change may bring the directory back, and the object with
/// it.
type Pending = (NetChange, Option<String>);

/// Whether a change appears in reports. Backups do not, nor do the policy, its values and its roles, which the next update phase
/// fetches in any case.
pub(super) fn is_shown(paths: &Paths, change: &NetChange) -> bool {
    let path = change.path();
    let inputs = paths.inputs();
    !change.is_backup()
        && !path.starts_with(&inputs)
        && !["values", "roles"]
            .iter()
            .any(|name| path.starts_with(inputs.with_file_name(name)))
}

/// Whether an attempt in the next run may succeed.
pub(crate) fn is_transient(error: &io::Error) -> bool {
    use io::ErrorKind::{QuotaExceeded, ReadOnlyFilesystem, StorageFull};
    matches!(error.kind(), StorageFull | QuotaExceeded | ReadOnlyFilesystem)
}

/// Why a change cannot be reverted as things are.
pub(super) fn obstacle(change: &NetChange) -> Option<String> {
    match change.verdict() {
        Ok(Verdict::Can | Verdict::Already) => None,
        Ok(Verdict::Changed(why) | Verdict::Lost(why)) => Some(why),
        Err(error) => Some(error.to_string()),
    }
}

/// Takes the *keepers* out of `changes`, and returns them. If `a.conf` cannot be reverted and so is `staying`, its backup
/// `a.conf.cfsaved` or the copy that `disable` has made still has its old content. The change that created such a file is a keeper: its
/// revert would remove that content.
fn split_off_keepers<'a>(changes: &mut Vec<NetChange>, staying: impl Iterator<Item = &'a NetChange>) -> Vec<NetChange> {
    let contents: BTreeSet<_> = staying.filter_map(NetChange::old_identity).collect();
    let is_keeper = |change: &mut NetChange| change.is_new_name() && change.holds_any(&contents);
    changes.extract_if(.., is_keeper).collect()
}

impl RevertedFiles {
    pub fn of(paths: &Paths, changes: Vec<NetChange>) -> RevertedFiles {
        let mut reverted = RevertedFiles::default();

        // First revert everything except the keepers (see `split_off_keepers`) of the changes that look blocked. The blocked changes are
        // tried too, but last, because the revert of others may unblock them.
        let (blocked, mut free): (Vec<_>, Vec<_>) = changes.into_iter().partition(|change| obstacle(change).is_some());
        let mut keepers = split_off_keepers(&mut free, blocked.iter());
        free.extend(blocked);
        let pending = reverted.revert_all(paths, free);

        // Then the keepers that are not needed after all, and once more the changes that are left.
        let needed_keepers = split_off_keepers(&mut keepers, pending.iter().map(|(change, _)| change));
        keepers.extend(pending.into_iter().map(|(change, _)| change));
        let mut pending = reverted.revert_all(paths, keepers);
        for change in needed_keepers {
            pending.push((change, Some("it has the old content of a file that stays".into())));
        }

        for (change, why) in pending {
            let Some(why) = why else { continue };
            if is_shown(paths, &change) {
                reverted.remains.push(Remnant::file(&change.path(), why));
            } else if !change.has_backup_name() {
                reverted.lacks_policy = true;
            }
            reverted.staying.insert(change.path());
        }
        reverted
    }

    /// Whether this attempt has restored a file in the scope, and has postponed none there.
    pub fn completes(&self, scope: &Scope) -> bool {
        self.restored.iter().any(|path| scope.contains(path)) && !self.postponed.keys().any(|path| scope.contains(path))
    }

    /// Fails if a file is postponed.
    pub fn check(&self) -> io::Result<()> {
        let Some((path, error)) = self.postponed.first_key_value() else {
            return Ok(());
        };
        let text = format!("cannot revert {}: {error}", path.display());
        Err(io::Error::new(error.kind(), text))
    }

    /// Reverts changes in passes, until a pass makes no progress. Returns those that are left.
    fn revert_all(&mut self, paths: &Paths, changes: Vec<NetChange>) -> Vec<Pending> {
        let mut pending: Vec<Pending> = changes.into_iter().map(|change| (change, None)).collect();
        loop {
            let count = pending.len();
            let mut rest = std::mem::take(&mut pending).into_iter();
            // A batch is synced as a whole. It decides how many of the next changes it takes.
            while !rest.as_slice().is_empty() {
                let (mut batch, length) =
                    RestoreBatch::begin(rest.as_slice().iter().map(|(change, _)| change.batch_entry()));
                for (change, _) in rest.by_ref().take(length) {
                    pending.extend(self.revert(paths, change, &mut batch));
                }
                self.postponed.extend(batch.finish());
            }
            if pending.len() == count {
                return pending;
            }
        }
    }

    /// Returns the change if it is not reverted.
    fn revert(&mut self, paths: &Paths, change: NetChange, batch: &mut RestoreBatch) -> Option<Pending> {
        let path = change.path();
        self.postponed.remove(&path);
        // Some changes look for an obstacle as part of their revert. The others are checked here first.
        if !change.judges_itself()
            && let Some(why) = obstacle(&change)
        {
            return Some((change, Some(why)));
        }
        let result = change.revert(batch);
        // The verdict explains a refusal better than the error does.
        if result.is_err()
            && change.judges_itself()
            && let Some(why) = obstacle(&change)
        {
            return Some((change, Some(why)));
        }

        let why = match result {
            Err(error) if is_transient(&error) => {
                let why = error.to_string();
                self.postponed.insert(path, error);
                Some(why)
            }
            Err(error) => Some(error.to_string()),
            Ok(Restored::Stays) => Some("the directory is not empty".into()),
            // It only seems reverted, because its directory is missing; see `Pending`.
            Ok(Restored::Already) if path.parent().is_some_and(|dir| !dir.exists()) => None,
            Ok(Restored::Already) => return None,
            Ok(Restored::Back) => {
                self.note_restored(paths, &change);
                self.restored.insert(path);
                return None;
            }
        };
        Some((change, why))
    }

    fn note_restored(&mut self, paths: &Paths, change: &NetChange) {
        if !is_shown(paths, change) {
            return;
        }

        let path = change.path().display().to_string();
        // A restored file is a copy, so it loses its hard links. That does not matter for a backup, whose other name is in an undo log.
        if matches!(change.was(), ObjectState::File(file) if file.is_linked)
            && !change.is_of_permissions()
            && !change.has_backup_name()
        {
            self.remains.push(Remnant::file(
                &change.path(),
                "it is no longer a hard link to its other names",
            ));
        }

        let kind = match change.was() {
            ObjectState::Nothing => ChangeKind::Removed,
            _ => ChangeKind::Reverted,
        };
        self.changes.push((path, kind));
    }
}

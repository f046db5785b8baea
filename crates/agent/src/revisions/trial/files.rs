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
    /// Without backups and policy files.
    pub changes: Vec<(String, ChangeKind)>,
    pub remains: Vec<Remnant>,
    /// The paths that are not as before.
    pub staying: BTreeSet<PathBuf>,
    /// Those of them whose disk is full or read-only. A later run tries again.
    pub postponed: BTreeMap<PathBuf, io::Error>,
    /// The paths that this attempt has restored.
    pub restored: BTreeSet<PathBuf>,
    /// A file of the policy or its values is not as before.
    pub lacks_policy: bool,
}

/// A change that is not reverted, with the reason; without one, its directory is missing and may come back with the object.
type Pending = (NetChange, Option<String>);

/// The next update phase fetches the policy, its values and its roles in any case.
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

/// Takes out the changes whose files hold the old content of one that stays: its backup, or the copy that `disable` has made.
fn split_off_keepers<'a>(changes: &mut Vec<NetChange>, staying: impl Iterator<Item = &'a NetChange>) -> Vec<NetChange> {
    let contents: BTreeSet<_> = staying.filter_map(NetChange::old_identity).collect();
    let is_keeper = |change: &mut NetChange| change.is_new_name() && change.holds_any(&contents);
    changes.extract_if(.., is_keeper).collect()
}

impl RevertedFiles {
    pub fn of(paths: &Paths, changes: Vec<NetChange>) -> RevertedFiles {
        let mut reverted = RevertedFiles::default();
        let (blocked, mut free): (Vec<_>, Vec<_>) = changes.into_iter().partition(|change| obstacle(change).is_some());
        let mut keepers = split_off_keepers(&mut free, blocked.iter());
        free.extend(blocked);
        let pending = reverted.revert_all(paths, free);
        let kept = split_off_keepers(&mut keepers, pending.iter().map(|(change, _)| change));
        keepers.extend(pending.into_iter().map(|(change, _)| change));

        let pending = reverted.revert_all(paths, keepers);
        let why_kept = || Some("it has the old content of a file that stays".to_string());
        for (change, why) in pending
            .into_iter()
            .chain(kept.into_iter().map(|change| (change, why_kept())))
        {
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

    /// Whether this attempt has restored the last files in a scope.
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

    fn revert_all(&mut self, paths: &Paths, changes: Vec<NetChange>) -> Vec<Pending> {
        let mut pending: Vec<Pending> = changes.into_iter().map(|change| (change, None)).collect();
        loop {
            let count = pending.len();
            let mut rest = std::mem::take(&mut pending).into_iter();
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

    fn revert(&mut self, paths: &Paths, change: NetChange, batch: &mut RestoreBatch) -> Option<Pending> {
        let path = change.path();
        self.postponed.remove(&path);
        let result = if change.judges_itself() {
            let result = change.revert(batch);
            result
                .as_ref()
                .err()
                .and_then(|_| obstacle(&change))
                .map_or(Ok(result), Err)
        } else {
            obstacle(&change).map_or_else(|| Ok(change.revert(batch)), Err)
        };
        let why = match result {
            Err(why) => Some(why),
            Ok(Err(error)) if is_transient(&error) => {
                let why = error.to_string();
                self.postponed.insert(path, error);
                Some(why)
            }
            Ok(Err(error)) => Some(error.to_string()),
            Ok(Ok(Restored::Stays)) => Some("the directory is not empty".into()),
            Ok(Ok(Restored::Already)) if path.parent().is_some_and(|dir| !dir.exists()) => None,
            Ok(Ok(Restored::Already)) => return None,
            Ok(Ok(Restored::Back)) => {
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
        // The other name of a backup is in an undo log.
        if matches!(change.was(), ObjectState::File(file) if file.is_linked)
            && !change.is_of_permissions()
            && !change.has_backup_name()
        {
            self.remains.push(Remnant::file(
                &change.path(),
                "it is no longer a hard link to its other names",
            ));
        }

        let is_removal = *change.was() == ObjectState::Nothing;
        self.changes.push((
            path,
            if is_removal {
                ChangeKind::Removed
            } else {
                ChangeKind::Reverted
            },
        ));
    }
}

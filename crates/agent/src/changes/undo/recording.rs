//! What is logged before and after an object is changed: the entries of the undo log and of the attached journals.
//!
//! The functions `record_*` log the old state and return a [`PendingChange`]; after the change, `finish*` logs the new one. A *journal*
//! is a synced log that a service or a revision needs for its revert. It is an [`Undo`] too, so these functions call themselves on each
//! journal.

use std::cell::OnceCell;
use std::io;
use std::path::{Path, PathBuf};
use std::rc::Rc;

use bstr::BStr;

use super::content::{self, KeepMethod};
use super::log::OpenLog;
use super::record::LogLine;
use super::{ExpectedFile, FileState, Journal, ObjectState, OldContent, Perms, Scope, Undo, hex};
use dsau_transfer::fsx::{Backup, Dir, FileAttributes, Meta, Place};
use dsau_transfer::state::key_of;

/// A change that was logged and is about to be made.
#[derive(Debug)]
#[must_use = "the change must be followed by `Undo::finish` or `Undo::finish_perms`"]
pub struct PendingChange {
    /// Its number in the log; `None`: it is not logged.
    number: Option<u32>,
    was: Option<Box<Meta>>,
    /// The logs of the journals that the change concerns, each with the number of its entry; `None` if that log could not record it.
    journaled: Vec<(Undo, Option<u32>)>,
    /// Why the undo log lacks the old state, although logging goes on.
    error: Option<io::Error>,
}

/// The journal of a revision that could not be opened.
#[derive(Debug)]
pub enum MissingJournal {
    /// Changes are made without the journal. The file `marker` is then created, to show that the revision cannot be reverted completely.
    Optional { marker: PathBuf },
    /// It is the journal of a trial, so changes are refused for this reason.
    Required(io::Error),
}

/// The error for a change that a journal cannot record. A lack of space keeps its `ErrorKind`, because the action may then try a way that
/// needs no space. Any other kind becomes `Other`: the action would take `NotFound`, for example, to mean that the managed file is
/// missing.
fn refusal(cause: &io::Error) -> io::Error {
    let kind = match cause.kind() {
        kind @ (io::ErrorKind::StorageFull | io::ErrorKind::QuotaExceeded) => kind,
        _ => io::ErrorKind::Other,
    };
    io::Error::new(kind, format!("cannot save the old version for rollback: {cause}"))
}

/// The state of an object whose mode or owner changes. The target of a link does not change, so it is left out.
fn state_for_perms(meta: &Meta) -> ObjectState {
    let rights = Perms::of(meta);
    if meta.is_file() {
        ObjectState::File(FileState::of(meta))
    } else if meta.is_dir() {
        ObjectState::Dir(rights)
    } else if meta.is_link() {
        ObjectState::Link {
            target: String::new(),
            rights,
        }
    } else {
        ObjectState::Other(rights)
    }
}

impl PendingChange {
    fn numbered(number: Option<u32>) -> PendingChange {
        PendingChange {
            number,
            was: None,
            journaled: Vec::new(),
            error: None,
        }
    }

    /// An error means that the change must not be made: a journal could not save the old state.
    pub fn check(&self) -> io::Result<()> {
        for (log, number) in &self.journaled {
            let inner = log.0.borrow();
            if !inner.is_optional && (number.is_none() || inner.trouble.is_some()) {
                return Err(refusal(
                    inner.trouble.as_ref().unwrap_or(&io::Error::other("cannot stat it")),
                ));
            }
        }
        Ok(())
    }

    /// The error that concerns this entry alone. That of a whole log is reported once.
    pub fn error(&self) -> Option<&io::Error> {
        self.error.as_ref()
    }

    /// Whether a journal has the old state, synced by [`Undo::flush`].
    pub fn is_journaled(&self) -> bool {
        let has_it = |(log, number): &(Undo, Option<u32>)| number.is_some() && log.0.borrow().trouble.is_none();
        self.journaled.iter().any(has_it)
    }

    /// The object that had the name before. The outer option is `None` if it was not looked up.
    pub fn seen(&self) -> Option<Option<Meta>> {
        self.number.map(|_| self.was.as_deref().copied())
    }
}

/// Changes that cannot be recorded.
impl Undo {
    /// Notes that the undo log has no directory, so that nothing can be logged.
    pub fn set_unavailable(&self) {
        self.0.borrow_mut().has_failed = true;
    }

    pub fn set_missing(&self, missing: Option<MissingJournal>) {
        self.0.borrow_mut().missing = missing;
    }

    /// Refuses a change that the journal of a trial or of a service lacks.
    pub fn admit(&self, change: &PendingChange) -> io::Result<()> {
        match &self.0.borrow().missing {
            Some(MissingJournal::Required(why)) => Err(refusal(why)),
            _ => change.check(),
        }
    }

    /// Marks the generation as incomplete if the run lacks its journal.
    pub fn mark_missing_journal(&self) {
        if let Some(MissingJournal::Optional { marker }) = &self.0.borrow().missing {
            // After an error the next call tries again; a change may have made room by then.
            let _ = Place::of(marker).and_then(|place| place.dir.open_or_create(place.name(), 0o600));
        }
    }

    /// To be called after a change was made. Returns whether the change can be taken back. That requires that the run does not lack the
    /// journal of its revision, and that each journal concerned has the old state; a journal without it is marked as incomplete. If no
    /// journal is concerned, the undo log must have the old state, unless the undo log is switched off (`days` is 0).
    pub fn note_applied(&self, change: &PendingChange) -> bool {
        let mut inner = self.0.borrow_mut();
        let mut is_recorded = inner.missing.is_none();
        if change.journaled.is_empty() && inner.limits.days > 0 {
            inner.is_sole_record = true;
            is_recorded &= !inner.has_failed && change.error.is_none();
        }
        for (log, number) in &change.journaled {
            let mut log = log.0.borrow_mut();
            if number.is_none() || log.has_failed {
                log.trouble
                    .get_or_insert_with(|| io::Error::other("cannot stat a changed file"));
                is_recorded = false;
            }
        }
        is_recorded
    }

    /// Counts a change that was made without a record. Returns how many there are.
    pub fn count_unrecorded(&self) -> usize {
        let mut inner = self.0.borrow_mut();
        inner.unrecorded += 1;
        inner.unrecorded
    }

    pub fn has_unrecorded(&self) -> bool {
        self.0.borrow().unrecorded > 0
    }

    /// Whether the undo log has failed, and a change depends on it alone.
    pub fn has_gaps(&self) -> bool {
        let inner = self.0.borrow();
        inner.has_failed && inner.is_sole_record
    }
}

impl Undo {
    /// Before a file gets a backup beside it, such as `motd.cfsaved`. Only the journal of a revision records the backup, because only its
    /// revert removes backups again. The entry is not flushed here, but together with that of the file itself.
    pub fn record_backup(&self, dir: &Dir, backup: &Backup) {
        let Some(path) = backup.path_beside() else { return };
        let Some(name) = path.file_name().map(|name| BStr::new(name.as_encoded_bytes())) else {
            return;
        };
        let inner = self.0.borrow();
        let concerns = |journal: &&Journal| matches!(*journal.scope(), Scope::Everything) && journal.admits(&path);
        for journal in inner.journals.iter().filter(concerns) {
            let log = journal.log_for(&path, &inner.cause);
            let _ = log.begin(dir, name, &path, KeepMethod::Backup, None, false);
        }
    }

    /// Before an object is removed, or another one renamed over it.
    pub fn record_replacement(&self, dir: &Dir, name: &BStr, path: &Path) -> PendingChange {
        self.begin(dir, name, path, KeepMethod::Link, None, true)
    }

    /// As [`Undo::record_replacement`], saving only small files.
    pub fn record_small_replacement(&self, dir: &Dir, name: &BStr, path: &Path) -> PendingChange {
        self.begin(dir, name, path, KeepMethod::Small, None, true)
    }

    /// As [`Undo::record_replacement`], where the new content is known. For batches: all entries are written by
    /// [`Undo::flush`] before the first change, and need no [`Undo::finish`].
    pub fn record_expected(&self, dir: &Dir, name: &BStr, path: &Path, will: ExpectedFile) -> PendingChange {
        self.begin(dir, name, path, KeepMethod::Link, Some(will), false)
    }

    /// Enters missing directories with one sync, so that making each needs none. Only the journals that have a change of this run get them,
    /// and none counts them as changed before they are made.
    pub fn expect_directories(&self, directories: &[(PathBuf, Perms)]) {
        for journal in &self.0.borrow().journals {
            let Some(log) = journal.own_log() else { continue };
            for (path, rights) in directories {
                if journal.scope().contains(path) && journal.admits(path) {
                    log.write(false, |open| Ok(open.expect_directory(path, *rights)));
                }
            }
            log.flush();
        }
    }

    /// Before the content of a file is changed in place.
    pub fn record_rewrite(&self, dir: &Dir, name: &BStr, path: &Path) -> PendingChange {
        self.begin(dir, name, path, KeepMethod::Copy, None, true)
    }

    /// After a program that the policy names has changed or removed a regular file, whose old content the caller has.
    pub fn record_rewritten(
        &self,
        (dir, name, path): At<'_>,
        was: &Meta,
        content: &[u8],
        xattrs: &content::Xattrs,
    ) -> PendingChange {
        let journaled = self.journal(path, KeepMethod::Copy, |log| {
            log.record_rewritten((dir, name, path), was, content, xattrs).number
        });
        let file = FileState::of(was);
        let entry = self.write_entry(true, |open| {
            let keep = open.keep_with(file.size, |number, run| {
                content::keep_bytes(content, xattrs, was, run, number)
            })?;
            Ok(open.record_before(path, false, ObjectState::File(file.clone()), keep, None))
        });
        self.finish(&entry, dir, name, None);
        PendingChange { journaled, ..entry }
    }

    /// Before an object is renamed. The new path of a directory is logged; anything else is saved.
    pub fn record_move(&self, dir: &Dir, name: &BStr, path: &Path, to: &Path) -> PendingChange {
        self.begin(dir, name, path, KeepMethod::Moved(to), None, true)
    }

    /// Before mode or owner of an object are changed.
    pub fn record_perms(&self, meta: &Meta, path: &Path) -> PendingChange {
        let was = state_for_perms(meta);
        let number = self.write(true, |open| {
            Ok(open.record_before(path, true, was, OldContent::Whole, None))
        });
        let journaled = self.journal(path, KeepMethod::Copy, |log| log.record_perms(meta, path).number);
        PendingChange {
            journaled,
            ..PendingChange::numbered(number)
        }
    }

    /// After the change: logs what has the name now. `digest` is that of its content, where it is known.
    pub fn finish(&self, begun: &PendingChange, dir: &Dir, name: &BStr, digest: Option<[u8; 32]>) {
        if begun.number.is_none() && begun.journaled.is_empty() {
            return;
        }

        let state = dir
            .look(name)
            .and_then(|meta| ObjectState::of(dir, name, meta.as_ref()));
        match state {
            Ok(mut state) => {
                if let (ObjectState::File(file), Some(digest)) = (&mut state, digest) {
                    file.digest = Some(hex(&digest));
                }
                self.write_result(begun, state);
            }
            // The change then counts as interrupted.
            Err(error) => self.failed(&error),
        }
    }

    /// As [`Undo::finish`], of an object that is gone.
    pub fn finish_removal(&self, begun: &PendingChange) {
        self.write_result(begun, ObjectState::Nothing);
    }

    /// As [`Undo::finish`], of mode and owner.
    pub fn finish_perms(&self, begun: &PendingChange, meta: io::Result<Meta>) {
        match meta {
            Ok(meta) => self.write_result(begun, state_for_perms(&meta)),
            Err(error) => self.failed(&error),
        }
    }

    /// Records a change in the journals that have the path in their scope.
    fn journal(
        &self,
        path: &Path,
        method: KeepMethod<'_>,
        record: impl Fn(&Undo) -> Option<u32>,
    ) -> Vec<(Undo, Option<u32>)> {
        self.0.borrow_mut().changes += 1;
        self.mark_missing_journal();
        let inner = self.0.borrow();
        let concerns = |journal: &&Journal| match (&*journal.scope(), method) {
            (Scope::Everything, _) => journal.admits(path),
            // A rename also concerns a service if it moves a directory above its paths away, or a directory to such a place.
            (scope, KeepMethod::Moved(to)) => {
                let has = |path: &Path| scope.contains(path) || scope.is_inside(path);
                has(path) || (path.is_dir() && has(to))
            }
            (scope, _) => scope.contains(path),
        };
        let mut journaled = Vec::new();
        for journal in inner.journals.iter().filter(concerns) {
            let log = journal.log_for(path, &inner.cause);
            log.set_digests(Rc::clone(&inner.digests));
            let number = record(&log);
            journaled.push((log, number));
        }
        journaled
    }

    /// Writes an entry that may save content.
    fn write_entry(&self, at_once: bool, what: impl FnOnce(&mut OpenLog) -> io::Result<u32>) -> PendingChange {
        let mut entry = PendingChange::numbered(self.write(at_once, what));
        entry.error = self
            .0
            .borrow_mut()
            .open
            .as_mut()
            .and_then(|open| open.content_error.take());
        entry
    }

    fn write_result(&self, begun: &PendingChange, is: ObjectState) {
        for (log, number) in &begun.journaled {
            log.write_result(&PendingChange::numbered(*number), is.clone());
        }
        if let (Some(number), Some(open)) = (begun.number, &mut self.0.borrow_mut().open) {
            open.line(&LogLine::Is { n: number, is });
        }
    }

    /// Logs the state of an object in the journals, and then in this log. With `at_once` the entries are flushed before this returns.
    fn begin(
        &self,
        dir: &Dir,
        name: &BStr,
        path: &Path,
        method: KeepMethod<'_>,
        will: Option<ExpectedFile>,
        at_once: bool,
    ) -> PendingChange {
        let at = (dir, name, path);
        let is_linked = OnceCell::new();
        let journaled = self.journal(path, method, |log| {
            log.save(at, method, will.clone(), at_once, &is_linked).number
        });
        PendingChange {
            journaled,
            ..self.save(at, method, will, at_once, &is_linked)
        }
    }

    /// Logs the state of an object in this log alone. `is_linked` is shared by all logs of one change, and says whether the file has
    /// other hard links. The first log sets it, because later ones would also count the link by which that log has saved the file.
    fn save(
        &self,
        (dir, name, path): At<'_>,
        method: KeepMethod<'_>,
        will: Option<ExpectedFile>,
        at_once: bool,
        is_linked: &OnceCell<bool>,
    ) -> PendingChange {
        let nothing = PendingChange::numbered(None);
        if !self.0.borrow().is_on() {
            return nothing;
        }

        let seen = dir
            .look(name)
            .and_then(|was| Ok((was, ObjectState::of(dir, name, was.as_ref())?)));
        let (was, mut state) = match seen {
            Ok(seen) => seen,
            // Logging goes on, because the change usually fails for the same reason.
            Err(error) => {
                return PendingChange {
                    error: Some(error),
                    ..nothing
                };
            }
        };
        if let ObjectState::File(file) = &mut state {
            file.is_linked = *is_linked.get_or_init(|| file.is_linked);
        }

        // The journal of a revision saves what `tidy:` removes only within the limits of an undo log, and without a sync. A sync for each
        // temporary file would make that action many times slower.
        let is_best_effort = method == KeepMethod::Small && self.0.borrow().is_for_revision;
        let is_secret = {
            let secrets = &self.0.borrow().secrets;
            !secrets.is_empty() && secrets.contains(&key_of(path.as_os_str().as_encoded_bytes()))
        };
        let is_expected = was.is_none()
            && self
                .0
                .borrow_mut()
                .open
                .as_mut()
                .is_some_and(|open| open.take_expected(path));
        let needs_sync = !is_best_effort && !is_expected;
        let entry = self.write_entry(at_once && needs_sync, |open| {
            let keep = match &was {
                Some(_) if is_secret => OldContent::Lost("it had a secret".into()),
                Some(meta) => open.keep(dir, name, meta, &state, method, is_best_effort)?,
                None => OldContent::Whole,
            };
            let number = open.record_before(path, false, state, keep, will);
            if !needs_sync {
                open.write_out()?;
            }
            Ok(number)
        });
        PendingChange {
            was: was.map(Box::new),
            ..entry
        }
    }
}

impl ExpectedFile {
    /// The mode is unknown where an access list sets it.
    pub fn of(wanted: &FileAttributes, digest: &[u8; 32]) -> ExpectedFile {
        ExpectedFile {
            mode: wanted.attribute.is_none().then_some(wanted.mode),
            uid: wanted.uid,
            gid: wanted.gid,
            digest: hex(digest),
        }
    }
}

/// A directory, a name in it, and the path of both.
type At<'a> = (&'a Dir, &'a BStr, &'a Path);

#[cfg(test)]
mod tests {
    use super::*;
    use io::ErrorKind::{NotFound, Other, QuotaExceeded, StorageFull};

    fn record(undo: &Undo, top: &Path, name: &str) -> PendingChange {
        undo.record_replacement(&Dir::open(top).unwrap(), name.into(), &top.join(name))
    }

    fn attach_journal(undo: &Undo, top: &Path) -> Journal {
        let journal = Journal::new(top.join("journal"), Scope::Everything);
        undo.attach(&journal);
        journal
    }

    #[test]
    fn refusal_shows_a_full_disk() {
        for (cause, kind) in [
            (StorageFull, StorageFull),
            (QuotaExceeded, QuotaExceeded),
            (NotFound, Other),
        ] {
            let top = tempfile::tempdir().unwrap();
            let undo = Undo::default();
            attach_journal(&undo, top.path());
            let change = record(&undo, top.path(), "f");
            change.journaled[0].0.failed(&cause.into());
            assert_eq!(undo.admit(&change).unwrap_err().kind(), kind);
            undo.set_missing(Some(MissingJournal::Required(cause.into())));
            assert_eq!(undo.admit(&PendingChange::numbered(None)).unwrap_err().kind(), kind);
        }
    }

    #[test]
    fn failed_stat_is_a_gap_once_applied() {
        let top = tempfile::tempdir().unwrap();
        let too_long = "f".repeat(300);
        let undo = Undo::below(top.path(), 0);
        assert!(!undo.note_applied(&record(&undo, top.path(), &too_long)));
        let journal = attach_journal(&undo, top.path());
        let change = record(&undo, top.path(), &too_long);
        assert!(journal.finish(false).is_ok());
        assert!(!undo.note_applied(&change));
        assert!(journal.finish(false).is_err());
    }

    #[test]
    fn limitations_are_not_failures() {
        use nix::errno::Errno::{EACCES, EIO, EOPNOTSUPP};
        let top = tempfile::tempdir().unwrap();
        let undo = Undo::below(top.path(), 0);
        for (error, is_exempt) in [(EIO, false), (EACCES, true), (EOPNOTSUPP, true)] {
            let change = undo.write_entry(true, |open| open.keep_with(1, |_, _| Err(error.into())).map(|_| 1));
            assert_eq!(undo.note_applied(&change), is_exempt, "{error}");
        }
    }

    #[test]
    fn attempts_and_journaled_changes_are_not_gaps() {
        let top = tempfile::tempdir().unwrap();
        let undo = Undo::default();
        undo.set_unavailable();
        let _attempt = record(&undo, top.path(), "f");
        attach_journal(&undo, top.path());
        assert!(undo.note_applied(&record(&undo, top.path(), "f")));
        assert!(!undo.has_gaps());
    }

    #[test]
    fn first_change_marks_a_missing_journal() {
        let top = tempfile::tempdir().unwrap();
        let undo = Undo::default();
        let marker = top.path().join("marker");
        undo.set_missing(Some(MissingJournal::Optional { marker: marker.clone() }));
        assert!(!marker.exists());
        let _change = record(&undo, top.path(), "f");
        assert!(marker.exists());
    }
}

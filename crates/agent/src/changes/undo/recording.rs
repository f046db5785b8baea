//! What is logged before and after an object is changed: the entries of the undo log and of the attached journals.

use std::cell::OnceCell;
use std::collections::BTreeSet;
use std::io;
use std::path::Path;

use bstr::BStr;

use super::content::{self, KeepMethod};
use super::record::LogLine;
use super::{ExpectedFile, FileState, Journal, ObjectState, OldContent, Perms, Scope, Undo, hex};
use dsau_transfer::fsx::{Backup, Dir, Meta, Wanted};
use dsau_transfer::state::key_of;

/// A change that was logged and is about to be made.
#[derive(Debug)]
#[must_use = "the change must be followed by `Undo::finish` or `Undo::finish_perms`"]
pub struct PendingChange {
    /// Its number in the log; `None`: it is not logged.
    n: Option<u32>,
    was: Option<Box<Meta>>,
    /// The logs of the journals that have it, with its number in each.
    journaled: Vec<(Undo, Option<u32>)>,
    /// An error has kept the undo log from saving the old content.
    has_lost_content: bool,
}

/// The journal of a revision that could not be opened.
#[derive(Debug)]
pub enum MissingJournal {
    /// Changes are made without it.
    Optional,
    /// It is the journal of a trial, so changes are refused for this reason.
    Required(String),
}

fn refusal(why: &str) -> io::Error {
    io::Error::other(format!("cannot save the old version for rollback: {why}"))
}

impl PendingChange {
    fn numbered(n: Option<u32>) -> PendingChange {
        PendingChange {
            n,
            was: None,
            journaled: Vec::new(),
            has_lost_content: false,
        }
    }

    /// An error means that the change must not be made: a journal could not save the old state.
    pub fn check(&self) -> io::Result<()> {
        for (log, n) in &self.journaled {
            let inner = log.0.borrow();
            if !inner.is_optional && (n.is_none() || inner.trouble.is_some()) {
                let why = inner.trouble.as_deref().unwrap_or("cannot stat it");
                return Err(refusal(why));
            }
        }
        Ok(())
    }

    /// Whether a journal has the old state, synced by [`Undo::flush`].
    pub fn is_journaled(&self) -> bool {
        let has_it = |(log, n): &(Undo, Option<u32>)| n.is_some() && log.0.borrow().trouble.is_none();
        self.journaled.iter().any(has_it)
    }

    /// The object that had the name before. The outer option is `None` if it was not looked up.
    pub fn seen(&self) -> Option<Option<Meta>> {
        self.n.map(|_| self.was.as_deref().copied())
    }
}

/// Changes that cannot be recorded.
impl Undo {
    /// The undo log has no directory.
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

    /// Whether the old state is in the journals that should have it, or without journals in the undo log.
    pub fn has_recorded(&self, change: &PendingChange) -> bool {
        let inner = self.0.borrow();
        if inner.missing.is_some() {
            return false;
        }
        if change.journaled.is_empty() {
            return !inner.has_failed && !change.has_lost_content;
        }
        change
            .journaled
            .iter()
            .all(|(log, n)| n.is_some() && !log.0.borrow().has_failed)
    }

    /// Counts a change that was made without a record. Returns how many there are.
    pub fn count_unrecorded(&self) -> usize {
        let mut inner = self.0.borrow_mut();
        inner.unrecorded += 1;
        inner.unrecorded
    }

    /// Whether an error has kept any change of this run from being recorded completely.
    pub fn has_gaps(&self) -> bool {
        let inner = self.0.borrow();
        inner.has_failed && inner.changes > 0 || inner.unrecorded > 0
    }
}

impl Undo {
    /// Before a file gets a backup beside it. Only the journal of a revision takes backups away again. The entry is written with
    /// that of the file.
    pub fn record_backup(&self, dir: &Dir, backup: &Backup) {
        let Some(path) = backup.path_beside() else { return };
        let Some(name) = path.file_name().map(|name| BStr::new(name.as_encoded_bytes())) else {
            return;
        };
        let inner = self.0.borrow();
        let concerns = |journal: &&Journal| matches!(*journal.scope(), Scope::Everything) && journal.admits(&path);
        for journal in inner.journals.iter().filter(concerns) {
            if let Some(log) = journal.log_for(&path, &inner.cause) {
                let _ = log.begin(dir, name, &path, KeepMethod::Backup, None, false);
            }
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

    /// Before the content of a file is changed in place.
    pub fn record_rewrite(&self, dir: &Dir, name: &BStr, path: &Path) -> PendingChange {
        self.begin(dir, name, path, KeepMethod::Copy, None, true)
    }

    /// After a script that the policy names has changed a file, whose old content the caller has.
    pub fn record_rewritten(&self, (dir, name, path): At<'_>, was: &Meta, content: &[u8]) {
        if !was.is_file() {
            return;
        }
        self.journal(path, KeepMethod::Copy, |log| {
            log.record_rewritten((dir, name, path), was, content);
            None
        });
        let plain = FileState::of(was);
        let n = self.write(true, |open| {
            let keep = open.kept(plain.size, |number, run| content::keep_bytes(content, was, run, number))?;
            Ok(open.was(path, false, ObjectState::File(plain.clone()), keep, None))
        });
        self.finish(&PendingChange::numbered(n), dir, name, None);
    }

    /// Before an object is renamed. The new path of a directory is logged; anything else is saved.
    pub fn record_move(&self, dir: &Dir, name: &BStr, path: &Path, to: &Path) -> PendingChange {
        self.begin(dir, name, path, KeepMethod::Moved(to), None, true)
    }

    /// Before mode or owner of an object are changed.
    pub fn record_perms(&self, meta: &Meta, path: &Path) -> PendingChange {
        let rights = Perms::of(meta);
        let was = match (meta.is_file(), meta.is_dir()) {
            (true, _) => ObjectState::File(FileState::of(meta)),
            (_, true) => ObjectState::Dir(rights),
            // A link has no mode, and its target does not change.
            _ if meta.is_link() => ObjectState::Link {
                target: String::new(),
                rights,
            },
            _ => ObjectState::Other(rights),
        };
        let n = self.write(true, |open| Ok(open.was(path, true, was, OldContent::Whole, None)));
        let journaled = self.journal(path, KeepMethod::Copy, |log| log.record_perms(meta, path).n);
        PendingChange {
            journaled,
            ..PendingChange::numbered(n)
        }
    }

    /// After the change: logs what has the name now. `digest` is that of its content, where it is known.
    pub fn finish(&self, begun: &PendingChange, dir: &Dir, name: &BStr, digest: Option<[u8; 32]>) {
        if begun.n.is_none() && begun.journaled.is_empty() {
            return;
        }
        let is = dir
            .look(name)
            .and_then(|meta| ObjectState::of(dir, name, meta.as_ref()));
        match is {
            Ok(mut is) => {
                if let (ObjectState::File(plain), Some(digest)) = (&mut is, digest) {
                    plain.digest = Some(hex(&digest));
                }
                self.write_result(begun, is);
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
            Ok(meta) if meta.is_file() => self.write_result(begun, ObjectState::File(FileState::of(&meta))),
            Ok(meta) if meta.is_dir() => self.write_result(begun, ObjectState::Dir(Perms::of(&meta))),
            Ok(meta) if meta.is_link() => self.write_result(
                begun,
                ObjectState::Link {
                    target: String::new(),
                    rights: Perms::of(&meta),
                },
            ),
            Ok(meta) => self.write_result(begun, ObjectState::Other(Perms::of(&meta))),
            Err(error) => self.failed(&error),
        }
    }

    /// Records a change in the journals that have the path in their scope.
    fn journal(
        &self,
        path: &Path,
        way: KeepMethod<'_>,
        record: impl Fn(&Undo) -> Option<u32>,
    ) -> Vec<(Undo, Option<u32>)> {
        self.0.borrow_mut().changes += 1;
        let inner = self.0.borrow();
        let concerns = |journal: &&Journal| match (&*journal.scope(), way) {
            (Scope::Everything, _) => journal.admits(path),
            (scope, KeepMethod::Moved(to)) => {
                let has = |path: &Path| scope.contains(path) || scope.is_inside(path);
                has(path) || path.is_dir() && has(to)
            }
            (scope, _) => scope.contains(path),
        };
        let logs = inner
            .journals
            .iter()
            .filter(concerns)
            .filter_map(|journal| journal.log_for(path, &inner.cause));
        logs.map(|log| (log.clone(), record(&log))).collect()
    }

    fn write_result(&self, begun: &PendingChange, is: ObjectState) {
        for (log, n) in &begun.journaled {
            log.write_result(&PendingChange::numbered(*n), is.clone());
        }
        if let (Some(n), Some(open)) = (begun.n, &mut self.0.borrow_mut().open) {
            open.line(&LogLine::Is { n, is });
        }
    }

    fn begin(
        &self,
        dir: &Dir,
        name: &BStr,
        path: &Path,
        way: KeepMethod<'_>,
        will: Option<ExpectedFile>,
        at_once: bool,
    ) -> PendingChange {
        let (at, is_linked) = ((dir, name, path), OnceCell::new());
        let journaled = self.journal(path, way, |log| log.save(at, way, will.clone(), at_once, &is_linked).n);
        PendingChange {
            journaled,
            ..self.save(at, way, will, at_once, &is_linked)
        }
    }

    /// Logs the state of an object in this log alone. The first log sets `is_linked`: the later ones would count its saved link.
    fn save(
        &self,
        (dir, name, path): At<'_>,
        way: KeepMethod<'_>,
        will: Option<ExpectedFile>,
        at_once: bool,
        is_linked: &OnceCell<bool>,
    ) -> PendingChange {
        let nothing = PendingChange::numbered(None);
        if !self.0.borrow().is_on() {
            return nothing;
        }
        // The change itself will fail for the same reason, and report it.
        let Ok(was) = dir.look(name) else { return nothing };
        let Ok(mut state) = ObjectState::of(dir, name, was.as_ref()) else {
            return nothing;
        };
        if let ObjectState::File(file) = &mut state {
            file.is_linked = *is_linked.get_or_init(|| file.is_linked);
        }
        // A sync for each temporary file would make `tidy:` many times slower.
        let is_unsynced = way == KeepMethod::Small && self.0.borrow().is_for_revision;
        let secrets =
            |all: &BTreeSet<String>| !all.is_empty() && all.contains(&key_of(path.as_os_str().as_encoded_bytes()));
        let is_secret = secrets(&self.0.borrow().secrets);
        let mut has_lost_content = false;
        let n = self.write(at_once && !is_unsynced, |open| {
            let keep = match &was {
                Some(_) if is_secret => OldContent::Lost("it had a secret".into()),
                Some(meta) => open.keep((dir, name, meta), &state, way, is_unsynced)?,
                None => OldContent::Whole,
            };
            has_lost_content = std::mem::take(&mut open.has_lost_content);
            let n = open.was(path, false, state, keep, will);
            if is_unsynced {
                open.write_out()?;
            }
            Ok(n)
        });
        PendingChange {
            n,
            was: was.map(Box::new),
            has_lost_content,
            ..nothing
        }
    }
}

impl ExpectedFile {
    /// The mode is unknown where an access list sets it.
    pub fn of(wanted: &Wanted, digest: &[u8; 32]) -> ExpectedFile {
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

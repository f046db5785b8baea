//! What an action calls before and after it changes an object: the entries of the undo log and of the attached journals.

use std::cell::OnceCell;
use std::collections::BTreeSet;
use std::io;
use std::path::{Path, PathBuf};

use bstr::BStr;

use super::content::{self, KeepMethod};
use super::record::LogLine;
use super::{ExpectedFile, FileState, Journal, ObjectState, OldContent, Perms, Scope, Undo, hex};
use dsau_transfer::fsx::{Backup, Dir, Meta, Place, Wanted};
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
    /// It removes a file to make room, which a full journal of a revision must not prevent.
    makes_room: bool,
}

impl PendingChange {
    fn numbered(n: Option<u32>) -> PendingChange {
        PendingChange {
            n,
            was: None,
            journaled: Vec::new(),
            makes_room: false,
        }
    }

    /// An error means that the change must not be made: a journal could not save the old state.
    pub fn check(&self) -> io::Result<()> {
        for (log, n) in &self.journaled {
            let inner = log.0.borrow();
            let is_needed = !(inner.is_optional || inner.is_for_revision && self.makes_room);
            if is_needed && (n.is_none() || inner.trouble.is_some()) {
                let why = inner.trouble.as_deref().unwrap_or("cannot stat it");
                return Err(io::Error::other(format!(
                    "cannot save the old version for rollback: {why}"
                )));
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
        let mut begun = self.begin(dir, name, path, KeepMethod::Small, None, true);
        begun.makes_room = true;
        begun
    }

    /// Before an object is removed for good.
    pub fn record_removal(&self, dir: &Dir, name: &BStr, path: &Path) -> io::Result<()> {
        let begun = self.record_replacement(dir, name, path);
        begun.check()?;
        self.write_result(&begun, ObjectState::Nothing);
        Ok(())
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

    /// After the parents of an object were made.
    pub fn record_new_dirs(&self, paths: &[PathBuf]) {
        for path in paths {
            self.journal(path, KeepMethod::Copy, |log| {
                log.record_new_dirs(std::slice::from_ref(path));
                None
            });
            let Ok(place) = Place::of(path) else { continue };
            let Ok(Some(meta)) = place.look() else { continue };
            let n = self.write(false, |open| {
                Ok(open.was(path, false, ObjectState::Nothing, OldContent::Whole, None))
            });
            self.write_result(&PendingChange::numbered(n), ObjectState::Dir(Perms::of(&meta)));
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
        let n = self.write(at_once && !is_unsynced, |open| {
            let keep = match &was {
                Some(_) if is_secret => OldContent::Lost("it had a secret".into()),
                Some(meta) => open.keep((dir, name, meta), &state, way, is_unsynced)?,
                None => OldContent::Whole,
            };
            let n = open.was(path, false, state, keep, will);
            if is_unsynced {
                open.write_out()?;
            }
            Ok(n)
        });
        PendingChange {
            n,
            was: was.map(Box::new),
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

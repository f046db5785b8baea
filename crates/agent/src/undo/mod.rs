//! The undo log: what a run changes can be taken back. Before an object is changed, its state is logged and its content
//! saved, by a hard link where that is safe, otherwise by a copy. Content that cannot be saved is reported, and the run goes
//! on. A run that changes nothing writes nothing.
//!
//! | file | owns |
//! |---|---|
//! | `record` | the format of a log, and the changes of a run: [`RunRecord`] |
//! | `store` | the logs of all runs, and their limits: [`UndoStore`] |
//! | `log` | writing the log of one run |
//! | `journal` | durable logs of watched paths, which a change depends on: [`Journal`] |
//! | `net_change` | the net effect of a journal on each object, and reverting it: [`NetChange`] |
//! | `content` | saving and restoring content |
//! | `compare` | whether an object is as a run left it |
//! | `describe` | the changes of a run as text and JSON |
//! | `restore`, `command` | restoring one object: [`Restore`]; a whole run: [`undo_run`] |

mod command;
mod compare;
mod content;
pub mod describe;
mod journal;
mod log;
mod net_change;
mod record;
mod restore;
mod store;

use std::cell::RefCell;
use std::io;
use std::path::{Path, PathBuf};
use std::rc::Rc;

use bstr::{BStr, BString};

use content::KeepMethod;
use dsau_transfer::fsx::{Backup, Dir, Meta, Place, Wanted};
use dsau_transfer::state::key_of;
use log::OpenLog;
use record::LogLine;

pub use command::{Progress, Refusal, UndoError, Undone, undo_run};
pub use journal::{Journal, Reverted, Scope};
pub use net_change::NetChange;
pub use record::{After, ExpectedFile, FileState, ObjectChange, ObjectState, OldContent, Perms, RunHeader, RunRecord};
pub use restore::{Restore, Restored, Verdict};
pub use store::{Limits, UndoStore};

/// The undo log of a run. Clones write to the same log.
#[derive(Clone, Debug, Default)]
pub struct Undo(Rc<RefCell<Inner>>);

#[derive(Debug, Default)]
struct Inner {
    /// The state directory; `None`: nothing is logged.
    state: Option<PathBuf>,
    header: RunHeader,
    limits: Limits,
    open: Option<OpenLog>,
    /// Why logging ended, until that is reported.
    trouble: Option<String>,
    /// This is the log of a [`Journal`].
    is_durable: bool,
    /// It is the journal of a revision.
    is_for_revision: bool,
    /// A change is made even if this log cannot record it.
    is_optional: bool,
    /// The number of changes so far.
    changes: u64,
    /// They also get the changes of the paths in their scope.
    journals: Vec<Journal>,
    /// The lock key of the current promise, for the journals.
    cause: String,
}

/// A change that was logged and is about to be made.
#[derive(Debug)]
#[must_use = "the change must be followed by `Undo::finish` or `Undo::finish_perms`"]
pub struct PendingChange {
    /// Its number in the log; `None`: it is not logged.
    n: Option<u32>,
    was: Option<Meta>,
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

    /// The object that had the name before. The outer option is `None` if it was not looked up.
    pub fn seen(&self) -> Option<Option<Meta>> {
        self.n.map(|_| self.was)
    }
}

impl Undo {
    /// The log of a run in that state directory.
    pub fn below(state: &Path, at: i64) -> Undo {
        let undo = Undo::default();
        {
            let mut inner = undo.0.borrow_mut();
            inner.state = Some(state.to_path_buf());
            inner.header.at = at;
        }
        undo
    }

    fn durable(state: &Path, is_for_revision: bool, is_optional: bool) -> Undo {
        let undo = Undo::below(state, jiff::Timestamp::now().as_second());
        {
            let inner = &mut *undo.0.borrow_mut();
            (inner.is_durable, inner.is_for_revision, inner.is_optional) = (true, is_for_revision, is_optional);
        }
        undo
    }

    /// From now on the journal also gets the changes in its scope.
    pub fn attach(&self, journal: &Journal) {
        self.0.borrow_mut().journals.push(journal.clone());
    }

    pub fn detach(&self, journal: &Journal) {
        self.0.borrow_mut().journals.retain(|other| !other.is_same(journal));
    }

    /// Names the promise that makes the next changes. The closure is called only if there are journals.
    pub fn set_cause(&self, cause: impl FnOnce() -> String) {
        let mut inner = self.0.borrow_mut();
        if !inner.journals.is_empty() {
            inner.cause = cause();
        }
    }

    /// Whether a service watches the path. Such a file gets no backup beside it, which the service might read.
    pub fn is_watched(&self, path: &Path) -> bool {
        let watches = |journal: &Journal| matches!(&*journal.scope(), scope @ Scope::Below(_) if scope.contains(path));
        self.0.borrow().journals.iter().any(watches)
    }

    /// In a dry run: tells the journals that the path would change.
    pub fn would_change(&self, path: &Path) {
        let inner = self.0.borrow();
        let journals = inner.journals.iter();
        journals
            .filter(|journal| journal.scope().contains(path))
            .for_each(|journal| journal.touch(path));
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
            (scope, KeepMethod::Moved(_)) => scope.contains(path) || scope.is_inside(path),
            (scope, _) => scope.contains(path),
        };
        let logs = inner
            .journals
            .iter()
            .filter(concerns)
            .filter_map(|journal| journal.log_for(path, &inner.cause));
        logs.map(|log| (log.clone(), record(&log))).collect()
    }

    /// The number of changes that this run has made to files.
    pub fn changes(&self) -> u64 {
        self.0.borrow().changes
    }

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
                let _ = log.begin(dir, name, &path, KeepMethod::Link, None, false);
            }
        }
    }

    /// Sets the policy that runs from now on.
    pub fn set_policy(&self, policy: &str) {
        let mut inner = self.0.borrow_mut();
        inner.header.policy = policy.to_string();
        let line = LogLine::Run(inner.header.clone());
        if let Some(open) = &mut inner.open {
            open.line(&line);
        }
    }

    /// This run undoes another one.
    pub(super) fn set_undo_of(&self, run: u32) {
        self.0.borrow_mut().header.undo_of = Some(run);
    }

    pub fn set_limits(&self, limits: Limits) {
        self.0.borrow_mut().limits = limits;
    }

    /// Why nothing is logged any more. Given once.
    pub(crate) fn take_failure(&self) -> Option<String> {
        self.0.borrow_mut().trouble.take()
    }

    /// The number of this run; none where it changed nothing.
    pub fn run(&self) -> Option<u32> {
        self.0.borrow().open.as_ref().map(|open| open.run)
    }

    /// Logs which object is restored next: after a kill the next undo knows that it may be half done.
    pub(super) fn record_restore(&self, path: &BStr) {
        self.write(true, |open| {
            open.line(&LogLine::Back { path: key_of(path) });
            Ok(0)
        });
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

    /// Writes what is buffered.
    pub fn flush(&self) {
        let mut inner = self.0.borrow_mut();
        inner.journals.iter().for_each(Journal::flush);
        if let Some(Err(error)) = inner.open.as_mut().map(OpenLog::flush) {
            inner.fail(&error);
        }
    }

    /// To be called at the end of the run.
    pub fn close(&self) {
        self.flush();
        let inner = self.0.borrow();
        if let Some(open) = &inner.open {
            // An error only means that the files are counted again.
            let _ = store::note_bytes(&open.dir, open.bytes);
        }
    }

    fn failed(&self, error: &io::Error) {
        self.0.borrow_mut().fail(error);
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
        let journaled = self.journal(path, way, |log| {
            log.begin(dir, name, path, way, will.clone(), at_once).n
        });
        let nothing = PendingChange {
            journaled,
            ..PendingChange::numbered(None)
        };
        if !self.0.borrow().is_on() {
            return nothing;
        }
        // The change itself will fail for the same reason, and report it.
        let Ok(was) = dir.look(name) else { return nothing };
        let Ok(state) = ObjectState::of(dir, name, was.as_ref()) else {
            return nothing;
        };
        // A sync for each temporary file would make `tidy:` many times slower.
        let is_unsynced = way == KeepMethod::Small && self.0.borrow().is_for_revision;
        let n = self.write(at_once && !is_unsynced, |open| {
            let keep = match &was {
                Some(meta) => open.keep((dir, name, meta), &state, way, is_unsynced)?,
                None => OldContent::Whole,
            };
            let n = open.was(path, false, state, keep, will);
            if is_unsynced {
                open.write_out()?;
            }
            Ok(n)
        });
        PendingChange { n, was, ..nothing }
    }

    fn write(&self, at_once: bool, what: impl FnOnce(&mut OpenLog) -> io::Result<u32>) -> Option<u32> {
        let mut inner = self.0.borrow_mut();
        if !inner.is_on() {
            return None;
        }
        let result = inner.open().and_then(|open| {
            let n = what(open)?;
            if at_once || open.is_buffer_full() {
                open.flush()?;
            }
            Ok(n)
        });
        result.map_err(|error| inner.fail(&error)).ok()
    }
}

impl Inner {
    fn is_on(&self) -> bool {
        self.state.is_some() && self.limits.days > 0
    }

    fn open(&mut self) -> io::Result<&mut OpenLog> {
        if self.open.is_none() {
            let state = self.state.as_deref().unwrap_or(Path::new("/"));
            self.open = Some(OpenLog::create(state, &self.header, self.limits, self.is_durable)?);
        }
        self.open.as_mut().ok_or_else(|| io::ErrorKind::NotFound.into())
    }

    fn fail(&mut self, error: &io::Error) {
        self.state = None;
        self.trouble = Some(error.to_string());
        if self.is_durable {
            // No line may follow one that was cut off.
            self.open = None;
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

/// Reports that the undo log ended.
pub(super) fn tell(report: &mut super::report::Report<'_>, why: &str) {
    report.error(format_args!(
        "Cannot write the undo log; the changes of this run cannot be undone: {why}"
    ));
}

fn hex(digest: &[u8; 32]) -> String {
    blake3::Hash::from_bytes(*digest).to_hex().to_string()
}

pub fn path_of(path: &BString) -> PathBuf {
    super::job::BytesPath::as_path(path).to_path_buf()
}

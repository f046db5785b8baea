//! The undo log: what a run changes can be taken back. Before an object is changed, its state is logged and its content
//! saved, by a hard link where that is safe, otherwise by a copy. Content that cannot be saved is reported, and the run goes
//! on. A run that changes nothing writes nothing.
//!
//! | file | owns |
//! |---|---|
//! | `record` | the format of a log, and the changes of a run: [`RunRecord`] |
//! | `store` | the logs of all runs, and their limits: [`UndoStore`] |
//! | `recording` | the entries around a change, and whether it may be made without them: [`PendingChange`] |
//! | `log` | writing the log of one run |
//! | `journal` | durable logs of watched paths, which a change depends on: [`Journal`] |
//! | `scope` | which paths a journal records: [`Scope`] |
//! | `secrets` | finding the secrets that journals have delivered, and removing their copies |
//! | `net_change` | the net effect of a journal on each object: [`NetChange`] |
//! | `retyped` | objects whose directory has become a link, or was one |
//! | `packaged` | new objects that a package has adopted, which a revert does not remove |
//! | `content` | saving and restoring content |
//! | `batch` | restoring many files with few syncs: [`RestoreBatch`] |
//! | `compare` | whether an object is as a run left it |
//! | `describe` | the changes of a run as text and JSON |
//! | `restore` | restoring one object: [`Restore`]. `going_back` decides which objects are restored |

mod batch;

mod compare;
mod content;
pub mod describe;
mod journal;
mod log;
mod net_change;
mod packaged;
mod record;
mod recording;

mod restore;
mod retyped;
mod scope;
pub mod secrets;
mod store;

use std::cell::RefCell;
use std::collections::BTreeSet;
use std::io;
use std::path::{Path, PathBuf};
use std::rc::Rc;

use bstr::{BStr, BString};

use dsau_transfer::fsx::{Digests, Dir, digest_of};
use dsau_transfer::state::key_of;
use log::OpenLog;
use record::LogLine;

pub use batch::RestoreBatch;

pub use compare::Verdict;
pub use content::Xattrs;
pub use journal::{EarlyLoad, Journal};
pub use net_change::NetChange;
pub use packaged::PackageOwners;
pub use record::{After, ExpectedFile, FileState, ObjectChange, ObjectState, OldContent, Perms, RunHeader, RunRecord};
pub use recording::{MissingJournal, PendingChange};

pub use restore::{Restore, Restored};
pub use scope::{Pattern, Scope, expand, is_wildcard, resolve_parent};
pub use store::{Limits, UndoStore};

/// The set-user-ID and set-group-ID bits of a mode.
pub(super) const SET_ID_BITS: u32 = 0o6000;

/// The undo log of a run. Clones write to the same log.
#[derive(Clone, Debug, Default)]
pub struct Undo(Rc<RefCell<Inner>>);

#[derive(Debug, Default)]
struct Inner {
    /// The state directory. `None` if nothing is logged: in a dry run, or after a failure.
    state: Option<PathBuf>,
    header: RunHeader,
    limits: Limits,
    open: Option<OpenLog>,
    /// Why changes are missing, until that is reported.
    trouble: Option<io::Error>,
    /// Logging has ended with an error.
    has_failed: bool,
    missing: Option<MissingJournal>,
    /// The number of changes that were made without a record.
    unrecorded: usize,
    /// A change was made that is in no journal, so that only this log can take it back.
    is_sole_record: bool,
    /// This is the log of a [`Journal`].
    is_durable: bool,
    /// This is the log of the journal of a revision, not of a service.
    is_for_revision: bool,
    /// A change is made even if this log cannot record it.
    is_optional: bool,
    /// The number of changes so far.
    changes: u64,
    /// The attached journals, which also get the changes of the paths in their scope.
    journals: Vec<Journal>,
    /// The lock key of the current promise, for the journals.
    cause: String,
    /// The escaped paths whose content is not saved.
    secrets: BTreeSet<String>,

    /// The digests of files that the agent keeps from run to run.
    digests: Rc<Digests>,
    /// A cache for the digests of the files that this run compares in order to restore them; each is compared several times. Unlike
    /// `digests`, it has nothing from earlier runs. Such a digest may be stale, since a write through mmap(2) may leave the times of a
    /// file unchanged, and a revert must not overwrite that write.
    compared: Rc<Digests>,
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
            inner.is_durable = true;
            inner.is_for_revision = is_for_revision;
            inner.is_optional = is_optional;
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

    /// The attached journals of watched paths.
    pub fn service_journals(&self) -> Vec<Journal> {
        let is_of_service = |journal: &&Journal| matches!(*journal.scope(), Scope::Below(_));
        self.0.borrow().journals.iter().filter(is_of_service).cloned().collect()
    }

    /// See [`Undo::set_cause`].
    pub fn cause(&self) -> String {
        self.0.borrow().cause.clone()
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
        for journal in &self.0.borrow().journals {
            if journal.scope().contains(path) {
                journal.touch(path);
            }
        }
    }

    /// The number of changes that this run has made to files.
    pub fn changes(&self) -> u64 {
        self.0.borrow().changes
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
    pub(crate) fn set_undo_of(&self, run: u32) {
        self.0.borrow_mut().header.undo_of = Some(run);
    }

    /// Does `work`, and meanwhile keeps no copy of the files at these escaped paths.
    pub fn hiding<T>(&self, secrets: &BTreeSet<String>, work: impl FnOnce() -> T) -> T {
        self.0.borrow_mut().secrets.clone_from(secrets);
        let result = work();
        self.0.borrow_mut().secrets.clear();
        result
    }

    /// Shares the digests of the agent, so that neither side reads a file that the other has just written.
    pub fn set_digests(&self, digests: Rc<Digests>) {
        self.0.borrow_mut().digests = digests;
    }

    fn digests(&self) -> Rc<Digests> {
        Rc::clone(&self.0.borrow().digests)
    }

    fn compared(&self) -> Rc<Digests> {
        Rc::clone(&self.0.borrow().compared)
    }

    pub fn set_limits(&self, limits: Limits) {
        self.0.borrow_mut().limits = limits;
    }

    /// Why nothing is logged any more. The reason is returned only once.
    pub(crate) fn take_failure(&self) -> Option<String> {
        self.0.borrow_mut().trouble.take().map(|error| error.to_string())
    }

    /// The number of this run, or `None` if it has logged nothing.
    pub fn run(&self) -> Option<u32> {
        self.0.borrow().open.as_ref().map(|open| open.run)
    }

    /// Logs which object is restored next: after a kill the next undo knows that it may be half done.
    pub(crate) fn record_restore(&self, path: &BStr) {
        self.write(true, |open| {
            open.line(&LogLine::Back { path: key_of(path) });
            // This line is no numbered entry, and the number is not used.
            Ok(0)
        });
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

    /// Has `write_lines` add to the log, which is opened if necessary, and flushes it if `at_once`. Returns the number of the entry, or
    /// `None` if logging is off or fails. A failure ends the logging.
    fn write(&self, at_once: bool, write_lines: impl FnOnce(&mut OpenLog) -> io::Result<u32>) -> Option<u32> {
        let mut inner = self.0.borrow_mut();
        if !inner.is_on() {
            return None;
        }

        let is_for_service = inner.is_durable && !inner.is_for_revision;
        inner
            .open()
            .and_then(|open| {
                open.notes_real_paths = is_for_service;
                let n = write_lines(open)?;
                if at_once || open.is_buffer_full() {
                    open.flush()?;
                }
                Ok(n)
            })
            .map_err(|error| inner.fail(&error))
            .ok()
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
        if self.is_durable || !self.has_failed {
            self.trouble = Some(io::Error::new(error.kind(), error.to_string()));
        }
        self.has_failed = true;
        if self.is_durable {
            // No line may follow one that was cut off.
            self.open = None;
        }
    }
}

/// Reports that the undo log ended.
pub(crate) fn tell(report: &mut crate::reporting::report::Report<'_>, why: &str) {
    report.error(format_args!(
        "Cannot write the undo log; the changes of this run cannot be undone: {why}"
    ));
}

fn hex(digest: &[u8; 32]) -> String {
    blake3::Hash::from_bytes(*digest).to_hex().to_string()
}

/// The digest of a file, in the form of the logs. `None` unless it is a regular file, and not empty.
pub fn content_digest(dir: &Dir, name: &BStr) -> io::Result<Option<String>> {
    match dir.look(name)? {
        Some(meta) if meta.is_file() && meta.size() > 0 => Ok(Some(hex(&digest_of(dir.read(name)?)?))),
        _ => Ok(None),
    }
}

pub fn path_of(path: &BString) -> PathBuf {
    crate::BytesPath::as_path(path).to_path_buf()
}

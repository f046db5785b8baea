//! Writes the log of one run, and saves old content beside it. The same code writes the *undo log*, which has size limits and is not
//! synced, and the logs of *journals*, which are durable because the revert of a service or a revision depends on them.

use std::collections::HashSet;
use std::fs::File;
use std::io::{self, Write};
use std::path::{Path, PathBuf};

use bstr::{BStr, BString, ByteSlice};

use super::content::{self, KeepMethod};
use super::record::{ExpectedFile, LOG, LogLine, ObjectState, OldContent, Perms, RunHeader};
use super::store::{Limits, UndoStore};
use dsau_transfer::fsx::{self, Dir, Meta};
use dsau_transfer::state::key_of;

/// Bytes that are buffered before they are written.
const BUFFER: usize = 64 << 10;
/// The most files whose content one run saves.
const MAX_CONTENTS: u32 = 20_000;

#[derive(Debug)]
pub(super) struct OpenLog {
    pub run: u32,
    pub dir: Dir,
    log: File,
    /// The lines that are not written yet.
    buffer: Vec<u8>,
    /// The number of the next entry.
    next: u32,
    /// How many files are saved.
    contents: u32,
    /// The size of the saved files.
    pub bytes: u64,
    max_bytes: u64,
    /// The log of a journal: synced, and without limits.
    is_durable: bool,
    /// See [`super::ObjectChange::real`].
    pub notes_real_paths: bool,
    /// The error that has kept the content of the last entry from being saved.
    pub content_error: Option<io::Error>,
    /// Saved contents that are not synced yet.
    unsynced: Vec<BString>,
    /// The directory of the run has entries that are not synced yet.
    has_new_names: bool,
    /// The directories above that of the run. They are synced once, at the first flush.
    unsynced_parents: Vec<Dir>,
    /// The directories that are entered ahead, and not made yet.
    expected: HashSet<PathBuf>,
}

impl OpenLog {
    pub fn create(state: &Path, header: &RunHeader, limits: Limits, is_durable: bool) -> io::Result<OpenLog> {
        let store = UndoStore::make(state)?;
        let (run, dir) = store.begin()?;
        let mut unsynced_parents = Vec::new();
        if is_durable {
            unsynced_parents = store.into_dirs(state)?;
        } else if header.undo_of.is_none() {
            // Only runs of a policy prune: an undo must not remove what it restores from.
            let _ = store.prune(run, header.at, limits);
        }

        let log = dir.create_new(LOG.into(), 0o600)?;
        let mut open = OpenLog {
            run,
            dir,
            log,
            buffer: Vec::new(),
            next: 1,
            contents: 0,
            bytes: 0,
            max_bytes: limits.bytes / 2,
            is_durable,
            notes_real_paths: false,
            content_error: None,
            unsynced: Vec::new(),
            has_new_names: true,
            unsynced_parents,
            expected: HashSet::new(),
        };
        open.line(&LogLine::Run(header.clone()));
        Ok(open)
    }

    pub fn is_buffer_full(&self) -> bool {
        self.buffer.len() > BUFFER
    }

    pub fn line(&mut self, line: &LogLine) {
        if serde_json::to_writer(&mut self.buffer, line).is_ok() {
            self.buffer.push(b'\n');
        }
    }

    /// Logs the state of an object before its change, and returns the number of the entry. `rights`: only mode and owner change.
    pub fn record_before(
        &mut self,
        path: &Path,
        rights: bool,
        was: ObjectState,
        keep: OldContent,
        will: Option<ExpectedFile>,
    ) -> u32 {
        let n = self.next;
        self.next += 1;
        let real = if self.notes_real_paths { real_path(path) } else { None };
        self.line(&LogLine::Was {
            n,
            real: real.map(|real| key_of(real.as_os_str().as_encoded_bytes())),
            path: key_of(path.as_os_str().as_encoded_bytes()),
            rights,
            was,
            keep,
            will,
        });
        n
    }

    /// Enters a missing directory as if it had been made. If it never is, a revert finds the path as it was before. If something else
    /// appears there, it differs from the entry, and so stays.
    pub fn expect_directory(&mut self, path: &Path, rights: Perms) -> u32 {
        let n = self.record_before(path, false, ObjectState::Nothing, OldContent::Whole, None);
        let is = ObjectState::Dir(rights);
        self.line(&LogLine::Is { n, is });
        self.expected.insert(path.into());
        n
    }

    /// Whether the creation of this object needs no sync, because it was entered ahead. That holds once.
    pub fn take_expected(&mut self, path: &Path) -> bool {
        self.expected.remove(path) && self.unsynced.is_empty()
    }

    /// Saves the old content of an object, and returns where it is. With `is_limited`, even a journal keeps only what an undo log would.
    pub fn keep(
        &mut self,
        dir: &Dir,
        name: &BStr,
        meta: &Meta,
        state: &ObjectState,
        method: KeepMethod<'_>,
        is_limited: bool,
    ) -> io::Result<OldContent> {
        if let KeepMethod::Moved(to) = method
            && meta.is_dir()
        {
            return Ok(OldContent::Moved(key_of(to.as_os_str().as_encoded_bytes())));
        }

        let ObjectState::File(file) = state else {
            return Ok(match state {
                ObjectState::Other(_) => OldContent::Lost("it was not a regular file".into()),
                _ => OldContent::Whole,
            });
        };
        if is_limited && self.is_full(file.size) {
            return Ok(OldContent::Lost("the size limit of the journal was reached".into()));
        }

        let any_size = self.is_durable && !is_limited;
        let kept = self.keep_with(file.size, |number, run| {
            content::keep(dir, name, meta, run, number, method, any_size)
        })?;

        // If an old backup was saved by a hard link, it is taken off the list of contents to sync. Nothing has ever synced a backup, so
        // the link is as durable as the backup was.
        if method == KeepMethod::Backup {
            let is_link = |saved: &mut BString| {
                self.dir
                    .meta(saved.as_bstr())
                    .is_ok_and(|saved| saved.inode() == meta.inode())
            };
            self.unsynced.pop_if(is_link);
        }
        Ok(kept)
    }

    fn is_full(&self, size: u64) -> bool {
        self.contents >= MAX_CONTENTS || size > self.max_bytes.saturating_sub(self.bytes)
    }

    /// Saves content of this size by calling `keep`, unless the limits of the run forbid it. `keep` gets the number under which to save
    /// it and the directory of the run, and returns false if the content is too large.
    pub fn keep_with(&mut self, size: u64, keep: impl FnOnce(u32, &Dir) -> io::Result<bool>) -> io::Result<OldContent> {
        if !self.is_durable && self.is_full(size) {
            return Ok(OldContent::Lost("the size limit of the undo log was reached".into()));
        }

        let number = self.next;
        match keep(number, &self.dir) {
            Ok(true) => {
                self.contents += 1;
                self.bytes += size;
                if self.is_durable {
                    self.unsynced.push(number.to_string().into());
                    self.has_new_names = true;
                }
                Ok(OldContent::Content(number))
            }
            Ok(false) => Ok(OldContent::Lost(format!(
                "its size ({size} bytes) exceeds the size limit"
            ))),
            // A journal must have the content, and a full disk ends any log. After other errors only this content is lost.
            Err(error) if self.is_durable || error.kind() == io::ErrorKind::StorageFull => Err(error),
            Err(error) => {
                let lost = OldContent::Lost(error.to_string());
                if !is_limitation(&error) {
                    self.content_error = Some(error);
                }
                Ok(lost)
            }
        }
    }

    /// Writes the lines, so that they outlast this process. The next [`OpenLog::flush`] with a line syncs them.
    pub fn write_out(&mut self) -> io::Result<()> {
        self.log.write_all(&std::mem::take(&mut self.buffer))
    }

    pub fn flush(&mut self) -> io::Result<()> {
        let lines = std::mem::take(&mut self.buffer);
        if !self.is_durable || lines.is_empty() {
            return self.log.write_all(&lines);
        }

        // The content first: a line must not refer to content that a power cut has lost.
        let contents = std::mem::take(&mut self.unsynced);
        fsx::sync_staged(contents.iter().map(|name| (&self.dir, name.as_bstr())))?;
        if std::mem::take(&mut self.has_new_names) {
            self.dir.sync()?;
        }

        // The parent directories come last, when their sync is cheap: the syncs above have usually committed them too.
        self.unsynced_parents.drain(..).try_for_each(|parent| parent.sync())?;
        self.log.write_all(&lines)?;
        self.log.sync_data()
    }
}

/// The agent may not read the file, or the state directory cannot hold its access list. Like a size limit, that is not a failure.
fn is_limitation(error: &io::Error) -> bool {
    error.kind() == io::ErrorKind::PermissionDenied || error.raw_os_error() == Some(nix::libc::EOPNOTSUPP)
}

/// The path without the links above it; `None` if there are none.
fn real_path(path: &Path) -> Option<PathBuf> {
    let parent = match fsx::Place::of(path) {
        Ok(place) => std::fs::read_link(place.dir.proc_path()).ok()?,
        // A directory may be entered before its parent is made.
        Err(_) => real_path(path.parent()?)?,
    };
    let real = parent.join(path.file_name()?);
    (real != path).then_some(real)
}

impl Drop for OpenLog {
    fn drop(&mut self) {
        let _ = self.flush();
    }
}

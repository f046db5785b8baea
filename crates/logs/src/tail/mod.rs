//! clog_tail(8): copies new lines of text logs to the journal, each once.
//!
//! A file is followed by its inode and its first bytes, not by its name, so it is still found after a rotation. Each journal entry
//! carries the file's ID and offset: after a crash the journal itself says where to continue. The state file maps IDs to files, and has
//! the offsets for when the journal no longer has them.

mod journal;
mod logs;

use std::collections::{HashMap, HashSet};
use std::fs::{self, File, Metadata};
use std::io;
use std::os::unix::fs::{FileExt, MetadataExt};
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant, SystemTime};

use bstr::ByteSlice;
use serde::{Deserialize, Serialize};

use crate::Error;
use crate::collect::Warning;
use crate::error::optional;

pub use journal::Journald;
pub use logs::{TextLog, find};

/// Bytes that identify the content of a file.
const HEAD: usize = 256;
/// Bytes read at once; a longer line is split.
const CHUNK: usize = 48 << 10;
/// How long a rotated file is watched after its last line, for a program that has not reopened its log yet.
const LINGER: Duration = Duration::from_secs(300);
const SAVE_INTERVAL: Duration = Duration::from_secs(2);
/// File times lag behind the clock by up to this much.
const TICK: Duration = Duration::from_millis(20);

pub struct Line<'a> {
    pub log: &'a TextLog,
    pub file_id: &'a str,
    /// The offset after the line.
    pub end: u64,
    pub text: &'a [u8],
}

pub trait Journal {
    fn send(&mut self, line: &Line<'_>) -> io::Result<()>;
    /// The end of the last line of this file that the journal has.
    fn offset(&mut self, file_id: &str) -> io::Result<Option<u64>>;
}

/// What is saved of a followed file.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
struct Progress {
    id: String,
    log: TextLog,
    inode: u64,
    head: Vec<u8>,
    offset: u64,
    /// Rotations of the log that were written after this time and are not followed are new.
    since: SystemTime,
}

struct Followed {
    progress: Progress,
    file: File,
    device: u64,
    last_read: Instant,
    warning: Warning,
}

impl Followed {
    fn new(mut progress: Progress, (file, metadata): (File, Metadata)) -> Self {
        progress.inode = metadata.ino();
        Followed {
            progress,
            file,
            device: metadata.dev(),
            last_read: Instant::now(),
            warning: Warning::default(),
        }
    }

    fn is(&self, metadata: &Metadata) -> bool {
        (self.device, self.progress.inode) == (metadata.dev(), metadata.ino())
    }
}

impl Progress {
    /// Whether a file has what was read so far.
    fn is_in(&self, file: &File) -> bool {
        let mut head = vec![0; self.head.len()];
        file.metadata().is_ok_and(|metadata| metadata.len() >= self.offset)
            && file.read_exact_at(&mut head, 0).is_ok()
            && head == self.head
    }

    /// The file under whatever name it has now, or else the copy that copytruncate made. Two of inode, content and name must agree.
    fn locate(&self) -> Option<(File, Metadata)> {
        let mut files = logs::neighbours(&self.log.path);
        files.retain(|(path, metadata)| {
            let is_named = *path == self.log.path || logs::is_rotation(path, &self.log.path);
            u8::from(metadata.ino() == self.inode) + u8::from(!self.head.is_empty()) + u8::from(is_named) >= 2
        });
        files.sort_by_key(|(_, metadata)| metadata.ino() == self.inode);
        let mut files = files.iter().rev().filter_map(|(path, _)| logs::open(path).ok());
        files.find(|(file, _)| self.is_in(file))
    }

    /// What must be saved before lines are sent.
    fn identity(&self) -> (&str, u64, usize) {
        (&self.id, self.inode, self.head.len())
    }
}

pub struct Tailer<J> {
    journal: J,
    state_file: PathBuf,
    /// Older files of a log come first.
    files: Vec<Followed>,
    /// Files that are not open: truncated, not found yet after a start, or no longer configured.
    absent: Vec<Progress>,
    saved: (Vec<Progress>, Instant),
    warnings: HashMap<PathBuf, Warning>,
}

impl<J: Journal> Tailer<J> {
    pub fn new(mut journal: J, state_file: &Path) -> Result<Self, Error> {
        let path = state_file.to_path_buf();
        let bytes = optional(fs::read(&path)).map_err(Error::io("read", &path))?;
        let saved = bytes
            .map(|bytes| serde_json::from_slice::<Vec<Progress>>(&bytes))
            .transpose();
        let saved = saved
            .map_err(|source| Error::State { path, source })?
            .unwrap_or_default();
        let mut absent = saved.clone();
        for progress in &mut absent {
            let offset = journal.offset(&progress.id);
            let offset = offset.map_err(Error::io("find the position in", &progress.log.path))?;
            progress.offset = offset.unwrap_or(progress.offset);
        }
        Ok(Tailer {
            journal,
            state_file: state_file.to_path_buf(),
            files: Vec::new(),
            absent,
            saved: (saved, Instant::now()),
            warnings: HashMap::new(),
        })
    }

    /// Sends some of the new lines of each log. True if there may be more.
    pub fn poll(&mut self, logs: &[TextLog]) -> Result<bool, Error> {
        let truncated = self
            .files
            .extract_if(.., |followed| !followed.progress.is_in(&followed.file));
        self.absent.extend(truncated.map(|followed| followed.progress));
        let mut current = Vec::new();
        for log in logs {
            let found = optional(self.discover(log)).map_err(Error::io("read", &log.path));
            current.extend(
                self.warnings
                    .entry(log.path.clone())
                    .or_default()
                    .check(found)
                    .flatten(),
            );
        }
        self.save(false)?;
        let (mut busy, mut finished) = (HashSet::new(), Vec::new());
        for index in 0..self.files.len() {
            let followed = &self.files[index];
            let path = followed.progress.log.path.clone();
            let is_retired = followed.last_read.elapsed() > LINGER && !current.iter().any(|file| followed.is(file));
            if busy.contains(&path) {
                continue;
            }
            if self.read(index, is_retired)? {
                busy.insert(path);
            } else if is_retired {
                finished.push(index);
            }
        }
        finished.into_iter().rev().for_each(|index| self.retire(index));
        Ok(!busy.is_empty())
    }

    fn retire(&mut self, index: usize) {
        let Followed { progress, file, .. } = self.files.remove(index);
        // The file must not count as a new rotation later.
        let written = file.metadata().and_then(|metadata| metadata.modified());
        let written = written.unwrap_or(progress.since) + 2 * TICK;
        for other in self.files.iter_mut().filter(|other| other.progress.log == progress.log) {
            other.progress.since = other.progress.since.max(written);
        }
        // A log that is no longer configured continues here when it is again.
        if fs::metadata(&progress.log.path).is_ok_and(|file| file.ino() == progress.inode) {
            self.absent.push(progress);
        }
    }

    /// Follows the file that has the name of the log now, and rotations that came and went unseen.
    fn discover(&mut self, log: &TextLog) -> io::Result<Metadata> {
        let now = SystemTime::now();
        let metadata = fs::symlink_metadata(&log.path)?;
        // A rotated file can have a name that makes it a log of its own: `app-1.log`.
        let is_related = |progress: &Progress| progress.log == *log || progress.inode == metadata.ino();
        // While nothing of a file has been read, its truncation does not show: only the copy does.
        let is_started = |file: &Followed| file.is(&metadata) && (file.progress.offset > 0 || metadata.len() == 0);
        if self.files.iter().any(is_started) && !self.absent.iter().any(is_related) {
            return Ok(metadata);
        }
        let is_followed = |files: &[Followed], metadata: &Metadata| files.iter().any(|file| file.is(metadata));
        let known = self.files.iter().map(|file| &file.progress).chain(&self.absent);
        let since = known.filter(|known| known.log == *log).map(|known| known.since).max();
        for progress in self
            .absent
            .extract_if(.., |progress| is_related(progress))
            .collect::<Vec<_>>()
        {
            match progress
                .locate()
                .filter(|(_, metadata)| !is_followed(&self.files, metadata))
            {
                Some(file) => self.files.push(Followed::new(progress, file)),
                None => log::info!(
                    "{} was replaced; its previous content is gone",
                    progress.log.path.display()
                ),
            }
        }
        let mut files = since.map(|_| logs::neighbours(&log.path)).unwrap_or_default();
        files.retain(|(path, metadata)| {
            logs::is_rotation(path, &log.path) && metadata.modified().ok().map(|time| time + TICK) >= since
        });
        let nanoseconds = now
            .duration_since(SystemTime::UNIX_EPOCH)
            .unwrap_or_default()
            .as_nanos();
        for (number, path) in files.iter().map(|(path, _)| path).chain([&log.path]).enumerate() {
            let (file, metadata) = logs::open(path)?;
            if !is_followed(&self.files, &metadata) {
                let progress = Progress {
                    id: format!("{nanoseconds:x}-{number}"),
                    log: log.clone(),
                    inode: 0,
                    head: Vec::new(),
                    offset: 0,
                    since: now,
                };
                self.files.push(Followed::new(progress, (file, metadata)));
            }
        }
        Ok(metadata)
    }

    /// Sends the whole lines of one chunk; with `is_last`, also an unfinished one. False if there were none.
    fn read(&mut self, index: usize, is_last: bool) -> Result<bool, Error> {
        let Followed {
            progress,
            file,
            warning,
            ..
        } = &mut self.files[index];
        let mut chunk = vec![0; CHUNK];
        let length = file
            .read_at(&mut chunk, progress.offset)
            .map_err(Error::io("read", &progress.log.path));
        let length = warning.check(length).unwrap_or(0);
        let whole = chunk[..length].rfind_byte(b'\n').map(|end| end + 1);
        chunk.truncate(whole.unwrap_or(if is_last || length == CHUNK { length } else { 0 }));
        if chunk.is_empty() {
            return Ok(false);
        }
        // It was truncated just now; the next poll looks for the copy.
        if !progress.is_in(file) {
            return Ok(true);
        }
        if let Some(known) = progress.head.len().checked_sub(progress.offset as usize)
            && progress.head.len() < HEAD
        {
            progress
                .head
                .extend(chunk.iter().skip(known).take(HEAD - progress.head.len()));
            self.save(false)?;
        }
        let followed = &mut self.files[index];
        followed.last_read = Instant::now();
        let Progress { id, log, offset, .. } = &mut followed.progress;
        for text in chunk.lines_with_terminator() {
            let end = *offset + text.len() as u64;
            // copytruncate leaves zero bytes if the program does not append.
            let text = text
                .trim_end_with(|c| c == '\n' || c == '\r')
                .trim_start_with(|c| c == '\0');
            if !text.is_empty() {
                let sent = self.journal.send(&Line {
                    log,
                    file_id: id,
                    end,
                    text,
                });
                sent.map_err(Error::io("write a journal entry for", &log.path))?;
            }
            *offset = end;
        }
        Ok(true)
    }

    /// Saves new files and heads at once; offsets alone after a while, or with `force`.
    pub fn save(&mut self, force: bool) -> Result<(), Error> {
        let all = || self.files.iter().map(|file| &file.progress).chain(&self.absent);
        let (saved, time) = &self.saved;
        let has_new_files = !all().map(Progress::identity).eq(saved.iter().map(Progress::identity));
        if (force || has_new_files || time.elapsed() > SAVE_INTERVAL) && !all().eq(saved) {
            let state: Vec<Progress> = all().cloned().collect();
            let bytes = serde_json::to_vec(&state).map_err(Error::io("write", &self.state_file))?;
            dsau_base::sys::replace(&self.state_file, &bytes, 0o600).map_err(Error::io("write", &self.state_file))?;
            self.saved = (state, Instant::now());
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests;

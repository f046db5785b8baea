//! One file of a text log: how far it has been read, and its next lines.

use std::fs::{self, Metadata};
use std::io;
use std::os::unix::ffi::OsStrExt;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant, SystemTime};

use bstr::ByteSlice;
use jiff::Timestamp;
use serde::{Deserialize, Serialize};

use super::content::{Content, HEAD, Mark};
use super::logs::TextLog;
use crate::export::{Field, MAX_MESSAGE, put};

/// Bytes and lines that are read at once.
const CHUNK: usize = 2 * MAX_MESSAGE;
const CHUNK_LINES: usize = 4096;
/// How long a rotated file stays open after its last line, for a program that has not reopened its log yet.
const LINGER: Duration = Duration::from_secs(300);
/// The same for a deleted file, whose space is not free until it is closed.
const LINGER_DELETED: Duration = Duration::from_secs(10);
/// If a file has had no new lines for this long and is then overwritten, no lines are taken to be lost.
const QUIET: Duration = Duration::from_secs(10);
/// How long a last line waits for its line feed. If the file has grown by whole [`BUFFER`]s, it waits for [`LINGER`]: the rest of
/// the line is probably still in its program's buffer.
const LINE_FEED_WAIT: Duration = Duration::from_secs(10);
const BUFFER: u64 = 4096;

/// After this time the kernel has written a line to the disk.
const WRITEBACK: Duration = Duration::from_secs(60);

/// Size, and modification time in seconds and nanoseconds.
pub type Stamp = (u64, i64, i64);

pub fn stamp(metadata: &Metadata) -> Stamp {
    (metadata.len(), metadata.mtime(), metadata.mtime_nsec())
}

/// Device and inode.
pub fn identity(metadata: &Metadata) -> (u64, u64) {
    (metadata.dev(), metadata.ino())
}

pub fn parent_identity(path: &Path) -> Option<(u64, u64)> {
    Some(identity(&fs::metadata(path.parent()?).ok()?))
}

/// The number of components of the mount point that `path` is on, or would be on.
pub fn mount_depth(path: &Path) -> usize {
    let devices: Vec<u64> = path
        .ancestors()
        .skip(1)
        .filter_map(|dir| Some(fs::metadata(dir).ok()?.dev()))
        .collect();
    // The directories above the mount point are those from the first one on another device, and there is one for each component.
    devices.iter().skip_while(|device| **device == devices[0]).count()
}

/// What is saved of a file.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Progress {
    pub log: TextLog,
    /// The inode of the file. It is 0 if the content that was read is no longer in that file, as after a truncation or deletion.
    pub inode: u64,
    #[serde(flatten)]
    pub mark: Mark,
    /// The stamp that the file had when its end was last reached; `None` while there may be more to read.
    pub stamp: Option<Stamp>,
    /// The file has been renamed, so it does not have the name of the log.
    #[serde(default)]
    pub rotated: bool,
    /// The file is read to its end and no more lines are expected, so nothing is lost if it disappears.
    #[serde(default)]
    pub complete: bool,
    /// The [`mount_depth`] of the log. If the file is missing and this depth has changed, the file is not gone but unmounted.
    pub mount: Option<usize>,
    /// The directory in which the file was last seen, without links. A scan looks for the file there as well as beside its log.
    #[serde(default)]
    pub directory: Option<PathBuf>,
    /// The user ID of the file when it was opened.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub owner: Option<u32>,
    /// An earlier mark, up to which the file has certainly reached the disk. After a power cut, reading continues there.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub durable: Option<Mark>,
    /// The mount point, if it is on a file system of a cluster package.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub disk: Option<PathBuf>,
    /// Only after an import of the state.
    #[serde(skip)]
    pub unread: Option<Unread>,
}

/// The rotations of a log that were written after these times have not been read, although its setting is new.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Unread {
    pub plain: SystemTime,
    pub packed: SystemTime,
}

impl Progress {
    /// Whether a path is in the directory of the log, or in that to which the file was moved.
    pub fn is_beside(&self, path: &Path) -> bool {
        path.parent() == self.log.path.parent() || path.parent() == self.directory.as_deref()
    }
}

/// A file that is being followed: its saved progress, and what only this process knows about it.
pub struct Followed {
    pub progress: Progress,
    /// `None` while the file is closed.
    pub content: Option<Content>,
    /// The first bytes, if this process has read them.
    pub start: Vec<u8>,
    /// The line at the end that has no line feed yet.
    pub unfinished: Vec<u8>,
    /// When the unfinished line is sent without its line feed, unless the file changes before.
    pub unfinished_due: Instant,
    /// When the file was opened, rotated or closed, or last had new lines.
    pub changed: Instant,
    /// When the file was opened, or its end was last reached.
    pub caught_up: Instant,
    /// The [`parent_identity`] of the log when the file was opened.
    pub parent: Option<(u64, u64)>,
    /// When it was first found deleted.
    pub deleted: Option<Instant>,
    /// The next [`Progress::durable`], and when it was reached.
    checkpoint: Option<(Mark, Instant)>,
    /// The last read found nothing new.
    is_idle: bool,
    /// The offset at the last [`Followed::sync`].
    synced: u64,
}

impl Followed {
    pub fn new(progress: Progress) -> Self {
        Followed {
            progress,
            content: None,
            start: Vec::new(),
            unfinished: Vec::new(),
            unfinished_due: Instant::now(),
            changed: Instant::now(),
            caught_up: Instant::now(),
            parent: None,
            deleted: None,
            checkpoint: None,
            is_idle: false,
            synced: 0,
        }
    }

    /// A file of which nothing has been read.
    pub fn unread(log: &TextLog) -> Self {
        Followed::new(Progress {
            log: log.clone(),
            inode: 0,
            mark: Mark::default(),
            stamp: None,
            rotated: false,
            complete: false,
            mount: None,
            directory: None,
            owner: None,
            durable: None,
            disk: None,
            unread: None,
        })
    }

    /// Continues in this file.
    pub fn attach(&mut self, content: Content, metadata: &Metadata) {
        let progress = &mut self.progress;
        progress.inode = metadata.ino();
        progress.stamp = None;
        progress.complete = false;
        progress.mount = Some(mount_depth(&progress.log.path));
        progress.directory = content.directory();
        progress.owner = Some(metadata.uid());

        self.parent = parent_identity(&progress.log.path);
        self.content = Some(content);
        self.is_idle = false;
        self.deleted = None;
        self.changed = Instant::now();
        self.caught_up = Instant::now();
    }

    /// Closes a rotated file and records it as completely read. That holds for as long as its stamp does not change.
    pub fn finish_at(&mut self, metadata: &Metadata) {
        let progress = &mut self.progress;
        progress.inode = metadata.ino();
        progress.stamp = Some(stamp(metadata));
        progress.rotated = true;
        progress.complete = true;
        progress.durable = None;

        self.content = None;
        self.start = Vec::new();
        self.unfinished = Vec::new();
    }

    pub fn metadata(&self) -> Option<Metadata> {
        self.content.as_ref()?.metadata().ok()
    }

    /// Makes the lines that have been read durable.
    pub fn sync(&mut self) -> io::Result<()> {
        if let Some(content) = self.content.as_ref()
            && self.synced != self.progress.mark.offset
        {
            content.sync()?;
            self.synced = self.progress.mark.offset;
        }
        Ok(())
    }

    /// Whether it is open, and has not changed since its end was reached.
    pub fn is_read(&self) -> bool {
        self.metadata()
            .is_some_and(|file| self.progress.stamp == Some(stamp(&file)))
    }

    /// Saves the first bytes of a file of which nothing could be read yet. If the file is rotated meanwhile, they show which rotation it
    /// is.
    pub fn note_head(&mut self) {
        if self.progress.mark.head.is_empty()
            && !self.is_read()
            && let Some(Ok(view)) = self.content.as_mut().map(|content| content.view(0, 0))
        {
            self.progress.mark.head = view.start[..view.start.len().min(HEAD)].to_vec();
        }
    }

    /// Closes the file if it was truncated or overwritten. Returns whether it was.
    pub fn close_if_replaced(&mut self) -> bool {
        let is_changed = self.metadata().map(|file| stamp(&file)) != self.progress.stamp;
        let Some(content) = &mut self.content else {
            return false;
        };
        if !is_changed || content.is_packed() || content.has(&self.progress.mark) {
            return false;
        }

        self.content = None;
        // Lines written just before the replacement may be lost. That is ruled out if a recent read found nothing new, and the file had
        // been quiet for a while.
        let was_just_found_idle = self.is_idle && self.caught_up.elapsed() < QUIET;
        self.progress.complete = was_just_found_idle && self.changed.elapsed() > QUIET;
        self.progress.inode = 0;
        self.changed = Instant::now();
        true
    }

    /// Closes a deleted or rotated file that has yielded no lines for a while.
    pub fn close_if_idle(&mut self, out: &mut Vec<u8>) {
        let Some(metadata) = self.metadata() else { return };
        let is_deleted = metadata.nlink() == 0;
        let is_read = self.is_read();
        let idle = self.changed.elapsed();
        // A deleted file is closed soon, even if it has unread lines. A rotated file is closed later, and only once it is read.
        if (is_deleted && idle > LINGER_DELETED) || (self.progress.rotated && is_read && idle > LINGER) {
            if is_read {
                // An error leaves the file incomplete, which is reported if it does not turn up again.
                let is_last = true;
                let _ = self.read(is_last, out);
            } else {
                self.progress.complete = false;
                self.unfinished = Vec::new();
            }
            self.content = None;
            if is_deleted {
                self.progress.inode = 0;
            } else {
                self.start = Vec::new();
            }
        }
    }

    /// Appends the entries for some new lines; with `is_last` or after a wait, also for an unfinished one.
    /// Returns whether there may be more.
    pub fn read(&mut self, is_last: bool, out: &mut Vec<u8>) -> io::Result<bool> {
        let Some(content) = &mut self.content else {
            return Ok(false);
        };

        let metadata = content.metadata()?;
        let progress = &mut self.progress;
        let is_packed = content.is_packed();
        self.is_idle = progress.stamp == Some(stamp(&metadata));
        let has_waited_enough = self.is_idle && !self.unfinished.is_empty() && Instant::now() >= self.unfinished_due;
        let is_last = is_last || has_waited_enough;
        if !self.is_idle || is_last {
            let view = content.view(progress.mark.offset, CHUNK)?;
            let bytes = match view.after(progress.mark.offset) {
                Some(bytes) if view.has(&progress.mark) => bytes,
                // The file was truncated or overwritten just now. The next scan looks for the copy.
                _ => {
                    progress.stamp = None;
                    return Ok(false);
                }
            };

            // Take the lines of the chunk. One without a line feed counts only at the end of a file that will not complete it.
            let is_end = bytes.len() < CHUNK;
            let mut rest = bytes;
            let mut count = 0;
            while count < CHUNK_LINES
                && let Some(line) = next_line(&mut rest, is_end && (is_last || is_packed))
            {
                put_line(&progress.log, line, out);
                count += 1;
            }

            // Move the mark behind the lines that were taken.
            if rest.len() < bytes.len() {
                let mark = view.mark(progress.mark.offset + (bytes.len() - rest.len()) as u64);
                let old = std::mem::replace(&mut progress.mark, mark.ok_or(io::ErrorKind::UnexpectedEof)?);
                checkpoint(progress, &mut self.checkpoint, old, self.changed);
                // A line that has only waited is not new.
                if !self.is_idle {
                    self.changed = Instant::now();
                }
            }

            self.start.clone_from(&view.start);
            // The chunk has reached its limit of bytes or lines, so there may be more.
            if !is_end || count == CHUNK_LINES {
                progress.stamp = None;
                progress.complete = false;
                self.unfinished = Vec::new();
                return Ok(true);
            }

            // The end is reached. What is left has no line feed yet, and waits for it.
            let growth = metadata
                .len()
                .saturating_sub(progress.stamp.map_or(0, |(size, ..)| size));
            let is_buffered = growth > 0 && growth.is_multiple_of(BUFFER);
            self.unfinished_due = Instant::now() + if is_buffered { LINGER } else { LINE_FEED_WAIT };
            progress.stamp = Some(stamp(&metadata));
            self.unfinished = rest.to_vec();
        }

        // Only a rotated or deleted file expects no more lines.
        progress.complete = (progress.rotated || metadata.nlink() == 0) && self.unfinished.is_empty();
        self.caught_up = Instant::now();
        if is_packed {
            self.finish_at(&metadata);
        }
        Ok(false)
    }
}

/// Advances [`Progress::durable`] to a mark that was reached more than [`WRITEBACK`] ago, and so is on the disk.
///
/// There are two candidates. `old` is the mark before the last read, and was reached at `since`. In a busy file that mark is never old
/// enough, so `next` keeps an earlier mark, with its time, until that has aged.
fn checkpoint(progress: &mut Progress, next: &mut Option<(Mark, Instant)>, old: Mark, since: Instant) {
    let durable = match next.take() {
        // `old` is the best choice if it is old enough itself, and the only one if there is no durable mark yet.
        _ if progress.durable.is_none() || since.elapsed() > WRITEBACK => Some(old),
        Some((mark, time)) if time.elapsed() > WRITEBACK => Some(mark),
        pending => {
            *next = pending;
            None
        }
    };

    next.get_or_insert_with(|| (progress.mark.clone(), Instant::now()));
    if let Some(mut mark) = durable {
        // The head need not be saved twice: the digest covers those bytes.
        mark.head.clear();
        progress.durable = Some(mark);
    }
}

/// Takes a line from the input. One that is too long for an entry is split between two characters.
fn next_line<'a>(input: &mut &'a [u8], is_last: bool) -> Option<&'a [u8]> {
    // Skip zero bytes. logrotate's copytruncate leaves them at the start of a log whose program does not write in append mode.
    *input = &input[input.iter().take_while(|byte| **byte == 0).count()..];
    // In UTF-8, a byte of the form `10xxxxxx` continues a character, and a character has at most three such bytes.
    let starts_character = |at: &usize| input[*at] & 0xc0 != 0x80;
    let length = match input[..input.len().min(MAX_MESSAGE + 1)].find_byte(b'\n') {
        Some(end) => end + 1,
        None if input.len() > MAX_MESSAGE => (MAX_MESSAGE - 3..=MAX_MESSAGE)
            .rfind(starts_character)
            .unwrap_or(MAX_MESSAGE),
        None if is_last && !input.is_empty() => input.len(),
        None => return None,
    };
    input.split_off(..length)
}

/// Appends the entry for a line, unless that is empty.
pub fn put_line(log: &TextLog, line: &[u8], out: &mut Vec<u8>) {
    let end = line.iter().rposition(|byte| !b"\r\n".contains(byte));
    let Some(end) = end else { return };
    let package = log.package.as_deref().map(str::as_bytes);
    let stem = log.path.file_stem().unwrap_or_default().as_bytes();
    put(
        Field::Time,
        Timestamp::now().as_microsecond().to_string().as_bytes(),
        out,
    );

    // local5.info, from root: only root can name a file or package.
    put(Field::Priority, b"6", out);
    put(Field::Facility, b"21", out);
    put(Field::Uid, b"0", out);
    put(Field::Identifier, package.unwrap_or(stem), out);
    put(Field::File, log.path.as_os_str().as_bytes(), out);
    put(Field::Package, package.unwrap_or_default(), out);
    put(Field::Message, &line[..=end], out);
    out.push(b'\n');
}

//! The spool of text lines on a host: clog_tail(8) appends, and each log server reads from its own position.
//!
//! | file | content |
//! |---|---|
//! | 16 hexadecimal digits | entries in the Journal Export Format, from that offset of the spool on |
//! | `end` | the committed end; readers stop there |
//! | `sent` | how far a server has read; the only file that the user `clog` can write |
//!
//! Lines that no server has read are never removed: a full spool stops the writer, and the text logs themselves are the buffer.

use std::fmt;
use std::fs::{self, File};
use std::io::{self, Read, Write};
use std::os::unix::fs::{DirBuilderExt, FileExt, PermissionsExt};
use std::path::{Path, PathBuf};

use jiff::Timestamp;
use serde::{Deserialize, Serialize};

use crate::error::optional;
use crate::export::{Field, Parser, put};

pub const DIR: &str = "/var/opt/dsau/clog/spool";
/// The size at which a new file is begun.
const SEGMENT: u64 = 1 << 20;
/// The most bytes that are kept after they were sent, because a server that fails before it has stored them asks again.
const KEEP: u64 = 32 << 20;
/// The smallest limit for the size of the spool, which also applies while the file system is almost full. Half of it is more than ssh
/// buffers, so the part that is kept after sending covers the lines that are still on their way.
pub const MIN_LIMIT: u64 = 16 << 20;

/// A place in one spool. As text it has a fixed width and is valid in a cursor.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Position {
    /// Identifies the spool: the time of its creation, in microseconds.
    spool: u64,
    offset: u64,
}

impl Position {
    pub fn parse(text: &str) -> Option<Self> {
        let (spool, offset) = text.split_once('x')?;
        Some(Position {
            spool: u64::from_str_radix(spool, 16).ok()?,
            offset: u64::from_str_radix(offset, 16).ok()?,
        })
    }

    fn load(path: &Path) -> io::Result<Option<Self>> {
        let mut text = Vec::new();
        optional(File::open(path).and_then(|file| file.take(64).read_to_end(&mut text)))?;
        Ok(Position::parse(&String::from_utf8_lossy(&text)))
    }
}

impl fmt::Display for Position {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:016x}x{:016x}", self.spool, self.offset)
    }
}

/// The first offsets of the files, ascending.
fn segments(dir: &Path) -> io::Result<Vec<u64>> {
    let mut starts = Vec::new();
    for entry in fs::read_dir(dir)? {
        let name = entry?.file_name();
        starts.extend(name.to_str().and_then(|name| u64::from_str_radix(name, 16).ok()));
    }
    starts.sort_unstable();
    Ok(starts)
}

fn segment(dir: &Path, start: u64) -> PathBuf {
    dir.join(format!("{start:016x}"))
}

/// Only root and the group `clog` can enter the directory, so the files in it are readable by all.
pub(crate) fn create_dir(dir: &Path) -> io::Result<()> {
    dir.parent().map_or(Ok(()), fs::create_dir_all)?;
    fs::DirBuilder::new().recursive(true).mode(0o750).create(dir)
}

/// Replaces a file that is written again after a crash, and so needs no sync.
pub(crate) fn publish(path: &Path, bytes: &[u8], mode: u32) -> io::Result<()> {
    let new = path.with_extension("new");
    let mut file = File::create(&new)?;
    file.set_permissions(fs::Permissions::from_mode(mode))?;
    file.write_all(bytes)?;
    fs::rename(new, path)
}

/// Appends an entry that makes `clog --check` fail for a day.
pub(crate) fn put_loss(message: &str, out: &mut Vec<u8>) {
    log::warn!("{message}");
    put(
        Field::Time,
        Timestamp::now().as_microsecond().to_string().as_bytes(),
        out,
    );
    // syslog.warning
    put(Field::Priority, b"4", out);
    put(Field::Facility, b"5", out);
    put(Field::Identifier, b"clog_tail", out);
    put(Field::Loss, b"1", out);
    put(Field::Message, message.as_bytes(), out);
    out.push(b'\n');
}

pub(crate) struct Writer {
    dir: PathBuf,
    end: Position,
    /// Whole entries that the next `sync` writes.
    pub pending: Vec<u8>,
    /// Bytes that may follow `end`.
    room: u64,
}

impl Writer {
    /// Opens the spool, and discards what follows `committed`. Without `committed`, it discards what follows the published end.
    pub fn open(dir: &Path, committed: Option<Position>) -> io::Result<Self> {
        create_dir(dir)?;
        let end = committed.or(Writer::published(dir)?).unwrap_or(Position {
            spool: Timestamp::now().as_microsecond().unsigned_abs(),
            offset: 0,
        });
        for start in segments(dir)? {
            let path = segment(dir, start);
            if start >= end.offset {
                fs::remove_file(path)?;
            } else if fs::metadata(&path)?.len() > end.offset - start {
                File::options().write(true).open(path)?.set_len(end.offset - start)?;
            }
        }

        Ok(Writer {
            dir: dir.to_path_buf(),
            end,
            pending: Vec::new(),
            room: 0,
        })
    }

    pub fn published(dir: &Path) -> io::Result<Option<Position>> {
        Position::load(&dir.join("end"))
    }

    /// Removes old files that were sent, and finds out how much may be appended.
    pub fn make_room(&mut self, limit: u64) -> io::Result<()> {
        let is_low = crate::space::Space::of(&self.dir)?.is_low();
        let limit = if is_low { limit.min(MIN_LIMIT) } else { limit };
        // The spool is needed from a little before what was sent. A file can go once the next one starts at or before that offset.
        let sent = Position::load(&self.dir.join("sent"))?.filter(|sent| sent.spool == self.end.spool);
        let needed = sent.map_or(0, |sent| sent.offset.saturating_sub(KEEP.min(limit / 2)));
        let mut starts = segments(&self.dir)?;
        while starts.get(1).is_some_and(|next| *next <= needed) {
            fs::remove_file(segment(&self.dir, starts.remove(0)))?;
        }
        let used = starts.first().map_or(0, |first| self.end.offset.saturating_sub(*first));
        self.room = limit.saturating_sub(used);
        Ok(())
    }

    pub fn is_full(&self) -> bool {
        self.pending.len() as u64 >= self.room
    }

    /// Whether the pending entries fill a file.
    pub fn is_due(&self) -> bool {
        self.pending.len() as u64 >= SEGMENT
    }

    /// Makes the pending entries durable. The caller saves the returned end, and then publishes it.
    pub fn sync(&mut self) -> io::Result<Position> {
        if self.pending.is_empty() {
            return Ok(self.end);
        }

        // The last file is continued if it has room and ends where the spool ends.
        let can_continue = |start: &u64| {
            let file = fs::metadata(segment(&self.dir, *start));
            file.is_ok_and(|file| file.len() < SEGMENT && start + file.len() == self.end.offset)
        };
        let last = segments(&self.dir)?.pop().filter(can_continue);
        let path = segment(&self.dir, last.unwrap_or(self.end.offset));
        let mut file = File::options().append(true).create(true).open(path)?;
        file.write_all(&self.pending)?;
        file.sync_data()?;
        if last.is_none() {
            file.set_permissions(fs::Permissions::from_mode(0o644))?;
            File::open(&self.dir)?.sync_all()?;
        }

        let length = std::mem::take(&mut self.pending).len() as u64;
        self.end.offset += length;
        self.room = self.room.saturating_sub(length);
        Ok(self.end)
    }

    pub fn publish(&self) -> io::Result<()> {
        publish(&self.dir.join("end"), self.end.to_string().as_bytes(), 0o644)
    }
}

/// An entry as it is sent, without its cursor.
pub(crate) struct Line {
    /// The position after it.
    pub end: Position,
    /// Microseconds since the epoch.
    pub time: i64,
    pub fields: Vec<u8>,
}

pub(crate) struct Reader {
    dir: PathBuf,
    position: Option<Position>,
}

impl Reader {
    /// Reading starts at `position`. If that is `None` or belongs to another spool, it starts at the oldest entry.
    pub fn new(dir: &Path, position: Option<Position>) -> Self {
        let dir = dir.to_path_buf();
        Reader { dir, position }
    }

    /// The next entries. If entries have been removed before they were read, an entry that reports the loss takes their place.
    pub fn read(&mut self) -> io::Result<Vec<Line>> {
        // There is nothing to read without a published end, or if this reader has reached it.
        let Some(end) = Writer::published(&self.dir)?.filter(|end| Some(*end) != self.position) else {
            return Ok(Vec::new());
        };

        let starts = segments(&self.dir)?;
        let from = self
            .position
            .filter(|position| position.spool == end.spool)
            .map_or(starts.first().copied().unwrap_or(0), |position| position.offset);
        // Read from the file that holds the offset `from`, and not beyond the end.
        let mut bytes = Vec::new();
        if let Some(start) = starts.iter().rfind(|start| **start <= from)
            && let Some(file) = optional(File::open(segment(&self.dir, *start)))?
        {
            bytes.resize(end.offset.saturating_sub(from).min(SEGMENT) as usize, 0);
            let length = file.read_at(&mut bytes, from - start)?;
            bytes.truncate(length);
        }

        let mut lines = Vec::new();
        let mut parser = Parser::default();
        let mut input = &bytes[..];
        while let Some(entry) = parser.next(&mut input) {
            let offset = from + (bytes.len() - input.len()) as u64;
            lines.push(Line {
                end: Position { offset, ..end },
                time: entry.number(Field::Time).unwrap_or(0),
                fields: entry.to_export(),
            });
        }

        // There should be entries at `from`, but there are none. Report the loss, and continue at the next file, or else at the end.
        if lines.is_empty() && from != end.offset {
            let offset = starts
                .into_iter()
                .find(|start| *start > from)
                .unwrap_or(end.offset)
                .min(end.offset);
            let mut fields = Vec::new();
            let message = "lines of text logs are missing: the spool no longer has the place where this server stopped";
            put_loss(message, &mut fields);
            let end = Position { offset, ..end };
            lines.push(Line { end, time: 0, fields });
        }
        self.position = lines.last().map(|line| line.end).or(self.position);
        Ok(lines)
    }

    /// Records how far the server has read, so that the writer may remove old files.
    pub fn note_sent(&self, position: Position) -> io::Result<()> {
        let mut options = File::options();
        let file = options.write(true).create(true).truncate(false);
        let text = position.to_string();
        file.open(self.dir.join("sent"))?.write_all_at(text.as_bytes(), 0)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use bstr::ByteSlice;

    fn append(writer: &mut Writer, text: &str) -> Position {
        put(Field::Message, text.as_bytes(), &mut writer.pending);
        writer.pending.push(b'\n');
        writer.sync().unwrap()
    }

    #[test]
    fn uncommitted_entries_are_discarded() {
        let dir = tempfile::tempdir().unwrap();
        let mut writer = Writer::open(dir.path(), None).unwrap();
        let committed = append(&mut writer, "one");
        append(&mut writer, "half");
        let mut writer = Writer::open(dir.path(), Some(committed)).unwrap();
        append(&mut writer, "two");
        writer.publish().unwrap();
        let lines = Reader::new(dir.path(), Some(committed)).read().unwrap();
        assert_eq!(lines.len(), 1);
        assert_eq!(lines[0].fields, b"MESSAGE=two\n\n");
    }

    #[test]
    fn only_sent_entries_make_room() {
        let dir = tempfile::tempdir().unwrap();
        let limit = 4 * SEGMENT;
        let mut writer = Writer::open(dir.path(), None).unwrap();
        let first = append(&mut writer, "first");
        let last = (0..80).map(|_| append(&mut writer, &"x".repeat(60_000))).last();
        writer.publish().unwrap();
        writer.make_room(limit).unwrap();
        assert!(writer.is_full());

        let mut slow = Reader::new(dir.path(), Some(first));
        slow.note_sent(last.unwrap()).unwrap();
        writer.make_room(limit).unwrap();
        assert!(!writer.is_full());
        assert!(slow.read().unwrap()[0].fields.contains_str("are missing"));
        assert!(slow.read().unwrap()[0].fields.starts_with(b"MESSAGE=xxx"));
    }
}

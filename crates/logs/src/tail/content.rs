//! Reads plain and compressed files, and recognizes a file by what has been read of it.

use std::fs::{File, Metadata};
use std::io::{self, Read};
use std::os::fd::AsRawFd;
use std::os::unix::fs::{FileExt, OpenOptionsExt};
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};

use dsau_base::digest::{Blake3, hex};
use dsau_base::sys::child;
use serde::{Deserialize, Serialize};

/// A file is recognized by two windows of this many bytes: one at its start, and one just before the offset that reading has reached.
const WINDOW: u64 = 32 << 10;
/// This many bytes from the start of a file are saved literally, and not only as a digest.
pub const HEAD: usize = 256;
/// The extensions of compressed files and their programs.
const PACKERS: [(&str, &str); 5] = [
    ("gz", "gzip"),
    ("xz", "xz"),
    ("bz2", "bzip2"),
    ("zst", "zstd"),
    ("lz4", "lz4"),
];

/// The program that has compressed a file of this name.
pub fn packer(path: &Path) -> Option<&'static str> {
    let extension = path.extension()?;
    Some(PACKERS.iter().find(|(known, _)| extension == *known)?.1)
}

/// How far a file has been read, and what was there.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Mark {
    pub offset: u64,
    /// The first bytes of the file, up to [`HEAD`].
    pub head: Vec<u8>,
    /// The digest of the [`WINDOW`] at the start and the one before the offset. An imported state has none.
    digest: Option<String>,
}

/// The start of a file and the bytes around an offset.
pub struct View {
    pub start: Vec<u8>,
    bytes: Vec<u8>,
    /// The offset of `bytes` in the file.
    base: u64,
}

impl View {
    /// The bytes from `offset` on; `None` if the file ends before it.
    pub fn after(&self, offset: u64) -> Option<&[u8]> {
        self.bytes.get(offset.checked_sub(self.base)? as usize..)
    }

    /// The mark for a file that has been read up to `offset`; `None` if the view lacks the bytes before that offset.
    pub fn mark(&self, offset: u64) -> Option<Mark> {
        let length = offset.min(WINDOW);
        let start = self.start.get(..length as usize)?;
        let mut digest = Blake3::new();
        digest.update(start);
        digest.update(self.after(offset - length)?.get(..length as usize)?);
        Some(Mark {
            offset,
            head: start[..start.len().min(HEAD)].to_vec(),
            digest: Some(hex(&digest.finish()[..16])),
        })
    }

    /// Whether the file has the content that was read up to `mark`.
    pub fn has(&self, mark: &Mark) -> bool {
        let is_same = |found: Mark| mark.digest.is_none() || found.digest == mark.digest;
        self.start.starts_with(&mark.head) && self.mark(mark.offset).is_some_and(is_same)
    }
}

/// The output of a program that decompresses.
struct Unpacker(Child);

impl Read for Unpacker {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let length = self.0.stdout.as_mut().map_or(Ok(0), |pipe| pipe.read(buffer))?;
        if length == 0 && !buffer.is_empty() && !child::wait_or_kill(&mut self.0, child::QUERY_TIMEOUT)?.success() {
            return Err(io::Error::other("decompression failed"));
        }
        Ok(length)
    }
}

impl Drop for Unpacker {
    fn drop(&mut self) {
        let _ = child::kill(&mut self.0);
    }
}

/// An open file. Offsets count uncompressed bytes; in a compressed file they must not go backwards.
pub struct Content {
    file: File,
    /// The decompressed stream, and the part of it that is still needed.
    packed: Option<(Box<dyn Read>, View)>,
}

impl Content {
    /// Links are not followed: whoever can write to a log directory must not have root publish other files.
    pub fn open(path: &Path) -> io::Result<Self> {
        let flags = nix::libc::O_NOFOLLOW | nix::libc::O_NONBLOCK;
        let file = File::options().read(true).custom_flags(flags).open(path)?;
        if !file.metadata()?.is_file() {
            return Err(io::Error::other("not a regular file"));
        }

        let mut stream: Box<dyn Read> = match packer(path) {
            None => return Ok(Content { file, packed: None }),
            Some("gzip") => Box::new(flate2::read::MultiGzDecoder::new(file.try_clone()?)),
            Some(program) => {
                let mut command = Command::new(program);
                command.arg("-dc").stdin(file.try_clone()?);
                let child = command.stdout(Stdio::piped()).stderr(Stdio::null()).spawn();
                let failed = |error| io::Error::other(format!("cannot run {program}: {error}"));
                Box::new(Unpacker(child.map_err(failed)?))
            }
        };

        let mut start = Vec::new();
        stream.by_ref().take(WINDOW).read_to_end(&mut start)?;
        let bytes = start.clone();
        let packed = Some((stream, View { start, bytes, base: 0 }));
        Ok(Content { file, packed })
    }

    pub fn metadata(&self) -> io::Result<Metadata> {
        self.file.metadata()
    }

    pub fn sync(&self) -> io::Result<()> {
        self.file.sync_data()
    }

    /// The directory that the file is in now, without links.
    pub fn directory(&self) -> Option<PathBuf> {
        let path = std::fs::read_link(format!("/proc/self/fd/{}", self.file.as_raw_fd())).ok()?;
        // The state file stores the path as text, so a path that is not UTF-8 is left out.
        path.parent()
            .filter(|dir| dir.to_str().is_some())
            .map(Path::to_path_buf)
    }

    pub fn is_packed(&self) -> bool {
        self.packed.is_some()
    }

    /// A shortcut that tells without decompression whether a large gzip file has been read completely: the file begins with the head of
    /// `mark`, and its uncompressed size is the offset of `mark`. The last four bytes of a gzip file are that size modulo 2³² (RFC 1952).
    ///
    /// For an offset up to 1 MiB the result is always false, and the caller compares the content instead.
    pub fn ends_at(&self, mark: &Mark) -> bool {
        let mut size = [0; 4];
        let trailer = self.metadata().map_or(0, |file| file.len().saturating_sub(4));
        mark.offset > 1 << 20
            && self
                .packed
                .as_ref()
                .is_some_and(|(_, view)| view.start.starts_with(&mark.head))
            && self.file.read_exact_at(&mut size, trailer).is_ok()
            && u32::from_le_bytes(size) == mark.offset as u32
    }

    /// The view of `offset` with up to `length` bytes after it.
    pub fn view(&mut self, offset: u64, length: usize) -> io::Result<View> {
        let base = offset.saturating_sub(WINDOW);
        let end = offset + length as u64;
        if let Some((stream, kept)) = &mut self.packed {
            // Drop what lies before `base`, first from the buffer and then from the stream. Then read up to `end`.
            let skipped = base.saturating_sub(kept.base);
            let buffered = skipped.min(kept.bytes.len() as u64);
            kept.bytes.drain(..buffered as usize);
            kept.base += buffered + io::copy(&mut stream.by_ref().take(skipped - buffered), &mut io::sink())?;
            let missing = end.saturating_sub(kept.base + kept.bytes.len() as u64);
            stream.by_ref().take(missing).read_to_end(&mut kept.bytes)?;
            return Ok(View {
                start: kept.start.clone(),
                bytes: kept.bytes.clone(),
                base: kept.base,
            });
        }

        let read = |from: u64, length: u64| {
            let mut bytes = vec![0; length as usize];
            let length = self.file.read_at(&mut bytes, from)?;
            bytes.truncate(length);
            io::Result::Ok(bytes)
        };
        // The window before the offset and the new bytes are read in one call, so that the file is not replaced between the two.
        let bytes = read(base, end.max(WINDOW) - base)?;
        let start = match base {
            0 => bytes[..bytes.len().min(WINDOW as usize)].to_vec(),
            _ => read(0, WINDOW)?,
        };
        Ok(View { start, bytes, base })
    }

    pub fn has(&mut self, mark: &Mark) -> bool {
        self.view(mark.offset, 0).is_ok_and(|view| view.has(mark))
    }

    /// The mark at the end of any file. A compressed one is read up to there.
    pub fn last_mark(&mut self) -> io::Result<Mark> {
        const STEP: usize = 1 << 20;
        if !self.is_packed() {
            return self.end();
        }
        let mut offset = 0;
        loop {
            let view = self.view(offset, STEP)?;
            let length = view.after(offset).map_or(0, <[u8]>::len);
            offset += length as u64;
            if length < STEP {
                return view.mark(offset).ok_or_else(|| io::ErrorKind::UnexpectedEof.into());
            }
        }
    }

    /// The mark at the end of a plain file.
    pub fn end(&mut self) -> io::Result<Mark> {
        let size = self.metadata()?.len();
        self.mark_at(size)
    }

    /// The mark after the last line feed of a plain file.
    pub fn end_of_last_line(&mut self) -> io::Result<Mark> {
        let size = self.metadata()?.len();
        let view = self.view(size, 0)?;
        let last = view.bytes.iter().rposition(|byte| *byte == b'\n');
        self.mark_at(last.map_or(view.base, |last| view.base + last as u64 + 1))
    }

    fn mark_at(&mut self, offset: u64) -> io::Result<Mark> {
        let mark = self.view(offset, 0)?.mark(offset);
        mark.ok_or_else(|| io::ErrorKind::UnexpectedEof.into())
    }
}

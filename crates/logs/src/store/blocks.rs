//! Reads a day file, plain or compressed, in blocks of whole lines, forwards or backwards.

use std::fs::File;
use std::io::{self, BufRead, BufReader, Read, Seek, SeekFrom};
use std::ops::Range;
use std::os::unix::fs::{FileExt, OpenOptionsExt};
use std::path::{Path, PathBuf};

use bstr::ByteSlice;
use flate2::bufread::{GzDecoder, MultiGzDecoder};
use jiff::Timestamp;
use jiff::civil::Date;

use super::{compressed_file, plain_file};
use crate::error::{Error, optional};
use crate::record;

const BLOCK: u64 = 64 << 10;
/// Longer than any line of the collector; a damaged file is split here.
const MAX_LINE: usize = 1 << 20;

enum Source {
    /// A plain file, and the bytes that are not read yet.
    Forward(File, Range<u64>),
    Backward(File, Range<u64>),
    ForwardCompressed(Box<dyn Read>),
    /// The offsets of the gzip members that are not read yet.
    BackwardCompressed(BufReader<File>, Vec<u64>),
}

pub(crate) struct Blocks {
    path: PathBuf,
    source: Source,
    /// The part of a line that belongs to the next block.
    carry: Vec<u8>,
}

impl Blocks {
    /// Opens the file of a day. `range` counts uncompressed bytes. Returns `None` if the day has expired.
    pub fn open(dir: &Path, day: Date, range: Range<u64>, reverse: bool) -> Result<Option<Self>, Error> {
        // The plain file is tried first. It is removed only after the compressed one exists, so this order finds a day that is just being
        // compressed.
        for (path, is_compressed) in [(plain_file(dir, day), false), (compressed_file(dir, day), true)] {
            // The collector owns the directory, and root may be the reader: follow no link, and do not hang on a pipe.
            let flags = nix::libc::O_NOFOLLOW | nix::libc::O_NONBLOCK;
            let file = optional(File::options().read(true).custom_flags(flags).open(&path));
            if let Some(file) = file.map_err(Error::io("read", &path))? {
                let source = Source::new(file, is_compressed, range, reverse).map_err(Error::io("read", &path))?;
                let carry = Vec::new();
                return Ok(Some(Blocks { path, source, carry }));
            }
        }
        Ok(None)
    }

    /// Replaces `block` with the next lines; only the last line of a file can lack its line feed. False at the end.
    pub fn next(&mut self, block: &mut Vec<u8>) -> Result<bool, Error> {
        loop {
            let has_more = self.read(block).map_err(Error::io("read", &self.path))?;
            if !block.is_empty() || !has_more {
                return Ok(!block.is_empty());
            }
        }
    }

    /// Reads once, and moves an incomplete line to `carry`. Returns whether there may be more.
    fn read(&mut self, block: &mut Vec<u8>) -> io::Result<bool> {
        let carry = &mut self.carry;
        let (has_more, is_forward) = match &mut self.source {
            Source::Forward(file, range) => {
                let length = BLOCK.min(range.end - range.start);
                block.resize(carry.len() + length as usize, 0);
                block[..carry.len()].copy_from_slice(carry);
                file.read_exact_at(&mut block[carry.len()..], range.start)?;
                range.start += length;
                (!range.is_empty(), true)
            }
            Source::Backward(file, range) => {
                let length = BLOCK.min(range.end - range.start);
                range.end -= length;
                block.resize(length as usize, 0);
                file.read_exact_at(block, range.end)?;
                (!range.is_empty(), false)
            }
            Source::ForwardCompressed(reader) => {
                block.clone_from(carry);
                (reader.take(BLOCK).read_to_end(block)? > 0, true)
            }
            Source::BackwardCompressed(file, offsets) => {
                block.clear();
                if let Some(offset) = offsets.pop() {
                    file.seek(SeekFrom::Start(offset))?;
                    GzDecoder::new(file).read_to_end(block)?;
                }
                (!offsets.is_empty(), false)
            }
        };
        // The part that may be an incomplete line: forwards it follows the last line feed, and backwards it ends with the first one.
        let partial = if is_forward {
            block.rfind_byte(b'\n').map_or(0, |end| end + 1)..block.len()
        } else {
            block.extend_from_slice(carry);
            0..block.find_byte(b'\n').map_or(block.len(), |end| end + 1)
        };

        carry.clear();
        if has_more && partial.len() < MAX_LINE {
            carry.extend(block.drain(partial));
        }
        Ok(has_more)
    }
}

impl Source {
    fn new(file: File, is_compressed: bool, range: Range<u64>, reverse: bool) -> io::Result<Self> {
        let existing = range.start..range.end.min(file.metadata()?.len()).max(range.start);
        Ok(match (is_compressed, reverse) {
            (false, false) => Source::Forward(file, existing),
            (false, true) => Source::Backward(file, existing),
            (true, false) => {
                let mut reader = MultiGzDecoder::new(BufReader::new(file));
                io::copy(&mut reader.by_ref().take(range.start), &mut io::sink())?;
                Source::ForwardCompressed(Box::new(reader.take(range.end.saturating_sub(range.start))))
            }
            (true, true) => {
                let mut file = BufReader::new(file);
                // gzip cannot be read backwards, but the file is a series of small gzip members. Find where each of them starts.
                let mut offsets = Vec::new();
                while !file.fill_buf()?.is_empty() {
                    offsets.push(file.stream_position()?);
                    io::copy(&mut GzDecoder::new(&mut file), &mut io::sink())?;
                }
                Source::BackwardCompressed(file, offsets)
            }
        })
    }
}

/// The length of the whole lines of a day, and the time of the last one.
pub(crate) fn end_of_day(dir: &Path, day: Date) -> Result<(u64, Option<Timestamp>), Error> {
    let mut length = 0;
    let mut newest = None;
    let mut block = Vec::new();
    if let Some(mut file) = Blocks::open(dir, day, 0..u64::MAX, false)? {
        while file.next(&mut block)? {
            let lines = &block[..block.rfind_byte(b'\n').map_or(0, |end| end + 1)];
            length += lines.len() as u64;
            newest = ByteSlice::lines(lines)
                .rev()
                .find_map(record::stamp_of)
                .and_then(record::time_of)
                .or(newest);
        }
    }
    Ok((length, newest))
}

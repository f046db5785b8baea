//! Reads an untrusted tar stream in pieces of any size: the GNU format in records of 10240 bytes, with files,
//! directories, links and pipes.

use std::io;

use bstr::{BString, ByteSlice};

use crate::fan::tar::BLOCK;

/// Where the fields are in a header block; see tar(5).
mod field {
    use std::ops::Range;

    pub const PATH: Range<usize> = 0..100;
    pub const MODE: Range<usize> = 100..108;
    pub const SIZE: Range<usize> = 124..136;
    pub const MTIME: Range<usize> = 136..148;
    pub const CHECKSUM: Range<usize> = 148..156;
    pub const KIND: usize = 156;
    pub const LINK: Range<usize> = 157..257;
}

/// The size of a record, in bytes. The end of the archive is padded to a whole one.
const RECORD: u64 = 10240;

/// The longest path, in bytes.
const MAX_PATH: u64 = 4096;

/// The type of a member.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum MemberKind {
    File,
    Dir,
    Link,
    Fifo,
    /// Is skipped.
    Device,
}

/// The header of a member.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct Member {
    pub what: MemberKind,
    /// As the host sent it: not validated.
    pub path: BString,
    /// The target of a link.
    pub link: BString,
    pub mode: u32,
    /// Seconds since the epoch.
    pub mtime: i64,
    pub size: u64,
}

/// Receives the members of an archive.
pub(super) trait MemberSink {
    /// The next member.
    fn member(&mut self, member: &Member) -> io::Result<()>;
    /// Data of the file that was named last.
    fn content(&mut self, bytes: &[u8]) -> io::Result<()>;
    /// The end of that file.
    fn close(&mut self) -> io::Result<()>;
}

#[derive(Default)]
pub(super) struct TarReader {
    /// The part of the next header block that has arrived.
    block: Vec<u8>,
    /// Bytes of the archive that have been consumed.
    read: u64,
    /// Bytes of the present member that are still to come: its content, and the padding after it.
    left: u64,
    pad: u64,
    what: Content,
    /// The path and link target of the next member, if they are too long for its header.
    long_path: Option<Vec<u8>>,
    long_link: Option<Vec<u8>>,
    /// Two blocks of zeros mark the end of the archive.
    zero_blocks: usize,
}

/// What the content of the present member is.
#[derive(Clone, Copy, Default, PartialEq, Eq)]
enum Content {
    #[default]
    Nothing,
    File,
    Path,
    Link,
}

pub(super) fn bad(why: &str) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, format!("the archive cannot be read: {why}"))
}

impl TarReader {
    /// Gives how many bytes belong to the archive: all, unless it ends among them.
    pub fn feed(&mut self, bytes: &[u8], sink: &mut dyn MemberSink) -> io::Result<usize> {
        let mut rest = bytes;
        while !rest.is_empty() && !self.ended() {
            let used = self.step(rest, sink)?;
            rest = &rest[used..];
            self.read += used as u64;
        }
        Ok(bytes.len() - rest.len())
    }

    /// Whether the archive has ended.
    pub fn ended(&self) -> bool {
        self.zero_blocks >= 2 && self.read.is_multiple_of(RECORD)
    }

    /// Consumes content, padding or a part of a header. Returns the number of bytes consumed.
    fn step(&mut self, bytes: &[u8], sink: &mut dyn MemberSink) -> io::Result<usize> {
        let most = |left: u64| usize::try_from(left).unwrap_or(usize::MAX).min(bytes.len());
        if self.left > 0 {
            let used = most(self.left);
            self.left -= used as u64;
            match self.what {
                Content::File => sink.content(&bytes[..used])?,
                Content::Path => self.long_path.get_or_insert_default().extend_from_slice(&bytes[..used]),
                Content::Link => self.long_link.get_or_insert_default().extend_from_slice(&bytes[..used]),
                Content::Nothing => {}
            }
            if self.left == 0 && self.what == Content::File {
                sink.close()?;
            }
            return Ok(used);
        }

        if self.pad > 0 {
            let used = most(self.pad);
            self.pad -= used as u64;
            return Ok(used);
        }

        let used = (BLOCK - self.block.len()).min(bytes.len());
        self.block.extend_from_slice(&bytes[..used]);
        if self.block.len() == BLOCK {
            let block = std::mem::take(&mut self.block);
            self.header(&block, sink)?;
        }
        Ok(used)
    }

    fn header(&mut self, block: &[u8], sink: &mut dyn MemberSink) -> io::Result<()> {
        if block.iter().all(|&b| b == 0) {
            self.zero_blocks += 1;
            return Ok(());
        }
        if self.zero_blocks > 0 {
            return Err(bad("trailing data"));
        }

        // The checksum is the sum of all bytes, with blanks in the place of its own field.
        let sum: u64 = block
            .iter()
            .enumerate()
            .map(|(at, &b)| if field::CHECKSUM.contains(&at) { b' ' } else { b })
            .map(u64::from)
            .sum();
        if number(&block[field::CHECKSUM])? != sum {
            return Err(bad("a header is damaged"));
        }

        let size = number(&block[field::SIZE])?;
        let kind = block[field::KIND];
        self.left = size;
        self.pad = (BLOCK as u64 - size % BLOCK as u64) % BLOCK as u64;
        // The content of such a member is the long path (`L`) or link target (`K`) of the next member.
        if let b'L' | b'K' = kind {
            if size > MAX_PATH + 1 {
                return Err(bad("a name is too long"));
            }
            let (into, place) = match kind {
                b'L' => (Content::Path, &mut self.long_path),
                _ => (Content::Link, &mut self.long_link),
            };
            self.what = into;
            *place = Some(Vec::new());
            return Ok(());
        }

        // The type flags of tar(5).
        let what = match kind {
            b'0' | 0 | b'7' => MemberKind::File,
            b'2' => MemberKind::Link,
            b'5' => MemberKind::Dir,
            b'6' => MemberKind::Fifo,
            b'3' | b'4' => MemberKind::Device,
            _ => return Err(bad("it contains an entry that was not requested")),
        };

        // A long name from the preceding member replaces the field of the header. Both end at the first NUL.
        let text = |long: Option<Vec<u8>>, field: &[u8]| {
            let bytes = long.unwrap_or_else(|| field.to_vec());
            BString::from(bytes.split(|&b| b == 0).next().unwrap_or_default())
        };
        let member = Member {
            what,
            path: text(self.long_path.take(), &block[field::PATH]),
            link: text(self.long_link.take(), &block[field::LINK]),
            mode: u32::try_from(number(&block[field::MODE])? & 0o7777).unwrap_or(0),
            mtime: i64::try_from(number(&block[field::MTIME])?).unwrap_or(0),
            size,
        };

        if what != MemberKind::File && size > 0 {
            return Err(bad("a non-file entry has content"));
        }
        self.what = Content::File;
        sink.member(&member)?;
        if what == MemberKind::File && size == 0 {
            sink.close()?;
        }
        Ok(())
    }
}

/// Octal digits, or base 256 where the first bit is set. Negative times become 0.
fn number(field: &[u8]) -> io::Result<u64> {
    // A negative number in base 256 begins with this byte.
    if field[0] == 0xff {
        return Ok(0);
    }
    if field[0] & 0x80 != 0 {
        // Only the last eight bytes fit into the result. Apart from the first bit, all bits before them must be zero.
        let (head, tail) = field.split_at(field.len().saturating_sub(8));
        let high = match head {
            [] => tail[0] & 0x7f,
            [first, rest @ ..] => (first & 0x7f) | rest.iter().fold(0, |all, b| all | b),
        };
        if high != 0 {
            return Err(bad("a number is too large"));
        }
        // The bytes are big-endian. The mask removes the bit that marks base 256.
        return Ok(tail.iter().fold(0, |all, &b| (all << 8) | u64::from(b)) & (u64::MAX >> 1));
    }

    let digits = field.trim_with(|c| c == ' ' || c == '\0');
    let mut value = 0u64;
    for &digit in digits {
        match digit {
            b'0'..=b'7' => {
                value = value.checked_mul(8).ok_or_else(|| bad("a number is too large"))? + u64::from(digit - b'0')
            }
            _ => return Err(bad("a number is invalid")),
        }
    }
    Ok(value)
}

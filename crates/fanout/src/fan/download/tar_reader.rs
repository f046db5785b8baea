//! Reads an untrusted tar stream in pieces of any size: the GNU format in records of 10240 bytes, with files,
//! directories, links and pipes.

use std::io;

use bstr::{BString, ByteSlice};

const BLOCK: usize = 512;

/// The size of a record, in bytes. The end of the archive is padded to a whole one.
const RECORD: u64 = 10240;

/// The longest path, in bytes.
const NAME: u64 = 4096;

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
    block: Vec<u8>,
    read: u64,
    left: u64,
    pad: u64,
    what: Content,
    long_path: Option<Vec<u8>>,
    long_link: Option<Vec<u8>>,
    zeros: usize,
}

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
        self.zeros >= 2 && self.read.is_multiple_of(RECORD)
    }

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
            self.zeros += 1;
            return Ok(());
        }
        if self.zeros > 0 {
            return Err(bad("trailing data"));
        }

        let sum: u64 = block
            .iter()
            .enumerate()
            .map(|(at, &b)| if (148..156).contains(&at) { 32 } else { u64::from(b) })
            .sum();
        if number(&block[148..156])? != sum {
            return Err(bad("a header is damaged"));
        }

        let size = number(&block[124..136])?;
        let kind = block[156];
        self.left = size;
        self.pad = (BLOCK as u64 - size % BLOCK as u64) % BLOCK as u64;
        if let b'L' | b'K' = kind {
            if size > NAME + 1 {
                return Err(bad("a name is too long"));
            }
            let (into, place) = match kind {
                b'L' => (Content::Path, &mut self.long_path),
                _ => (Content::Link, &mut self.long_link),
            };
            (self.what, *place) = (into, Some(Vec::new()));
            return Ok(());
        }

        let what = match kind {
            b'0' | 0 | b'7' => MemberKind::File,
            b'2' => MemberKind::Link,
            b'5' => MemberKind::Dir,
            b'6' => MemberKind::Fifo,
            b'3' | b'4' => MemberKind::Device,
            _ => return Err(bad("it contains an entry that was not requested")),
        };

        let text = |long: Option<Vec<u8>>, field: &[u8]| {
            let bytes = long.unwrap_or_else(|| field.to_vec());
            BString::from(bytes.split(|&b| b == 0).next().unwrap_or_default())
        };
        let member = Member {
            what,
            path: text(self.long_path.take(), &block[..100]),
            link: text(self.long_link.take(), &block[157..257]),
            mode: u32::try_from(number(&block[100..108])? & 0o7777).unwrap_or(0),
            mtime: i64::try_from(number(&block[136..148])?).unwrap_or(0),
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
    if field[0] == 0xff {
        return Ok(0);
    }
    if field[0] & 0x80 != 0 {
        let (head, tail) = field.split_at(field.len().saturating_sub(8));
        let high = match head {
            [] => tail[0] & 0x7f,
            [first, rest @ ..] => first & 0x7f | rest.iter().fold(0, |all, b| all | b),
        };
        if high != 0 {
            return Err(bad("a number is too large"));
        }
        return Ok(tail.iter().fold(0, |all, &b| all << 8 | u64::from(b)) & (u64::MAX >> 1));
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

//! Reads the untrusted archive of a host without tar, in pieces of any size.
//!
//! A member has three fields, each with NUL at its end: `MODE SIZE SECONDS` as `stat -c '%f %s %Y'` prints them, the path,
//! and the target of a link. The content of a file follows. An empty first field ends the archive.

use std::io;

use bstr::{BString, ByteSlice};
use nix::libc::{S_IFDIR, S_IFIFO, S_IFLNK, S_IFMT, S_IFREG};

use super::tar_reader::{Member, MemberKind, MemberSink, bad};

/// The longest field, in bytes.
const MAX_FIELD: usize = 4096;

#[derive(Default)]
pub(super) struct PlainReader {
    /// The fields of the next member so far, with their NULs.
    header: Vec<u8>,
    /// How many fields of `header` are complete.
    fields: usize,
    /// Bytes of the present file that are still to come.
    left: u64,
    ended: bool,
}

impl PlainReader {
    /// Gives how many bytes belong to the archive: all, unless it ends among them.
    pub fn feed(&mut self, bytes: &[u8], sink: &mut dyn MemberSink) -> io::Result<usize> {
        let mut rest = bytes;
        while !rest.is_empty() && !self.ended {
            rest = &rest[self.step(rest, sink)?..];
        }
        Ok(bytes.len() - rest.len())
    }

    /// Whether the archive has ended.
    pub fn ended(&self) -> bool {
        self.ended
    }

    /// Consumes content of the present file, or at most one field of a header. Returns the number of bytes consumed.
    fn step(&mut self, bytes: &[u8], sink: &mut dyn MemberSink) -> io::Result<usize> {
        if self.left > 0 {
            let used = usize::try_from(self.left).unwrap_or(usize::MAX).min(bytes.len());
            self.left -= used as u64;
            sink.content(&bytes[..used])?;
            if self.left == 0 {
                sink.close()?;
            }
            return Ok(used);
        }

        let end = bytes.find_byte(0);
        let used = end.map_or(bytes.len(), |end| end + 1);
        if self.header.len() + used > 3 * MAX_FIELD {
            return Err(bad("a name is too long"));
        }
        self.header.extend_from_slice(&bytes[..used]);
        if end.is_some() {
            self.fields += 1;
        }
        // An empty first field ends the archive.
        self.ended = self.header == [0];

        if self.fields == 3 {
            let member = member(&self.header).ok_or_else(|| bad("a header is damaged"))?;
            self.header.clear();
            self.fields = 0;
            self.left = member.size;
            sink.member(&member)?;
            if member.what == MemberKind::File && member.size == 0 {
                sink.close()?;
            }
        }
        Ok(used)
    }
}

fn member(header: &[u8]) -> Option<Member> {
    let mut fields = header.split(|&byte| byte == 0);
    let mut numbers = fields.next()?.to_str().ok()?.split(' ');
    let mode = u32::from_str_radix(numbers.next()?, 16).ok()?;
    let size: u64 = numbers.next()?.parse().ok()?;
    let mtime: i64 = numbers.next()?.parse().ok()?;
    let what = match mode & S_IFMT {
        S_IFREG => MemberKind::File,
        S_IFDIR => MemberKind::Dir,
        S_IFLNK => MemberKind::Link,
        S_IFIFO => MemberKind::Fifo,
        _ => MemberKind::Device,
    };
    Some(Member {
        what,
        path: BString::from(fields.next()?),
        link: BString::from(fields.next()?),
        mode: mode & 0o7777,
        mtime: mtime.max(0),
        size: if what == MemberKind::File { size } else { 0 },
    })
}

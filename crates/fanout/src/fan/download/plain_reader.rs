//! Reads the untrusted archive of a host without tar, in pieces of any size.
//!
//! A member has three fields, each with NUL at its end: `MODE SIZE SECONDS` as `stat -c '%f %s %Y'` prints them, the path,
//! and the target of a link. The content of a file follows. An empty first field ends the archive.

use std::io;

use bstr::{BString, ByteSlice};

use super::tar_reader::{Member, MemberKind, MemberSink, bad};

/// The longest field, in bytes.
const FIELD: usize = 4096;

#[derive(Default)]
pub(super) struct PlainReader {
    /// The fields of the next member so far, with their NULs.
    header: Vec<u8>,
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
        if self.header.len() + used > 3 * FIELD {
            return Err(bad("a name is too long"));
        }
        self.header.extend_from_slice(&bytes[..used]);
        self.fields += usize::from(end.is_some());
        self.ended = self.header == [0];

        if self.fields == 3 {
            let member = member(&self.header).ok_or_else(|| bad("a header is damaged"))?;
            self.header.clear();
            (self.fields, self.left) = (0, member.size);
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
    let what = match mode & 0o170_000 {
        0o100_000 => MemberKind::File,
        0o040_000 => MemberKind::Dir,
        0o120_000 => MemberKind::Link,
        0o010_000 => MemberKind::Fifo,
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

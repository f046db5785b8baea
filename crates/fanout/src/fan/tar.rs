//! Writes tar archives in the GNU format, with paths and sizes of any length.

use std::io::{self, Write};

use bstr::{BStr, ByteSlice};

/// The header of a member.
pub(super) struct Header<'a> {
    pub path: &'a BStr,
    /// `0` file, `2` link, `5` directory, `6` pipe.
    pub kind: u8,
    pub link: &'a BStr,
    pub mode: u32,
    pub owner: (u32, &'a str),
    pub group: (u32, &'a str),
    pub size: u64,
    /// Seconds since the epoch.
    pub mtime: u64,
}

pub(super) const BLOCK: usize = 512;

/// Where the fields are in a header block; see tar(5).
pub(super) mod field {
    use std::ops::Range;

    pub const PATH: Range<usize> = 0..100;
    pub const MODE: Range<usize> = 100..108;
    pub const UID: Range<usize> = 108..116;
    pub const GID: Range<usize> = 116..124;
    pub const SIZE: Range<usize> = 124..136;
    pub const MTIME: Range<usize> = 136..148;
    pub const CHECKSUM: Range<usize> = 148..156;
    pub const KIND: usize = 156;
    pub const LINK: Range<usize> = 157..257;
    pub const MAGIC: Range<usize> = 257..265;
    pub const USER: Range<usize> = 265..296;
    pub const GROUP: Range<usize> = 297..328;
}

/// Writes a header, after the extra members for a long path or link.
pub(super) fn header(to: &mut dyn Write, entry: &Header<'_>) -> io::Result<()> {
    for (kind, text) in [(b'L', entry.path), (b'K', entry.link)] {
        if text.len() > field::PATH.len() {
            let long = Header {
                path: b"././@LongLink".as_bstr(),
                kind,
                link: b"".as_bstr(),
                mode: 0,
                owner: (0, ""),
                group: (0, ""),
                size: text.len() as u64 + 1,
                mtime: 0,
            };
            block(to, &long)?;
            to.write_all(text)?;
            to.write_all(b"\0")?;
            pad(to, long.size)?;
        }
    }
    block(to, entry)
}

/// Pads the content of a member to a whole block.
pub(super) fn pad(to: &mut dyn Write, size: u64) -> io::Result<()> {
    let over = (size % BLOCK as u64) as usize;
    match over {
        0 => Ok(()),
        over => to.write_all(&[0; BLOCK][over..]),
    }
}

/// Writes the end of the archive.
pub(super) fn end(to: &mut dyn Write) -> io::Result<()> {
    to.write_all(&[0; 2 * BLOCK])
}

fn block(to: &mut dyn Write, entry: &Header<'_>) -> io::Result<()> {
    let mut block = [0u8; BLOCK];
    text(&mut block[field::PATH], entry.path);
    number(&mut block[field::MODE], u64::from(entry.mode));
    number(&mut block[field::UID], u64::from(entry.owner.0));
    number(&mut block[field::GID], u64::from(entry.group.0));
    number(&mut block[field::SIZE], entry.size);
    number(&mut block[field::MTIME], entry.mtime);
    block[field::KIND] = entry.kind;
    text(&mut block[field::LINK], entry.link);
    block[field::MAGIC].copy_from_slice(b"ustar  \0");
    text(&mut block[field::USER], entry.owner.1.as_bytes());
    text(&mut block[field::GROUP], entry.group.1.as_bytes());

    // The checksum counts its own field as blanks.
    block[field::CHECKSUM].fill(b' ');
    let sum: u64 = block.iter().map(|&b| u64::from(b)).sum();
    block[field::CHECKSUM].copy_from_slice(format!("{sum:06o}\0 ").as_bytes());
    to.write_all(&block)
}

fn text(field: &mut [u8], bytes: &[u8]) {
    let size = bytes.len().min(field.len());
    field[..size].copy_from_slice(&bytes[..size]);
}

/// Octal digits and a NUL, or base 256 for a larger number, as GNU tar does.
fn number(field: &mut [u8], value: u64) {
    let digits = field.len() - 1;
    let octal = format!("{value:0digits$o}");
    if octal.len() == digits {
        field[..digits].copy_from_slice(octal.as_bytes());
        return;
    }

    // Base 256: the big-endian bytes at the right end of the field, with the first bit of the field set.
    let bytes = value.to_be_bytes();
    let start = field.len().saturating_sub(bytes.len());
    if start == 0 {
        let over = bytes.len() - field.len();
        field.copy_from_slice(&bytes[over..]);
    } else {
        field[start..].copy_from_slice(&bytes);
    }
    field[0] |= 0x80;
}

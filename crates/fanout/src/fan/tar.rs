//! Members of tar archives in the GNU format. An upload joins them in many ways, so each is written by itself.

use std::io;

use bstr::{BStr, ByteSlice};
use tar::{Builder, EntryType, Header};

pub(super) const BLOCK: usize = 512;
/// The end of an archive.
pub(super) const END: [u8; 2 * BLOCK] = [0; _];

/// The header of a member that belongs to root.
pub(super) fn header(kind: EntryType, mode: u32, size: u64) -> Header {
    let mut header = Header::new_gnu();
    header.set_entry_type(kind);
    header.set_mode(mode);
    header.set_size(size);
    header.set_uid(0);
    header.set_gid(0);
    header
}

/// A member with a path and a link of any length. If `content` is empty, the caller appends the real one, and pads it to a whole block.
pub(super) fn member(mut header: Header, path: &BStr, link: &BStr, content: &[u8]) -> io::Result<Vec<u8>> {
    let mut archive = Builder::new(Vec::new());
    // `Builder::append_link` would tidy the target, as from `a//b` to `a/b`, but a copy must have the same one.
    if header.set_link_name_literal(link).is_err() {
        let long = [link.as_bytes(), b"\0"].concat();
        let mut extension = self::header(EntryType::GNULongLink, 0, long.len() as u64);
        archive.append_data(&mut extension, "././@LongLink", long.as_slice())?;
        // As with GNU tar, the header has the part that fits.
        header.set_link_name_literal(&link[..100])?;
    }
    archive.append_data(&mut header, path.to_path().map_err(io::Error::other)?, content)?;
    Ok(std::mem::take(archive.get_mut()))
}

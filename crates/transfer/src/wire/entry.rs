//! Entries of a manifest, and selections.

use bstr::{BStr, BString};

use super::codec::{PayloadReader, PayloadWriter, check};
use super::{MAX_PATH, WireError};
use crate::fsx::{Entry, EntryRef, Kind, MIN_ENTRY, Manifest, Select, encode_entry};

/// Patterns in one list of a selection.
pub const MAX_PATTERNS: usize = 1024;
/// The longest pattern, in bytes.
const MAX_PATTERN: usize = 4096;

/// Whether a path stays below its root: it is relative and has no empty component, no `.`, `..` or NUL. The empty path
/// is the root itself.
pub fn relative(path: &BStr) -> bool {
    path.is_empty()
        || path
            .split(|byte| *byte == b'/')
            .all(|part| !part.is_empty() && part != b"." && part != b".." && !part.contains(&0))
}

/// Whether an entry is within the limits of the protocol.
pub fn check_entry(entry: &EntryRef<'_>) -> Result<(), WireError> {
    check("a path", entry.path.len(), MAX_PATH)?;
    check("a link target", entry.target.len(), MAX_PATH)
}

/// Appends one entry of a manifest.
pub fn put_entry(entry: &Entry, out: &mut Vec<u8>) -> Result<(), WireError> {
    let entry = entry.as_ref();
    check_entry(&entry).map(|()| encode_entry(&entry, out))
}

/// Reads one entry. Its path is [`relative`].
pub(super) fn take_entry<'a>(take: &mut PayloadReader<'a>) -> Result<EntryRef<'a>, WireError> {
    let path = take.borrowed_text("a path", MAX_PATH)?;
    if !relative(path) {
        return Err(WireError::Value("a path"));
    }

    let kind = match take.u8()? {
        0 => Kind::File,
        1 => Kind::Dir,
        2 => Kind::Link,
        3 => Kind::Fifo,
        4 => Kind::Socket,
        5 => Kind::Char(take.u64()?),
        6 => Kind::Block(take.u64()?),
        _ => return Err(WireError::Value("a kind of file")),
    };

    let mode = take.u32()?;
    if mode & !0o7777 != 0 {
        return Err(WireError::Value("a mode"));
    }
    Ok(Entry {
        path,
        kind,
        mode,
        uid: take.u32()?,
        gid: take.u32()?,
        size: take.u64()?,
        mtime: take.time()?,
        ctime: take.time()?,
        inode: (take.u64()?, take.u64()?),
        nlink: take.u64()?,
        target: take.borrowed_text("a link target", MAX_PATH)?,
        digest: take.maybe_digest()?,
    })
}

/// Checks entries that [`put_entry`] has written one after another, and keeps their bytes.
pub fn take_manifest(bytes: Vec<u8>) -> Result<Manifest, WireError> {
    check("a manifest", bytes.len(), u32::MAX as usize)?;
    let mut take = PayloadReader::new(&bytes);
    let mut starts = Vec::with_capacity(bytes.len() / MIN_ENTRY);
    while !take.is_empty() {
        starts.push((bytes.len() - take.len()) as u32);
        take_entry(&mut take)?;
    }
    Ok(Manifest::from_encoded(bytes, starts))
}

/// The encoding of a selection. Equal selections have equal bytes.
pub fn select_bytes(select: &Select) -> Result<Vec<u8>, WireError> {
    let mut bytes = Vec::new();
    put_select(select, &mut PayloadWriter(&mut bytes))?;
    Ok(bytes)
}

pub(super) fn put_select(select: &Select, put: &mut PayloadWriter<'_>) -> Result<(), WireError> {
    put.u32(select.recurse);
    put.flag(select.xdev);
    put.flag(select.digest);
    let lists: [&[BString]; 3] = [&select.include, &select.exclude, &select.ignore];
    lists
        .iter()
        .try_for_each(|list| put.texts("a pattern", list, MAX_PATTERNS, MAX_PATTERN))
}

pub(super) fn take_select(take: &mut PayloadReader<'_>) -> Result<Select, WireError> {
    Ok(Select {
        recurse: take.u32()?,
        xdev: take.flag("a flag")?,
        digest: take.flag("a flag")?,
        include: take.texts("a pattern", MAX_PATTERNS, MAX_PATTERN)?,
        exclude: take.texts("a pattern", MAX_PATTERNS, MAX_PATTERN)?,
        ignore: take.texts("a pattern", MAX_PATTERNS, MAX_PATTERN)?,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn paths_that_leave_root_are_not_relative() {
        for good in ["", "a", "a/b", "...", "a/..b", "\u{1b}x"] {
            assert!(relative(good.into()), "{good}");
        }
        for bad in ["/", "/a", "a/", "a//b", ".", "..", "a/../b", "a/.", "a\0"] {
            assert!(!relative(bad.into()), "{bad}");
        }
    }
}

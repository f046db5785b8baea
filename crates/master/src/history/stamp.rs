//! Tells whether a file of the records has been replaced, without reading it.

use std::io;
use std::os::unix::fs::MetadataExt;
use std::path::Path;

/// Device, inode, size and ctime of a file.
pub(crate) type FileStamp = (u64, u64, u64, i64, i64);

pub(crate) fn stamp_of(path: &Path) -> io::Result<FileStamp> {
    let meta = path.metadata()?;
    Ok((meta.dev(), meta.ino(), meta.len(), meta.ctime(), meta.ctime_nsec()))
}

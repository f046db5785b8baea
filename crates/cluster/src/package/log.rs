//! The log of a package: what its scripts print, and lines of our own in the same form.

use std::fs::{DirBuilder, File, OpenOptions};
use std::io::{self, Write};
use std::os::unix::fs::{DirBuilderExt, OpenOptionsExt};
use std::path::{Path, PathBuf};

use nix::errno::Errno;
use nix::fcntl::{FallocateFlags, fallocate};

use super::state::StateDir;

/// Bytes that one start or stop may print. A script ends at the first line that finds no room.
const ROOM: i64 = 64 * 1024;

/// An open log file. Lines are appended whole, also while scripts write to it.
#[derive(Debug)]
pub struct PackageLog {
    file: File,
    node: String,
}

/// Chooses a writable log file, because a missing log must not keep a package down. It is `path`, or else the log in the state
/// directory, or else /dev/null. The error says why `path` cannot be written, for example because its disk is full.
pub(super) fn usable(path: PathBuf, node: &str, state: &StateDir) -> (PathBuf, Option<io::Error>) {
    let open = |path: &Path| PackageLog::open(path, node)?.reserve(ROOM);
    let Err(error) = open(&path) else {
        return (path, None);
    };
    let second = state.log();
    match state.create().and_then(|()| open(&second)) {
        Ok(_) => (second, Some(error)),
        Err(_) => (PathBuf::from("/dev/null"), Some(error)),
    }
}

impl PackageLog {
    /// Opens the file, and makes its directory when that is missing.
    pub fn open(path: &Path, node: &str) -> io::Result<PackageLog> {
        if let Some(dir) = path.parent() {
            DirBuilder::new().recursive(true).mode(0o755).create(dir)?;
        }
        let file = OpenOptions::new().append(true).create(true).mode(0o640).open(path)?;
        Ok(PackageLog {
            file,
            node: node.to_string(),
        })
    }

    /// Fails when the disk has no room for this many bytes more. A file system that cannot reserve any is taken to have them.
    fn reserve(&self, bytes: i64) -> io::Result<()> {
        let end = i64::try_from(self.file.metadata()?.len()).unwrap_or_default();
        match fallocate(&self.file, FallocateFlags::FALLOC_FL_KEEP_SIZE, end, bytes) {
            Err(errno @ (Errno::ENOSPC | Errno::EDQUOT)) => Err(errno.into()),
            _ => Ok(()),
        }
    }

    /// Another descriptor of the file, for a program's output.
    pub fn output(&self) -> io::Result<File> {
        self.file.try_clone()
    }

    /// Adds a line with time and node. A full disk must not stop a package, so errors are ignored.
    pub fn line(&self, text: &str) {
        let time = jiff::ZonedDateTime::now().strftime("%b %e %H:%M:%S").to_string();
        let line = format!("{time} - Node \"{}\": {text}\n", self.node);
        let _ = (&self.file).write_all(line.as_bytes());
    }
}

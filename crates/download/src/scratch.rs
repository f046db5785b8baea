//! Temporary space. It is not in the records of the master, which the account that fetches cannot enter.

use std::fs::{self, DirBuilder, File, Permissions};
use std::io::{self, Read, Seek};
use std::os::unix::fs::{DirBuilderExt, MetadataExt, PermissionsExt, chown};
use std::path::PathBuf;

use nix::unistd::{User, geteuid};
use tempfile::TempDir;

use dsau_base::sys::lock;

const PREFIX: &str = "dsau-download.";
const WORK: &str = "work";

/// The directory for temporary files. The default is /var/tmp, because /tmp is often in memory.
pub(crate) fn top() -> PathBuf {
    std::env::var_os("TMPDIR")
        .map(PathBuf::from)
        .filter(|dir| dir.is_absolute())
        .unwrap_or("/var/tmp".into())
}

fn cannot_write(error: io::Error) -> io::Error {
    // `tempfile` appends the error number and the random name.
    let why = error.to_string();
    let why = why.split(" (os error ").next().unwrap_or_default();
    io::Error::other(format!("cannot write to {}: {why}", top().display()))
}

/// Creates a temporary file without a name, so not even a killed process leaves it behind.
pub(crate) fn unnamed_file() -> io::Result<File> {
    tempfile::tempfile_in(top()).map_err(cannot_write)
}

/// Another descriptor, at the start of the file. Both share their position.
pub(crate) fn reopened(mut file: &File) -> io::Result<File> {
    file.rewind()?;
    file.try_clone()
}

/// The first 4 KiB of a file.
pub(crate) fn beginning(file: &File) -> io::Result<Vec<u8>> {
    let mut start = Vec::new();
    reopened(file)?.take(4096).read_to_end(&mut start)?;
    Ok(start)
}

/// A private directory, which is removed when this value is dropped.
pub(crate) struct ScratchDir {
    outer: TempDir,
    /// A directory that is not locked is that of a killed process.
    _lock: File,
}

impl ScratchDir {
    /// Creates a directory for `owner`. First removes the directories that killed processes have left.
    pub fn new(owner: Option<&User>) -> io::Result<ScratchDir> {
        for entry in fs::read_dir(top()).into_iter().flatten().flatten() {
            // A leftover has our prefix, is a directory of this user, and is not locked. It must also contain `work`: that is made after
            // the lock is taken, so a directory that another process is just creating is spared.
            if entry.file_name().as_encoded_bytes().starts_with(PREFIX.as_bytes())
                && entry
                    .metadata()
                    .is_ok_and(|meta| meta.is_dir() && meta.uid() == geteuid().as_raw())
                && entry.path().join(WORK).exists()
                && File::open(entry.path())
                    .and_then(lock::is_held)
                    .is_ok_and(|is_held| !is_held)
            {
                let _ = fs::remove_dir_all(entry.path());
            }
        }

        Self::create(owner).map_err(cannot_write)
    }

    fn create(owner: Option<&User>) -> io::Result<ScratchDir> {
        let outer = tempfile::Builder::new()
            .prefix(PREFIX)
            .permissions(Permissions::from_mode(0o700))
            .tempdir_in(top())?;
        let file = File::open(&outer)?;
        lock::exclusive(&file)?;
        file.set_permissions(Permissions::from_mode(0o711))?;

        let dir = ScratchDir { outer, _lock: file };
        DirBuilder::new().mode(0o700).create(dir.path())?;
        chown(
            dir.path(),
            owner.map(|user| user.uid.as_raw()),
            owner.map(|user| user.gid.as_raw()),
        )?;
        Ok(dir)
    }

    pub fn path(&self) -> PathBuf {
        self.outer.path().join(WORK)
    }
}

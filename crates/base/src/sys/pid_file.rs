//! The PID file of a daemon, locked while the daemon runs, so that there is one per host.

use std::fs::{self, File, Permissions};
use std::io::{self, Write};
use std::os::unix::fs::{MetadataExt, OpenOptionsExt, PermissionsExt};
use std::path::{Path, PathBuf};

use super::at::process_exists;
use super::lock;

/// How often the file is opened and locked again if other processes replace it meanwhile.
const TRIES: u32 = 16;

/// A locked PID file.
#[derive(Debug)]
pub struct PidFile {
    path: PathBuf,
    file: File,
}

/// Why a daemon may not start.
#[derive(Debug, thiserror::Error)]
pub enum PidFileError {
    /// The number of the running process, as far as it is known.
    #[error("process {0}")]
    Running(String),
    /// The file cannot be written.
    #[error(transparent)]
    Io(#[from] io::Error),
}

impl PidFile {
    /// Locks the file at `path`, and makes its directory.
    ///
    /// # Errors
    /// The daemon runs already, or the file cannot be written.
    pub fn take(path: &Path) -> Result<Self, PidFileError> {
        if let Some(directory) = path.parent() {
            fs::create_dir_all(directory)?;
        }
        for _ in 0..TRIES {
            let file = File::options()
                .write(true)
                .create(true)
                .truncate(false)
                // An open file is enough for a lock. Users who cannot open it cannot block the start.
                .mode(0o600)
                .open(path)?;
            let opened = file.metadata()?;
            if !lock::try_exclusive(&file)? {
                let pid = fs::read_to_string(path).unwrap_or_default().trim().to_string();
                // The holder is our daemon if nobody else can open the file, or if the recorded process is one of this user.
                let is_private = opened.mode() & 0o077 == 0;
                if is_private || is_own_process(&pid) {
                    return Err(PidFileError::Running(pid));
                }
                // Older versions created the file so that other users can open it. Such a user holds the lock, so the file is replaced.
                remove_if_same(path, &opened)?;
                continue;
            }

            // The previous owner may have removed the file between open and lock. The lock counts only if `path` still leads to the locked
            // file; otherwise try again.
            if fs::metadata(path).is_ok_and(|current| is_same_file(&current, &opened)) {
                file.set_permissions(Permissions::from_mode(0o600))?;
                return Ok(PidFile {
                    path: path.to_path_buf(),
                    file,
                });
            }
        }
        Err(io::Error::other("another process keeps replacing it").into())
    }

    /// Writes the number of this process. Called after the daemon has detached, which changes it.
    pub fn note(&self) {
        let text = format!("{}\n", std::process::id());
        let _ = self.file.set_len(0);
        let _ = (&self.file).write_all(text.as_bytes());
    }

    /// Where it is.
    pub fn path(&self) -> &Path {
        &self.path
    }
}

fn is_same_file(one: &fs::Metadata, other: &fs::Metadata) -> bool {
    (one.dev(), one.ino()) == (other.dev(), other.ino())
}

fn remove_if_same(path: &Path, opened: &fs::Metadata) -> io::Result<()> {
    match fs::metadata(path) {
        Ok(current) if is_same_file(&current, opened) => fs::remove_file(path),
        _ => Ok(()),
    }
}

/// Whether the PID file names a process that is called `name` and runs the same executable as this one. It takes no lock, which could
/// make the start of the daemon fail.
pub fn is_running(path: &Path, name: &str) -> bool {
    let pid = fs::read_to_string(path).ok().and_then(|text| text.trim().parse().ok());
    let Some(process) = pid.and_then(super::procfs::Stat::of) else {
        return false;
    };
    if process.name != name {
        return false;
    }
    let program = |process: &str| fs::metadata(format!("/proc/{process}/exe"));
    match (program(&process.pid.to_string()), program("self")) {
        (Ok(theirs), Ok(ours)) => is_same_file(&theirs, &ours),
        _ => false,
    }
}

/// Whether the process exists and runs as the same user as this one.
fn is_own_process(pid: &str) -> bool {
    let Ok(pid) = pid.parse::<i32>() else {
        return false;
    };
    process_exists(pid)
        && fs::metadata(format!("/proc/{pid}")).is_ok_and(|process| process.uid() == nix::unistd::geteuid().as_raw())
}

#[cfg(test)]
mod tests {
    use std::assert_matches;

    use super::*;

    #[test]
    fn running_daemon_is_named() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("run/daemon.pid");
        let held = PidFile::take(&path).unwrap();
        held.note();
        let error = PidFile::take(&path).unwrap_err();
        assert_eq!(error.to_string(), format!("process {}", std::process::id()));
        drop(held);
        PidFile::take(&path).unwrap();
    }

    #[test]
    fn file_locked_by_another_user_does_not_block_the_start() {
        for stale in ["", "999999999\n", "not a number\n"] {
            let dir = tempfile::tempdir().unwrap();
            let path = dir.path().join("daemon.pid");
            fs::write(&path, stale).unwrap();
            fs::set_permissions(&path, Permissions::from_mode(0o644)).unwrap();
            let stranger = File::open(&path).unwrap();
            assert!(lock::try_exclusive(&stranger).unwrap());
            let ours = PidFile::take(&path).unwrap();
            assert_eq!(fs::metadata(ours.path()).unwrap().mode() & 0o777, 0o600);
            assert_matches!(PidFile::take(&path), Err(PidFileError::Running(_)));
        }
    }

    #[test]
    fn daemon_of_an_earlier_version_is_respected() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("daemon.pid");
        fs::write(&path, format!("{}\n", std::process::id())).unwrap();
        fs::set_permissions(&path, Permissions::from_mode(0o644)).unwrap();
        let daemon = File::open(&path).unwrap();
        assert!(lock::try_exclusive(&daemon).unwrap());
        assert_matches!(PidFile::take(&path), Err(PidFileError::Running(_)));
    }
}

//! What a node remembers of a package while it is up: a directory under `/run`, so that a reboot forgets it.

use std::fs::{self, DirBuilder, File, OpenOptions};
use std::io;
use std::os::unix::fs::{DirBuilderExt, OpenOptionsExt};
use std::path::PathBuf;

use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

use dsau_base::sys::session::ProcessId;
use dsau_base::sys::{Paths, lock, replace};

/// The file that lists the parts of a modular package that are up.
pub(super) const RUNNING: &str = "modules";
/// The parameters as shell variables, for external scripts.
pub(super) const ENVIRONMENT: &str = "environment";

/// The file that says why the package has failed.
pub(super) const FAILURE: &str = "failure";

/// The file that asks clog_tail(8) to keep no files open on the file systems of the package.
pub(super) const UNMOUNTING: &str = "unmounting";

/// The file that limits the next start to some modules.
pub(super) const SELECTION: &str = "selection";

/// The directory of the files without which systemd does not start the units of the package.
pub(super) const PERMITS: &str = "units";
/// The directory of what the watchers of units and health checks have observed.
pub(super) const RECORDS: &str = "watched";

/// How far a package is on this node.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Phase {
    /// The run script has begun and not ended well.
    Starting,
    /// The run script has ended with 0.
    Up,
    /// The halt script has begun and not ended well.
    Halting,
}

/// What is written down before each step, so that the next call knows what an interrupted one has left.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Record {
    /// How far the start or halt of the package has come.
    pub phase: Phase,
    /// The script that runs now.
    #[serde(default)]
    pub script: Option<ProcessId>,
    /// The leader of the session in which the package's services run.
    #[serde(default)]
    pub supervisor: Option<ProcessId>,
}

/// The directory of one package.
#[derive(Clone, Debug)]
pub struct StateDir {
    dir: PathBuf,
}

impl StateDir {
    /// The directory of this package; it need not exist.
    pub fn new(paths: &Paths, package: &str) -> StateDir {
        StateDir {
            dir: StateDir::parent(paths).join(package),
        }
    }

    /// A directory for this process alone, which belongs to no package.
    pub(super) fn scratch(paths: &Paths) -> StateDir {
        StateDir {
            dir: paths.at("/run/dsau").join(format!("validate.{}", std::process::id())),
        }
    }

    /// Where the directories of all packages are.
    pub fn parent(paths: &Paths) -> PathBuf {
        paths.at("/run/dsau/packages")
    }

    /// The packages that have a directory.
    pub fn packages(paths: &Paths) -> Vec<String> {
        fs::read_dir(StateDir::parent(paths))
            .into_iter()
            .flatten()
            .flatten()
            .filter_map(|entry| entry.file_name().into_string().ok())
            .collect()
    }

    /// Makes the directory, for root alone: it has the socket of the supervisor, which runs any command that it is sent.
    pub(super) fn create(&self) -> io::Result<()> {
        DirBuilder::new().recursive(true).mode(0o700).create(&self.dir)
    }

    /// Makes the directory and keeps other starts and stops of this package waiting until the file is dropped.
    pub fn lock(&self) -> io::Result<File> {
        let file = self.lock_file()?;
        lock::exclusive(&file)?;
        Ok(file)
    }

    /// As [`StateDir::lock`]; none if the package is being started, halted or changed.
    pub(super) fn try_lock(&self) -> io::Result<Option<File>> {
        let file = self.lock_file()?;
        Ok(lock::try_exclusive(&file)?.then_some(file))
    }

    fn lock_file(&self) -> io::Result<File> {
        self.create()?;
        OpenOptions::new()
            .write(true)
            .create(true)
            .truncate(false)
            .mode(0o600)
            .open(self.dir.join("lock"))
    }

    /// The socket of the process that supervises the services.
    pub fn socket(&self) -> PathBuf {
        self.dir.join("socket")
    }

    /// Where the package's log goes when its own file cannot be written.
    pub fn log(&self) -> PathBuf {
        self.dir.join("log")
    }

    /// A file in the directory.
    pub(super) fn file(&self, name: &str) -> PathBuf {
        self.dir.join(name)
    }

    /// The content of a JSON file; none if it is missing or unreadable.
    pub(super) fn load<T: DeserializeOwned>(&self, name: &str) -> Option<T> {
        serde_json::from_slice(&fs::read(self.file(name)).ok()?).ok()
    }

    /// Replaces a JSON file.
    pub(super) fn save(&self, name: &str, value: &impl Serialize) -> io::Result<()> {
        replace(&self.file(name), &serde_json::to_vec(value)?, 0o600)
    }

    /// Removes a file if it exists.
    pub(super) fn remove(&self, name: &str) -> io::Result<()> {
        match fs::remove_file(self.file(name)) {
            Err(error) if error.kind() != io::ErrorKind::NotFound => Err(error),
            _ => Ok(()),
        }
    }

    /// What was written last; none: the package is down here.
    pub fn read(&self) -> io::Result<Option<Record>> {
        let bytes = match fs::read(self.dir.join("state")) {
            Ok(bytes) => bytes,
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
            Err(error) => return Err(error),
        };
        Ok(Some(serde_json::from_slice(&bytes)?))
    }

    /// Replaces what was written.
    pub fn write(&self, record: &Record) -> io::Result<()> {
        self.save("state", record)
    }

    /// Records that the package is down, by removing its files. The lock file stays: somebody may be waiting for it.
    pub fn clear(&self) -> io::Result<()> {
        for directory in [PERMITS, RECORDS] {
            match fs::remove_dir_all(self.file(directory)) {
                Err(error) if error.kind() != io::ErrorKind::NotFound => return Err(error),
                _ => {}
            }
        }

        let names = [
            "socket",
            "devices",
            "holdings",
            RUNNING,
            ENVIRONMENT,
            "control",
            FAILURE,
            UNMOUNTING,
            "state",
        ];
        names.into_iter().try_for_each(|name| self.remove(name))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn package_is_down_until_something_is_written() {
        let root = tempfile::tempdir().unwrap();
        let state = StateDir::new(&Paths::under(root.path()), "csync");
        assert_eq!(state.read().unwrap(), None);
        let _lock = state.lock().unwrap();
        let record = Record {
            phase: Phase::Starting,
            script: Some(ProcessId { pid: 7, start: 8 }),
            supervisor: None,
        };
        state.write(&record).unwrap();
        assert_eq!(state.read().unwrap(), Some(record));
        state.clear().unwrap();
        state.clear().unwrap();
        assert_eq!(state.read().unwrap(), None);
    }
}

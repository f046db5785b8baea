//! The files that make a node a member of a cluster, and where they lie.

use std::fs;
use std::path::{Path, PathBuf};

use serde::{Deserialize, Serialize};

use dsau_base::sys::Paths;

/// The files of a cluster's configuration.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum ConfigKind {
    /// `/etc/cmcluster/cmclconfig`
    Applied,
    /// `/etc/corosync/corosync.conf`
    Corosync,
    /// `/etc/corosync/authkey`: the key with which members encrypt their messages.
    AuthKey,
}

impl ConfigKind {
    /// All of them.
    pub const ALL: [ConfigKind; 3] = [ConfigKind::Applied, ConfigKind::Corosync, ConfigKind::AuthKey];

    /// The content of the file in force. While a command is changing the file, this is the previous version.
    pub(crate) fn read(self, paths: &Paths) -> Option<Vec<u8>> {
        let path = self.path(paths);
        fs::read(beside(&path, "previous")).or_else(|_| fs::read(&path)).ok()
    }

    /// Where it lies.
    pub fn path(self, paths: &Paths) -> PathBuf {
        paths.at(match self {
            ConfigKind::Applied => "/etc/cmcluster/cmclconfig",
            ConfigKind::Corosync => "/etc/corosync/corosync.conf",
            ConfigKind::AuthKey => "/etc/corosync/authkey",
        })
    }

    /// Only corosync.conf has no secret in it.
    pub(crate) fn mode(self) -> u32 {
        match self {
            ConfigKind::Applied => 0o600,
            ConfigKind::Corosync => 0o644,
            ConfigKind::AuthKey => 0o400,
        }
    }
}

/// The path of another version of a file, such as `.cmclconfig.staged` for `cmclconfig`. It is in the same directory, so that a rename
/// puts it in force.
pub(crate) fn beside(path: &Path, suffix: &str) -> PathBuf {
    let name = path.file_name().unwrap_or_default().to_string_lossy();
    path.with_file_name(format!(".{name}.{suffix}"))
}

//! The configuration that is in force: `/etc/cmcluster/cmclconfig`, the same on every member.

use std::collections::BTreeMap;
use std::ffi::OsStr;
use std::io;
use std::os::unix::ffi::OsStrExt;
use std::path::{Path, PathBuf};

use serde::{Deserialize, Serialize};

use dsau_transfer::fsx::{Dir, FileAttributes, write_whole};

/// The version of the file format that this program writes. It refuses later versions.
const FORMAT: u32 = 1;
/// A larger file is refused. The largest cluster has 16 nodes and some hundred packages of a few kilobytes.
const MAX_BYTES: u64 = 16 << 20;

/// What was applied last.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Applied {
    /// The version of the file format.
    pub format: u32,
    /// Grows by one with each change. Of two members the one with the higher generation has the newer configuration.
    pub generation: u64,
    /// Corosync's id of each node by name. Nodes that were deleted keep theirs, so that no id is ever given twice.
    pub node_ids: BTreeMap<String, u32>,
    /// The text of the cluster file.
    pub cluster: String,
    /// The texts of the package files by package name.
    pub packages: BTreeMap<String, String>,
    /// For TLS with the quorum server.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub certificate: Option<Certificate>,
    /// The versions of dsau on the nodes when this was applied; see [`crate::upgrade`].
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub versions: Sightings,
}

/// By the name of the node.
pub type Sightings = BTreeMap<String, Sighting>;

/// The version of dsau that a node was seen with. A later sighting is greater.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Sighting {
    /// When that version was first seen, in seconds since 1970.
    pub since: i64,
    /// Empty if it is unknown.
    pub version: String,
}

/// What the nodes need for TLS with the quorum server. The files are in base64.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Certificate {
    /// QS_HOST
    pub server: String,
    /// CLUSTER_NAME, which the certificate names.
    pub cluster: String,
    /// The certificate of the server's authority.
    pub authority: String,
    /// The key and the certificate of the cluster, as PKCS #12 without a password.
    pub bundle: String,
}

/// Why the file cannot be used.
#[derive(Debug, thiserror::Error)]
pub enum AppliedError {
    /// It cannot be read or written.
    #[error("{path}: {source}", path = .path.display())]
    Io {
        /// The file.
        path: PathBuf,
        /// What the system said.
        source: io::Error,
    },
    /// It is damaged.
    #[error("{path} is damaged: {why}", path = .path.display())]
    Damaged {
        /// The file.
        path: PathBuf,
        /// What is wrong.
        why: String,
    },
    /// It was written by a later version.
    #[error("{path} has format {format}, written by a later version of dsau; this version supports formats up to {FORMAT}", path = .path.display())]
    Later {
        /// The file.
        path: PathBuf,
        /// Its format.
        format: u32,
    },
}

impl Default for Applied {
    fn default() -> Self {
        Applied {
            format: FORMAT,
            generation: 0,
            node_ids: BTreeMap::new(),
            cluster: String::new(),
            packages: BTreeMap::new(),
            certificate: None,
            versions: Sightings::new(),
        }
    }
}

impl Applied {
    /// Reads the file; none when there is no such file.
    pub fn read(path: &Path) -> Result<Option<Applied>, AppliedError> {
        use io::Read;
        let failed = |source| AppliedError::Io {
            path: path.to_path_buf(),
            source,
        };
        let file = match std::fs::File::open(path) {
            Ok(file) => file,
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
            Err(error) => return Err(failed(error)),
        };
        let mut bytes = Vec::new();
        file.take(MAX_BYTES + 1).read_to_end(&mut bytes).map_err(failed)?;
        Applied::parse(path, &bytes).map(Some)
    }

    /// Reads the content of such a file; `path` is for messages.
    pub fn parse(path: &Path, bytes: &[u8]) -> Result<Applied, AppliedError> {
        #[derive(Deserialize)]
        struct Head {
            format: u32,
        }
        let damaged = |why: String| AppliedError::Damaged {
            path: path.to_path_buf(),
            why,
        };
        if bytes.len() as u64 > MAX_BYTES {
            return Err(damaged(format!("it is larger than {} MiB", MAX_BYTES >> 20)));
        }

        // The version is read alone first, so that a file of a later format is not reported as damaged.
        let head: Head = serde_json::from_slice(bytes).map_err(|error| damaged(error.to_string()))?;
        if head.format > FORMAT {
            return Err(AppliedError::Later {
                path: path.to_path_buf(),
                format: head.format,
            });
        }
        serde_json::from_slice(bytes).map_err(|error| damaged(error.to_string()))
    }

    /// The content of the file.
    pub fn to_bytes(&self) -> Vec<u8> {
        let mut bytes = serde_json::to_vec_pretty(self).unwrap_or_default();
        bytes.push(b'\n');
        bytes
    }

    /// Replaces the file, or makes it, and waits until it is on the disk. Only root can read it: the cluster file may
    /// have passwords of fencing devices.
    pub fn write(&self, path: &Path) -> Result<(), AppliedError> {
        let replace = || {
            let name = path.file_name().map_or_default(OsStr::as_bytes).into();
            let dir = Dir::open(path.parent().unwrap_or(Path::new("/")))?;
            let wanted = FileAttributes {
                mode: 0o600,
                ..FileAttributes::default()
            };
            write_whole(&dir, name, &self.to_bytes(), &wanted, None).map(drop)
        };
        replace().map_err(|source| AppliedError::Io {
            path: path.to_path_buf(),
            source,
        })
    }

    /// Gives each node that has no id yet the next free one.
    pub fn number_nodes<'a>(&mut self, names: impl IntoIterator<Item = &'a str>) {
        for name in names {
            if !self.node_ids.contains_key(name) {
                let highest = self.node_ids.values().max().copied().unwrap_or_default();
                self.node_ids.insert(name.to_string(), highest + 1);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::os::unix::fs::PermissionsExt;

    #[test]
    fn written_configuration_is_read_back() {
        let top = tempfile::tempdir().unwrap();
        let path = top.path().join("cmclconfig");
        assert!(Applied::read(&path).unwrap().is_none());
        let mut applied = Applied {
            generation: 7,
            cluster: "CLUSTER_NAME a\n\"\\ü\n".into(),
            ..Applied::default()
        };
        applied.packages.insert("p".into(), "PACKAGE_NAME p\n".into());
        applied.number_nodes(["b", "a"]);
        applied.write(&path).unwrap();
        assert_eq!(Applied::read(&path).unwrap().unwrap(), applied);
        assert_eq!(std::fs::metadata(&path).unwrap().permissions().mode() & 0o777, 0o600);
    }

    #[test]
    fn node_ids_are_stable() {
        let mut applied = Applied::default();
        applied.number_nodes(["b", "a"]);
        applied.number_nodes(["a", "c"]);
        let ids: Vec<(&str, u32)> = applied.node_ids.iter().map(|(name, id)| (name.as_str(), *id)).collect();
        assert_eq!(ids, [("a", 2), ("b", 1), ("c", 3)]);
    }

    #[test]
    fn damaged_and_later_files_are_refused() {
        let read = |text: &str| {
            Applied::parse(Path::new("/c"), text.as_bytes())
                .unwrap_err()
                .to_string()
        };
        assert!(read("{\"format\": 1, \"gen").starts_with("/c is damaged: EOF"));
        assert!(read("{\"format\": 2, \"else\": 1}").starts_with("/c has format 2, written by a later version"));
    }
}

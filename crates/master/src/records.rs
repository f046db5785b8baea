//! Whether this machine is a master, and where its records are.
//!
//! History, attempts and revisions belong to the master, not to a machine. They are one directory outside the served tree; in
//! a cluster it is on the package's file system.

use std::fs;
use std::io;
use std::path::{Path, PathBuf};

use crate::history::{Contents, Push, PushLog, RecentTrees, TreeState};
use dsau_base::sys::Paths;
use dsau_transfer::state::{Store, is_migrated};

/// The control script of the package `csync`, which every member has.
const PACKAGE_SCRIPT: &str = "/etc/cmcluster/csync/csync";
/// The served tree, below the mount point of the package.
const PACKAGE_TREE: &str = "dsau/cfengine_master";
/// The directory in the records that has the pushes.
const HISTORY: &str = "pushes";
/// The file in the records that switches staging on.
pub(crate) const TARGETS: &str = "targets";
/// The file among the keys that shows that the records have had [`TARGETS`].
const STAGING_MARK: &str = ".staged";

/// A single master, or the member of a cluster that runs the package `csync`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Master {
    paths: Paths,
    tree: PathBuf,
    records: PathBuf,
    is_package: bool,
    contents: Contents,
    pub(crate) recent_trees: RecentTrees,
}

/// Why this machine cannot act as the master.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum NotMaster {
    #[error("this machine is not the master")]
    Client,
    /// A member of the cluster that does not run the package now.
    #[error("the package csync is not running on this node")]
    Standby,
    #[error("cannot access the master's files: permission denied")]
    NoAccess,
}

impl Master {
    /// The master that this machine is now.
    pub fn find(paths: &Paths) -> Result<Master, NotMaster> {
        let is_member = || paths.at(PACKAGE_SCRIPT).exists();
        let link_target = fs::read_link(paths.master())
            .ok()
            .map(|target| paths.master().with_file_name(target));
        // The tree of a package is a link to `MOUNT/dsau/cfengine_master`.
        let mount = link_target
            .as_deref()
            .filter(|target| target.ends_with(PACKAGE_TREE))
            .and_then(|target| target.ancestors().nth(2));
        // The tree of a single master may be such a link too. So a package also needs one of two signs: its control script, or the keys
        // that only csync_mon keeps beside the tree.
        let master = match mount.filter(|mount| is_member() || mount.join("dsau/ppkeys").is_dir()) {
            Some(mount) => Master::on_package(paths, mount),
            None => Master::single(paths),
        };

        match fs::metadata(master.tree.join("inputs/cfagent.conf")) {
            Ok(_) => Ok(master),
            // A master with staging remains one without a policy in its working tree, because clients are served revisions.
            Err(_) if master.tree.is_dir() && master.records.join(TARGETS).exists() => Ok(master),
            Err(error) if error.kind() == io::ErrorKind::PermissionDenied => Err(NotMaster::NoAccess),
            Err(_) if is_member() => Err(NotMaster::Standby),
            Err(_) => Err(NotMaster::Client),
        }
    }

    /// The places of a single master, whether or not this machine is one.
    pub fn single(paths: &Paths) -> Master {
        Master {
            paths: paths.clone(),
            tree: paths.master(),
            records: paths.records(),
            is_package: false,
            contents: Contents::of(&paths.records().join(HISTORY)),
            recent_trees: RecentTrees::default(),
        }
    }

    /// The places on the package's file system, whether or not the package runs.
    pub fn on_package(paths: &Paths, mount: &Path) -> Master {
        let records = mount.join("dsau/records");
        Master {
            paths: paths.clone(),
            tree: mount.join(PACKAGE_TREE),
            is_package: true,
            contents: Contents::of(&records.join(HISTORY)),
            records,
            recent_trees: RecentTrees::default(),
        }
    }

    /// Whether the master is a package of a cluster. `cfservd` cannot write its records then, and must not keep them open.
    pub fn is_package(&self) -> bool {
        self.is_package
    }

    /// The paths of this machine.
    pub fn paths(&self) -> &Paths {
        &self.paths
    }

    /// The working tree: the policy and golden files that administrators edit.
    pub fn tree(&self) -> &Path {
        &self.tree
    }

    /// The directory of the records. It is created when the first one is written.
    pub fn records(&self) -> &Path {
        &self.records
    }

    pub(crate) fn history_dir(&self) -> PathBuf {
        self.records.join(HISTORY)
    }

    /// The contents of the files in the history. Reading them needs no lock.
    pub(crate) fn contents(&self) -> Contents {
        self.contents.clone()
    }

    /// The sign of staging outside the records. It is kept with the keys, without which no client is served either.
    pub(crate) fn staging_mark(&self) -> PathBuf {
        if self.is_package {
            self.records.with_file_name("ppkeys").join(STAGING_MARK)
        } else {
            self.paths.ppkeys().join(STAGING_MARK)
        }
    }

    /// The history, without waiting for a push that is running.
    pub fn recorded_pushes(&self) -> Vec<Push> {
        PushLog::peek(&self.history_dir())
    }

    /// The tree of a revision, or an empty one if it cannot be read. The history is locked only during this call.
    pub(crate) fn tree_or_empty(&self, revision: u64) -> TreeState {
        self.push_log().map_or_default(|log| log.tree_or_empty(revision))
    }

    /// Opens the history. Fails for the records of a later release.
    pub fn push_log(&self) -> io::Result<PushLog> {
        is_migrated(&self.records)?;
        Store::open(&self.records)?;
        let mut log = PushLog::open(&self.records, &self.tree, self.recent_trees.clone())?;
        // The log uses a clone of this master's `Contents`, because each clone knows what the others have added.
        log.contents = self.contents();
        Ok(log)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::write;

    #[test]
    fn role_follows_the_package() {
        let top = tempfile::tempdir().unwrap();
        let paths = Paths::under(top.path());
        let mount = top.path().join("csync");
        assert_eq!(Master::find(&paths), Err(NotMaster::Client));
        write(&paths.at(PACKAGE_SCRIPT), "");
        assert_eq!(Master::find(&paths), Err(NotMaster::Standby));

        // A link that a power cut has left, while the disk is not mounted.
        fs::create_dir_all(paths.work()).unwrap();
        std::os::unix::fs::symlink(mount.join(PACKAGE_TREE), paths.master()).unwrap();
        assert_eq!(Master::find(&paths), Err(NotMaster::Standby));
        write(&mount.join(PACKAGE_TREE).join("inputs/cfagent.conf"), "");
        assert_eq!(Master::find(&paths).unwrap().records(), mount.join("dsau/records"));
        fs::remove_file(paths.at(PACKAGE_SCRIPT)).unwrap();
        assert_eq!(Master::find(&paths), Ok(Master::single(&paths)));
    }
}

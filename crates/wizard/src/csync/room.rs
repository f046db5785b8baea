//! Whether this node of a cluster has the disk space for what it writes when it takes over as the master.

use std::collections::BTreeSet;
use std::fs;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

use dsau_base::sys::Paths;
use dsau_master::Master;
use dsau_transfer::keys::{Location, Machine};
use nix::sys::statvfs::{FsFlags, statvfs};
use serde::{Deserialize, Serialize};

/// The room that a new master needs on its own disks for the link to the master's files, the log and the state of the package, the
/// history, and the first reports of clients.
const RESERVE: Room = Room {
    bytes: 1 << 20,
    files: 64,
};

/// The room that the package's file system needs for a revision, for reports, and to record the alert about the lack of room itself.
const PACKAGE_RESERVE: Room = Room {
    bytes: 4 << 20,
    files: 64,
};

/// Space on a file system.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Room {
    bytes: u64,
    files: u64,
}

/// The directories of this node into which a takeover *imports* files of the last master.
fn imported(paths: &Paths) -> [PathBuf; 4] {
    [
        paths.ppkeys(),
        paths.inputs(),
        Location::directory(paths),
        Machine::directory(paths),
    ]
}

impl Room {
    /// What the imported files take on this node.
    pub fn used(paths: &Paths) -> Room {
        let files = imported(paths)
            .into_iter()
            .flat_map(|dir| fs::read_dir(dir).into_iter().flatten().flatten())
            .filter_map(|entry| entry.metadata().ok());

        let mut used = Room::default();
        for file in files {
            used.bytes += file.blocks() * 512;
            used.files += 1;
        }
        used
    }

    /// The free room that a node needs for its files to grow from `used` to `self`, including the [`RESERVE`].
    fn beyond(self, used: Room) -> Room {
        Room {
            bytes: self.bytes.saturating_sub(used.bytes).saturating_add(RESERVE.bytes),
            files: self.files.saturating_sub(used.files).saturating_add(RESERVE.files),
        }
    }

    /// Why the file system of `dir` cannot take this much, as the end of a sentence about it; `None` if it can.
    #[allow(clippy::useless_conversion, reason = "the types are 32 bits wide on some systems")]
    fn obstacle(self, dir: &Path) -> Option<String> {
        let stat = match statvfs(dir) {
            Ok(stat) => stat,
            Err(errno) => return Some(format!("cannot be examined: {}", errno.desc())),
        };
        let bytes = u64::from(stat.blocks_available()).saturating_mul(u64::from(stat.fragment_size()));
        let files = u64::from(stat.files_available());

        // A file system without a limit on blocks or inodes reports a total of zero, so each is checked only if its total is above zero.
        if stat.flags().contains(FsFlags::ST_RDONLY) {
            Some("is read-only".into())
        } else if stat.blocks() > 0 && bytes < self.bytes {
            let needed = self.bytes.div_ceil(1024);
            Some(format!(
                "is full: {} KiB are free, and {needed} KiB are needed",
                bytes / 1024
            ))
        } else if stat.files() > 0 && files < self.files {
            Some(format!(
                "has too few inodes: {files} are free, and {} are needed",
                self.files
            ))
        } else {
            None
        }
    }
}

/// One sentence for each file system that lacks room. `master`: what the imported files take on the master.
pub(super) fn shortages(paths: &Paths, master: Room) -> Vec<String> {
    let growth = master.beyond(Room::used(paths));
    let others = [
        paths.state(),
        paths.at("/var/opt/dsau"),
        paths.at("/var/adm/cmcluster"),
        paths.at("/run/dsau"),
    ];
    let directories = imported(paths)
        .into_iter()
        .map(|dir| (dir, growth))
        .chain(others.map(|dir| (dir, RESERVE)));

    // Each file system is reported once.
    let mut devices = BTreeSet::new();
    let mut shortages = Vec::new();
    for (dir, needed) in directories {
        // A missing directory would be created in its nearest existing ancestor, so that ancestor is examined.
        if let Some((dir, meta)) = dir.ancestors().find_map(|dir| Some((dir, dir.metadata().ok()?)))
            && let Some(why) = needed.obstacle(dir)
            && devices.insert(meta.dev())
        {
            shortages.push(format!("the file system of {} {why}", dir.display()));
        }
    }
    shortages
}

/// On the node that runs the package: why its file system lacks room.
pub(super) fn package_shortage(paths: &Paths) -> Option<String> {
    let master = Master::find(paths).ok().filter(Master::is_package)?;
    let dir = master.records().ancestors().find(|dir| dir.exists())?;
    let why = PACKAGE_RESERVE.obstacle(dir)?;
    Some(format!("the file system of {} {why}", dir.display()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_missing_files_need_room() {
        let master = Room { bytes: 9000, files: 3 };
        assert_eq!(master.beyond(master), RESERVE);
        assert_eq!(Room::default().beyond(master), RESERVE);
        assert_eq!(master.beyond(Room::default()).bytes, RESERVE.bytes + 9000);
    }

    #[test]
    fn each_full_file_system_is_named_once() {
        let top = tempfile::tempdir().unwrap();
        let paths = Paths::under(top.path());
        assert_eq!(shortages(&paths, Room::default()), [""; 0]);

        let huge = Room {
            bytes: u64::MAX,
            files: 0,
        };
        let found = shortages(&paths, huge);
        assert!(found.len() == 1 && found[0].contains("is full"), "{found:?}");
    }
}

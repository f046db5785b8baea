//! Moves a log directory to another file system. Either directory may be a mount point, so the entries move and not the directory.
//!
//! A log directory is marked by its subdirectory `.clog`. During a move, the side that does not count has `.clog.partial` instead: first
//! the new directory while it is filled, and then the old one while it is emptied. So after an interruption one side has the complete
//! logs, and the next move to the other side clears that side first.

use std::fs::{self, File};
use std::io;
use std::os::unix::fs::{MetadataExt, PermissionsExt};
use std::path::{Path, PathBuf};
use std::process::Command;

use super::{SetupError, host};
use crate::Error;
use crate::error::optional;
use crate::space::Space;
use crate::store::Store;

const CONFIG: &str = ".clog";
const PARTIAL: &str = ".clog.partial";

/// Why logs stay where they are.
#[derive(Debug, thiserror::Error)]
pub enum Obstacle {
    #[error("{} is not empty", .0.display())]
    NotEmpty(PathBuf),
    #[error("their {} MiB are more than half of the {} MiB that are free for {}", size >> 20, free >> 20, dir.display())]
    NoRoom { size: u64, free: u64, dir: PathBuf },
}

/// Removes what an interrupted move has left in `to`, and checks whether the logs fit there. They must leave room for the rest of
/// the system.
pub(super) fn obstacle(from: &Store, to: &Store) -> Result<Option<Obstacle>, Error> {
    let dir = to.dir().to_path_buf();
    remove_partial(&dir).map_err(Error::io("remove an incomplete copy in", &dir))?;
    if !entries(&dir).map_err(Error::io("read", &dir))?.is_empty() {
        return Ok(Some(Obstacle::NotEmpty(dir)));
    }

    let existing = dir.ancestors().find(|path| path.exists()).unwrap_or(&dir);
    let free = Space::of(existing).map_err(Error::io("stat", existing))?.free;
    let size = disk_usage(from.dir()).map_err(Error::io("read", from.dir()))?;
    Ok((size > free / 2).then_some(Obstacle::NoRoom { size, free, dir }))
}

/// Moves the logs; call [`obstacle`] first. Fails while a collector runs. The original is removed only when the copy is on the disk.
pub(super) fn relocate(from: &Store, to: &Store) -> Result<(), SetupError> {
    let _collector = from.lock()?;
    if let Err(error) = copy(from.dir(), to.dir()) {
        // The incomplete copy may have filled the disk.
        let _ = remove_partial(to.dir());
        return Err(error);
    }
    rename_synced(to.dir(), PARTIAL, CONFIG).map_err(Error::io("complete the copy in", to.dir()))?;

    rename_synced(from.dir(), CONFIG, PARTIAL)
        .and_then(|()| remove_partial(from.dir()))
        .map_err(Error::io("remove the moved logs from", from.dir()))?;
    // This fails for a mount point, which may stay.
    let _ = fs::remove_dir(from.dir());
    Ok(())
}

fn copy(from: &Path, to: &Path) -> Result<(), SetupError> {
    fs::create_dir_all(to.join(PARTIAL))
        .and_then(|()| fs::set_permissions(to, fs::Permissions::from_mode(0o755)))
        .and_then(|()| File::open(to)?.sync_all())
        .map_err(Error::io("create", to))?;
    host::run(
        Command::new("cp")
            .args(["-aT", "--"])
            .args([from.join(CONFIG), to.join(PARTIAL)]),
    )?;

    let mut logs = entries(from).map_err(Error::io("read", from))?;
    logs.retain(|path| !path.ends_with(CONFIG));
    if !logs.is_empty() {
        host::run(Command::new("cp").args(["-a", "--"]).args(logs).arg(to))?;
    }
    host::run(Command::new("sync").arg("-f").arg(to))
}

fn rename_synced(dir: &Path, old: &str, new: &str) -> io::Result<()> {
    fs::rename(dir.join(old), dir.join(new))?;
    File::open(dir)?.sync_all()
}

/// Does nothing unless the directory is marked as an incomplete copy. The mark goes last.
fn remove_partial(dir: &Path) -> io::Result<()> {
    if !dir.join(PARTIAL).is_dir() || dir.join(CONFIG).exists() {
        return Ok(());
    }
    for path in entries(dir)?.iter().filter(|path| !path.ends_with(PARTIAL)) {
        if path.symlink_metadata()?.is_dir() {
            fs::remove_dir_all(path)?;
        } else {
            fs::remove_file(path)?;
        }
    }
    fs::remove_dir_all(dir.join(PARTIAL))
}

/// The entries of a directory, without `lost+found`. A missing directory has none.
fn entries(dir: &Path) -> io::Result<Vec<PathBuf>> {
    let mut paths = Vec::new();
    for entry in optional(fs::read_dir(dir))?.into_iter().flatten() {
        paths.push(entry?.path());
    }
    paths.retain(|path| !path.ends_with("lost+found"));
    Ok(paths)
}

/// In bytes. The collector may still be running, and remove files meanwhile.
fn disk_usage(dir: &Path) -> io::Result<u64> {
    let mut size = 0;
    for path in entries(dir)? {
        let Some(metadata) = optional(path.symlink_metadata())? else {
            continue;
        };
        size += metadata.len().max(metadata.blocks() * 512);
        if metadata.is_dir() {
            size += disk_usage(&path)?;
        }
    }
    Ok(size)
}

#[cfg(test)]
mod tests {
    use super::*;

    const DAY: &str = "web1/2027-01-01.log";

    /// A store with one line, and a place for it.
    fn stores(top: &Path) -> (Store, Store) {
        let from = Store::at(top.join("from"));
        write(&from.config("hosts"), "");
        write(&from.dir().join(DAY), "line\n");
        (from, Store::at(top.join("disk/to")))
    }

    fn write(path: &Path, text: &str) {
        fs::create_dir_all(path.parent().unwrap()).unwrap();
        fs::write(path, text).unwrap();
    }

    #[test]
    fn logs_replace_an_incomplete_copy() {
        let top = tempfile::tempdir().unwrap();
        let (from, to) = stores(top.path());
        for path in [".clog.partial/hosts", DAY, "old/state", "lost+found/1"] {
            write(&to.dir().join(path), "li");
        }

        assert!(obstacle(&from, &to).unwrap().is_none());
        relocate(&from, &to).unwrap();

        assert_eq!(fs::read_to_string(to.dir().join(DAY)).unwrap(), "line\n");
        assert_eq!(fs::read_to_string(to.config("hosts")).unwrap(), "");
        assert_eq!(entries(to.dir()).unwrap().len(), 2);
        assert!(to.dir().join("lost+found/1").exists() && !from.dir().exists());
    }

    #[test]
    fn other_files_are_never_replaced() {
        for paths in [&["notes"][..], &[".clog/hosts", ".clog.partial/hosts", DAY]] {
            let top = tempfile::tempdir().unwrap();
            let (from, to) = stores(top.path());
            paths.iter().for_each(|path| write(&to.dir().join(path), "other"));

            assert!(matches!(obstacle(&from, &to), Ok(Some(Obstacle::NotEmpty(_)))));
            assert!(paths.iter().all(|path| to.dir().join(path).exists()));
        }
    }

    #[test]
    fn logs_must_leave_room() {
        let top = tempfile::tempdir().unwrap();
        let (from, to) = stores(top.path());
        let sparse = File::create(from.dir().join(DAY)).unwrap();
        sparse.set_len(Space::of(top.path()).unwrap().total).unwrap();

        assert!(matches!(obstacle(&from, &to), Ok(Some(Obstacle::NoRoom { .. }))));
    }

    #[test]
    fn failed_move_keeps_the_original() {
        let top = tempfile::tempdir().unwrap();
        let (from, to) = stores(top.path());
        let collector = from.lock().unwrap();
        assert!(relocate(&from, &to).is_err());
        drop(collector);

        // cp(1) cannot replace a file with a directory.
        write(&to.dir().join("web1"), "");
        assert!(relocate(&from, &to).is_err());

        assert!(Store::open(from.dir()).is_ok() && from.dir().join(DAY).exists());
        assert!(entries(to.dir()).unwrap().is_empty());
    }
}

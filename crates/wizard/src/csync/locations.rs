//! cfservd records the last address of each client, and the machine that uses its key. This module keeps a copy of those records on the
//! file system of the cluster package `csync`. After a failover, the next master can then push to clients that have moved, and can tell
//! a client from its clone.

use std::fs;
use std::io;
use std::path::{Path, PathBuf};

use dsau_base::sys::{self, Paths};
use dsau_setup::backup::private_dir;
use dsau_transfer::keys::{Location, Machine};

/// The directories on this node, each with its copy.
fn directories(paths: &Paths, mount: &Path) -> [(PathBuf, PathBuf); 2] {
    [
        (Location::directory(paths), mount.join("dsau/addresses")),
        (Machine::directory(paths), mount.join("dsau/machines")),
    ]
}

/// Replaces the records of this node by the copy on the file system at `mount`.
pub(super) fn take_over(paths: &Paths, mount: &Path) -> io::Result<()> {
    directories(paths, mount)
        .iter()
        .try_for_each(|(local, copy)| mirror(copy, local))
}

/// Replaces the copy on the file system at `mount` by the records of this node.
pub(super) fn publish(paths: &Paths, mount: &Path) -> io::Result<()> {
    directories(paths, mount)
        .iter()
        .try_for_each(|(local, copy)| mirror(local, copy))
}

/// Makes the files of `to` those of `from`. Does nothing if `from` does not exist.
fn mirror(from: &Path, to: &Path) -> io::Result<()> {
    if !from.is_dir() {
        return Ok(());
    }
    private_dir(to)?;
    for entry in fs::read_dir(from)? {
        let name = entry?.file_name();
        // The file may be gone by now.
        let Ok(bytes) = fs::read(from.join(&name)) else {
            continue;
        };
        let is_temporary = name.as_encoded_bytes().starts_with(b".");
        if !is_temporary && !fs::read(to.join(&name)).is_ok_and(|old| old == bytes) {
            sys::replace(&to.join(&name), &bytes, 0o600)?;
        }
    }

    for entry in fs::read_dir(to)? {
        let entry = entry?;
        if !from.join(entry.file_name()).exists() {
            fs::remove_file(entry.path())?;
        }
    }
    Ok(())
}

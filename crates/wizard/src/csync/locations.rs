//! A copy of the last addresses and the machines of clients on the package's file system, so that the next master can push to those
//! that have moved, and can tell their clones from them.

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

pub(super) fn take_over(paths: &Paths, mount: &Path) -> io::Result<()> {
    directories(paths, mount)
        .iter()
        .try_for_each(|(local, copy)| mirror(copy, local))
}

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
        // It may be a temporary file, or gone by now.
        let bytes = fs::read(from.join(&name))
            .ok()
            .filter(|_| !name.as_encoded_bytes().starts_with(b"."));
        if let Some(bytes) = bytes.filter(|bytes| fs::read(to.join(&name)).ok().as_ref() != Some(bytes)) {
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

//! The files with which the commands on one node exclude each other.

use std::fs::{self, File};
use std::os::unix::fs::OpenOptionsExt;

use dsau_base::sys::Paths;

/// Opens a lock file without locking it. It is not in /run/lock, where any user could create it first and hold it.
pub(crate) fn open(paths: &Paths, name: &str) -> Result<File, String> {
    let directory = paths.at("/run/dsau");
    let path = directory.join(name);
    fs::create_dir_all(&directory)
        .and_then(|()| File::options().create(true).append(true).mode(0o600).open(&path))
        .map_err(|error| format!("cannot open {}: {error}", path.display()))
}

//! What clog_tail(8) needs to follow text logs on the file systems of packages.
//!
//! clog_tail remembers how far it has read each log. These "positions" are in a file at the top of the file system, so that they move
//! with the package. The sandbox of clog_tail cannot write there, so the package's supervisor writes the file. The top directory may
//! belong to the application, so no link in it is followed, and only a file that belongs to root is read.
//!
//! While clog_tail has files open, it holds a shared lock on the package's state directory. Before an unmount, [`release`] asks it to
//! close them, and waits for that lock.

use std::fs::{self, File};
use std::io::{self, ErrorKind, Read, Write};
use std::os::fd::AsRawFd;
use std::os::unix::fs::{MetadataExt, OpenOptionsExt};
use std::path::{Path, PathBuf};
use std::sync::Mutex;
use std::time::Duration;

use nix::libc::{O_DIRECTORY, O_NOFOLLOW, O_NONBLOCK};

use super::holdings::StartRecord;
use super::protocol::{Reply, Request, ask};
use super::state::{Phase, StateDir, UNMOUNTING};
use super::{layout, mounts};
use crate::configuration::Configuration;
use dsau_base::sys::{Paths, lock};

/// The file with the positions, in the mount point.
pub const POSITIONS: &str = ".clog_tail.state";
/// The largest size of the file with the positions, in bytes. That is enough for about 10,000 logs.
const MAX_SIZE: u64 = 15 << 20;
/// How long a halt waits for clog_tail, and clog_tail for the supervisor.
const TIMEOUT: Duration = Duration::from_secs(10);

/// A file system that a package has mounted on this node.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PackageMount {
    /// The mount point, without links.
    pub point: PathBuf,
    /// The name of the package.
    pub package: String,
    /// Whether files may be kept open: the package has started, and no unmount is pending.
    pub is_ready: bool,
    /// Whether the package has mounted it for writing.
    pub is_writable: bool,
}

/// The file systems of all packages on this node, each from the moment at which it is mounted. None of them is accessed.
pub fn mounted(paths: &Paths) -> Vec<PackageMount> {
    let mut found = Vec::new();
    let table = std::cell::LazyCell::new(mounts::table);
    for package in super::present(paths) {
        let state = StateDir::new(paths, &package);
        let has_started = matches!(state.read(), Ok(Some(record)) if record.phase != Phase::Starting);
        let is_ready = has_started && !state.file(UNMOUNTING).exists();
        let record = StartRecord::recorded(&state).unwrap_or_default();
        // `settled` adds the mounts of a script that is still running. They are not in the saved record, and so not ready.
        for (mount, _) in record.clone().settled(paths).mounts {
            if mount.point != "/" && table.contains(&mount) {
                found.push(PackageMount {
                    package: package.clone(),
                    is_ready: is_ready && record.claim_on(&mount).is_some(),
                    is_writable: mount.writable,
                    point: mount.point.into(),
                });
            }
        }
    }

    // Packages can share a bind mount or a network file system. One entry is kept for each mount point, a ready one if possible.
    found.sort_by_key(|mount| (mount.point.clone(), !mount.is_ready));
    found.dedup_by(|one, other| one.point == other.point);
    found
}

/// The mount points of the cluster's packages at which nothing is mounted on this node.
pub fn unmounted(paths: &Paths) -> Vec<PathBuf> {
    let Some(configuration) = Configuration::load(paths) else {
        return Vec::new();
    };
    let table = mounts::table();
    configuration
        .packages
        .iter()
        .flat_map(layout::configured)
        .map(|fs| layout::resolve(&fs.directory, &table))
        .filter(|point| point.is_absolute() && !layout::is_mounted(point, &table))
        .collect()
}

/// Makes [`release`] wait until the returned file is closed.
pub fn hold(paths: &Paths, package: &str) -> io::Result<File> {
    let dir = File::open(StateDir::new(paths, package).file("."))?;
    lock::shared(&dir).map(|()| dir)
}

/// Has clog_tail close its files on the file systems of a package. A halt must not depend on it, so this cannot fail.
pub fn release(paths: &Paths, package: &str) {
    let state = StateDir::new(paths, package);
    if !matches!(state.read(), Ok(Some(_))) {
        return;
    }
    // The file is the request. clog_tail has closed its files once the exclusive lock can be had. Only the first call waits for that.
    let is_first_request = File::create_new(state.file(UNMOUNTING)).is_ok();
    if is_first_request {
        let _ = File::open(state.file(".")).and_then(|dir| lock::exclusive_within(&dir, TIMEOUT));
    }
}

/// Reads the positions of a file system.
pub fn read_positions(point: &Path) -> io::Result<String> {
    io::read_to_string(open_positions(point)?.take(MAX_SIZE))
}

/// Opens the positions of a file system. Fails unless the file exists and can be trusted.
pub fn open_positions(point: &Path) -> io::Result<File> {
    let file = File::options()
        .read(true)
        .custom_flags(O_NOFOLLOW | O_NONBLOCK)
        .open(point.join(POSITIONS))?;
    check_owner(&file).map(|()| file)
}

fn check_owner(file: &File) -> io::Result<()> {
    let metadata = file.metadata()?;
    let is_own = metadata.uid() == nix::unistd::geteuid().as_raw();
    let others_can_write = metadata.mode() & 0o022 != 0;
    if metadata.is_file() && is_own && !others_can_write {
        Ok(())
    } else {
        Err(io::Error::other("not a regular file that only root can write"))
    }
}

/// Has the supervisor replace the positions of a file system. They are durable when this returns.
pub fn save_positions(paths: &Paths, mount: &PackageMount, text: &str) -> io::Result<()> {
    if text.len() as u64 > MAX_SIZE {
        return Err(ErrorKind::FileTooLarge.into());
    }

    let point = mount.point.clone();
    let text = text.to_string();
    let socket = StateDir::new(paths, &mount.package).socket();
    match ask(&socket, &Request::SaveLogPositions { point, text }, Some(TIMEOUT))? {
        // The supervisor of a package outlives an upgrade.
        Reply::Refused { why } if why.contains("unknown variant") => {
            Err(io::Error::other("an earlier version of dsau has started the package"))
        }
        Reply::Refused { why } => Err(io::Error::other(why)),
        _ => Ok(()),
    }
}

/// The supervisor's side of [`save_positions`].
pub(super) fn write_positions(state: &StateDir, point: &Path, text: &str) -> io::Result<()> {
    // A request that has timed out may still be in progress.
    static WRITING: Mutex<()> = Mutex::new(());
    let _writing = WRITING.try_lock().map_err(|_| ErrorKind::ResourceBusy)?;

    // The directory is reached through its descriptor, so that it cannot be exchanged after the check.
    let dir = File::options().read(true).custom_flags(O_DIRECTORY).open(point)?;
    let pinned = PathBuf::from(format!("/proc/self/fd/{}", dir.as_raw_fd()));
    let real = fs::read_link(&pinned)?;
    let record = StartRecord::recorded(state).unwrap_or_default();
    let is_own = |mount: &mounts::Mount| Path::new(&mount.point) == real && record.claim_on(mount).is_some();
    if !mounts::table().iter().any(is_own) {
        return Err(io::Error::other("not a file system of the package"));
    }
    replace(&pinned.join(POSITIONS), text)?;
    dir.sync_all()
}

/// Unlike [`dsau_base::sys::replace`], this follows no link, and does not keep the owner of the old file.
fn replace(path: &Path, text: &str) -> io::Result<()> {
    let new = path.with_extension("new");
    let _ = fs::remove_file(&new);
    let mut file = File::options().write(true).create_new(true).mode(0o600).open(&new)?;
    // An NFS server may map root to another user.
    check_owner(&file)?;
    file.write_all(text.as_bytes())?;
    file.sync_all()?;
    fs::rename(new, path)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn links_are_not_followed() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join(POSITIONS);
        let other = dir.path().join("other");
        replace(&other, "kept").unwrap();
        for link in [path.with_extension("new"), path.clone()] {
            std::os::unix::fs::symlink(&other, link).unwrap();
        }
        assert!(read_positions(dir.path()).is_err());
        replace(&path, "new").unwrap();
        assert_eq!(read_positions(dir.path()).unwrap(), "new");
        assert_eq!(fs::read_to_string(other).unwrap(), "kept");
    }

    #[test]
    fn foreign_directory_is_refused() {
        let dir = tempfile::tempdir().unwrap();
        let state = StateDir::new(&Paths::under(dir.path()), "db");
        assert!(write_positions(&state, dir.path(), "").is_err());
        assert!(!dir.path().join(POSITIONS).exists());
    }
}

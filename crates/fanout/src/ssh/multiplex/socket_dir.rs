//! The directory of the control masters' sockets.

use std::fs::DirBuilder;
use std::io;
use std::os::unix::fs::{DirBuilderExt, MetadataExt};
use std::path::{Path, PathBuf};

use dsau_base::sys::Paths;

/// The directory of this user's sockets: `/run/dsau/ssh` for root, else `dsau` in the user's run-time directory.
pub(crate) fn socket_dir(paths: &Paths) -> Option<PathBuf> {
    let uid = nix::unistd::geteuid();
    if uid.is_root() {
        return Some(paths.at("/run/dsau/ssh"));
    }
    let configured = std::env::var_os("XDG_RUNTIME_DIR").map(PathBuf::from);
    let usual = PathBuf::from(format!("/run/user/{uid}"));
    let is_ours = |dir: &PathBuf| dir.is_absolute() && dir.metadata().is_ok_and(|meta| meta.uid() == uid.as_raw());
    configured
        .into_iter()
        .chain([usual])
        .find(is_ours)
        .map(|dir| dir.join("dsau"))
}

/// Makes the directory with mode 0700. Fails when one is there that somebody else owns or can enter: whoever can reach a
/// socket can run commands on the host.
pub(crate) fn make_private(dir: &Path) -> io::Result<()> {
    if let Some(parent) = dir.parent() {
        DirBuilder::new().recursive(true).mode(0o755).create(parent)?;
    }
    match DirBuilder::new().mode(0o700).create(dir) {
        Err(error) if error.kind() != io::ErrorKind::AlreadyExists => return Err(error),
        _ => {}
    }

    let meta = dir.symlink_metadata()?;
    let ours = meta.is_dir() && meta.uid() == nix::unistd::geteuid().as_raw() && meta.mode() & 0o077 == 0;
    if ours {
        Ok(())
    } else {
        Err(io::Error::other(
            "must be a directory owned by this user, with mode 0700",
        ))
    }
}

//! Drops privileges in the right order: root directory, groups, user, working directory.

use std::io;
use std::path::Path;

use nix::unistd::{Gid, Uid, chdir, chroot, geteuid, setgid, setgroups, setuid};

/// Changes the root directory, drops supplementary groups, changes group and user, then the working directory inside the new
/// root. It applies to all threads and cannot be reverted. After an error the process must end.
pub fn assume(uid: Option<u32>, gid: Option<u32>, root: Option<&Path>, dir: Option<&Path>) -> io::Result<()> {
    if let Some(root) = root {
        chroot(root)?;
        chdir("/")?;
    }
    if (uid.is_some() || gid.is_some()) && geteuid().is_root() {
        let groups: Vec<Gid> = gid.map(Gid::from_raw).into_iter().collect();
        setgroups(&groups)?;
    }
    if let Some(gid) = gid {
        setgid(Gid::from_raw(gid))?;
    }

    if let Some(uid) = uid {
        setuid(Uid::from_raw(uid))?;
        // Verify the change: the user must be the new one, and unless that is root, there must be no way back.
        if geteuid().as_raw() != uid || (uid != 0 && setuid(Uid::from_raw(0)).is_ok()) {
            return Err(io::Error::other("cannot drop root privileges"));
        }
    }
    if let Some(dir) = dir {
        chdir(dir)?;
    }
    Ok(())
}

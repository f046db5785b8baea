//! Makes objects other than files with the SELinux label that is configured for their path. For files,
//! [`StagedFile`](super::StagedFile) does that.

use std::io;

use bstr::BStr;

use super::{Dir, Node};
use dsau_base::sys::selinux::{Kind, create_labeled};

/// [`Dir::mkdir`] with a label.
pub fn make_dir(dir: &Dir, name: &BStr, mode: u32) -> io::Result<()> {
    create_labeled(dir, name, Kind::Dir, || dir.mkdir(name, mode))
}

/// As [`make_dir`], but the directory gets its name only after it has its mode and owner, so that an interrupted run leaves none with
/// others. If the file system refuses the owner, the directory is made all the same, and that error is returned.
pub fn make_owned_dir(dir: &Dir, name: &BStr, mode: u32, uid: Option<u32>, gid: Option<u32>) -> io::Result<()> {
    // A rename would replace an empty directory.
    if dir.look(name)?.is_some() {
        return Err(nix::errno::Errno::EEXIST.into());
    }

    let temp = super::temp_files::temp_name();
    let temp = temp.as_ref();
    let make = || {
        create_labeled(dir, name, Kind::Dir, || dir.mkdir(temp, mode))?;
        let object = dir.object(temp)?;
        let meta = object.meta()?;
        // Whoever may write to the parent could have put a hard link to another file there.
        if !meta.is_dir() {
            return Err(nix::errno::Errno::ENOTDIR.into());
        }
        let owned = match (
            uid.filter(|uid| *uid != meta.uid()),
            gid.filter(|gid| *gid != meta.gid()),
        ) {
            (None, None) => Ok(()),
            (uid, gid) => object.chown(uid, gid),
        };
        dir.rename(temp, dir, name)?;
        owned
    };
    make().inspect_err(|_| drop(dir.rmdir(temp)))
}

/// [`Dir::mknod`] with a label.
pub fn make_node(dir: &Dir, name: &BStr, node: Node, mode: u32) -> io::Result<()> {
    create_labeled(dir, name, Kind::Node(node), || dir.mknod(name, node, mode))
}

/// Makes the symbolic link `temp`, which is to be renamed to `name`.
pub(super) fn stage_symlink(dir: &Dir, temp: &BStr, name: &BStr, target: &BStr) -> io::Result<()> {
    create_labeled(dir, name, Kind::Link, || dir.symlink(target, temp))
}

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

/// [`Dir::mknod`] with a label.
pub fn make_node(dir: &Dir, name: &BStr, node: Node, mode: u32) -> io::Result<()> {
    create_labeled(dir, name, Kind::Node(node), || dir.mknod(name, node, mode))
}

/// Makes the symbolic link `temp`, which is to be renamed to `name`.
pub(super) fn stage_symlink(dir: &Dir, temp: &BStr, name: &BStr, target: &BStr) -> io::Result<()> {
    create_labeled(dir, name, Kind::Link, || dir.symlink(target, temp))
}

//! The description of an object that a dry run plans.

use bstr::{BStr, BString};
use nix::libc::{S_IFBLK, S_IFCHR, S_IFDIR, S_IFIFO, S_IFLNK, S_IFREG, S_IFSOCK};

use dsau_transfer::fsx;

/// What a dry run would create.
#[derive(Clone, Debug, Default)]
pub struct NewObject {
    /// The mode, including the bits of the file type.
    pub mode: u32,
    /// `None` here and in `gid` stands for the ID that the system gives a new object.
    pub uid: Option<u32>,
    pub gid: Option<u32>,
    pub target: BString,
    pub size: u64,
    /// `None` where it was not read.
    pub content: Option<Vec<u8>>,
    pub digest: Option<[u8; 32]>,
    /// In nanoseconds since the epoch; `None`: now.
    pub mtime: Option<i128>,
}

impl NewObject {
    pub fn directory(mode: u32) -> NewObject {
        NewObject {
            mode: S_IFDIR | mode,
            ..NewObject::default()
        }
    }

    pub fn file(mode: u32, content: Vec<u8>) -> NewObject {
        NewObject {
            mode: S_IFREG | mode,
            size: content.len() as u64,
            content: Some(content),
            ..NewObject::default()
        }
    }

    pub fn link(target: &BStr) -> NewObject {
        NewObject {
            mode: S_IFLNK | 0o777,
            size: target.len() as u64,
            target: target.to_owned(),
            ..NewObject::default()
        }
    }

    pub fn special(node: fsx::Node, mode: u32) -> NewObject {
        let kind = match node {
            fsx::Node::Fifo => S_IFIFO,
            fsx::Node::Socket => S_IFSOCK,
            fsx::Node::Char(_) => S_IFCHR,
            fsx::Node::Block(_) => S_IFBLK,
        };
        NewObject {
            mode: kind | mode,
            ..NewObject::default()
        }
    }

    pub fn owned_by(self, uid: Option<u32>, gid: Option<u32>) -> NewObject {
        NewObject { uid, gid, ..self }
    }
}

/// The group that a new object gets by itself in a directory.
pub fn default_group(parent: &fsx::Meta) -> u32 {
    if parent.mode() & 0o2000 == 0 {
        nix::unistd::getegid().as_raw()
    } else {
        parent.gid()
    }
}

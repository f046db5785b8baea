//! What can be done to a file. Objects are reached through open directories; paths serve messages, logs and dry runs.

use std::path::{Path, PathBuf};

use bstr::BStr;

use super::undo::Perms;
use crate::rules::promise::BytesPath;
use dsau_transfer::fsx::{self, Backup, Dir, FileAttributes, Meta, Object, Place};

/// A name in an open directory, and the path of both.
#[derive(Clone, Copy)]
pub struct At<'a> {
    pub dir: &'a Dir,
    pub name: &'a BStr,
    pub path: &'a Path,
}

impl<'a> At<'a> {
    pub fn of(place: &'a Place) -> Self {
        At {
            dir: &place.dir,
            name: place.name(),
            path: &place.path,
        }
    }

    /// The path of its backup in the same directory.
    pub fn aside(&self, backup: &Backup) -> PathBuf {
        self.path.with_file_name(backup.name_of(self.name).as_path())
    }
}

/// The owner of a new object. `None` stands for the ID that the system gives it.
#[derive(Clone, Copy, Default, PartialEq, Eq)]
pub struct Owner {
    pub uid: Option<u32>,
    pub gid: Option<u32>,
}

#[derive(Clone, Copy)]
pub enum Operation<'a> {
    /// Creates or replaces a file atomically.
    Write {
        at: At<'a>,
        content: &'a [u8],
        wanted: &'a FileAttributes,
        backup: Option<&'a Backup>,
    },
    /// Makes a private copy of a file.
    Duplicate {
        at: At<'a>,
        original: &'a Place,
    },
    Directory {
        at: At<'a>,
        mode: u32,
        owner: Owner,
        /// It gets its name only when it has its mode and owner. Not every file system can rename a directory.
        is_atomic: bool,
    },
    /// Replaces anything but a directory.
    Link {
        at: At<'a>,
        target: &'a BStr,
        owner: Owner,
    },
    HardLink {
        place: &'a Place,
        original: &'a Place,
    },
    /// Creates a pipe or a device.
    Special {
        at: At<'a>,
        node: fsx::Node,
        mode: u32,
    },
    /// A directory must be empty.
    Remove {
        at: At<'a>,
        is_dir: bool,
    },
    /// As `Remove`, for an object that is removed to free disk space. The logs save its content only if it is small.
    Discard {
        at: At<'a>,
        is_dir: bool,
    },
    /// Renames an object, and gives it a mode unless it is a link.
    Rename {
        at: At<'a>,
        to: &'a Place,
        old: &'a Meta,
        mode: u32,
    },
    /// Renames an object to its backup.
    SetAside {
        at: At<'a>,
        backup: &'a Backup,
        is_dir: bool,
    },
    /// Gives a second name to an object that is about to be replaced.
    BackUp {
        at: At<'a>,
        backup: &'a Backup,
    },
    /// Empties a file in place, and keeps as many numbered copies as `copies` says.
    Rotate {
        place: &'a Place,
        old: &'a Meta,
        copies: u32,
    },
    /// `object` is `None` if it exists only in the plan of a dry run.
    Permissions {
        object: Option<&'a Object>,
        path: &'a Path,
        old: &'a Meta,
        new: Perms,
    },
    /// Sets or removes an extended attribute. No log can restore that.
    Attribute {
        object: Option<&'a Object>,
        path: &'a Path,
        name: &'static str,
        value: Option<&'a [u8]>,
    },
    /// Sets the times to the present. No log can restore that.
    Touch {
        at: At<'a>,
    },
}

impl<'a> Operation<'a> {
    pub fn write(at: At<'a>, content: &'a [u8], wanted: &'a FileAttributes, backup: Option<&'a Backup>) -> Self {
        Self::Write {
            at,
            content,
            wanted,
            backup,
        }
    }

    pub fn directory(at: At<'a>, mode: u32) -> Self {
        Self::Directory {
            at,
            mode,
            owner: Owner::default(),
            is_atomic: false,
        }
    }

    /// Removes anything but a directory.
    pub fn unlink(at: At<'a>) -> Self {
        Self::Remove { at, is_dir: false }
    }

    pub fn path(&self) -> &'a Path {
        match *self {
            Self::Write { at, .. }
            | Self::Duplicate { at, .. }
            | Self::Directory { at, .. }
            | Self::Link { at, .. }
            | Self::Special { at, .. }
            | Self::Remove { at, .. }
            | Self::Discard { at, .. }
            | Self::Rename { at, .. }
            | Self::SetAside { at, .. }
            | Self::BackUp { at, .. }
            | Self::Touch { at } => at.path,
            Self::HardLink { place, .. } | Self::Rotate { place, .. } => &place.path,
            Self::Permissions { path, .. } | Self::Attribute { path, .. } => path,
        }
    }

    /// The name that gets a new object or new content.
    pub fn written(&self) -> Option<At<'a>> {
        match *self {
            Self::Write { at, .. }
            | Self::Duplicate { at, .. }
            | Self::Directory { at, .. }
            | Self::Link { at, .. }
            | Self::Special { at, .. } => Some(at),
            Self::HardLink { place, .. } | Self::Rotate { place, .. } => Some(At::of(place)),
            _ => None,
        }
    }

    /// The directory in which the operation creates a temporary name, if it needs one.
    pub fn staging_directory(&self) -> Option<&'a Dir> {
        match self {
            Self::Directory { is_atomic: false, .. } | Self::Special { .. } | Self::Rotate { copies: 0, .. } => None,
            _ => self.written().map(|at| at.dir),
        }
    }
}

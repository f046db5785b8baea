//! An operation in a dry run: later rules see its result. An error is one that the real run would have.

use std::io::{self, Read};
use std::path::Path;

use nix::errno::Errno::{EEXIST, EISDIR, ENOENT, EPERM};

use super::operation::{At, Operation};
use super::planned::{NewObject, Node, Planned};
use super::undo::Undo;
use dsau_transfer::fsx::{Meta, Place};

impl Operation<'_> {
    /// Makes the change in `files` instead of on the disk, and tells the journals which paths would change.
    pub(crate) fn plan(&self, files: &Planned, undo: &Undo) -> io::Result<()> {
        let path = self.path();
        match *self {
            Self::Directory { .. } | Self::Special { .. } if files.node(path)?.is_some() => return Err(EEXIST.into()),
            _ if self.written().is_some() && files.node(path)?.is_some_and(|old| old.meta.is_dir()) => {
                return Err(EISDIR.into());
            }
            Self::Write {
                content,
                wanted,
                backup,
                ..
            } => {
                if let Some(backup) = backup {
                    files.back_up(path, backup)?;
                }
                let new = NewObject::file(wanted.mode, content.to_vec());
                files.create(path, new.owned_by(wanted.uid, wanted.gid))?;
            }
            Self::Duplicate { original, .. } => files.copy(&original.path, path, NewObject::file(0o600, Vec::new()))?,
            Self::Directory { mode, owner, .. } => {
                files.create(path, NewObject::directory(mode).owned_by(owner.uid, owner.gid))?
            }
            Self::Link { target, owner, .. } => {
                files.create(path, NewObject::link(target).owned_by(owner.uid, owner.gid))?
            }
            Self::HardLink { original, .. } => match files.node(&original.path)?.ok_or(ENOENT)? {
                node if node.meta.is_dir() => return Err(EPERM.into()),
                node => files.put(path, Some(node))?,
            },
            Self::Special { node, mode, .. } => files.create(path, NewObject::special(node, mode))?,
            Self::Remove { .. } | Self::Discard { .. } => files.put(path, None)?,
            Self::Rename { to, old, mode, .. } => {
                files.rename(path, &to.path)?;
                if !old.is_link() {
                    files.set_attributes(old, mode, old.uid(), old.gid());
                }
                undo.would_change(&to.path);
            }
            Self::SetAside { at, backup, .. } => {
                files.rename(path, &at.aside(backup))?;
                undo.would_change(&at.aside(backup));
            }
            Self::BackUp { backup, .. } => files.back_up(path, backup)?,
            Self::Rotate { place, old, copies } => rotate(files, place, old, copies)?,
            Self::Permissions { old, new, .. } => files.set_attributes(old, new.mode, new.uid, new.gid),
            Self::Attribute { .. } | Self::Touch { .. } => return Ok(()),
        }
        undo.would_change(path);
        Ok(())
    }
}

fn rotate(files: &Planned, place: &Place, old: &Meta, copies: u32) -> io::Result<()> {
    let numbered = |n: u32| place.path.with_file_name(format!("{}.{n}", place.name));
    for n in (1..copies).rev() {
        if files.node(&numbered(n))?.is_some() {
            files.rename(&numbered(n), &numbered(n + 1))?;
        }
    }
    if copies > 0 {
        let new = NewObject::file(old.mode(), Vec::new()).owned_by(Some(old.uid()), Some(old.gid()));
        files.copy(&place.path, &numbered(1), new)?;
    }
    files.truncate(old);
    Ok(())
}

impl Planned {
    /// Gives the path to a new object. Its directory must exist.
    pub(crate) fn create(&self, path: &Path, new: NewObject) -> io::Result<()> {
        self.put(path, Some(self.new_node(path, new)?))
    }

    /// Plans a directory with its parents, as a side effect that is not reported.
    pub(crate) fn assume_directory(&self, path: &Path, mode: u32) {
        if let (Err(_), Some(parent)) = (self.meta(path), path.parent()) {
            self.assume_directory(parent, mode);
            let _ = self.create(path, NewObject::directory(mode));
        }
    }

    /// The object that has a name, in either kind of run.
    pub(crate) fn object_at(&self, at: At<'_>) -> Option<Node> {
        if self.is_empty() {
            return Node::of(at.dir, at.name, at.dir.look(at.name).ok()??).ok();
        }
        self.node(at.path).ok()?
    }

    /// The content of a file that an earlier rule would have written.
    pub fn planned_content(&self, path: &Path) -> Option<Vec<u8>> {
        let mut content = Vec::new();
        self.changed(path)?.open().ok()??.read_to_end(&mut content).ok()?;
        Some(content)
    }
}

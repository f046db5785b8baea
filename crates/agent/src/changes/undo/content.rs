//! Saves old content in the directory of a run, and restores it.

use std::ffi::OsString;
use std::fs::File;
use std::io::{self, Write};
use std::path::Path;

use bstr::BStr;
use xattr::FileExt;

use super::record::{FileState, Perms};
use dsau_base::sys::at;
use dsau_transfer::fsx::{Digests, Dir, FileAttributes, Meta, Place, StagedFile, place_hard_link};

/// The largest file that is kept by a hard link, in bytes. The link takes this room once the file itself is gone.
const MAX_LINKED: u64 = 64 << 20;
/// The largest file that is copied, in bytes. A copy takes time as well as room.
const MAX_COPIED: u64 = 16 << 20;
/// The largest file that is kept for `tidy:`, which removes files to make room.
const MAX_SMALL: u64 = 1 << 20;

/// How old content is saved.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum KeepMethod<'p> {
    /// A hard link: the object is replaced or removed.
    Link,
    /// As `Link`, for a backup that the next one replaces.
    Backup,
    /// As `Link`, for small files only.
    Small,
    /// A copy: the object is changed in place.
    Copy,
    /// Not at all: the object is only renamed to this path.
    Moved(&'p Path),
}

/// Saves the content of a file under a number in the directory of a run. Returns false if the file is too large, which it never is
/// with `any_size`.
pub fn keep(
    dir: &Dir,
    name: &BStr,
    meta: &Meta,
    run: &Dir,
    number: u32,
    method: KeepMethod<'_>,
    any_size: bool,
) -> io::Result<bool> {
    let saved_name = number.to_string();
    let saved_name = BStr::new(&saved_name);
    let limit = if method == KeepMethod::Small {
        MAX_SMALL
    } else {
        MAX_LINKED
    };
    if meta.size() > limit && !any_size {
        return Ok(false);
    }

    if method != KeepMethod::Copy && is_safe_to_link(dir, meta)? && dir.hard_link(name, run, saved_name).is_ok() {
        if is_link_of(&run.meta(saved_name)?, meta) {
            return Ok(true);
        }
        // Another object has the name by now.
        run.unlink(saved_name)?;
        return Err(io::Error::other("it was replaced while it was being saved"));
    }

    if meta.size() > MAX_COPIED && !any_size {
        return Ok(false);
    }

    let mut from = dir.read(name)?;
    if at::file_meta(&from)?.inode() != meta.inode() {
        return Err(io::Error::other("it was replaced while it was being saved"));
    }

    let mut to = run.create_new(saved_name, 0o600)?;
    let copied = io::copy(&mut from, &mut to).and_then(|_| {
        copy_xattrs(&from, &to)?;
        at::file_times(&to, meta.atime(), meta.mtime())
    });
    if let Err(error) = copied {
        let _ = run.unlink(saved_name);
        return Err(error);
    }
    Ok(true)
}

/// As [`keep`], of content in memory.
pub fn keep_bytes(content: &[u8], xattrs: &Xattrs, was: &Meta, run: &Dir, number: u32) -> io::Result<bool> {
    if content.len() as u64 > MAX_COPIED {
        return Ok(false);
    }
    let saved_name = number.to_string();
    let mut to = run.create_new(BStr::new(&saved_name), 0o600)?;
    to.write_all(content)?;
    xattrs.give_to(&to)?;
    at::file_times(&to, was.atime(), was.mtime())?;
    Ok(true)
}

/// Whether `linked` is the file that `was` describes. Equal attributes count too, because an overlay file system copies a file from
/// the image when it gets a second name, and gives the copy another inode.
fn is_link_of(linked: &Meta, was: &Meta) -> bool {
    let attributes = |meta: &Meta| (meta.size(), meta.mtime(), meta.mode(), meta.uid(), meta.gid());
    linked.inode() == was.inode() || (linked.is_file() && attributes(linked) == attributes(was))
}

/// Whether a file in `dir` may get a second name: only if nobody but root or the file's owner can write to `dir`. In other directories
/// the agent distrusts a file with two names, as a hard link that an attacker may have planted, and would never change it again.
fn is_safe_to_link(dir: &Dir, meta: &Meta) -> io::Result<bool> {
    let here = dir.self_meta()?;
    Ok(here.mode() & 0o022 == 0 && (here.uid() == 0 || here.uid() == meta.uid()))
}

/// The digest of saved content; `None` if it cannot be read.
pub fn digest(run: &Dir, number: u32, digests: &Digests) -> Option<[u8; 32]> {
    let saved_name = number.to_string();
    let saved_name = BStr::new(&saved_name);
    let meta = run.meta(saved_name).ok()?;
    Some(digests.of(run, saved_name, &meta, &mut || Ok(())).ok()?.digest)
}

/// Restores the saved content with this `number` at `to`, with `time` as its modification time. The content is copied, so that later
/// writes to the file do not alter the saved version. If there is no room for a copy, it is linked.
pub fn restore(run: &Dir, number: u32, was: &FileState, time: i128, to: &Place) -> io::Result<()> {
    use io::ErrorKind::{QuotaExceeded, StorageFull};
    match stage(run, number, was, &to.dir).and_then(|staged| staged.commit(to.name(), &wanted(was, time), None)) {
        Ok(_) => Ok(()),
        Err(error) if matches!(error.kind(), StorageFull | QuotaExceeded) => {
            if link_back(run, number, was, to).unwrap_or(false) {
                Ok(())
            } else {
                Err(error)
            }
        }
        Err(error) => Err(error),
    }
}

/// Restores a file by a hard link. Returns false if the saved file does not have the old attributes, or a link would do harm.
fn link_back(run: &Dir, number: u32, was: &FileState, to: &Place) -> io::Result<bool> {
    let saved_name = number.to_string();
    let saved_name = BStr::new(&saved_name);
    let saved = run.meta(saved_name)?;
    let is_as_before = (saved.size(), saved.mtime(), Perms::of(&saved)) == (was.size, was.mtime(), was.rights);
    if !is_as_before || !is_safe_to_link(&to.dir, &saved)? {
        return Ok(false);
    }

    let from = Place {
        dir: run.try_clone()?.into(),
        name: saved_name.into(),
        path: run.proc_path().join(number.to_string()),
    };
    place_hard_link(&from, to)?;
    Ok(true)
}

/// Stages saved content beside its old name, with owner and attributes. Fails if the saved file was written to since.
pub(super) fn stage<'d>(run: &Dir, number: u32, was: &FileState, to: &'d Dir) -> io::Result<StagedFile<'d>> {
    let mut from = run.read(number.to_string().as_str().into())?;
    let meta = at::file_meta(&from)?;
    if (meta.size(), meta.mtime()) != (was.size, was.mtime()) {
        return Err(io::Error::new(
            io::ErrorKind::InvalidData,
            "the saved copy has been modified",
        ));
    }

    let mut staged = StagedFile::new(to)?;
    staged.fill(&mut from)?;
    let is_root = nix::unistd::geteuid().is_root();
    if is_root {
        at::file_chown(staged.file(), Some(was.rights.uid), Some(was.rights.gid))?;
    }

    // The new file may have inherited an access list from its directory, which the old file did not have. An error is ignored, because
    // most files have no list to remove.
    let _ = staged.file().remove_xattr("system.posix_acl_access");
    copy_xattrs(&from, staged.file())?;
    Ok(staged)
}

/// The attributes of a restored file. [`stage`] sets the owner, because a later change of it would clear extended attributes.
pub(super) fn wanted(was: &FileState, time: i128) -> FileAttributes {
    FileAttributes {
        mode: was.rights.mode,
        times: Some((time, time)),
        size: Some(was.size),
        carry: false,
        ..FileAttributes::default()
    }
}

/// Copies extended attributes. Errors count for access lists only: others may belong to the kernel or to another file system.
fn copy_xattrs(from: &File, to: &File) -> io::Result<()> {
    Xattrs::of(from)?.give_to(to)
}

/// The extended attributes of a file, which include its access list.
#[derive(Debug, Default)]
pub struct Xattrs(Vec<(OsString, Vec<u8>)>);

impl Xattrs {
    pub fn of(file: &File) -> io::Result<Xattrs> {
        let mut all = Vec::new();
        for name in file.list_xattr().into_iter().flatten() {
            if let Some(value) = file.get_xattr(&name)? {
                all.push((name, value));
            }
        }
        Ok(Xattrs(all))
    }

    /// Only the loss of an access list is an error.
    fn give_to(&self, file: &File) -> io::Result<()> {
        for (name, value) in &self.0 {
            if let Err(error) = file.set_xattr(name, value)
                && name.as_encoded_bytes().starts_with(b"system.posix_acl")
            {
                return Err(error);
            }
        }
        Ok(())
    }
}

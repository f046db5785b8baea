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

/// Bytes of the largest file that is kept by a hard link. It takes this room once the file itself is gone.
const MAX_LINKED: u64 = 64 << 20;
/// Bytes of the largest file that is copied, which takes time, too.
const MAX_COPIED: u64 = 16 << 20;
/// The same for files of `tidy:`, which are removed to make room.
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

/// Saves the content of a file under a number. False: it is too large, which it never is with `any_size`.
pub fn keep(
    (dir, name, meta): (&Dir, &BStr, &Meta),
    (run, number): (&Dir, u32),
    way: KeepMethod<'_>,
    any_size: bool,
) -> io::Result<bool> {
    let own = number.to_string();
    let own = BStr::new(&own);
    let most = if way == KeepMethod::Small {
        MAX_SMALL
    } else {
        MAX_LINKED
    };
    if meta.size() > most && !any_size {
        return Ok(false);
    }

    if way != KeepMethod::Copy && stays_as_it_is(dir, meta)? && dir.hard_link(name, run, own).is_ok() {
        if is_link_of(&run.meta(own)?, meta) {
            return Ok(true);
        }
        // Another object has the name by now.
        run.unlink(own)?;
        return Err(io::Error::other("it was replaced while it was being saved"));
    }

    if meta.size() > MAX_COPIED && !any_size {
        return Ok(false);
    }

    let mut from = dir.read(name)?;
    if at::file_meta(&from)?.inode() != meta.inode() {
        return Err(io::Error::other("it was replaced while it was being saved"));
    }

    let mut to = run.create_new(own, 0o600)?;
    let copied = io::copy(&mut from, &mut to).and_then(|_| {
        copy_xattrs(&from, &to)?;
        at::file_times(&to, meta.atime(), meta.mtime())
    });
    if let Err(error) = copied {
        let _ = run.unlink(own);
        return Err(error);
    }
    Ok(true)
}

/// As [`keep`], of content in memory.
pub fn keep_bytes(content: &[u8], xattrs: &Xattrs, was: &Meta, run: &Dir, number: u32) -> io::Result<bool> {
    if content.len() as u64 > MAX_COPIED {
        return Ok(false);
    }
    let own = number.to_string();
    let mut to = run.create_new(BStr::new(&own), 0o600)?;
    to.write_all(content)?;
    xattrs.give_to(&to)?;
    at::file_times(&to, was.atime(), was.mtime())?;
    Ok(true)
}

/// An overlay file system copies a file from the image when it gets a second name, and gives the copy another inode.
fn is_link_of(linked: &Meta, was: &Meta) -> bool {
    let attributes = |meta: &Meta| (meta.size(), meta.mtime(), meta.mode(), meta.uid(), meta.gid());
    linked.inode() == was.inode() || (linked.is_file() && attributes(linked) == attributes(was))
}

/// Whether a hard link does no harm. In a directory where others may put files, a file with two names may have been planted,
/// so the agent would never change it again.
fn stays_as_it_is(dir: &Dir, meta: &Meta) -> io::Result<bool> {
    let here = dir.self_meta()?;
    Ok(here.mode() & 0o022 == 0 && (here.uid() == 0 || here.uid() == meta.uid()))
}

/// The digest of saved content; `None` if it cannot be read.
pub fn digest((run, number): (&Dir, u32), digests: &Digests) -> Option<[u8; 32]> {
    let own = number.to_string();
    let own = BStr::new(&own);
    Some(digests.of(run, own, &run.meta(own).ok()?, &mut || Ok(())).ok()?.digest)
}

/// Gives saved content its old name, and this time. It is copied, so that later writes do not reach the logs; without room for that it is linked.
pub fn restore((run, number): (&Dir, u32), was: &FileState, time: i128, to: &Place) -> io::Result<()> {
    use io::ErrorKind::{QuotaExceeded, StorageFull};
    match fresh(run, number, was, &to.dir).and_then(|fresh| fresh.commit(to.name(), &wanted(was, time), None)) {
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

/// False: the saved file does not have the old attributes, or a link would do harm.
fn link_back(run: &Dir, number: u32, was: &FileState, to: &Place) -> io::Result<bool> {
    let own = number.to_string();
    let own = BStr::new(&own);
    let saved = run.meta(own)?;
    let is_as_before = (saved.size(), saved.mtime(), Perms::of(&saved)) == (was.size, was.mtime(), was.rights);
    if !is_as_before || !stays_as_it_is(&to.dir, &saved)? {
        return Ok(false);
    }

    let from = Place {
        dir: run.try_clone()?.into(),
        name: own.into(),
        path: run.proc_path().join(number.to_string()),
    };
    place_hard_link(&from, to)?;
    Ok(true)
}

/// Stages saved content beside its old name, with owner and attributes. An error where the saved file was written to since.
pub(super) fn fresh<'d>(run: &Dir, number: u32, was: &FileState, to: &'d Dir) -> io::Result<StagedFile<'d>> {
    let mut from = run.read(number.to_string().as_str().into())?;
    let meta = at::file_meta(&from)?;
    if (meta.size(), meta.mtime()) != (was.size, was.mtime()) {
        return Err(io::Error::new(
            io::ErrorKind::InvalidData,
            "the saved copy has been modified",
        ));
    }

    let mut fresh = StagedFile::new(to)?;
    fresh.fill(&mut from)?;
    let root = nix::unistd::geteuid().is_root();
    if root {
        at::file_chown(fresh.file(), Some(was.rights.uid), Some(was.rights.gid))?;
    }

    // It may have inherited an access list from its directory. Most files have none to remove.
    let _ = fresh.file().remove_xattr("system.posix_acl_access");
    copy_xattrs(&from, fresh.file())?;
    Ok(fresh)
}

/// The owner is not among these: it was set before the attributes, which a new owner would clear.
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

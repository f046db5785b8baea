//! Atomic replacement of a file. The new file is written beside the old one under a temporary name, checked, given owner,
//! mode and attributes, synced, then renamed over it. After a crash there is the old file or the new one.

use std::fs::File;
use std::io::{self, Read, Write};
use std::os::unix::ffi::OsStrExt;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

use bstr::{BStr, BString, ByteSlice};
use xattr::FileExt;

use super::sparse::{write_sparse, write_sparse_at};
use super::{ContentReader, RefetchWhole, pipelined_write, temp_files};
use dsau_base::digest::Blake3;
use dsau_base::sys::at::{self, Dir, Meta};
use dsau_base::sys::selinux::{self, Label};

/// The metadata of the new file, and what its content must be.
#[derive(Clone, Debug)]
pub struct FileAttributes {
    /// Permission bits.
    pub mode: u32,
    /// `None`: the effective user.
    pub uid: Option<u32>,
    /// `None`: the effective group, or that of a set-gid directory.
    pub gid: Option<u32>,
    /// Access and modification time, nanoseconds since the epoch; `None`: now.
    pub times: Option<(i128, i128)>,
    /// Bytes the content must have.
    pub size: Option<u64>,
    /// blake3 the content must have.
    pub digest: Option<[u8; 32]>,
    /// Copy ACL, security label and user attributes from the file that is replaced. Any other file gets the SELinux label that
    /// is configured for its name.
    pub carry: bool,
    /// The name was free when it was last looked up, so there is nothing to copy attributes from. Only for
    /// [`StagedFile::stage`]: a commit with a backup must see the old file.
    pub fresh: bool,
    /// An extended attribute that is set last: the access list.
    pub attribute: Option<(&'static str, Vec<u8>)>,
}

impl Default for FileAttributes {
    fn default() -> Self {
        FileAttributes {
            mode: 0o600,
            uid: None,
            gid: None,
            times: None,
            size: None,
            digest: None,
            carry: true,
            fresh: false,
            attribute: None,
        }
    }
}

/// A new file under a temporary name. Dropped before it is committed or staged, it is removed.
pub struct StagedFile<'a> {
    pub(super) dir: &'a Dir,
    temp: BString,
    file: File,
    /// The SELinux label that the kernel gave it.
    inherited_label: Option<Label>,
    /// None where the source has verified the content.
    hasher: Option<Blake3>,
    written: u64,
    /// The file still has its temporary name, and `Drop` is responsible for it.
    is_temporary: bool,
    /// It is a large file from a server. If the transfer breaks off, what has arrived stays for the next run.
    is_resumable: bool,
    /// Reading from the source has failed, for another reason than [`RefetchWhole`].
    source_failed: bool,
}

impl<'a> StagedFile<'a> {
    /// Makes an empty file with mode 0600.
    pub fn new(dir: &'a Dir) -> io::Result<StagedFile<'a>> {
        Ok(StagedFile::with_file(dir, temp_files::create(dir)?))
    }

    /// As [`StagedFile::new`], for a large file from a server that will be called `name`. After a broken transfer or a crash
    /// the next run continues with the part ([`super::parts`]).
    pub fn in_parts(dir: &'a Dir, name: &BStr) -> io::Result<StagedFile<'a>> {
        let mut staged = StagedFile::with_file(dir, temp_files::create_part(dir, name)?);
        staged.is_resumable = true;
        Ok(staged)
    }

    fn with_file(dir: &'a Dir, (temp, file): (BString, File)) -> StagedFile<'a> {
        StagedFile {
            dir,
            temp,
            inherited_label: Label::of_file(&file),
            file,
            hasher: Some(Blake3::new()),
            written: 0,
            is_temporary: true,
            is_resumable: false,
            source_failed: false,
        }
    }

    /// The source has verified the content: it is not digested here, and [`FileAttributes::digest`] is an error.
    pub fn vouched(mut self) -> Self {
        self.hasher = None;
        self
    }

    /// blake3 of what was written so far; none after [`StagedFile::vouched`].
    pub fn digest(&self) -> Option<[u8; 32]> {
        self.hasher.as_ref().map(Blake3::finish)
    }

    /// To read back what was written, or to hand it to another program.
    pub fn file(&self) -> &File {
        &self.file
    }

    /// Writes everything a reader gives.
    pub fn fill(&mut self, reader: &mut dyn Read) -> io::Result<u64> {
        let (total, has_more) = self.fill_first(reader)?;
        if !has_more {
            return Ok(total);
        }
        Ok(total + self.fill_pipelined(reader)?)
    }

    /// As [`StagedFile::fill`]. The content of a large file is verified here, while it is written.
    pub fn fill_verified(&mut self, content: &mut dyn ContentReader) -> io::Result<u64> {
        // The fastest way is to let the source write pieces at their offsets. They come in any order, so that is possible only if
        // this file need not digest its content, and is still empty.
        if self.hasher.is_none()
            && self.written == 0
            && let Some(result) = self.fill_in_pieces(content)
        {
            return result;
        }

        let (total, has_more) = self.fill_first(content)?;
        if !has_more {
            return Ok(total);
        }

        // The source verifies the content by digesting what it gives. For the large rest of the file, that digest is computed here instead,
        // on another thread, with the hasher of the source. If this file has a hasher of its own, that one is used, because both have
        // digested the same bytes so far.
        let source_hasher = content.take_hasher();
        let must_verify = source_hasher.is_some();
        let has_own_hasher = self.hasher.is_some();
        if !has_own_hasher {
            self.hasher = source_hasher;
        }

        let more = self.fill_pipelined(content)?;
        if must_verify && let Some(digest) = self.digest() {
            content.verify(&digest)?;
        }
        // The hasher was only borrowed.
        if !has_own_hasher {
            self.hasher = None;
        }
        Ok(total + more)
    }

    /// Lets the source write the content in pieces, and returns its size. Returns `None` if the source can only be read in order.
    fn fill_in_pieces(&mut self, content: &mut dyn ContentReader) -> Option<io::Result<u64>> {
        let written = AtomicU64::new(0);
        let disk_failed = AtomicBool::new(false);
        let write_at = |bytes: &[u8], at: u64| {
            written.fetch_add(bytes.len() as u64, Ordering::Relaxed);
            let result = write_sparse_at(&self.file, bytes, at);
            result.inspect_err(|_| disk_failed.store(true, Ordering::Relaxed))
        };
        let result = content.write_pieces(&write_at)?;
        self.written = written.into_inner();
        // The file may end in a hole.
        let result = result.and_then(|size| self.file.set_len(size).map(|()| size));
        if let Err(error) = &result {
            self.source_failed = !RefetchWhole::is(error) && !disk_failed.into_inner();
        }
        Some(result)
    }

    /// Writes about the first [`LARGE`](super::LARGE) bytes. Returns their number, and whether there may be more.
    fn fill_first(&mut self, reader: &mut dyn Read) -> io::Result<(u64, bool)> {
        // Most files are small, and need neither a large buffer nor a thread.
        let mut little = [0; 8 * 1024];
        let mut total = 0;
        while total < 4 * little.len() as u64 {
            match self.read_source(reader, &mut little)? {
                0 => return Ok((total, false)),
                read => total += self.write_piece(&little[..read])?,
            }
        }

        let mut large = vec![0; 128 * 1024];
        while total < super::LARGE {
            match self.read_source(reader, &mut large)? {
                0 => return Ok((total, false)),
                read => {
                    self.write_holes(&large[..read])?;
                    total += read as u64;
                }
            }
        }
        Ok((total, true))
    }

    /// The rest of a large file, read and written in parallel.
    fn fill_pipelined(&mut self, reader: &mut dyn Read) -> io::Result<u64> {
        let file = self.file.try_clone()?;
        let mut source_failed = false;
        let (written, result) = pipelined_write::write_all_from(&file, self.hasher.as_mut(), &mut |buffer| {
            read_piece(reader, buffer).inspect_err(|error| source_failed = !RefetchWhole::is(error))
        });
        self.written += written;
        self.source_failed |= source_failed;
        result.map(|()| written)
    }

    fn read_source(&mut self, reader: &mut dyn Read, buffer: &mut [u8]) -> io::Result<usize> {
        read_piece(reader, buffer).inspect_err(|error| self.source_failed = !RefetchWhole::is(error))
    }

    /// As `write_all`, with holes for zeros.
    fn write_holes(&mut self, bytes: &[u8]) -> io::Result<()> {
        write_sparse(&self.file, bytes)?;
        if let Some(hasher) = &mut self.hasher {
            hasher.update(bytes);
        }
        self.written += bytes.len() as u64;
        Ok(())
    }

    fn write_piece(&mut self, bytes: &[u8]) -> io::Result<u64> {
        self.write_all(bytes)?;
        Ok(bytes.len() as u64)
    }

    /// As [`StagedFile::commit`], without a backup, and only as durable as `sync` says.
    pub fn install(mut self, name: &BStr, attributes: &FileAttributes, sync: Sync) -> io::Result<()> {
        self.finish(name, attributes)?;
        if sync != Sync::Off {
            self.file.sync_all()?;
        }
        self.dir.rename(self.temp.as_ref(), self.dir, name)?;
        self.is_temporary = false;
        if sync == Sync::Full { self.dir.sync() } else { Ok(()) }
    }

    /// Checks the content and sets the metadata, but keeps the temporary name, which is returned. The caller syncs several
    /// files together ([`sync_staged`]) and renames or removes them.
    pub fn stage(mut self, name: &BStr, attributes: &FileAttributes) -> io::Result<BString> {
        self.finish(name, attributes)?;
        self.is_temporary = false;
        Ok(std::mem::take(&mut self.temp))
    }

    /// Puts the finished file in the place of `name`, as [`rename_or_overwrite`] does.
    pub(super) fn take_name(&mut self, name: &BStr) -> io::Result<()> {
        rename_or_overwrite(self.dir, self.temp.as_ref(), name)?;
        self.is_temporary = false;
        Ok(())
    }

    /// Checks the content and sets the metadata. Returns the metadata of the object that is about to be replaced, if there is one.
    pub(super) fn finish(&mut self, name: &BStr, attributes: &FileAttributes) -> io::Result<Option<Meta>> {
        self.check(attributes)?;
        let old = if attributes.fresh { None } else { self.dir.look(name)? };
        if old.is_some_and(|old| old.is_dir()) {
            return Err(io::Error::new(io::ErrorKind::IsADirectory, "a directory is in the way"));
        }
        if attributes.uid.is_some() || attributes.gid.is_some() {
            at::file_chown(&self.file, attributes.uid, attributes.gid)?;
        }

        let has_old_label =
            attributes.carry && old.is_some_and(|old| old.is_file()) && self.carry_over(name, attributes);
        // Without a label from the old file, the new one gets the SELinux label that is configured for `name`. There are two exceptions: an
        // empty `name` has no configured label, and a label that differs from the inherited one was set by the caller and stays.
        if !has_old_label && !name.is_empty() && Label::of_file(&self.file) == self.inherited_label {
            selinux::label_file(&self.file, self.dir, name)?;
        }

        // The mode is set after the owner and the ACL, because both change it: chown(2) clears the set-ID bits, and the mask of an ACL is
        // the group part of the mode.
        at::file_chmod(&self.file, attributes.mode)?;
        if let Some((name, value)) = &attributes.attribute {
            let named = |error: io::Error| io::Error::new(error.kind(), format!("{name}: {error}"));
            self.file.set_xattr(name, value).map_err(named)?;
        }
        if let Some((atime, mtime)) = attributes.times {
            at::file_times(&self.file, atime, mtime)?;
        }
        Ok(old)
    }

    fn check(&self, attributes: &FileAttributes) -> io::Result<()> {
        let wrong = |what: String| Err(io::Error::new(io::ErrorKind::InvalidData, what));
        if let Some(size) = attributes.size
            && size != self.written
        {
            return wrong(format!("received {} bytes, expected {size}", self.written));
        }
        match attributes.digest {
            Some(digest) if Some(digest) != self.digest() => wrong("the content does not match its digest".into()),
            _ => Ok(()),
        }
    }

    /// Copies the extended attributes of the old file `name` to the new one, and returns whether the SELinux label was among them.
    ///
    /// Attributes that cannot be read or set are left out, because the content matters more. Capabilities and integrity signatures are left
    /// out because they belong to the old content. Nothing is copied from a file of another user who will not own the new file, because its
    /// access list could let that user read the new content.
    fn carry_over(&self, name: &BStr, attributes: &FileAttributes) -> bool {
        let Ok(old) = self.dir.read(name) else { return false };
        let Ok(owner) = at::file_meta(&old).map(|meta| meta.uid()) else {
            return false;
        };

        let ours = nix::unistd::geteuid().as_raw();
        let is_trusted_owner = owner == 0 || owner == ours;
        let keeps_owner = attributes.uid == Some(owner);
        if !is_trusted_owner && !keeps_owner {
            return false;
        }

        let Ok(list) = old.list_xattr() else { return false };
        let mut has_label = false;
        for attribute in list {
            let bytes = attribute.as_bytes();
            let content_bound = [&b"security.capability"[..], b"security.ima", b"security.evm"];
            if content_bound.contains(&bytes) {
                continue;
            }
            if let Ok(Some(value)) = old.get_xattr(&attribute) {
                let is_copied = self.file.set_xattr(&attribute, &value).is_ok();
                has_label |= is_copied && attribute == selinux::ATTRIBUTE;
            }
        }
        has_label
    }
}

/// Renames a staged file to `name`. A file that is a mount point, as `/etc/hosts` is in a container, cannot be replaced and is
/// overwritten in place instead. If that fails (`ResourceBusy`) or the machine crashes, only the backup has the old content.
pub fn rename_or_overwrite(dir: &Dir, temp: &BStr, name: &BStr) -> io::Result<()> {
    match dir.rename(temp, dir, name) {
        Err(error) if error.kind() == io::ErrorKind::ResourceBusy => overwrite(dir, temp, name).map_err(|error| {
            let why = format!("cannot overwrite the mounted file: {error}");
            io::Error::new(io::ErrorKind::ResourceBusy, why)
        }),
        other => other,
    }
}

fn overwrite(dir: &Dir, temp: &BStr, name: &BStr) -> io::Result<()> {
    let mut new = dir.read(temp)?;
    let meta = at::file_meta(&new)?;
    let mut file = dir.open_or_create(name, meta.mode())?;
    // Owner and mode are set before the content, which the old permissions might expose.
    let old = at::file_meta(&file)?;
    if (old.uid(), old.gid()) != (meta.uid(), meta.gid()) {
        at::file_chown(&file, Some(meta.uid()), Some(meta.gid()))?;
    }
    at::file_chmod(&file, meta.mode())?;

    let len = io::copy(&mut new, &mut file)?;
    file.set_len(len)?;
    at::file_times(&file, meta.atime(), meta.mtime())?;
    file.sync_all()?;
    dir.unlink(temp)
}

fn read_piece(reader: &mut dyn Read, buffer: &mut [u8]) -> io::Result<usize> {
    loop {
        match reader.read(buffer) {
            Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
            other => return other,
        }
    }
}

impl Write for StagedFile<'_> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        let count = self.file.write(bytes)?;
        if let Some(hasher) = &mut self.hasher {
            hasher.update(&bytes[..count]);
        }
        self.written += count as u64;
        Ok(count)
    }

    fn flush(&mut self) -> io::Result<()> {
        self.file.flush()
    }
}

impl Drop for StagedFile<'_> {
    fn drop(&mut self) {
        if !self.is_temporary {
            return;
        }
        // After a broken transfer, a large part is kept for the next run to continue with.
        if self.is_resumable && self.source_failed && self.written >= super::LARGE {
            temp_files::keep_best_part(self.dir, self.temp.as_bstr());
        } else {
            let _ = self.dir.unlink(self.temp.as_bstr());
        }
    }
}

/// `Sync`: how durable a file is before it counts as installed.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Sync {
    /// Not synced: after a power cut a new file may be empty.
    Off,
    /// The content is synced before the rename: after a power cut there is the old file or the new one.
    #[default]
    Rename,
    /// The rename is synced, too.
    Full,
}

impl Sync {
    /// `off`, `rename` or `full`.
    pub fn named(word: &[u8]) -> Option<Sync> {
        match word.to_ascii_lowercase().as_slice() {
            b"off" => Some(Sync::Off),
            b"rename" => Some(Sync::Rename),
            b"full" => Some(Sync::Full),
            _ => None,
        }
    }
}

/// Syncs staged files: a few one by one, more by syncing their file systems, which costs the same for a thousand files as for
/// one.
pub fn sync_staged<'f>(files: impl IntoIterator<Item = (&'f Dir, &'f BStr)>) -> io::Result<()> {
    const FEW: usize = 3;
    let files: Vec<(&Dir, &BStr)> = files.into_iter().collect();
    if files.len() <= FEW {
        return files.iter().try_for_each(|(dir, name)| dir.read(name)?.sync_all());
    }

    let mut devices = Vec::new();
    let mut last: Option<&Dir> = None;
    for (dir, _) in files {
        // Consecutive files in the same directory need no second look at its device.
        if last.is_some_and(|last| std::ptr::eq(last, dir)) {
            continue;
        }
        last = Some(dir);
        let (device, _) = dir.self_meta()?.inode();
        if !devices.contains(&device) {
            dir.sync_file_system()?;
            devices.push(device);
        }
    }
    Ok(())
}

/// Writes a small file under a name that [`super::temp_name`] gave, to be renamed to `name` by the caller.
/// The content is not digested.
pub fn write_staged(
    dir: &Dir,
    temp: &BStr,
    name: &BStr,
    content: &[u8],
    attributes: &FileAttributes,
) -> io::Result<()> {
    let file = temp_files::create_named(dir, temp)?;
    let mut staged = StagedFile::with_file(dir, (temp.to_owned(), file)).vouched();
    staged.write_all(content)?;
    staged.stage(name, attributes).map(|_| ())
}

#[cfg(test)]
mod tests;

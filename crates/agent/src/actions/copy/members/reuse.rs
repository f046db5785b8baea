//! Copies the members of a new release that an earlier one has too. They are never linked, or a build could alter the release that serves.
//! The owner of an earlier release may have changed any file there, so what is written must have the digest of its entry.

use std::fs::File;
use std::io::{self, Read, Write};

use bstr::{BStr, ByteSlice};

use super::unpack::{Target, failure};
use dsau_base::sys::at;
use dsau_transfer::fsx::{Dir, Entry, EntryRef, Kind, Manifest};

const BUFFER_SIZE: usize = 256 << 10;

/// Keeps the directory of the last file open, since most members are in the same one as the member before.
struct Parents<'a> {
    top: &'a Dir,
    open: Option<(&'a [u8], io::Result<Dir>)>,
}

impl<'a> Parents<'a> {
    fn of(top: &'a Dir) -> Self {
        Parents { top, open: None }
    }

    /// The directory of a path, and its last name.
    fn split(&mut self, path: &'a BStr) -> io::Result<(&Dir, &'a BStr)> {
        let (parent, name) = path.rsplit_once_str("/").unwrap_or((b"", path));
        self.open.take_if(|(open, _)| *open != parent);
        let top = self.top;
        match &self
            .open
            .get_or_insert_with(|| (parent, top.dir_beneath(parent.as_bstr())))
            .1
        {
            Ok(dir) => Ok((dir, name.as_bstr())),
            Err(error) => Err(error.kind().into()),
        }
    }
}

/// Makes the directories and links of `members`, and the files that one of the `earlier` directories has at the same path. Returns the
/// other files. Only the agent may be able to enter the target.
pub fn copy_unchanged(target: &Target<'_>, members: &Manifest, earlier: &[Dir]) -> io::Result<Vec<Entry>> {
    let mut lacking = Vec::new();
    let mut buffer = vec![0; BUFFER_SIZE];
    let mut parents = Parents::of(target.top);
    let mut sources = Vec::from_iter(earlier.iter().map(Parents::of));
    for entry in members.iter().filter(|entry| !entry.path.is_empty()) {
        let mut install = || {
            if entry.kind != Kind::File {
                return target.prepare(&entry.to_entry()).map(|_| true);
            }
            for source in &mut sources {
                let old = source.split(entry.path).and_then(|(dir, name)| dir.read(name));
                if let Ok(old) = old
                    && copy(old, &entry, parents.split(entry.path)?, target, &mut buffer)?
                {
                    return Ok(true);
                }
            }
            Ok(false)
        };
        if !install().map_err(|error| failure(&entry.to_entry(), &error))? {
            lacking.push(entry.to_entry());
        }
    }
    Ok(lacking)
}

/// Returns false, and leaves nothing, if `old` cannot be read or has another content than the entry.
fn copy(
    mut old: File,
    entry: &EntryRef<'_>,
    (dir, name): (&Dir, &BStr),
    target: &Target<'_>,
    buffer: &mut [u8],
) -> io::Result<bool> {
    if entry.digest.is_none() || !old.metadata().is_ok_and(|meta| meta.len() == entry.size) {
        return Ok(false);
    }
    let mut new = match dir.create_new(name, 0o600) {
        // A more specific class directory has provided it.
        Err(error) if error.kind() == io::ErrorKind::AlreadyExists => return Ok(true),
        new => new?,
    };

    let mut hasher = blake3::Hasher::new();
    while hasher.count() < entry.size {
        let Ok(length @ 1..) = old.read(buffer) else { break };
        hasher.update(&buffer[..length]);
        new.write_all(&buffer[..length])?;
    }
    if Some(*hasher.finalize().as_bytes()) != entry.digest {
        dir.unlink(name)?;
        return Ok(false);
    }

    at::file_chown(&new, target.owner.uid, target.owner.gid)?;
    at::file_chmod(&new, entry.mode)?;
    at::file_times(&new, entry.mtime, entry.mtime)?;
    Ok(true)
}

//! The contents of files by digest, each kept once. A content gets its name only when it is on the disk.

use std::collections::HashSet;
use std::fs::{self, File};
use std::io::{self, Read, Write};
use std::os::unix::fs::OpenOptionsExt;
use std::path::{Path, PathBuf};

use dsau_transfer::fsx::{self, Dir};

/// The largest file whose content is kept for the history alone.
const MAX_HISTORY_FILE: u64 = 64 << 20;
/// Bytes that new contents leave free for the other records.
const RESERVE: u64 = 1 << 20;
/// For more new files, one syncfs(2) is faster than an fsync(2) of each.
const MAX_SYNCED_SINGLY: usize = 64;

/// What a tree is kept for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Retention {
    /// Diffs and rollbacks. Large files are only named.
    History,
    /// It is served as a revision, so every file must be kept.
    Revision,
}

impl Retention {
    pub(super) fn keeps(self, size: u64) -> bool {
        self == Retention::Revision || size <= MAX_HISTORY_FILE
    }
}

#[derive(Clone, Debug)]
pub(crate) struct Contents(PathBuf);

impl Contents {
    /// The contents in the directory of a history, or in that of the downloads.
    pub fn of(dir: &Path) -> Self {
        Contents(dir.join("contents"))
    }

    pub fn path(&self, digest: &str) -> PathBuf {
        self.0.join(digest)
    }

    pub fn has(&self, digest: &str, size: u64) -> bool {
        fs::metadata(self.path(digest)).is_ok_and(|meta| meta.len() == size)
    }

    /// Begins to add contents of `size` bytes in all.
    pub fn batch(&self, size: u64) -> io::Result<Batch<'_>> {
        let dir = self.0.with_file_name("incoming");
        remove_all(&dir)?;
        fs::create_dir_all(&self.0)?;
        let space = nix::sys::statvfs::statvfs(&self.0)?;
        let free = space.blocks_available().saturating_mul(space.fragment_size());
        if size > 0 && space.blocks() > 0 && free < size.saturating_add(RESERVE) {
            let (needed, free) = (size.saturating_add(RESERVE) >> 10, free >> 10);
            let text = format!(
                "not enough space in {}: {needed} KiB needed, {free} KiB free",
                self.0.display()
            );
            return Err(io::Error::new(io::ErrorKind::StorageFull, text));
        }
        fs::create_dir(&dir)?;
        Ok(Batch {
            contents: self,
            dir,
            digests: Vec::new(),
            buffer: vec![0; 128 << 10],
        })
    }

    /// Opens a content that is whole. A damaged one is removed, so that the next push stores it again.
    pub fn open(&self, digest: &str) -> io::Result<File> {
        let open = || File::open(self.path(digest));
        let found = fsx::digest_of(open()?)?;
        if blake3::Hash::from_bytes(found).to_hex().as_str() != digest {
            let _ = fs::remove_file(self.path(digest));
            return Err(io::ErrorKind::NotFound.into());
        }
        open()
    }

    /// The content of a text file; `None` if it is missing or too long.
    pub fn text(&self, digest: &str, limit: u64) -> Option<Vec<u8>> {
        let mut text = Vec::new();
        self.open(digest).ok()?.take(limit + 1).read_to_end(&mut text).ok()?;
        (text.len() as u64 <= limit).then_some(text)
    }

    pub fn size(&self) -> u64 {
        let files = fs::read_dir(&self.0).into_iter().flatten().flatten();
        files.filter_map(|file| Some(file.metadata().ok()?.len())).sum()
    }

    pub fn names(&self) -> HashSet<String> {
        let files = fs::read_dir(&self.0).into_iter().flatten().flatten();
        files.filter_map(|file| file.file_name().into_string().ok()).collect()
    }

    /// Removes contents that nothing refers to.
    pub fn keep_only(&self, digests: &HashSet<String>) {
        for file in fs::read_dir(&self.0).into_iter().flatten().flatten() {
            if file.file_name().to_str().is_none_or(|name| !digests.contains(name)) {
                let _ = fs::remove_file(file.path());
            }
        }
    }
}

/// New contents. They are dropped unless [`Batch::commit`] succeeds.
pub(crate) struct Batch<'a> {
    contents: &'a Contents,
    dir: PathBuf,
    /// By the number that is the name of the file.
    digests: Vec<String>,
    buffer: Vec<u8>,
}

impl Batch<'_> {
    fn file(&self, number: usize) -> PathBuf {
        self.dir.join(number.to_string())
    }

    /// Copies a content; returns the digest and size of exactly what was copied.
    pub fn add(&mut self, reader: &mut dyn Read) -> io::Result<(String, u64)> {
        let path = self.file(self.digests.len());
        let mut file = File::options().write(true).create_new(true).mode(0o600).open(path)?;
        let mut hasher = blake3::Hasher::new();
        loop {
            let read = reader.read(&mut self.buffer)?;
            if read == 0 {
                break;
            }
            hasher.update(&self.buffer[..read]);
            file.write_all(&self.buffer[..read])?;
        }
        let digest = hasher.finalize().to_hex().to_string();
        self.digests.push(digest.clone());
        Ok((digest, hasher.count()))
    }

    pub fn commit(self) -> io::Result<()> {
        if self.digests.is_empty() {
            return Ok(());
        }
        let contents = Dir::open(&self.contents.0)?;
        if self.digests.len() > MAX_SYNCED_SINGLY {
            contents.sync_file_system()?;
        } else {
            (0..self.digests.len()).try_for_each(|number| File::open(self.file(number))?.sync_all())?;
        }
        for (number, digest) in self.digests.iter().enumerate() {
            fs::rename(self.file(number), self.contents.path(digest))?;
        }
        contents.sync()
    }
}

impl Drop for Batch<'_> {
    fn drop(&mut self) {
        let _ = remove_all(&self.dir);
    }
}

pub(crate) fn remove_all(dir: &Path) -> io::Result<()> {
    match fs::remove_dir_all(dir) {
        Err(error) if error.kind() != io::ErrorKind::NotFound => Err(error),
        _ => Ok(()),
    }
}

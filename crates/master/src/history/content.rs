//! The contents of files by digest, each kept once. A content gets its name only when it is on the disk.

use std::collections::HashSet;
use std::fs::{self, File};
use std::io::{self, Read, Seek, Write};
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use bstr::{BString, ByteSlice};

use super::harmless::HarmlessContents;
use super::stamp::{FileStamp, stamp_of};
use dsau_transfer::fsx::{self, Dir};
use dsau_transfer::state::Store;

/// The largest file whose content is kept for the history alone.
const MAX_HISTORY_FILE: u64 = 64 << 20;
/// Bytes that new contents leave free for the other records.
const RESERVE: u64 = 1 << 20;
/// For more new files, one syncfs(2) is faster than an fsync(2) of each.
const MAX_SYNCED_SINGLY: usize = 64;
/// Bytes that are read at once. A smaller content is not written if it is stored already.
const PIECE: usize = 128 << 10;
/// A cache beside the contents: the stamp of their directory, and their bytes at that time.
const SIZE: &str = "size";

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
pub(crate) struct Contents {
    dir: PathBuf,
    added: Arc<Mutex<Added>>,
    pub harmless: HarmlessContents,
}

/// What a [`Contents`] and its clones have added. With this list, a push can update the size of the store and remove its own contents
/// without listing the whole directory.
#[derive(Debug, Default)]
struct Added {
    /// The stamp of the directory before the first content was added.
    stamp: Option<FileStamp>,
    /// The digest and size of each added content.
    contents: Vec<(String, u64)>,
}

/// See [`Contents::remove_since`].
#[derive(Clone, Copy)]
pub(crate) struct Mark(usize);

impl PartialEq for Contents {
    fn eq(&self, other: &Self) -> bool {
        self.dir == other.dir
    }
}

impl Eq for Contents {}

fn locked<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

impl Contents {
    /// The contents in the directory of a history, or in that of the downloads.
    pub fn of(dir: &Path) -> Self {
        Contents {
            dir: dir.join("contents"),
            added: Arc::default(),
            harmless: HarmlessContents::default(),
        }
    }

    pub fn path(&self, digest: &str) -> PathBuf {
        self.dir.join(digest)
    }

    pub fn has(&self, digest: &str, size: u64) -> bool {
        fs::metadata(self.path(digest)).is_ok_and(|meta| meta.len() == size)
    }

    /// The digests of the `wanted` contents that are not stored, or have another size.
    pub fn missing<'d>(&self, wanted: impl Iterator<Item = (&'d str, u64)>) -> HashSet<String> {
        let dir = Dir::open(&self.dir).ok();
        let size_of = |digest: &str| Some(dir.as_ref()?.look_through(digest.into()).ok()??.size());
        wanted
            .filter(|(digest, size)| size_of(digest) != Some(*size))
            .map(|(digest, _)| digest.into())
            .collect()
    }

    /// Begins to add contents of `size` bytes in all.
    pub fn batch(&self, size: u64) -> io::Result<Batch<'_>> {
        let dir = self.dir.with_file_name("incoming");
        remove_all(&dir)?;
        fs::create_dir_all(&self.dir)?;
        let space = nix::sys::statvfs::statvfs(&self.dir)?;
        let free = space.blocks_available().saturating_mul(space.fragment_size());
        // Some file systems report no blocks at all, so that their free space is unknown.
        if size > 0 && space.blocks() > 0 && free < size.saturating_add(RESERVE) {
            let needed = size.saturating_add(RESERVE) >> 10;
            let free = free >> 10;
            let text = format!(
                "not enough space in {}: {needed} KiB needed, {free} KiB free",
                self.dir.display()
            );
            return Err(io::Error::new(io::ErrorKind::StorageFull, text));
        }

        fs::create_dir(&dir)?;
        Ok(Batch {
            contents: self,
            dir,
            stored: Dir::open(&self.dir)?,
            writers: Mutex::default(),
            next_writer: AtomicUsize::new(0),
        })
    }

    /// Opens a content that is whole. A damaged one is removed, so that the next push stores it again.
    pub fn open(&self, digest: &str) -> io::Result<File> {
        let mut file = File::open(self.path(digest))?;
        let found = fsx::digest_of(&file)?;
        if blake3::Hash::from_bytes(found).to_hex().as_str() != digest {
            let _ = fs::remove_file(self.path(digest));
            return Err(io::ErrorKind::NotFound.into());
        }
        file.rewind()?;
        Ok(file)
    }

    /// The content of a text file; `None` if it is missing or too long.
    pub fn text(&self, digest: &str, limit: u64) -> Option<Vec<u8>> {
        let mut text = Vec::new();
        self.open(digest).ok()?.take(limit + 1).read_to_end(&mut text).ok()?;
        (text.len() as u64 <= limit).then_some(text)
    }

    /// The stored contents. What cannot be listed is left out.
    fn files(&self) -> impl Iterator<Item = fs::DirEntry> {
        fs::read_dir(&self.dir).into_iter().flatten().flatten()
    }

    pub fn size(&self) -> u64 {
        self.files().filter_map(|file| Some(file.metadata().ok()?.len())).sum()
    }

    /// As [`Contents::size`], but without listing the directory if no other process has changed it since the last call. `cache` keeps the
    /// result of each call.
    pub fn estimated_size(&self, cache: &Store) -> u64 {
        let cached = cache
            .cached(SIZE)
            .and_then(|(text, _)| serde_json::from_slice::<(FileStamp, u64)>(&text).ok());
        let now = stamp_of(&self.dir).ok();
        let added = locked(&self.added);
        let size = match cached {
            Some((stamp, size)) if Some(stamp) == now => return size,
            // The cache was right before this process began to add contents.
            Some((stamp, size)) if Some(stamp) == added.stamp => {
                size + added.contents.iter().map(|(_, size)| size).sum::<u64>()
            }
            _ => self.size(),
        };
        // If the cache cannot be written, the next push only takes longer.
        let _ = serde_json::to_vec(&(now, size)).map(|text| cache.cache(SIZE, &text));
        size
    }

    pub fn mark(&self) -> Mark {
        Mark(locked(&self.added).contents.len())
    }

    /// Removes the contents that this value and its clones have added since a mark, and that were not stored before.
    pub fn remove_since(&self, mark: Mark) {
        let added = &mut locked(&self.added).contents;
        for (digest, _) in added.split_off(mark.0.min(added.len())) {
            let _ = fs::remove_file(self.path(&digest));
        }
    }

    #[cfg(test)]
    pub fn names(&self) -> HashSet<String> {
        self.files()
            .filter_map(|file| file.file_name().into_string().ok())
            .collect()
    }

    /// Removes contents that nothing refers to.
    pub fn keep_only(&self, digests: &HashSet<String>) {
        for file in self.files() {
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
    stored: Dir,
    /// The writers that no thread is using.
    writers: Mutex<Vec<Writer>>,
    next_writer: AtomicUsize,
}

/// Writes the contents of one thread. Each writer has a directory of its own, because two threads in the same directory would wait for its
/// lock.
struct Writer {
    dir: Dir,
    /// The temporary name, the digest and the size of each written file. The name is its index in this list.
    files: Vec<(BString, String, u64)>,
    buffer: Vec<u8>,
}

impl Writer {
    fn add(&mut self, reader: &mut dyn Read, stored: &Dir) -> io::Result<(String, u64)> {
        let mut hasher = blake3::Hasher::new();
        let mut piece = read_piece(reader, &mut self.buffer)?;
        hasher.update(piece);
        // A short piece is the whole content. Its digest is known at once, so it need not be written if it is stored already.
        if piece.len() < PIECE {
            let digest = hasher.finalize().to_hex();
            if has_exactly(stored, &digest, piece) {
                return Ok((digest.to_string(), hasher.count()));
            }
        }

        let name = BString::from(self.files.len().to_string());
        let mut file = self.dir.create_new(name.as_bstr(), 0o600)?;
        file.write_all(piece)?;
        while piece.len() == PIECE {
            piece = read_piece(reader, &mut self.buffer)?;
            hasher.update(piece);
            file.write_all(piece)?;
        }

        let digest = hasher.finalize().to_hex().to_string();
        self.files.push((name, digest.clone(), hasher.count()));
        Ok((digest, hasher.count()))
    }
}

/// Fills the buffer, unless the content ends before.
fn read_piece<'b>(reader: &mut dyn Read, buffer: &'b mut [u8]) -> io::Result<&'b [u8]> {
    let mut filled = 0;
    while filled < buffer.len() {
        match reader.read(&mut buffer[filled..])? {
            0 => break,
            read => filled += read,
        }
    }
    Ok(&buffer[..filled])
}

/// Whether a content is stored under its digest. The bytes are compared, so that storing a content again repairs a damaged one.
fn has_exactly(stored: &Dir, digest: &str, content: &[u8]) -> bool {
    let compare = |mut file: File| Ok(read_piece(&mut file, &mut vec![0; content.len() + 1])? == content);
    stored.read(digest.into()).and_then(compare).unwrap_or(false)
}

impl Batch<'_> {
    fn new_writer(&self) -> io::Result<Writer> {
        let dir = self
            .dir
            .join(self.next_writer.fetch_add(1, Ordering::Relaxed).to_string());
        fs::create_dir(&dir)?;
        Ok(Writer {
            dir: Dir::open(&dir)?,
            files: Vec::new(),
            buffer: vec![0; PIECE],
        })
    }

    /// Copies a content; returns the digest and size of exactly what was copied. Several threads may do so at once.
    pub fn add(&self, reader: &mut dyn Read) -> io::Result<(String, u64)> {
        let idle = locked(&self.writers).pop();
        let mut writer = idle.map_or_else(|| self.new_writer(), Ok)?;
        let added = writer.add(reader, &self.stored);
        if added.is_err() {
            // Remove the partial file, because the next content gets its name.
            let _ = writer.dir.unlink(writer.files.len().to_string().as_str().into());
        }
        locked(&self.writers).push(writer);
        added
    }

    pub fn commit(self) -> io::Result<()> {
        let writers = std::mem::take(&mut *locked(&self.writers));
        if writers.is_empty() {
            return Ok(());
        }

        let files = || {
            writers
                .iter()
                .flat_map(|writer| writer.files.iter().map(|file| (&writer.dir, file)))
        };
        if files().count() > MAX_SYNCED_SINGLY {
            self.stored.sync_file_system()?;
        } else {
            files().try_for_each(|(dir, (name, ..))| dir.read(name.as_bstr())?.sync_all())?;
        }

        let mut added = locked(&self.contents.added);
        added.stamp = added.stamp.or_else(|| stamp_of(&self.contents.dir).ok());
        for (dir, (name, digest, size)) in files() {
            let is_new = self.stored.look(digest.as_str().into())?.is_none();
            dir.rename(name.as_bstr(), &self.stored, digest.as_str().into())?;
            if is_new {
                added.contents.push((digest.clone(), *size));
            }
        }
        // The directory is synced even if all contents were stored already: a push that was killed may not have synced their names.
        self.stored.sync()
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

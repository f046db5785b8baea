//! Cache files: a first line `dsau-cache 1 BLAKE3`, then the content. They are replaced atomically, and synced only on
//! request. A damaged one counts as missing, without a message.

use std::fs;
use std::io::{self, Write};
use std::os::unix::fs::DirBuilderExt;
use std::path::Path;

use bstr::{BString, ByteSlice};

use super::Store;
use super::durability::{self, Durability};
use super::store::with_checksum;
use crate::fsx::{Dir, Sync};

const MAGIC: &str = "dsau-cache 1 ";
/// A folder keeps at most this many files.
const MAX_FILES: usize = 64;
/// The largest file; a folder may hold twice as much.
const MAX_BYTES: u64 = 64 << 20;

impl Store {
    /// The content of a cache file and its BLAKE3; `None` if it is damaged or missing.
    pub fn cached(&self, name: &str) -> Option<(Vec<u8>, [u8; 32])> {
        let mut bytes = durability::read(&self.dir().join(name)).ok()??;
        let (head, body) = bytes.split_once_str("\n")?;
        let stored_sum = head.strip_prefix(MAGIC.as_bytes())?;
        let sum = blake3::hash(body);
        if stored_sum != sum.to_hex().as_bytes() {
            return None;
        }
        let start = head.len() + 1;
        bytes.drain(..start);
        Some((bytes, *sum.as_bytes()))
    }

    /// Replaces a cache file.
    pub fn cache(&self, name: &str, body: &[u8]) -> io::Result<()> {
        let head = format!("{MAGIC}{}\n", blake3::hash(body).to_hex());
        self.keep(name, &[head.as_bytes(), body])
    }

    /// As [`Store::cache`], for a file that a power cut must not damage. The caller holds its lock.
    pub fn cache_as(&self, name: &str, durability: Durability, body: &[u8]) -> io::Result<()> {
        self.write(&Dir::open(self.dir())?, name, &with_checksum(MAGIC, body), durability)
    }

    /// Opens a file whose format has its own checksum.
    pub fn file(&self, name: &str) -> Option<fs::File> {
        fs::File::open(self.dir().join(name)).ok()
    }

    /// Replaces a file whose format has its own checksum.
    pub fn keep(&self, name: &str, parts: &[&[u8]]) -> io::Result<()> {
        self.keep_with(name, |mut file| parts.iter().try_for_each(|part| file.write_all(part)))
    }

    /// As [`Store::keep`], with the content that `fill` writes to an empty file.
    pub fn keep_with(&self, name: &str, fill: impl FnOnce(&fs::File) -> io::Result<()>) -> io::Result<()> {
        self.may_write()?;
        let path = self.dir().join(name);
        let (parent, file) = match (path.parent(), path.file_name()) {
            (Some(parent), Some(file)) => (parent, BString::from(file.as_encoded_bytes())),
            _ => return Err(io::ErrorKind::InvalidInput.into()),
        };
        if parent != self.dir() && !parent.is_dir() {
            match fs::DirBuilder::new().mode(0o700).create(parent) {
                // Another writer was faster.
                Err(error) if error.kind() == io::ErrorKind::AlreadyExists => {}
                created => created?,
            }
        }
        durability::install_with(&Dir::open(parent)?, file.as_bstr(), Sync::Off, fill)
    }

    /// As [`Store::cache`], in a folder of limited size: the files that were written first are evicted.
    pub fn cache_in(&self, folder: &str, name: &str, body: &[u8]) -> io::Result<()> {
        if body.len() as u64 > MAX_BYTES {
            return self.remove(&format!("{folder}/{name}"));
        }
        self.cache(&format!("{folder}/{name}"), body)?;
        evict(&self.dir().join(folder))
    }
}

/// Removes the oldest files until the folder is within its limits.
fn evict(folder: &Path) -> io::Result<()> {
    let mut files = Vec::new();
    for entry in fs::read_dir(folder)? {
        let entry = entry?;
        let meta = entry.metadata()?;
        files.push((meta.modified()?, meta.len(), entry.path()));
    }
    files.sort_unstable();

    let mut bytes: u64 = files.iter().map(|(_, size, _)| size).sum();
    let mut count = files.len();
    for (_, size, path) in files {
        if count <= MAX_FILES && bytes <= 2 * MAX_BYTES {
            break;
        }
        fs::remove_file(path)?;
        bytes -= size;
        count -= 1;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn damaged_cache_counts_as_missing() {
        let top = tempfile::tempdir().unwrap();
        let store = Store::open(top.path()).unwrap();
        assert_eq!(store.cached("c"), None);
        store.cache("c", b"\0bytes\n").unwrap();
        let whole = (b"\0bytes\n".to_vec(), *blake3::hash(b"\0bytes\n").as_bytes());
        assert_eq!(store.cached("c"), Some(whole.clone()));

        let good = fs::read(top.path().join("c")).unwrap();
        let mut flipped = good.clone();
        *flipped.last_mut().unwrap() ^= 1;
        for bad in [&good[..good.len() - 1], &flipped, b"", b"junk"] {
            fs::write(top.path().join("c"), bad).unwrap();
            assert_eq!(store.cached("c"), None);
        }
        store.cache("c", b"\0bytes\n").unwrap();
        assert_eq!(store.cached("c"), Some(whole));
        assert!(Store::reading(top.path()).cache("c", b"x").is_err());
    }

    #[test]
    fn writers_may_create_a_folder_at_once() {
        let top = tempfile::tempdir().unwrap();
        let store = Store::open(top.path()).unwrap();
        let write = |name| (0..300).all(|folder| store.cache(&format!("{folder}/{name}"), b"x").is_ok());
        std::thread::scope(|scope| {
            let writers = ["a", "b", "c", "d"].map(|name| scope.spawn(move || write(name)));
            assert_eq!(writers.map(|writer| writer.join().unwrap()), [true; 4]);
        });
    }

    #[test]
    fn oldest_files_are_evicted() {
        let top = tempfile::tempdir().unwrap();
        let store = Store::open(top.path()).unwrap();
        for number in 0..MAX_FILES + 3 {
            store.cache_in("d", &format!("{number:03}"), b"x").unwrap();
            let file = fs::File::options()
                .write(true)
                .open(top.path().join(format!("d/{number:03}")))
                .unwrap();
            let then = std::time::UNIX_EPOCH + std::time::Duration::from_secs(number as u64);
            file.set_modified(then).unwrap();
        }

        let left = fs::read_dir(top.path().join("d")).unwrap().count();
        assert_eq!(left, MAX_FILES);
        assert_eq!(store.cached("d/000"), None);
        assert!(store.cached("d/066").is_some());
    }
}

//! A cache of the chunk lists of large files, for clients that have an older version of them. A list stays valid while
//! the *stamp* of its file (times and size) is unchanged. A second change within the same clock tick would leave the stamp as it is, so a
//! list made within a tick of the file's last change is not cached. Digests follow the same rule (`fsx/digests`).

use std::fs::File;
use std::io::{self, ErrorKind};
use std::os::unix::fs::FileExt;
use std::sync::Arc;
use std::time::Duration;

use super::files::{changed, failed};
use super::session::RequestRefusal;
use super::single_flight::{Capacity, Lookup, SingleFlightCache};
use dsau_base::digest::{Blake3, Chunk, Chunker, MAX_CHUNKED_SIZE, MAX_FILE_CHUNKS, parallel};
use dsau_base::sys::at::file_meta;
use dsau_base::sys::clock::{self, Moment};
use dsau_transfer::fsx::{Digests, Stamp};
use dsau_transfer::wire::{ByteRange, Code, FileRequest};

const MAX_CACHED_FILES: usize = 256;
/// The limit for the chunks of all cached files together. They need about 5 MB.
const MAX_CACHED_CHUNKS: usize = MAX_FILE_CHUNKS;

#[derive(Debug, PartialEq, Eq)]
pub struct ChunkList {
    /// BLAKE3 of the whole file.
    pub digest: [u8; 32],
    /// In the order of the file.
    pub chunks: Vec<Chunk>,
}

/// Chunk lists by the device and inode of their file.
pub struct ChunkCache(SingleFlightCache<(u64, u64), CachedList>);

struct CachedList {
    stamp: Stamp,
    clock: Moment,
    list: Arc<ChunkList>,
}

impl Default for ChunkCache {
    fn default() -> Self {
        ChunkCache(SingleFlightCache::new(Capacity {
            max_entries: MAX_CACHED_FILES,
            max_size: MAX_CACHED_CHUNKS,
            size_of: |cached| cached.list.chunks.len(),
        }))
    }
}

impl ChunkCache {
    /// The chunk list of an open file. `tick` is called now and then; its error ends the computation.
    /// The outer error ends the connection; the inner one only refuses this file.
    pub fn list_of(
        &self,
        file: &File,
        want: &FileRequest,
        digests: &Digests,
        tick: &mut dyn FnMut() -> io::Result<()>,
    ) -> io::Result<Result<Arc<ChunkList>, RequestRefusal>> {
        if want.size > MAX_CHUNKED_SIZE {
            let text = format!("{} is too large for delta transfer", want.path);
            return Ok(Err(RequestRefusal::request(Code::Limit, text.clone(), text)));
        }

        let meta = file_meta(file)?;
        if meta.size() != want.size {
            return Ok(Err(changed(want.path.as_ref())));
        }

        let stamp = Stamp::of(&meta);
        let is_valid = |cached: &CachedList| cached.stamp == stamp && Moment::now().follows(&cached.clock);
        let guard = match self.0.get(meta.inode(), Duration::MAX, is_valid, tick)? {
            Lookup::Hit(cached) => return Ok(Ok(Arc::clone(&cached.list))),
            Lookup::Compute(guard, _) => guard,
            Lookup::TimedOut => return Err(ErrorKind::TimedOut.into()),
        };
        let clock = Moment::now();
        let began = clock::now();
        let list = match read_list(file, want, digests.known(&meta), tick) {
            Ok(list) => Arc::new(list),
            // The client has closed the connection.
            Err(ReadError::Tick(error)) => return Err(error),
            Err(ReadError::File(error)) => return Ok(Err(failed(want.path.as_ref(), &error))),
            Err(ReadError::Changed) => return Ok(Err(changed(want.path.as_ref()))),
        };

        if Stamp::of(&file_meta(file)?) != stamp {
            return Ok(Err(changed(want.path.as_ref())));
        }
        if stamp.settled(began) {
            let list = Arc::clone(&list);
            self.0.insert(guard, Arc::new(CachedList { stamp, clock, list }));
        }
        Ok(Ok(list))
    }
}

enum ReadError {
    Tick(io::Error),
    File(io::Error),
    Changed,
}

fn read_list(
    file: &File,
    want: &FileRequest,
    known_digest: Option<[u8; 32]>,
    tick: &mut dyn FnMut() -> io::Result<()>,
) -> Result<ChunkList, ReadError> {
    // Errors of `tick` and of the file both come back as `io::Error`. This flag tells them apart.
    let mut tick_failed = false;
    let mut tick = || tick().inspect_err(|_| tick_failed = true);
    let read_at = |buffer: &mut [u8], at| file.read_at(buffer, at);
    let list = parallel::chunks_of(want.size, &Chunker::new(want.size), &read_at, &mut tick).and_then(|chunks| {
        let digest = match known_digest {
            Some(digest) => digest,
            None => parallel::blake3_of(want.size, &read_at, &mut tick)?,
        };
        Ok(ChunkList { digest, chunks })
    });

    match list {
        Ok(list) if want.digest.is_some_and(|wanted| wanted != list.digest) => Err(ReadError::Changed),
        Ok(list) => Ok(list),
        Err(error) if tick_failed => Err(ReadError::Tick(error)),
        // The file has become shorter.
        Err(error) if error.kind() == ErrorKind::UnexpectedEof => Err(ReadError::Changed),
        Err(error) => Err(ReadError::File(error)),
    }
}

/// Reads parts of a file and passes the bytes to `piece`. Returns the digest over all of them, or a refusal if the file has changed.
pub fn copy_ranges(
    file: &File,
    want: &FileRequest,
    ranges: &[ByteRange],
    buffer: &mut [u8],
    piece: &mut dyn FnMut(&[u8]) -> io::Result<()>,
) -> io::Result<Result<[u8; 32], RequestRefusal>> {
    let mut hasher = Blake3::new();
    for range in ranges {
        let mut done = 0;
        while done < range.len {
            let len = usize::try_from(range.len - done)
                .unwrap_or(usize::MAX)
                .min(buffer.len());
            let space = buffer.get_mut(..len).unwrap_or_default();
            let read = match file.read_at(space, range.at + done) {
                Ok(0) => return Ok(Err(changed(want.path.as_ref()))),
                Ok(read) => read,
                Err(e) if e.kind() == ErrorKind::Interrupted => continue,
                Err(e) => return Ok(Err(failed(want.path.as_ref(), &e))),
            };
            let bytes = space.get(..read).unwrap_or_default();
            hasher.update(bytes);
            piece(bytes)?;
            done += read as u64;
        }
    }

    let after = file_meta(file)?;
    if after.size() != want.size || after.mtime() != want.mtime {
        return Ok(Err(changed(want.path.as_ref())));
    }
    Ok(Ok(hasher.finish()))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn want(path: &std::path::Path) -> FileRequest {
        let meta = file_meta(&File::open(path).unwrap()).unwrap();
        FileRequest {
            path: "f".into(),
            size: meta.size(),
            mtime: meta.mtime(),
            digest: None,
        }
    }

    /// The list of a file, and how often `tick` was called.
    fn list(cache: &ChunkCache, path: &std::path::Path) -> (Arc<ChunkList>, usize) {
        let mut ticks = 0;
        let file = File::open(path).unwrap();
        let list = cache.list_of(&file, &want(path), &Digests::default(), &mut || {
            ticks += 1;
            Ok(())
        });
        (list.unwrap().unwrap(), ticks)
    }

    /// Writes a file and lists it while it is young. A busy machine may need several attempts.
    fn list_at_once(path: &std::path::Path, content: &[u8]) -> (ChunkCache, Arc<ChunkList>) {
        let attempt = |_| {
            std::fs::write(path, content).unwrap();
            let cache = ChunkCache::default();
            let file = File::open(path).unwrap();
            let mut began = None;
            let list = cache.list_of(&file, &want(path), &Digests::default(), &mut || {
                began.get_or_insert_with(clock::now);
                Ok(())
            });
            let is_young = !Stamp::of(&file_meta(&file).unwrap()).settled(began.unwrap());
            is_young.then_some((cache, list.unwrap().unwrap()))
        };
        (0..100).find_map(attempt).unwrap()
    }

    #[test]
    fn chunk_list_is_cached_until_file_changes() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("f");
        let content: Vec<u8> = (0..3_000_000u32)
            .map(|n| (n.wrapping_mul(2_654_435_761) >> 13) as u8)
            .collect();
        let (cache, first) = list_at_once(&path, &content);
        assert_eq!(first.digest, dsau_base::digest::blake3(&content));
        assert_eq!(
            first.chunks.iter().map(|chunk| u64::from(chunk.len)).sum::<u64>(),
            3_000_000
        );
        std::thread::sleep(Duration::from_millis(150));
        assert!(list(&cache, &path).1 > 10, "it was too young to be remembered");

        let (again, ticks) = list(&cache, &path);
        assert_eq!((ticks, &again), (0, &first));
        let mut other = content.clone();
        other[1_000_000] ^= 1;
        std::fs::write(&path, &other).unwrap();
        let (changed, ticks) = list(&cache, &path);
        assert!(ticks > 10 && changed.digest == dsau_base::digest::blake3(&other));
    }

    #[test]
    fn lost_client_does_not_block_next_one() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("f");
        std::fs::write(&path, vec![7; 1_000_000]).unwrap();
        let cache = ChunkCache::default();
        let gone = cache.list_of(
            &File::open(&path).unwrap(),
            &want(&path),
            &Digests::default(),
            &mut || Err(ErrorKind::BrokenPipe.into()),
        );
        assert!(gone.is_err());
        assert!(!list(&cache, &path).0.chunks.is_empty());
    }

    #[test]
    fn other_size_or_digest_is_reported_as_changed() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("f");
        std::fs::write(&path, vec![7; 1_000_000]).unwrap();
        let good = want(&path);
        for bad in [
            FileRequest {
                size: 999_999,
                ..good.clone()
            },
            FileRequest {
                size: 1_000_001,
                ..good.clone()
            },
            FileRequest {
                digest: Some([1; 32]),
                ..good.clone()
            },
        ] {
            let file = File::open(&path).unwrap();
            let refused = ChunkCache::default()
                .list_of(&file, &bad, &Digests::default(), &mut || Ok(()))
                .unwrap();
            assert_eq!(refused.unwrap_err().code, Code::Changed);
        }

        let large = FileRequest {
            size: MAX_CHUNKED_SIZE + 1,
            ..good
        };
        let file = File::open(&path).unwrap();
        let refused = ChunkCache::default()
            .list_of(&file, &large, &Digests::default(), &mut || Ok(()))
            .unwrap();
        assert_eq!(refused.unwrap_err().code, Code::Limit);
    }
}

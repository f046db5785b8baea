//! The plan of a delta transfer: which chunks of the new file are in basis files (rsync's term for older files of this machine), and where.
//!
//! A *chunk* is a part of a file, identified by its length and digest. Files are *cut* into chunks at places that depend on their
//! content, so equal content gives equal chunks even if it has moved.

use std::collections::HashMap;
use std::fs::File;
use std::io::{self, ErrorKind, Read};
use std::ops::Range;
use std::os::unix::fs::FileExt;

use crate::fsx::WriteAt;
use dsau_base::digest::{Chunk, Chunker, MAX_CHUNK, MAX_FILE_CHUNKS, parallel};
use dsau_base::sys::threads::{Tick, for_each};

/// Bytes that are read from a basis file at once.
const READ_SIZE: usize = 128 * 1024;
/// Chunks that one thread looks for at a time.
const GROUP: usize = 32;

/// An older file that may have much of the new content.
pub trait BasisFile: Sync {
    /// The size in bytes; 0 if it is unknown.
    fn size(&self) -> u64;

    /// Reads bytes from an offset; 0 at the end.
    fn read_at(&self, buffer: &mut [u8], at: u64) -> io::Result<usize>;
}

impl BasisFile for File {
    fn size(&self) -> u64 {
        self.metadata().map_or(0, |meta| meta.len())
    }

    fn read_at(&self, buffer: &mut [u8], at: u64) -> io::Result<usize> {
        FileExt::read_at(self, buffer, at)
    }
}

impl BasisFile for Vec<u8> {
    fn size(&self) -> u64 {
        self.len() as u64
    }

    fn read_at(&self, buffer: &mut [u8], at: u64) -> io::Result<usize> {
        usize::try_from(at)
            .ok()
            .and_then(|at| self.get(at..))
            .unwrap_or_default()
            .read(buffer)
    }
}

/// The chunks of a file, and where each comes from.
#[derive(Debug)]
pub struct Plan {
    pub(super) pieces: Vec<Piece>,
    pub(super) size: u64,
    /// Bytes that come from basis files.
    pub(super) local_bytes: u64,
    /// The basis files have been searched.
    pub(super) searched: bool,
}

/// One chunk of the new file, and where it comes from.
#[derive(Debug)]
pub(super) struct Piece {
    pub chunk: Chunk,
    /// The index of the basis file that has the chunk, and its offset there. `None` if it comes from the server.
    pub basis: Option<(usize, u64)>,
    /// Written while the basis files were searched.
    pub written: bool,
}

/// The chunks of a basis file, and their offsets.
type Chunks = HashMap<Chunk, u64>;

/// Searches a basis file for the chunks of a new file of `size` bytes. Unreadable parts count as missing.
///
/// Most changes leave all other bytes where they were, so each chunk is first looked for at its offset in the new file. That takes only
/// a digest, and chunks that are found there go to `write_at`. The rest of the basis file is then cut into chunks.
///
/// Returns the chunks of the basis file, and for each wanted chunk whether it is at its own offset.
fn find_in(
    basis: &impl BasisFile,
    size: u64,
    wanted: &[Chunk],
    write_at: Option<&WriteAt<'_>>,
) -> io::Result<(Chunks, Vec<bool>)> {
    // However large the basis file is, no more than twice the size of the new file is searched.
    let end = basis.size().min(size.saturating_mul(2));
    let mut places = Vec::with_capacity(wanted.len());
    let mut at = 0u64;
    for chunk in wanted {
        places.push((*chunk, at));
        at = at.saturating_add(u64::from(chunk.len));
    }

    // Look for each chunk at its own offset, on several threads.
    let groups: Vec<&[(Chunk, u64)]> = places.chunks(GROUP).collect();
    let in_place = |number: usize, _: &mut Tick<'_>| {
        let mut buffer = Vec::new();
        let group = groups.get(number).copied().unwrap_or_default();
        group
            .iter()
            .map(|(chunk, at)| {
                let len = chunk.len as usize;
                if len > MAX_CHUNK || at.saturating_add(u64::from(chunk.len)) > end {
                    return Ok(false);
                }
                buffer.resize(len, 0);
                let hit = read_whole(basis, &mut buffer, *at).is_ok() && Chunk::of(&buffer) == *chunk;
                if hit && let Some(write_at) = write_at {
                    write_at(&buffer, *at)?;
                }
                Ok(hit)
            })
            .collect::<io::Result<Vec<bool>>>()
    };
    let hits = for_each(groups.len(), &in_place, &mut || Ok(()))?.concat();

    // Record the hits. The *gaps* are the parts of the basis file between them; `last` is the end of the previous hit.
    let mut found = Chunks::new();
    let mut gaps: Vec<Range<u64>> = Vec::new();
    let mut last = 0;
    for ((chunk, at), hit) in places.iter().zip(&hits) {
        if !hit {
            continue;
        }
        found.entry(*chunk).or_insert(*at);
        gaps.push(last..*at);
        last = at + u64::from(chunk.len);
    }
    gaps.push(last..end);
    gaps.retain(|gap| gap.start < gap.end);

    // Cut the gaps. If they are large, cut the whole file on several threads instead.
    let read_at = |buffer: &mut [u8], at| basis.read_at(buffer, at);
    let chunker = Chunker::new(size);
    if gaps.iter().map(|gap| gap.end - gap.start).sum::<u64>() >= parallel::MIN_PARALLEL * 4 {
        let mut at = 0;
        for chunk in parallel::chunks_of(end, &chunker, &read_at, &mut || Ok(())).unwrap_or_default() {
            found.entry(chunk).or_insert(at);
            at += u64::from(chunk.len);
        }
        return Ok((found, hits));
    }

    for gap in gaps {
        let mut at = gap.start;
        let _ = parallel::cut_from(gap, end, &chunker, &read_at, &mut || Ok(()), &mut |chunk| {
            found.entry(chunk).or_insert(at);
            at += u64::from(chunk.len);
            true
        });
    }
    Ok((found, hits))
}

impl Plan {
    /// A plan in which all chunks come from the server. Returns `None` if they do not make a file of that size.
    pub fn new(size: u64, chunks: Vec<Chunk>) -> Option<Plan> {
        let sum = chunks.iter().map(|chunk| u64::from(chunk.len)).sum::<u64>();
        if sum != size || chunks.len() > MAX_FILE_CHUNKS || chunks.iter().any(|chunk| chunk.len == 0) {
            return None;
        }

        let from_server = |chunk| Piece {
            chunk,
            basis: None,
            written: false,
        };
        Some(Plan {
            pieces: chunks.into_iter().map(from_server).collect(),
            size,
            local_bytes: 0,
            searched: false,
        })
    }

    /// Searches basis files for the chunks. `write_at` gets each chunk that the first basis file has at the same offset as the new file.
    pub(super) fn search(&mut self, basis_files: &[impl BasisFile], write_at: Option<&WriteAt<'_>>) -> io::Result<()> {
        self.searched = true;
        let size = self.size;
        let chunks: Vec<Chunk> = self.pieces.iter().map(|piece| piece.chunk).collect();

        // The first basis file is searched thoroughly, see `find_in`.
        let (chunks_of_first, hits) = match basis_files.first() {
            Some(basis) => find_in(basis, size, &chunks, write_at)?,
            None => Default::default(),
        };
        let in_first = |chunk: &Chunk| chunks_of_first.get(chunk).map(|at| (0, *at));
        // For each distinct chunk: the index of the basis file that has it, and its offset there.
        let mut wanted: HashMap<Chunk, Option<(usize, u64)>> =
            chunks.iter().map(|chunk| (*chunk, in_first(chunk))).collect();
        let mut missing = wanted.values().filter(|place| place.is_none()).count();

        // The other basis files are only cut, and only until no chunk is missing.
        for (file_index, file) in basis_files.iter().enumerate().skip(1) {
            if missing == 0 {
                break;
            }
            // An unreadable rest counts as missing.
            let _ = look_through(file, size, &mut |chunk, at| {
                if let Some(place @ None) = wanted.get_mut(&chunk) {
                    *place = Some((file_index, at));
                    missing -= 1;
                }
                missing > 0
            });
        }

        for (number, piece) in self.pieces.iter_mut().enumerate() {
            piece.basis = wanted.get(&piece.chunk).copied().flatten();
            piece.written = write_at.is_some() && hits.get(number) == Some(&true);
            if piece.basis.is_some() {
                self.local_bytes += u64::from(piece.chunk.len);
            }
        }
        Ok(())
    }
}

/// Cuts a basis file until `found` returns false. Reads no more than twice the size of the new file, however large the basis
/// is.
fn look_through(file: &impl BasisFile, size: u64, found: &mut dyn FnMut(Chunk, u64) -> bool) -> io::Result<()> {
    let mut chunker = Chunker::new(size);
    let mut buffer = vec![0; READ_SIZE];
    let mut read = 0;
    let mut at = 0;
    let mut more = true;
    while more && read < size.saturating_mul(2) {
        let count = match file.read_at(&mut buffer, read) {
            Ok(0) => break,
            Ok(count) => count,
            Err(error) if error.kind() == ErrorKind::Interrupted => continue,
            Err(error) => return Err(error),
        };
        read += count as u64;
        chunker.feed(buffer.get(..count).unwrap_or_default(), &mut |chunk| {
            if more {
                more = found(chunk, at);
            }
            at += u64::from(chunk.len);
        });
    }

    if let Some(chunk) = chunker.end() {
        found(chunk, at);
    }
    Ok(())
}

pub(super) fn read_whole(file: &impl BasisFile, mut buffer: &mut [u8], mut at: u64) -> io::Result<()> {
    while !buffer.is_empty() {
        match file.read_at(buffer, at) {
            Ok(0) => return Err(ErrorKind::UnexpectedEof.into()),
            Ok(count) => {
                buffer = buffer.get_mut(count..).unwrap_or_default();
                at += count as u64;
            }
            Err(error) if error.kind() == ErrorKind::Interrupted => {}
            Err(error) => return Err(error),
        }
    }
    Ok(())
}

//! Digests and chunks of large files, on several threads. The results are those of one thread: BLAKE3 is a tree whose parts
//! can be hashed in any order, and chunks depend only on the bytes since the last cut.
//!
//! The `tick` of each function is called before each read, and its error ends the work.

use std::io::{self, ErrorKind};
use std::ops::Range;

use blake3::hazmat::{ChainingValue, HasherExt, Mode, left_subtree_len, merge_subtrees_non_root, merge_subtrees_root};

use super::{Chunk, Chunker, Digest, MAX_CHUNK};
use crate::sys::threads::{Tick, for_each};

/// Files of this size or more are worth the threads.
pub const MIN_PARALLEL: u64 = 8 << 20;
/// Bytes that one thread hashes at a time.
const SUBTREE: u64 = 4 << 20;
/// Bytes that one thread cuts at a time. It is a multiple of the largest chunk, so that a file of zeros is cut exactly at the ends of
/// the segments.
const SEGMENT: u64 = 4 * MAX_CHUNK as u64;
/// Bytes that are read at once.
const PIECE: usize = 128 * 1024;

/// Reads bytes from an offset and returns their number, which is 0 at the end of the file.
pub type ReadAt<'a> = dyn Fn(&mut [u8], u64) -> io::Result<usize> + Sync + 'a;

/// BLAKE3 of the first `len` bytes; `UnexpectedEof` where there are fewer.
pub fn blake3_of(len: u64, read_at: &ReadAt<'_>, tick: &mut Tick<'_>) -> io::Result<Digest> {
    let mut subtrees = Vec::new();
    split(0, len, &mut subtrees);
    let hash = |number: usize, tick: &mut Tick<'_>| {
        let (at, len) = subtrees.get(number).copied().unwrap_or_default();
        let mut hasher = blake3::Hasher::new();
        hasher.set_input_offset(at);
        each_piece(at, len, read_at, tick, &mut |bytes| {
            hasher.update(bytes);
            true
        })?;
        Ok(hasher)
    };
    let hashed = for_each(subtrees.len(), &hash, tick)?;
    // BLAKE3 finishes the root of the tree differently from inner nodes. A small file has one subtree, which is the root.
    if let [whole] = &hashed[..] {
        return Ok(*whole.finalize().as_bytes());
    }

    let mut values = hashed.iter().map(HasherExt::finalize_non_root);
    let left_len = left_subtree_len(len);
    let left = merge(left_len, &mut values);
    let right = merge(len - left_len, &mut values);
    Ok(*merge_subtrees_root(&left, &right, Mode::Hash).as_bytes())
}

/// Collects the offsets and lengths of the subtrees that are hashed separately, from left to right.
fn split(at: u64, len: u64, subtrees: &mut Vec<(u64, u64)>) {
    if len <= SUBTREE {
        return subtrees.push((at, len));
    }
    let left = left_subtree_len(len);
    split(at, left, subtrees);
    split(at + left, len - left, subtrees);
}

/// The chaining value of a subtree of `len` bytes. `values` yields those of its parts, in the order of [`split`].
fn merge(len: u64, values: &mut dyn Iterator<Item = ChainingValue>) -> ChainingValue {
    if len <= SUBTREE {
        return values.next().unwrap_or_default();
    }
    let left_len = left_subtree_len(len);
    let left = merge(left_len, values);
    let right = merge(len - left_len, values);
    merge_subtrees_non_root(&left, &right, Mode::Hash)
}

/// The chunks of a file of `size` bytes; `UnexpectedEof` if it is shorter. `chunker` is copied for each part that is cut.
///
/// The file is divided into *segments*, and the threads cut each segment as if a chunk began at its start. The first cuts of a segment may
/// therefore differ from the *true* cuts, which a single pass over the file would make. To repair that, the calling thread continues from
/// the last true cut before the segment, until one of its cuts coincides with a cut of the segment. From there on, all cuts of the segment
/// are true.
pub fn chunks_of(size: u64, chunker: &Chunker, read_at: &ReadAt<'_>, tick: &mut Tick<'_>) -> io::Result<Vec<Chunk>> {
    let count = usize::try_from(size.div_ceil(SEGMENT)).unwrap_or(usize::MAX);
    let cut = |number: usize, tick: &mut Tick<'_>| {
        let at = number as u64 * SEGMENT;
        let mut chunks = Vec::new();
        cut_from(at..size.min(at + SEGMENT), size, chunker, read_at, tick, &mut |chunk| {
            chunks.push(chunk);
            true
        })?;
        Ok(chunks)
    };
    let segments = for_each(count, &cut, tick)?;

    // Join the segments, from the first to the last.
    let mut chunks: Vec<Chunk> = Vec::new();
    // The offset of the last true cut.
    let mut end = 0;
    for (number, segment) in segments.into_iter().enumerate() {
        // `cuts` holds the chunks of the segment that are not dropped yet, and `at` is the offset of the first of them.
        let mut cuts = segment.into_iter();
        let mut at = number as u64 * SEGMENT;

        // Drops the chunks of the segment that begin before `place`, and returns whether the segment has a cut exactly there.
        let mut skip_to = |place: u64| {
            while at < place {
                match cuts.next() {
                    Some(chunk) => at += u64::from(chunk.len),
                    None => return false,
                }
            }
            at == place
        };
        let mut in_step = skip_to(end);

        // Cut again from the last true cut, until a cut agrees with one of the segment or the segment ends.
        if !in_step {
            let limit = size.min((number as u64 + 1) * SEGMENT);
            cut_from(end..limit, size, chunker, read_at, tick, &mut |chunk| {
                end += u64::from(chunk.len);
                chunks.push(chunk);
                in_step = skip_to(end);
                !in_step
            })?;
        }

        // The remaining chunks of the segment are true.
        if in_step {
            end += cuts.as_slice().iter().map(|chunk| u64::from(chunk.len)).sum::<u64>();
            chunks.extend(cuts);
        }
    }
    Ok(chunks)
}

/// Cuts a part of a file of `size` bytes, until `found` returns false. What follows the last cut is a chunk only at the end
/// of the file.
pub fn cut_from(
    part: Range<u64>,
    size: u64,
    chunker: &Chunker,
    read_at: &ReadAt<'_>,
    tick: &mut Tick<'_>,
    found: &mut dyn FnMut(Chunk) -> bool,
) -> io::Result<()> {
    let mut chunker = chunker.clone();
    let mut more = true;
    each_piece(
        part.start,
        part.end.saturating_sub(part.start),
        read_at,
        tick,
        &mut |bytes| {
            chunker.feed(bytes, &mut |chunk| {
                if more {
                    more = found(chunk);
                }
            });
            more
        },
    )?;
    if more
        && part.end == size
        && let Some(last) = chunker.end()
    {
        found(last);
    }
    Ok(())
}

/// Reads `len` bytes in pieces, until `take` returns false.
fn each_piece(
    mut at: u64,
    len: u64,
    read_at: &ReadAt<'_>,
    tick: &mut Tick<'_>,
    take: &mut dyn FnMut(&[u8]) -> bool,
) -> io::Result<()> {
    let end = at + len;
    let mut buffer = vec![0; PIECE.min(usize::try_from(len).unwrap_or(PIECE))];
    while at < end {
        tick()?;
        let most = usize::try_from(end - at).unwrap_or(usize::MAX).min(buffer.len());
        let space = buffer.get_mut(..most).unwrap_or_default();
        match read_at(space, at) {
            Ok(0) => return Err(ErrorKind::UnexpectedEof.into()),
            Ok(read) => {
                at += read as u64;
                if !take(space.get(..read).unwrap_or_default()) {
                    return Ok(());
                }
            }
            Err(error) if error.kind() == ErrorKind::Interrupted => {}
            Err(error) => return Err(error),
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::super::samples::{cut, noise};
    use super::*;

    fn reader(bytes: &[u8]) -> impl Fn(&mut [u8], u64) -> io::Result<usize> {
        |buffer, at| io::Read::read(&mut bytes.get(at as usize..).unwrap_or_default(), buffer)
    }

    #[test]
    fn several_threads_agree_with_one() {
        let mut bytes = noise(1, 100_000_001);
        // Two seams in the middle of what is cut at the largest size only.
        bytes[20_000_000..68_000_000].fill(0);
        for len in [
            0,
            1,
            1025,
            4 << 20,
            (4 << 20) + 1,
            32 << 20,
            (64 << 20) + 5,
            bytes.len(),
        ] {
            let bytes = &bytes[..len];
            let digest = blake3_of(len as u64, &reader(bytes), &mut || Ok(()));
            assert_eq!(digest.unwrap(), super::super::blake3(bytes), "{len}");
            let chunks = chunks_of(len as u64, &Chunker::new(len as u64), &reader(bytes), &mut || Ok(()));
            assert!(chunks.unwrap() == cut(bytes), "{len}");
        }
    }

    #[test]
    fn short_file_and_failing_tick_are_errors() {
        let bytes = noise(1, 40 << 20);
        let more = bytes.len() as u64 + 1;
        let short = |error: io::Error| assert_eq!(error.kind(), ErrorKind::UnexpectedEof);
        short(blake3_of(more, &reader(&bytes), &mut || Ok(())).unwrap_err());
        short(chunks_of(more, &Chunker::new(more), &reader(&bytes), &mut || Ok(())).unwrap_err());
        let lost = || Err(ErrorKind::BrokenPipe.into());
        let error = chunks_of(more, &Chunker::new(more), &reader(&bytes), &mut { lost }).unwrap_err();
        assert_eq!(error.kind(), ErrorKind::BrokenPipe);
    }
}

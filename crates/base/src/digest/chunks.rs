//! Content-defined chunks. Whether a file is cut at a place depends only on the bytes just before it, so inserted or
//! removed bytes change only the chunks around them. A gear hash with normalized chunk sizes, after FastCDC (Xia and
//! others, USENIX ATC 2016).
//!
//! Client and server cut independently and must get the same chunks: the table, the masks and the sizes are part of the
//! protocol (share/doc/protocol.md).

use std::sync::LazyLock;

/// The largest file that is cut, in bytes.
pub const MAX_CHUNKED_SIZE: u64 = 64 << 30;
/// The most chunks of a file of [`MAX_CHUNKED_SIZE`].
pub const MAX_FILE_CHUNKS: usize = 1 << 18;
/// log2 of the normal chunk size, for files up to 2^[`LARGE_BITS`] bytes.
const NORMAL_BITS: u32 = 16;
/// log2 of the file size from which on chunks grow with the file, so that the number of chunks has a bound.
const LARGE_BITS: u32 = 32;
/// Chunks of the largest files are larger by this factor, as a power of 2.
const MAX_GROWTH: u32 = 4;
/// The size of the largest possible chunk, in bytes.
pub const MAX_CHUNK: usize = 4 << (NORMAL_BITS + MAX_GROWTH);
/// The table [`GEAR`] is derived from this text.
const SEED: &[u8] = b"dsau gear";

/// A pseudo-random number for each byte: the first eight bytes of the digest of [`SEED`] and that byte.
static GEAR: LazyLock<[u64; 256]> = LazyLock::new(|| {
    let mut byte = 0u8;
    [(); 256].map(|()| {
        let digest = super::blake3(&[SEED, &[byte]].concat());
        byte = byte.wrapping_add(1);
        digest.iter().take(8).fold(0, |word, byte| word << 8 | u64::from(*byte))
    })
});

/// One chunk of a file.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct Chunk {
    /// Its size in bytes.
    pub len: u32,
    /// The first half of its BLAKE3 digest.
    pub id: [u8; 16],
}

impl Chunk {
    /// The chunk that consists of these bytes.
    pub fn of(bytes: &[u8]) -> Chunk {
        Chunk::new(bytes.len(), &blake3::hash(bytes))
    }

    fn new(len: usize, digest: &blake3::Hash) -> Chunk {
        let mut id = [0; 16];
        id.copy_from_slice(&digest.as_bytes()[..16]);
        Chunk {
            len: u32::try_from(len).unwrap_or(u32::MAX),
            id,
        }
    }
}

/// Cuts one file into chunks.
#[derive(Clone, Debug)]
pub struct Chunker {
    /// Only the last chunk of a file may be smaller than this.
    min: usize,
    /// Before this size a cut is rare, after it likely, so most chunks have about this size.
    normal: usize,
    /// No chunk is larger.
    max: usize,
    /// A chunk ends where these bits of the hash are all 0. This mask applies below the normal size.
    strict_mask: u64,
    /// The mask from the normal size on. It has four bits fewer.
    loose_mask: u64,
    /// The rolling hash of the current chunk. `len` and `digest` also describe that chunk.
    hash: u64,
    len: usize,
    digest: blake3::Hasher,
}

impl Chunker {
    /// For a file of `size` bytes. Client and server both use the size of the new version.
    pub fn new(size: u64) -> Chunker {
        // Beyond 2^LARGE_BITS bytes, the normal size doubles whenever the size of the file does: the number of significant bits in
        // `over` is the number of doublings.
        let over = size.saturating_sub(1) >> LARGE_BITS;
        let bits = NORMAL_BITS + (u64::BITS - over.leading_zeros()).min(MAX_GROWTH);
        let normal = 1usize << bits;
        Chunker {
            min: normal / 2,
            normal,
            max: normal * 4,
            // The masks select the high bits of the hash, because those depend on the most bytes of the file. A mask of `bits` bits would
            // give a cut every `normal` bytes on average; the strict mask has two bits more, and the loose mask two fewer.
            strict_mask: u64::MAX << (u64::BITS - bits - 2),
            loose_mask: u64::MAX << (u64::BITS - bits + 2),
            hash: 0,
            len: 0,
            digest: blake3::Hasher::new(),
        }
    }

    /// Takes the next bytes of the file, in pieces of any size, and calls `chunk` for each chunk that ends in them.
    pub fn feed(&mut self, mut bytes: &[u8], chunk: &mut dyn FnMut(Chunk)) {
        while !bytes.is_empty() {
            let (count, cut) = self.scan(bytes);
            let (taken, rest) = bytes.split_at(count);
            self.digest.update(taken);
            self.len += count;
            bytes = rest;
            if cut {
                chunk(self.take());
            }
        }
    }

    /// The last chunk, after the last byte of the file.
    pub fn end(&mut self) -> Option<Chunk> {
        (self.len > 0).then(|| self.take())
    }

    fn take(&mut self) -> Chunk {
        let chunk = Chunk::new(self.len, &self.digest.finalize());
        self.digest.reset();
        self.hash = 0;
        self.len = 0;
        chunk
    }

    /// Returns how many of these bytes belong to the current chunk, and whether it ends with them.
    fn scan(&mut self, bytes: &[u8]) -> (usize, bool) {
        // The offset in `bytes` at which the chunk reaches a size. Bytes below the minimum size are not hashed.
        let offset_of = |size: usize| size.saturating_sub(self.len).min(bytes.len());
        let mut at = offset_of(self.min);
        // Look for a cut with the strict mask up to the normal size, and then with the loose mask up to the maximum.
        for (end, mask) in [
            (offset_of(self.normal), self.strict_mask),
            (offset_of(self.max), self.loose_mask),
        ] {
            let part = bytes.get(at..end).unwrap_or_default();
            match roll(&mut self.hash, part, mask) {
                Some(count) => return (at + count, true),
                None => at += part.len(),
            }
        }
        // The hash gave no cut, so the chunk ends only if it is full.
        (at, self.len + at >= self.max)
    }
}

/// Adds bytes to the hash until all bits of `mask` are 0. Returns how many bytes that took.
fn roll(hash: &mut u64, bytes: &[u8], mask: u64) -> Option<usize> {
    let gear = &*GEAR;
    let step = |hash: u64, byte: u8| (hash << 1).wrapping_add(gear[usize::from(byte)]);

    // A step shifts the hash and adds a number. So what four bytes contribute can be computed first, and the old hash shifted and added
    // afterwards. That is faster, because only one step in four has to wait for the old hash.
    let (fours, rest) = bytes.as_chunks::<4>();
    let mut at = 0;
    for [a, b, c, d] in fours {
        let one = gear[usize::from(*a)];
        let two = step(one, *b);
        let three = step(two, *c);
        let four = step(three, *d);

        // These are the hashes after each of the four bytes. They are written out, because a loop would be slow in a program that is
        // optimized for size.
        let one = (*hash << 1).wrapping_add(one);
        let two = (*hash << 2).wrapping_add(two);
        let three = (*hash << 3).wrapping_add(three);
        let four = (*hash << 4).wrapping_add(four);
        if (one & mask == 0) | (two & mask == 0) | (three & mask == 0) | (four & mask == 0) {
            let found = [one, two, three, four].iter().position(|hash| hash & mask == 0);
            return found.map(|found| at + found + 1);
        }
        *hash = four;
        at += 4;
    }

    for byte in rest {
        *hash = step(*hash, *byte);
        at += 1;
        if *hash & mask == 0 {
            return Some(at);
        }
    }
    None
}

#[cfg(test)]
mod tests {
    use super::super::samples::{cut_in_pieces, noise};
    use super::*;
    use proptest::prelude::*;

    #[test]
    fn chunks_match_the_protocol() {
        assert_eq!(GEAR[0].to_be_bytes()[..], super::super::blake3(b"dsau gear\0")[..8]);
        let sizes: Vec<u32> = cut_in_pieces(&noise(1, 400_000), 4096)
            .iter()
            .map(|chunk| chunk.len)
            .collect();
        assert_eq!(sizes, [68_457, 102_375, 69_596, 101_163, 58_409]);
        assert_eq!(
            cut_in_pieces(&[0; 600_000], 77_777)
                .iter()
                .map(|c| c.len)
                .collect::<Vec<_>>(),
            [262_144, 262_144, 75_712]
        );
    }

    /// Chunk sizes computed byte by byte as share/doc/protocol.md describes it, for files of up to 4 GiB.
    fn by_the_book(mut bytes: &[u8]) -> Vec<u32> {
        const A: usize = 1 << 16;
        let mut sizes = Vec::new();
        while !bytes.is_empty() {
            let mut hash = 0u64;
            let mut len = 0;
            for byte in bytes.iter().take(4 * A) {
                len += 1;
                if len <= A / 2 {
                    continue;
                }
                hash = hash.wrapping_mul(2).wrapping_add(GEAR[usize::from(*byte)]);
                let zeros = if len <= A { 16 + 2 } else { 16 - 2 };
                if hash.leading_zeros() >= zeros {
                    break;
                }
            }
            sizes.push(u32::try_from(len).unwrap());
            bytes = &bytes[len..];
        }
        sizes
    }

    #[test]
    fn largest_file_stays_within_chunk_limit() {
        for size in [1, 1 << 20, 1 << 32, (1 << 32) + 1, 1 << 35, MAX_CHUNKED_SIZE] {
            let chunker = Chunker::new(size);
            assert!(size.div_ceil(chunker.min as u64) <= MAX_FILE_CHUNKS as u64, "{size}");
            assert!(chunker.max <= 4 << 20);
        }
    }

    proptest! {
        #![proptest_config(ProptestConfig::with_cases(24))]

        #[test]
        fn chunks_do_not_depend_on_read_size(seed in any::<u64>(), len in 0usize..700_000, piece in 1usize..100_000) {
            let bytes = noise(seed, len);
            let chunks = cut_in_pieces(&bytes, piece.max(len / 500 + 1));
            prop_assert_eq!(chunks.iter().map(|chunk| chunk.len).collect::<Vec<_>>(), by_the_book(&bytes));
            prop_assert_eq!(&chunks, &cut_in_pieces(&bytes, len.max(1)));
            let mut rest = &bytes[..];
            for chunk in &chunks {
                let (head, tail) = rest.split_at(chunk.len as usize);
                prop_assert_eq!(*chunk, Chunk::of(head));
                rest = tail;
            }
            prop_assert!(rest.is_empty());
        }

        #[test]
        fn insertion_changes_only_nearby_chunks(seed in any::<u64>(), at in 0usize..2_000_000, new in 1usize..2000) {
            let old = noise(seed, 2_000_000);
            let mut bytes = old.clone();
            bytes.splice(at..at, noise(seed ^ 0xabcd, new));
            let known: std::collections::HashSet<Chunk> = cut_in_pieces(&old, 65_536).into_iter().collect();
            let fresh = cut_in_pieces(&bytes, 65_536).into_iter().filter(|chunk| !known.contains(chunk));
            let fresh: u32 = fresh.map(|chunk| chunk.len).sum();
            prop_assert!(fresh < 1_000_000, "{} bytes of 2,000,000 are new", fresh);
        }
    }
}

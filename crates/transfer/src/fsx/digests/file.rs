//! Digests on disk: records sorted by device and inode, in blocks with a checksum each. A run that looks up one file reads
//! only a few blocks, and one that looks up all files keeps only the blocks that it is not done with.

use std::cmp::Ordering;
use std::fs::File;
use std::io;
use std::os::unix::fs::FileExt;

use dsau_base::sys::clock::Moment;

/// Device and inode, big-endian, so that bytes sort as numbers do.
pub(super) const KEY: usize = 8 + 8;
/// The key, the stamp, the digest.
pub(super) const RECORD: usize = KEY + 8 + 16 + 16 + 32;

const MAGIC: &[u8; 12] = b"dsau-sums 2\n";
/// The file consists of blocks of this size. The first has the header; each other one has a checksum, followed by records.
const BLOCK: usize = 4096;
const CHECKSUM: usize = 32;
const RECORDS_PER_BLOCK: usize = (BLOCK - CHECKSUM) / RECORD;
/// The header: [`MAGIC`], the time of writing and the number of records. Its checksum follows it.
const HEADER: usize = MAGIC.len() + Moment::SIZE + 8;
const BLOCKS_PER_WRITE: usize = 32;

pub(super) type Record = [u8; RECORD];

/// A file of records. Damaged blocks count as missing.
pub(super) struct DigestFile {
    file: File,
    count: usize,
    /// When it was written.
    pub clock: Moment,
    blocks: Vec<Block>,
}

/// What is known about one block of the file.
#[derive(Clone, Default)]
struct Block {
    /// The first key, once the block was read.
    first: Option<u128>,
    is_damaged: bool,
    /// The content of the block, if it is in memory. It is freed once all records have been looked up. If the block is needed after that,
    /// it is read again and stays.
    bytes: Option<Box<[u8; BLOCK]>>,
    /// A bit for each record that was looked up.
    used: u64,
}

impl DigestFile {
    /// Returns `None` if the header is invalid, or the file has more than `limit` records.
    pub fn open(file: File, limit: usize) -> Option<DigestFile> {
        let mut head = [0; HEADER + CHECKSUM];
        file.read_exact_at(&mut head, 0).ok()?;
        let (head, sum) = head.split_first_chunk::<HEADER>()?;
        if blake3::hash(head).as_bytes() != sum {
            return None;
        }

        let (clock, count) = head.strip_prefix(MAGIC)?.split_at_checked(Moment::SIZE)?;
        let count = usize::try_from(u64::from_be_bytes(count.try_into().ok()?)).ok()?;
        if count > limit {
            return None;
        }
        Some(DigestFile {
            file,
            count,
            clock: Moment::from_bytes(clock)?,
            blocks: vec![Block::default(); count.div_ceil(RECORDS_PER_BLOCK)],
        })
    }

    pub fn count(&self) -> usize {
        self.count
    }

    /// The number of records that were looked up.
    pub fn count_used(&self) -> usize {
        self.blocks.iter().map(|block| block.used.count_ones() as usize).sum()
    }

    pub fn find(&mut self, key: &[u8; KEY]) -> Option<Record> {
        let key = u128::from_be_bytes(*key);
        // A binary search for the last block whose first key is not greater. A block is read only if its first key is not known yet.
        let mut low = 0;
        let mut high = self.blocks.len();
        while high - low > 1 {
            let middle = low.midpoint(high);
            let first = self.blocks[middle].first.or_else(|| self.load(middle)?.first)?;
            if first > key {
                high = middle;
            } else {
                low = middle;
            }
        }

        let count = self.count_in(low);
        let block = self.load(low)?;
        let records = &records_of(block.bytes.as_ref()?)[..count];
        let at = records.binary_search_by_key(&key, key_of).ok()?;
        let record = records[at];

        // Mark the record as used. When all of a block have been used, it will hardly be needed again, so its bytes are freed.
        let is_new = block.used & (1 << at) == 0;
        block.used |= 1 << at;
        if is_new && block.used.count_ones() as usize == RECORDS_PER_BLOCK {
            block.bytes = None;
        }
        Some(record)
    }

    /// All records in order, or those that were looked up.
    pub fn all(&self, only_used: bool) -> impl Iterator<Item = Record> {
        self.blocks.iter().enumerate().flat_map(move |(number, block)| {
            // `wanted` has a bit for each record, as `used` has. A damaged block has no bytes, and yields nothing.
            let wanted = if only_used { block.used } else { u64::MAX };
            let bytes = if wanted == 0 {
                None
            } else {
                block.bytes.clone().or_else(|| self.read(number))
            };
            (0..self.count_in(number))
                .filter(move |at| wanted & (1 << at) != 0)
                .map_while(move |at| Some(records_of(bytes.as_ref()?)[at]))
        })
    }

    fn count_in(&self, block: usize) -> usize {
        self.count
            .saturating_sub(block * RECORDS_PER_BLOCK)
            .min(RECORDS_PER_BLOCK)
    }

    /// The block with its bytes; `None` if it is damaged.
    fn load(&mut self, number: usize) -> Option<&mut Block> {
        let block = self.blocks.get(number).filter(|block| !block.is_damaged)?;
        if block.bytes.is_none() {
            let bytes = self.read(number);
            self.blocks[number] = Block {
                first: bytes.as_ref().map(|bytes| key_of(&records_of(bytes)[0])),
                is_damaged: bytes.is_none(),
                bytes,
                used: block.used,
            };
        }
        self.blocks.get_mut(number).filter(|block| !block.is_damaged)
    }

    fn read(&self, block: usize) -> Option<Box<[u8; BLOCK]>> {
        let mut bytes = Box::new([0; BLOCK]);
        self.file
            .read_exact_at(&mut bytes[..], ((block + 1) * BLOCK) as u64)
            .ok()?;
        (blake3::hash(&bytes[CHECKSUM..]).as_bytes() == &bytes[..CHECKSUM]).then_some(bytes)
    }
}

fn records_of(block: &[u8; BLOCK]) -> &[Record] {
    block[CHECKSUM..].as_chunks().0
}

fn key_of(record: &Record) -> u128 {
    record.first_chunk().map_or(0, |key| u128::from_be_bytes(*key))
}

/// Merges two sorted sequences. Of two records with one key the newer one stays.
pub(super) fn merge(
    newer: impl Iterator<Item = Record>,
    older: impl Iterator<Item = Record>,
) -> impl Iterator<Item = Record> {
    let mut newer = newer.peekable();
    let mut older = older.peekable();
    std::iter::from_fn(move || {
        let (Some(new), Some(old)) = (newer.peek(), older.peek()) else {
            return newer.next().or_else(|| older.next());
        };
        match key_of(new).cmp(&key_of(old)) {
            Ordering::Less => newer.next(),
            Ordering::Greater => older.next(),
            Ordering::Equal => {
                older.next();
                newer.next()
            }
        }
    })
}

/// Writes to an empty file. The records must be sorted by key, each key once.
pub(super) fn write(records: impl Iterator<Item = Record>, clock: &Moment, out: &File) -> io::Result<()> {
    let mut records = records.peekable();
    let mut count = 0_u64;
    // The first block is left for the header.
    let mut at = BLOCK;
    let mut bytes = Vec::new();
    while records.peek().is_some() {
        // Append one block. Several are collected for each write.
        let start = bytes.len();
        bytes.resize(start + BLOCK, 0);
        let (sum, body) = bytes[start..].split_at_mut(CHECKSUM);
        for (place, record) in body.as_chunks_mut().0.iter_mut().zip(&mut records) {
            *place = record;
            count += 1;
        }
        sum.copy_from_slice(blake3::hash(body).as_bytes());
        if bytes.len() == BLOCKS_PER_WRITE * BLOCK || records.peek().is_none() {
            out.write_all_at(&bytes, at as u64)?;
            at += bytes.len();
            bytes.clear();
        }
    }

    // The header is written last, because it has the number of records.
    let head = [MAGIC, &clock.to_bytes()[..], &count.to_be_bytes()].concat();
    out.write_all_at(&[&head[..], blake3::hash(&head).as_bytes()].concat(), 0)
}

#[cfg(test)]
mod tests {
    use std::io::{Read, Write};

    use super::*;

    const MAX_DIGESTS: usize = 10_000;

    fn record(key: u64) -> Record {
        let mut record = [7; RECORD];
        record[..KEY].copy_from_slice(&u128::from(key).to_be_bytes());
        record[RECORD - 8..].copy_from_slice(&key.to_be_bytes());
        record
    }

    fn file(bytes: &[u8]) -> File {
        let mut file = tempfile::tempfile().unwrap();
        file.write_all(bytes).unwrap();
        file
    }

    fn written(count: u64) -> Vec<u8> {
        let mut file = tempfile::tempfile().unwrap();
        let mut bytes = Vec::new();
        write((0..count).map(|number| record(number * 3)), &Moment::now(), &file).unwrap();
        file.read_to_end(&mut bytes).unwrap();
        bytes
    }

    #[test]
    fn every_record_is_found() {
        for count in [
            0,
            1,
            45,
            46,
            47,
            92,
            1000,
            (BLOCKS_PER_WRITE * RECORDS_PER_BLOCK) as u64,
            4000,
        ] {
            let mut kept = DigestFile::open(file(&written(count)), MAX_DIGESTS).unwrap();
            assert_eq!(kept.count() as u64, count);
            for key in 0..count * 3 + 2 {
                let found = kept.find(&u128::from(key).to_be_bytes());
                assert_eq!(
                    found,
                    (key % 3 == 0 && key / 3 < count).then(|| record(key)),
                    "{key} of {count}"
                );
            }
            assert_eq!(kept.all(true).count() as u64, count);
            assert!(kept.all(false).is_sorted());
        }
    }

    #[test]
    fn lookup_reads_few_blocks() {
        let mut kept = DigestFile::open(file(&written(9000)), MAX_DIGESTS).unwrap();
        kept.find(&u128::from(3 * 4321_u64).to_be_bytes()).unwrap();
        assert!(kept.blocks.iter().filter(|block| block.first.is_some()).count() <= 9);
        assert_eq!(kept.all(true).count(), 1);
    }

    #[test]
    fn finished_blocks_are_freed_once() {
        let count = 100 * RECORDS_PER_BLOCK as u64;
        let mut kept = DigestFile::open(file(&written(count)), MAX_DIGESTS).unwrap();
        for loaded in [0, 100] {
            for key in (0..count).map(|number| number * 3) {
                assert_eq!(kept.find(&u128::from(key).to_be_bytes()), Some(record(key)));
            }
            assert_eq!(kept.blocks.iter().filter(|block| block.bytes.is_some()).count(), loaded);
            assert_eq!(kept.all(true).count() as u64, count);
        }
    }

    #[test]
    fn merge_prefers_the_newer_record() {
        let changed = |key| {
            let mut record = record(key);
            record[KEY] = 0;
            record
        };
        let merged = merge(
            [2, 3, 7].map(changed).into_iter(),
            [1, 3, 5, 8, 9].map(record).into_iter(),
        );

        let expected = [
            record(1),
            changed(2),
            changed(3),
            record(5),
            changed(7),
            record(8),
            record(9),
        ];
        assert_eq!(Vec::from_iter(merged), expected);
    }

    #[test]
    fn damaged_block_loses_only_its_records() {
        let whole = written(200);
        for (at, left) in [
            (0, None),
            (50, None),
            (HEADER + 3, None),
            (2 * BLOCK + 99, Some(200 - RECORDS_PER_BLOCK)),
            (BLOCK + 3, Some(200 - RECORDS_PER_BLOCK)),
        ] {
            let mut bytes = whole.clone();
            bytes[at] ^= 1;
            let kept = DigestFile::open(file(&bytes), MAX_DIGESTS);
            assert_eq!(kept.map(|kept| kept.all(false).count()), left, "byte {at}");
        }

        let cut = DigestFile::open(file(&whole[..2 * BLOCK + 5]), MAX_DIGESTS).unwrap();
        assert_eq!(cut.all(false).count(), RECORDS_PER_BLOCK);
        assert!(DigestFile::open(file(&whole), 199).is_none());
        assert!(DigestFile::open(file(b"junk"), MAX_DIGESTS).is_none());
    }
}

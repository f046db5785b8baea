//! The digests that this process has learned, by device and inode: 72 bytes each, and 8 to 16 in the index.

use std::hash::{BuildHasher, RandomState};

use super::Stamp;

/// A table that outgrows this many digests gets its full capacity at once, so that it is not copied again. Pages that are never
/// written cost nothing.
const SMALL: usize = 1024;
/// An empty slot. It is beyond the end of [`Learned::all`], so looking it up there gives `None`.
const FREE: u32 = u32::MAX;

/// The digest of a file with this stamp.
pub(super) struct Known {
    pub inode: (u64, u64),
    size: u64,
    mtime: i64,
    ctime: i64,
    pub digest: [u8; 32],
}

impl Known {
    /// `None` for times outside the years 1678 to 2262.
    pub fn new(inode: (u64, u64), stamp: Stamp, digest: [u8; 32]) -> Option<Known> {
        Some(Known {
            inode,
            size: stamp.size,
            mtime: stamp.mtime.try_into().ok()?,
            ctime: stamp.ctime.try_into().ok()?,
            digest,
        })
    }

    pub fn stamp(&self) -> Stamp {
        Stamp {
            size: self.size,
            mtime: self.mtime.into(),
            ctime: self.ctime.into(),
        }
    }
}

/// A hash table whose slots hold only indices into a list of the digests. It saves memory: each free slot of a `HashMap` would be as large
/// as a digest with its stamp.
pub(super) struct Learned {
    all: Vec<Known>,
    /// Indices of `all`, with linear probing. The number of slots is a power of two, and at least half of them are [`FREE`].
    slots: Vec<u32>,
    hasher: RandomState,
    limit: usize,
}

impl Learned {
    /// A table that is emptied when it would exceed `limit` digests.
    pub fn new(limit: usize) -> Learned {
        Learned {
            all: Vec::new(),
            slots: vec![FREE; 16],
            hasher: RandomState::new(),
            limit,
        }
    }

    pub fn all(&self) -> &[Known] {
        &self.all
    }

    pub fn get(&self, inode: (u64, u64)) -> Option<&Known> {
        if self.all.is_empty() {
            return None;
        }
        self.all.get(self.slots[self.slot_of(inode)] as usize)
    }

    pub fn insert(&mut self, known: Known) {
        let mut slot = self.slot_of(known.inode);
        if let Some(old) = self.all.get_mut(self.slots[slot] as usize) {
            *old = known;
            return;
        }
        if self.all.len() >= self.limit {
            self.clear();
            slot = self.slot_of(known.inode);
        }
        if self.all.len() == SMALL {
            self.all.reserve_exact(self.limit - SMALL);
        }
        self.slots[slot] = self.all.len() as u32;
        self.all.push(known);

        // Keep half of the slots free: double their number, and enter all digests again.
        if 2 * self.all.len() > self.slots.len() {
            self.slots = vec![FREE; 2 * self.slots.len()];
            for number in 0..self.all.len() {
                let slot = self.slot_of(self.all[number].inode);
                self.slots[slot] = number as u32;
            }
        }
    }

    pub fn clear(&mut self) {
        self.all.clear();
        self.slots.fill(FREE);
    }

    /// The slot of an inode, or the free one that it would get.
    fn slot_of(&self, inode: (u64, u64)) -> usize {
        let mask = self.slots.len() - 1;
        let mut slot = self.hasher.hash_one(inode) as usize & mask;
        let is_other = |known: &Known| known.inode != inode;
        while self.all.get(self.slots[slot] as usize).is_some_and(is_other) {
            slot = (slot + 1) & mask;
        }
        slot
    }
}

#[cfg(test)]
mod tests {
    use std::collections::HashMap;

    use proptest::prelude::*;

    use super::*;

    fn stamp(time: i128) -> Stamp {
        Stamp {
            size: 1,
            mtime: time,
            ctime: 2,
        }
    }

    proptest! {
        #[test]
        fn table_agrees_with_a_map(inodes in proptest::collection::vec((0..2u64, 0..60u64), 0..300), limit in 1..150usize) {
            let (mut table, mut map) = (Learned::new(limit), HashMap::new());
            for (time, inode) in (0..).zip(inodes) {
                if map.len() == limit && !map.contains_key(&inode) {
                    map.clear();
                }
                map.insert(inode, stamp(time));
                table.insert(Known::new(inode, stamp(time), [0; 32]).unwrap());
            }
            prop_assert_eq!(table.all().len(), map.len());
            for inode in (0..120).map(|number| (number / 60, number % 60)) {
                prop_assert_eq!(table.get(inode).map(Known::stamp), map.get(&inode).copied());
            }
        }
    }

    #[test]
    fn distant_time_is_not_truncated() {
        assert!(Known::new((1, 1), stamp(1 << 64), [0; 32]).is_none());
    }
}

//! The entries of a tree in one buffer, encoded as in share/doc/protocol.md. An entry is decoded when it is visited, without
//! an allocation. The same bytes are digested, sent and cached.

use std::cmp::Ordering;
use std::io;
use std::ops::Range;

use bstr::{BStr, ByteSlice};

use super::{Entry, EntryRef, Kind};

/// The size of an entry with empty path and target and without a digest. The terms are, in order: length of the path; kind; mode, owner
/// and group; size; mtime; ctime; device and inode; number of links; length of the target; whether there is a digest.
pub(crate) const MIN_ENTRY: usize = 2 + 1 + 12 + 8 + 12 + 12 + 16 + 8 + 2 + 1;
const NANOS: i64 = 1_000_000_000;
/// A buffer that outgrows this many bytes gets the capacity [`MAPPED`] at once.
const SMALL: usize = 1 << 20;
/// Above the largest `M_MMAP_THRESHOLD` of mallopt(3). Such a buffer is a mapping of its own: only the pages in use are resident,
/// it grows without a copy, and it leaves no holes in the heap.
const MAPPED: usize = 33 << 20;

/// The order of the paths in a manifest: by components, each as bytes.
pub fn manifest_order(one: &[u8], other: &[u8]) -> Ordering {
    // The first byte that differs decides. A slash ranks below all other bytes, so that `a/b` comes before `a.b`, and the end of a
    // path (`None`) ranks below a slash.
    let rank = |byte: &u8| if *byte == b'/' { 0 } else { u16::from(*byte) + 1 };
    let common = one.iter().zip(other).take_while(|(a, b)| a == b).count();
    one.get(common).map(rank).cmp(&other.get(common).map(rank))
}

/// A list of entries, numbered from 0. Each takes 78 bytes, its path and target, and 32 bytes for a digest.
#[derive(Clone, Default, PartialEq, Eq)]
pub struct Manifest {
    bytes: Vec<u8>,
    /// Where each entry begins.
    starts: Vec<u32>,
}

impl std::fmt::Debug for Manifest {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_list().entries(self.iter()).finish()
    }
}

impl Manifest {
    pub fn of<'e>(entries: impl IntoIterator<Item = impl Into<EntryRef<'e>>>) -> io::Result<Manifest> {
        let mut manifest = Manifest::default();
        entries.into_iter().try_for_each(|entry| manifest.push(entry.into()))?;
        Ok(manifest)
    }

    /// The caller has checked that a valid entry begins at each of `starts`, and ends at the next.
    pub(crate) fn from_encoded(bytes: Vec<u8>, starts: Vec<u32>) -> Manifest {
        Manifest { bytes, starts }
    }

    pub fn len(&self) -> usize {
        self.starts.len()
    }

    pub fn is_empty(&self) -> bool {
        self.starts.is_empty()
    }

    /// The encoding of all entries.
    pub fn as_bytes(&self) -> &[u8] {
        &self.bytes
    }

    /// The encoding of one entry; empty beyond the last.
    pub(crate) fn encoded(&self, number: usize) -> &[u8] {
        &self.bytes[self.span(number)]
    }

    /// `number` must be below [`Manifest::len`].
    #[inline]
    pub fn at(&self, number: usize) -> EntryRef<'_> {
        decode(&self.bytes[self.starts[number] as usize..])
    }

    pub fn get(&self, number: usize) -> Option<EntryRef<'_>> {
        (number < self.len()).then(|| self.at(number))
    }

    pub fn iter(&self) -> impl Iterator<Item = EntryRef<'_>> {
        (0..self.len()).map(|number| self.at(number))
    }

    /// The number of the first entry from `first` on whose path fails a test. All that pass it must come before the others.
    pub fn partition_point(&self, first: usize, passes: impl Fn(&BStr) -> bool) -> usize {
        let path = |start: &u32| Fields(&self.bytes[*start as usize..]).text();
        first + self.starts[first..].partition_point(|start| passes(path(start)))
    }

    /// The number of the entry with this path. The entries must be in [`manifest_order`].
    pub fn position(&self, path: &BStr) -> Option<usize> {
        let number = self.partition_point(0, |other| manifest_order(other, path).is_lt());
        (self.get(number)?.path == path).then_some(number)
    }

    /// All entries decoded, in about twice the memory.
    pub fn to_vec(&self) -> Vec<Entry> {
        self.iter().map(EntryRef::to_entry).collect()
    }

    /// Fails for a path or target of 64 KiB, and at 4 GiB in all.
    pub fn push(&mut self, entry: EntryRef<'_>) -> io::Result<()> {
        if entry.path.len().max(entry.target.len()) > usize::from(u16::MAX) {
            return Err(io::Error::new(io::ErrorKind::InvalidFilename, "path too long"));
        }
        let start = offset(self.bytes.len())?;
        if self.bytes.len() >= SMALL {
            self.bytes.reserve(MAPPED.saturating_sub(self.bytes.len()));
        }
        encode(&entry, &mut self.bytes);
        self.starts.push(start);
        Ok(())
    }

    /// Removes entries, in place.
    pub fn retain(&mut self, mut is_kept: impl FnMut(EntryRef<'_>) -> bool) {
        // The `count` entries that were kept so far fill the buffer up to `end`.
        let mut count = 0;
        let mut end = 0;
        for number in 0..self.len() {
            if !is_kept(self.at(number)) {
                continue;
            }
            let span = self.span(number);
            // Once an entry has been dropped, all later ones move forward.
            if count < number {
                self.bytes.copy_within(span.clone(), end);
                self.starts[count] = end as u32;
            }
            count += 1;
            end += span.len();
        }
        self.starts.truncate(count);
        self.bytes.truncate(end);
    }

    /// Inserts entries, in place. If both lists are in [`manifest_order`], so is the result; of equal paths the added one is last.
    pub fn merge(&mut self, added: &Manifest) -> io::Result<()> {
        let mut unmoved = self.len();
        let mut unmoved_end = self.bytes.len();
        let mut final_start = offset(unmoved_end + added.bytes.len())? as usize;
        self.bytes.resize(final_start, 0);
        self.starts.resize(unmoved + added.len(), 0);

        // Merge from the end, so that each entry moves once, and overwrites none that has yet to move. The first `unmoved` entries,
        // which end at `unmoved_end`, are still in their old places; the bytes from `final_start` on are in their final places.
        for number in (0..added.len()).rev() {
            let new = added.encoded(number);
            let path = added.at(number).path;

            // Move the old entries that sort after the new one. Each is preceded by `number + 1` added entries, so its index
            // `unmoved - 1` becomes `unmoved + number`.
            while unmoved > 0 && manifest_order(self.at(unmoved - 1).path, path).is_gt() {
                let start = self.starts[unmoved - 1] as usize;
                final_start -= unmoved_end - start;
                self.bytes.copy_within(start..unmoved_end, final_start);
                self.starts[unmoved + number] = final_start as u32;
                unmoved -= 1;
                unmoved_end = start;
            }

            // Put the new entry before them.
            final_start -= new.len();
            self.bytes[final_start..final_start + new.len()].copy_from_slice(new);
            self.starts[unmoved + number] = final_start as u32;
        }
        Ok(())
    }

    /// Changes mode, owner and group of an entry.
    pub fn set_perms(&mut self, number: usize, mode: u32, uid: u32, gid: u32) {
        let Some(entry) = self.get(number) else { return };
        // The bytes of the device number, which only device files have.
        let device_len = match entry.kind {
            Kind::Char(_) | Kind::Block(_) => 8,
            _ => 0,
        };
        // The three numbers follow the length of the path, the path, the kind and the device.
        let at = self.span(number).start + 2 + entry.path.len() + 1 + device_len;
        self.bytes[at..at + 12].copy_from_slice([mode, uid, gid].map(u32::to_be_bytes).as_flattened());
    }

    /// Changes the digest of an entry that has one.
    pub fn replace_digest(&mut self, number: usize, digest: &[u8; 32]) {
        if self.get(number).is_some_and(|entry| entry.digest.is_some()) {
            let end = self.span(number).end;
            self.bytes[end - digest.len()..end].copy_from_slice(digest);
        }
    }

    /// Releases unused capacity, for a manifest that is kept.
    pub fn shrink_to_fit(&mut self) {
        self.bytes.shrink_to_fit();
        self.starts.shrink_to_fit();
    }

    fn span(&self, number: usize) -> Range<usize> {
        let start = |number: usize| self.starts.get(number).map_or(self.bytes.len(), |at| *at as usize);
        start(number)..start(number + 1)
    }
}

fn offset(at: usize) -> io::Result<u32> {
    u32::try_from(at).map_err(|_| io::Error::other("the list of files exceeds 4 GiB"))
}

/// Appends an entry whose path and target are shorter than 64 KiB.
pub(crate) fn encode(entry: &EntryRef<'_>, out: &mut Vec<u8>) {
    let text = |text: &BStr, out: &mut Vec<u8>| {
        out.extend_from_slice(&(text.len() as u16).to_be_bytes());
        out.extend_from_slice(text);
    };
    text(entry.path, out);

    let (kind, device) = match entry.kind {
        Kind::File => (0, None),
        Kind::Dir => (1, None),
        Kind::Link => (2, None),
        Kind::Fifo => (3, None),
        Kind::Socket => (4, None),
        Kind::Char(device) => (5, Some(device)),
        Kind::Block(device) => (6, Some(device)),
    };
    out.push(kind);
    if let Some(device) = device {
        out.extend_from_slice(&device.to_be_bytes());
    }
    out.extend_from_slice([entry.mode, entry.uid, entry.gid].map(u32::to_be_bytes).as_flattened());
    out.extend_from_slice(&entry.size.to_be_bytes());
    encode_time(entry.mtime, out);
    encode_time(entry.ctime, out);

    let numbers = [entry.inode.0, entry.inode.1, entry.nlink];
    out.extend_from_slice(numbers.map(u64::to_be_bytes).as_flattened());
    text(entry.target, out);
    out.push(entry.digest.is_some().into());
    if let Some(digest) = &entry.digest {
        out.extend_from_slice(digest);
    }
}

/// Appends nanoseconds since the epoch. Clamps a time that does not fit in 64 bits of seconds.
pub(crate) fn encode_time(time: i128, out: &mut Vec<u8>) {
    let seconds = time.div_euclid(NANOS.into());
    let nanos = time.wrapping_sub(seconds.wrapping_mul(NANOS.into()));
    out.extend_from_slice(&(seconds.clamp(i64::MIN.into(), i64::MAX.into()) as i64).to_be_bytes());
    out.extend_from_slice(&(nanos as u32).to_be_bytes());
}

/// Reads the valid entry at the start of `bytes`. What comes from the network or the disk has been checked by `wire` before.
#[inline]
fn decode(bytes: &[u8]) -> EntryRef<'_> {
    let mut fields = Fields(bytes);
    Entry {
        path: fields.text(),
        kind: match fields.array() {
            [0] => Kind::File,
            [1] => Kind::Dir,
            [2] => Kind::Link,
            [3] => Kind::Fifo,
            [4] => Kind::Socket,
            [5] => Kind::Char(fields.u64()),
            _ => Kind::Block(fields.u64()),
        },
        mode: fields.u32(),
        uid: fields.u32(),
        gid: fields.u32(),
        size: fields.u64(),
        mtime: fields.time(),
        ctime: fields.time(),
        inode: (fields.u64(), fields.u64()),
        nlink: fields.u64(),
        target: fields.text(),
        digest: match fields.array() {
            [0] => None,
            _ => Some(fields.array()),
        },
    }
}

/// Reads the fields of an encoded entry. The methods are inlined even into crates that are optimized for size: a call would cost more
/// than the work.
struct Fields<'a>(&'a [u8]);

impl<'a> Fields<'a> {
    #[inline(always)]
    fn bytes(&mut self, count: usize) -> &'a [u8] {
        let (head, tail) = self.0.split_at(count);
        self.0 = tail;
        head
    }

    #[inline(always)]
    fn array<const N: usize>(&mut self) -> [u8; N] {
        let mut array = [0; N];
        array.copy_from_slice(self.bytes(N));
        array
    }

    #[inline(always)]
    fn u32(&mut self) -> u32 {
        u32::from_be_bytes(self.array())
    }

    #[inline(always)]
    fn u64(&mut self) -> u64 {
        u64::from_be_bytes(self.array())
    }

    #[inline(always)]
    fn time(&mut self) -> i128 {
        i128::from(i64::from_be_bytes(self.array())) * i128::from(NANOS) + i128::from(self.u32())
    }

    #[inline(always)]
    fn text(&mut self) -> &'a BStr {
        let size = u16::from_be_bytes(self.array());
        self.bytes(size.into()).as_bstr()
    }
}

#[cfg(test)]
mod tests;

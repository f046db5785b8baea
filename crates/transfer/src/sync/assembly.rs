//! Delta transfer: makes a large file of chunks. Those found in basis files (rsync's term for older files of this machine)
//! are taken from there, the others come from the server in one stream. No network and no file system here: both are traits.
//!
//! A basis file may change after it was searched. A reader therefore gets the last bytes only when the whole file has its digest, and
//! whoever has the pieces written gets each only when it is the chunk. Otherwise both end in [`RefetchWhole`].

use std::io::{self, ErrorKind, Read};

use super::plan::{Old, Piece, Plan, read_whole};
use crate::fsx::{ContentReader, RefetchWhole, WriteAt};
use crate::wire::{ByteRange, MAX_RANGES};
use dsau_base::digest::{Blake3, Chunk, Digest};

/// Bytes of the file that one request for ranges covers. Basis files are read between the ranges that arrive, and the server
/// waits only so long: this much is read within seconds.
const REACH: u64 = 128 << 20;

/// Where the missing bytes come from.
pub trait RangeSource {
    /// Requests ranges of the file. Called only after all bytes of the last request have come.
    fn ask(&mut self, ranges: &[ByteRange]) -> io::Result<()>;

    /// The next bytes of the request, in order: at least one, and no more than are still missing.
    fn next(&mut self) -> io::Result<Vec<u8>>;
}

/// A reader of the new file.
pub struct Assembly<'a, O, A> {
    plan: Plan,
    olds: &'a [O],
    digest: [u8; 32],
    /// The source of the bytes that no basis file has.
    pub afar: A,
    /// The current piece, and how many of its bytes are done.
    at: usize,
    within: usize,
    /// Bytes of the last request that have not come yet.
    due: u64,
    /// Bytes from the server, used up to `taken`.
    came: Vec<u8>,
    taken: usize,
    /// `None`: the caller digests the file.
    hasher: Option<Blake3>,
    /// Bytes of the file that are still to be made.
    left: u64,
    /// Bytes that are made, given up to `used`.
    made: Vec<u8>,
    used: usize,
}

impl<'a, O: Old, A: RangeSource> Assembly<'a, O, A> {
    /// `digest`: the expected digest of the whole file.
    pub fn new(plan: Plan, olds: &'a [O], digest: [u8; 32], afar: A) -> Self {
        Assembly {
            left: plan.size,
            plan,
            olds,
            digest,
            afar,
            at: 0,
            within: 0,
            due: 0,
            came: Vec::new(),
            taken: 0,
            hasher: Some(Blake3::new()),
            made: Vec::new(),
            used: 0,
        }
    }

    /// Searches the basis files, unless that is done.
    fn search(&mut self, write_at: Option<&WriteAt<'_>>) -> io::Result<()> {
        if !self.plan.searched {
            self.plan.search(self.olds, write_at)?;
        }
        // If no basis file has any of the chunks, fetching the whole file is faster.
        if self.plan.here == 0 && self.plan.size > 0 && !self.olds.is_empty() {
            Err(RefetchWhole::error())
        } else {
            Ok(())
        }
    }

    /// Writes the chunks that were not written while the basis files were searched.
    fn write_rest(&mut self, write_at: &WriteAt<'_>) -> io::Result<()> {
        let mut whole = Vec::new();
        while let Some(Piece { chunk, written, .. }) = self.plan.pieces.get(self.at) {
            let chunk = *chunk;
            let number = self.at;
            let at = self.plan.size - self.left;
            if *written {
                self.at += 1;
                self.left -= u64::from(chunk.len);
                continue;
            }
            whole.clear();
            while self.at == number {
                self.advance()?;
                whole.extend_from_slice(&self.made);
            }
            if Chunk::of(&whole) != chunk {
                return Err(RefetchWhole::error());
            }
            write_at(&whole, at)?;
        }
        Ok(())
    }

    /// Makes the next bytes.
    fn advance(&mut self) -> io::Result<()> {
        self.used = 0;
        let Some(Piece { chunk, old, .. }) = self.plan.pieces.get(self.at) else {
            self.made.clear();
            return Err(RefetchWhole::error());
        };

        let len = chunk.len as usize;
        match *old {
            Some((which, at)) => {
                self.made.resize(len, 0);
                let file = self.olds.get(which);
                if file.is_none_or(|file| read_whole(file, &mut self.made, at).is_err()) {
                    self.made.clear();
                    return Err(RefetchWhole::error());
                }
                self.at += 1;
            }
            None => {
                self.made.clear();
                if self.taken == self.came.len() {
                    self.receive()?;
                }
                let rest = self.came.get(self.taken..).unwrap_or_default();
                let rest = rest.get(..len - self.within).unwrap_or(rest);
                self.made.extend_from_slice(rest);
                self.taken += rest.len();
                self.within += rest.len();
                if self.within == len {
                    self.at += 1;
                    self.within = 0;
                }
            }
        }
        self.left -= self.made.len() as u64;
        Ok(())
    }

    /// Whether the digest of the bytes so far is not that of the whole file.
    fn is_wrong(&self) -> bool {
        self.hasher
            .as_ref()
            .is_some_and(|hasher| hasher.finish() != self.digest)
    }

    fn receive(&mut self) -> io::Result<()> {
        if self.due == 0 {
            let ranges = self.ranges();
            self.afar.ask(&ranges)?;
            self.due = ranges.iter().map(|range| range.len).sum();
        }
        self.came = self.afar.next()?;
        self.taken = 0;

        let count = self.came.len() as u64;
        if count == 0 || count > self.due {
            self.came.clear();
            return Err(io::Error::new(ErrorKind::InvalidData, "unrequested parts of a file"));
        }
        self.due -= count;
        Ok(())
    }

    /// The missing ranges of the next part of the file.
    fn ranges(&self) -> Vec<ByteRange> {
        let mut at = self.plan.size - self.left;
        let end = at + REACH;
        let mut ranges: Vec<ByteRange> = Vec::new();
        for Piece { chunk, old, .. } in self.plan.pieces.get(self.at..).unwrap_or_default() {
            let len = u64::from(chunk.len);
            let full = ranges.len() == MAX_RANGES;
            match ranges.last_mut() {
                _ if old.is_some() => {}
                Some(last) if last.at + last.len == at => last.len += len,
                _ if full => break,
                _ => ranges.push(ByteRange { at, len }),
            }
            at += len;
            if at >= end {
                break;
            }
        }
        ranges
    }
}

impl<O: Old, A: RangeSource> ContentReader for Assembly<'_, O, A> {
    fn write_pieces(&mut self, write_at: &WriteAt<'_>) -> Option<io::Result<u64>> {
        let is_new = !self.plan.searched && self.plan.size > 0;
        is_new.then(|| {
            self.search(Some(write_at))?;
            self.write_rest(write_at)?;
            Ok(self.plan.size)
        })
    }

    fn take_hasher(&mut self) -> Option<Blake3> {
        self.hasher.take()
    }

    fn verify(&mut self, digest: &Digest) -> io::Result<()> {
        if *digest == self.digest {
            Ok(())
        } else {
            Err(RefetchWhole::error())
        }
    }
}

impl<O: Old, A: RangeSource> Read for Assembly<'_, O, A> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        self.search(None)?;
        while self.used == self.made.len() {
            if self.left == 0 || buffer.is_empty() {
                // The digest was wrong, or the file is empty and should not be.
                let none = self.made.is_empty() && (self.plan.size > 0 || self.is_wrong());
                return if none && !buffer.is_empty() {
                    Err(RefetchWhole::error())
                } else {
                    Ok(0)
                };
            }
            self.advance()?;
        }

        let rest = self.made.get(self.used..).unwrap_or_default();
        let count = rest.len().min(buffer.len());
        let (Some(to), Some(from)) = (buffer.get_mut(..count), rest.get(..count)) else {
            return Ok(0);
        };

        to.copy_from_slice(from);
        if let Some(hasher) = &mut self.hasher {
            hasher.update(to);
        }
        self.used += count;
        if self.left == 0 && self.used == self.made.len() && self.is_wrong() {
            self.made.clear();
            self.used = 0;
            return Err(RefetchWhole::error());
        }
        Ok(count)
    }
}

#[cfg(test)]
mod tests;

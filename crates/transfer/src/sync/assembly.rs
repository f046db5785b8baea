//! Delta transfer: makes a large file of chunks. Those found in basis files (rsync's term for older files of this machine)
//! are taken from there, the others come from the server in one stream. No network and no file system here: both are traits.
//!
//! A basis file may change after it was searched. A reader therefore gets the last bytes only if the digest of the whole file is right,
//! and [`ContentReader::write_pieces`] checks each chunk before it is written. A mismatch ends in [`RefetchWhole`].

use std::io::{self, ErrorKind, Read};

use super::plan::{BasisFile, Piece, Plan, read_whole};
use crate::fsx::{ContentReader, RefetchWhole, WriteAt};
use crate::wire::{ByteRange, MAX_RANGES};
use dsau_base::digest::{Blake3, Chunk, Digest};

/// One request for ranges covers at most this many bytes of the file. Basis files are read between the ranges that arrive, and the
/// server does not wait long for its client; this much can be read within seconds.
const REQUEST_SPAN: u64 = 128 << 20;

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
    basis_files: &'a [O],
    digest: [u8; 32],
    /// The source of the bytes that no basis file has.
    pub afar: A,
    /// The current piece, and how many of its bytes are done.
    piece: usize,
    piece_done: usize,
    /// Bytes of the last request that have not come yet.
    bytes_due: u64,
    /// Bytes from the server, used up to `received_used`.
    received: Vec<u8>,
    received_used: usize,
    /// `None`: the caller digests the file.
    hasher: Option<Blake3>,
    /// Bytes of the file that are still to be made.
    left: u64,
    /// The output of the last [`Assembly::advance`], which the reader has got up to `output_used`.
    output: Vec<u8>,
    output_used: usize,
}

impl<'a, O: BasisFile, A: RangeSource> Assembly<'a, O, A> {
    /// `digest`: the expected digest of the whole file.
    pub fn new(plan: Plan, basis_files: &'a [O], digest: [u8; 32], afar: A) -> Self {
        Assembly {
            left: plan.size,
            plan,
            basis_files,
            digest,
            afar,
            piece: 0,
            piece_done: 0,
            bytes_due: 0,
            received: Vec::new(),
            received_used: 0,
            hasher: Some(Blake3::new()),
            output: Vec::new(),
            output_used: 0,
        }
    }

    /// Searches the basis files, unless that is done.
    fn search(&mut self, write_at: Option<&WriteAt<'_>>) -> io::Result<()> {
        if !self.plan.searched {
            self.plan.search(self.basis_files, write_at)?;
        }
        // If no basis file has any of the chunks, fetching the whole file is faster.
        if self.plan.local_bytes == 0 && self.plan.size > 0 && !self.basis_files.is_empty() {
            Err(RefetchWhole::error())
        } else {
            Ok(())
        }
    }

    /// Writes the chunks that were not written while the basis files were searched.
    fn write_rest(&mut self, write_at: &WriteAt<'_>) -> io::Result<()> {
        // A chunk from the server may arrive in several parts. It is collected here, and checked before it is written.
        let mut whole = Vec::new();
        while let Some(Piece { chunk, written, .. }) = self.plan.pieces.get(self.piece) {
            let chunk = *chunk;
            let number = self.piece;
            let at = self.plan.size - self.left;
            if *written {
                self.piece += 1;
                self.left -= u64::from(chunk.len);
                continue;
            }
            whole.clear();
            while self.piece == number {
                self.advance()?;
                whole.extend_from_slice(&self.output);
            }
            if Chunk::of(&whole) != chunk {
                return Err(RefetchWhole::error());
            }
            write_at(&whole, at)?;
        }
        Ok(())
    }

    /// Replaces `output` with the next bytes of the file: a whole chunk of a basis file, or a part of a chunk from the server.
    fn advance(&mut self) -> io::Result<()> {
        self.output_used = 0;
        let Some(Piece { chunk, basis, .. }) = self.plan.pieces.get(self.piece) else {
            self.output.clear();
            return Err(RefetchWhole::error());
        };

        let len = chunk.len as usize;
        match *basis {
            Some((file_index, at)) => {
                self.output.resize(len, 0);
                let file = self.basis_files.get(file_index);
                if file.is_none_or(|file| read_whole(file, &mut self.output, at).is_err()) {
                    self.output.clear();
                    return Err(RefetchWhole::error());
                }
                self.piece += 1;
            }
            None => {
                self.output.clear();
                if self.received_used == self.received.len() {
                    self.receive()?;
                }
                // The received bytes may end before this chunk does, or go on into the next.
                let unused = self.received.get(self.received_used..).unwrap_or_default();
                let of_chunk = unused.get(..len - self.piece_done).unwrap_or(unused);
                self.output.extend_from_slice(of_chunk);
                self.received_used += of_chunk.len();
                self.piece_done += of_chunk.len();
                if self.piece_done == len {
                    self.piece += 1;
                    self.piece_done = 0;
                }
            }
        }
        self.left -= self.output.len() as u64;
        Ok(())
    }

    /// Whether the bytes that were read have another digest than the file must have. False if the caller digests them.
    fn has_wrong_digest(&self) -> bool {
        self.hasher
            .as_ref()
            .is_some_and(|hasher| hasher.finish() != self.digest)
    }

    /// Replaces `received` with the next bytes from the server. Requests more ranges first if none are due.
    fn receive(&mut self) -> io::Result<()> {
        if self.bytes_due == 0 {
            let ranges = self.ranges();
            self.afar.ask(&ranges)?;
            self.bytes_due = ranges.iter().map(|range| range.len).sum();
        }
        self.received = self.afar.next()?;
        self.received_used = 0;

        let count = self.received.len() as u64;
        if count == 0 || count > self.bytes_due {
            self.received.clear();
            return Err(io::Error::new(ErrorKind::InvalidData, "unrequested parts of a file"));
        }
        self.bytes_due -= count;
        Ok(())
    }

    /// The missing ranges of the next part of the file.
    fn ranges(&self) -> Vec<ByteRange> {
        let mut at = self.plan.size - self.left;
        let end = at + REQUEST_SPAN;
        let mut ranges: Vec<ByteRange> = Vec::new();
        for Piece { chunk, basis, .. } in self.plan.pieces.get(self.piece..).unwrap_or_default() {
            let len = u64::from(chunk.len);
            let full = ranges.len() == MAX_RANGES;
            if basis.is_none() {
                match ranges.last_mut() {
                    // A missing chunk directly after the last range extends that range.
                    Some(last) if last.at + last.len == at => last.len += len,
                    _ if full => break,
                    _ => ranges.push(ByteRange { at, len }),
                }
            }
            at += len;
            if at >= end {
                break;
            }
        }
        ranges
    }
}

impl<O: BasisFile, A: RangeSource> ContentReader for Assembly<'_, O, A> {
    fn write_pieces(&mut self, write_at: &WriteAt<'_>) -> Option<io::Result<u64>> {
        // Pieces can be written only before the first read, which searches the basis files without writing.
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

impl<O: BasisFile, A: RangeSource> Read for Assembly<'_, O, A> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        self.search(None)?;
        while self.output_used == self.output.len() {
            if buffer.is_empty() {
                return Ok(0);
            }
            if self.left == 0 {
                // After a good end, `output` still holds the last bytes. If it is empty, either an earlier read has failed and cleared it,
                // or the file is empty, and its digest has not been checked yet.
                let has_failed = self.output.is_empty() && (self.plan.size > 0 || self.has_wrong_digest());
                return if has_failed { Err(RefetchWhole::error()) } else { Ok(0) };
            }
            self.advance()?;
        }

        let rest = self.output.get(self.output_used..).unwrap_or_default();
        let count = rest.len().min(buffer.len());
        let (Some(to), Some(from)) = (buffer.get_mut(..count), rest.get(..count)) else {
            return Ok(0);
        };

        to.copy_from_slice(from);
        if let Some(hasher) = &mut self.hasher {
            hasher.update(to);
        }
        self.output_used += count;

        // The last bytes of the file count as read only if the digest of the whole is right.
        let is_at_end = self.left == 0 && self.output_used == self.output.len();
        if is_at_end && self.has_wrong_digest() {
            self.output.clear();
            self.output_used = 0;
            return Err(RefetchWhole::error());
        }
        Ok(count)
    }
}

#[cfg(test)]
mod tests;

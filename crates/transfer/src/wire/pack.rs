//! PACKED frames: some whole frames as one LZ4 block. The reader checks both lengths before it allocates memory, and
//! returns whole frames or an error.

use lz4_flex::block::{CompressTable, compress_into_with_table, decompress_into, get_maximum_output_size};

use super::codec::{PayloadReader, check};
use super::frame::{HEADER, Header, PACKED};
use super::{MAX_REPLY, WireError};

/// The most bytes of frames in one PACKED: the largest frame fits.
pub const MAX_UNPACKED: usize = HEADER + MAX_REPLY;
/// Bytes of the length before the block.
const SIZE_LEN: usize = 4;
/// Pieces below this size are not packed: they would hardly shrink.
const MIN_PACKED: usize = 256;
/// After this many incompressible pieces in a row some pieces are not tried.
const MAX_FAILED: u32 = 3;
/// The most pieces that are not tried before the next attempt.
const MAX_SKIPPED: u32 = 32;

/// Packs the frames of a server, one *piece* of several whole frames at a time. A piece that does not shrink by an eighth is sent as it
/// is. After several such pieces in a row, ever more pieces are sent without trying, to save the work.
pub struct Packer {
    table: CompressTable,
    /// The last PACKED frame. The buffer is never made smaller.
    packed: Vec<u8>,
    /// Incompressible pieces in a row.
    failed: u32,
    /// Pieces to send without trying.
    skip: u32,
}

impl Default for Packer {
    fn default() -> Self {
        Packer {
            table: CompressTable::large(),
            packed: Vec::new(),
            failed: 0,
            skip: 0,
        }
    }
}

impl Packer {
    /// Takes whole frames from the front of `rest`, and returns the bytes to send for them.
    pub fn take<'s, 'b: 's>(&'s mut self, rest: &mut &'b [u8]) -> &'s [u8] {
        let count = match whole_frames_len(rest, MAX_UNPACKED) {
            // Not a whole frame: send it unchanged.
            0 => rest.len(),
            count => count,
        };
        let (piece, later) = rest.split_at(count);
        *rest = later;
        match self.try_to_pack(piece) {
            Some(size) => self.packed.get(..size).unwrap_or_default(),
            None => piece,
        }
    }

    /// Packs a piece if that is worth it. Returns the size of the frame in `packed`.
    fn try_to_pack(&mut self, piece: &[u8]) -> Option<usize> {
        if piece.len() < MIN_PACKED || piece.len() > MAX_UNPACKED {
            return None;
        }
        if self.skip > 0 {
            self.skip -= 1;
            return None;
        }

        let size = self.pack(piece).filter(|size| *size <= piece.len() - piece.len() / 8);
        if size.is_some() {
            self.failed = 0;
        } else {
            // From `MAX_FAILED` on, each failure doubles the number of pieces that are skipped.
            self.failed = (self.failed + 1).min(MAX_FAILED + MAX_SKIPPED.ilog2());
            self.skip = self.failed.checked_sub(MAX_FAILED).map_or(0, |more| 1 << more);
        }
        size
    }

    /// Writes a frame to `packed`: its header, the size of the piece, and the LZ4 block. Returns the size of that frame.
    fn pack(&mut self, piece: &[u8]) -> Option<usize> {
        let room = HEADER + SIZE_LEN + get_maximum_output_size(piece.len());
        if self.packed.len() < room {
            self.packed.resize(room, 0);
        }
        let block = self.packed.get_mut(HEADER + SIZE_LEN..)?;
        let size = SIZE_LEN + compress_into_with_table(piece, block, &mut self.table).ok()?;
        let header = Header::encode(size, PACKED, 0);
        self.packed.get_mut(..HEADER)?.copy_from_slice(&header);
        let unpacked = u32::try_from(piece.len()).ok()?.to_be_bytes();
        self.packed
            .get_mut(HEADER..HEADER + SIZE_LEN)?
            .copy_from_slice(&unpacked);
        Some(HEADER + size)
    }
}

/// The length of the whole frames at the front, in at most `max` bytes. It ends before a PACKED frame.
fn whole_frames_len(bytes: &[u8], max: usize) -> usize {
    let mut end = 0;
    while let Some(head) = bytes.get(end..).and_then(|rest| rest.first_chunk())
        && let Ok(header) = Header::decode(head, MAX_REPLY)
        && header.kind != PACKED
        && end + HEADER + header.len <= bytes.len().min(max)
    {
        end += HEADER + header.len;
    }
    end
}

/// Unpacks a PACKED frame into `frames`: whole frames, at least one, none of them PACKED.
pub fn unpack(header: Header, payload: &[u8], frames: &mut Vec<u8>) -> Result<(), WireError> {
    frames.clear();
    if header.kind != PACKED {
        return Err(WireError::Type(header.kind));
    }
    if header.id != 0 {
        return Err(WireError::Value("the ID of a packed frame"));
    }

    let mut take = PayloadReader::new(payload);
    let size = take.u32()? as usize;
    check("a packed piece", size, MAX_UNPACKED)?;
    let block = payload.get(SIZE_LEN..).unwrap_or_default();
    frames.resize(size, 0);

    let is_valid = decompress_into(block, frames).is_ok_and(|count| count == size && size > 0)
        && whole_frames_len(frames, MAX_UNPACKED) == size;
    if !is_valid {
        frames.clear();
        return Err(WireError::Value("a packed piece"));
    }
    Ok(())
}

#[cfg(test)]
mod tests;

//! Frames: the length of the payload (4 bytes), the type (1), the id of the request (4), the payload.

use std::io::{self, Read};

use super::WireError;
use super::codec::check;
use crate::fsx::Manifest;

/// Bytes of a frame header.
pub const HEADER: usize = 9;

// The types of the frames that are written or recognized here; `request` and `reply` have the others.
pub(super) const ENTRIES: u8 = 0x82;
pub(super) const DATA: u8 = 0x86;
pub(super) const PACKED: u8 = 0x92;

/// A frame header.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Header {
    /// Bytes of payload.
    pub len: usize,
    /// The frame type.
    pub kind: u8,
    /// The request that the frame belongs to; chosen by the client.
    pub id: u32,
}

impl Header {
    /// Reads a header. Refuses a payload over `limit` bytes.
    pub fn decode(bytes: &[u8; HEADER], limit: usize) -> Result<Self, WireError> {
        let [a, b, c, d, kind, e, f, g, h] = *bytes;
        let len = u32::from_be_bytes([a, b, c, d]) as usize;
        check("a frame", len, limit)?;
        Ok(Header {
            len,
            kind,
            id: u32::from_be_bytes([e, f, g, h]),
        })
    }

    /// Whether this is a DATA frame: its payload is content as it is.
    pub fn is_data(&self) -> bool {
        self.kind == DATA
    }

    /// Whether this is a PACKED frame, see [`super::unpack`].
    pub fn is_packed(&self) -> bool {
        self.kind == PACKED
    }

    /// The encoded header of a DATA frame.
    pub fn data(len: usize, id: u32) -> [u8; HEADER] {
        Header::encode(len, DATA, id)
    }

    /// The header as it was sent.
    pub fn bytes(&self) -> [u8; HEADER] {
        Header::encode(self.len, self.kind, self.id)
    }

    pub(super) fn encode(len: usize, kind: u8, id: u32) -> [u8; HEADER] {
        let [a, b, c, d] = u32::try_from(len).unwrap_or(u32::MAX).to_be_bytes();
        let [e, f, g, h] = id.to_be_bytes();
        [a, b, c, d, kind, e, f, g, h]
    }
}

/// Appends a frame whose payload `fill` writes. On an error nothing is appended.
pub(super) fn put_frame(
    out: &mut Vec<u8>,
    kind: u8,
    id: u32,
    limit: usize,
    fill: impl FnOnce(&mut Vec<u8>) -> Result<(), WireError>,
) -> Result<(), WireError> {
    let start = out.len();
    out.extend_from_slice(&[0; HEADER]);
    let filled = fill(out).and_then(|()| check("a frame", out.len() - start - HEADER, limit));
    if let Err(error) = filled {
        out.truncate(start);
        return Err(error);
    }
    let header = Header::encode(out.len() - start - HEADER, kind, id);
    if let Some(place) = out.get_mut(start..start + HEADER) {
        place.copy_from_slice(&header);
    }
    Ok(())
}

/// Appends DATA frames without an intermediate copy.
pub fn put_data(out: &mut Vec<u8>, id: u32, bytes: &[u8]) {
    for piece in bytes.chunks(super::MAX_DATA) {
        out.extend_from_slice(&Header::data(piece.len(), id));
        out.extend_from_slice(piece);
    }
}

/// Appends one ENTRIES frame with as many entries from `first` on as fit, and returns their number: at least one unless there
/// are none. The entries must have passed [`super::check_entry`].
pub fn put_entries(out: &mut Vec<u8>, id: u32, entries: &Manifest, first: usize) -> Result<usize, WireError> {
    let mut count = 0u32;
    put_frame(out, ENTRIES, id, super::MAX_REPLY, |out| {
        let start = out.len();
        // The payload begins with the count, which is filled in below.
        out.extend_from_slice(&[0; 4]);
        for number in first..entries.len() {
            out.extend_from_slice(entries.encoded(number));
            count += 1;
            if out.len() - start >= super::MAX_DATA {
                break;
            }
        }
        if let Some(place) = out.get_mut(start..start + 4) {
            place.copy_from_slice(&count.to_be_bytes());
        }
        Ok(())
    })?;
    Ok(count as usize)
}

/// Reads one frame; `None` if the stream ends before it. A malformed frame is an error of kind `InvalidData`. Memory is
/// allocated after the length was checked.
pub fn read_frame(from: &mut impl Read, limit: usize) -> io::Result<Option<(Header, Vec<u8>)>> {
    let Some(header) = read_header(from, limit)? else {
        return Ok(None);
    };
    let mut payload = vec![0; header.len];
    from.read_exact(&mut payload)?;
    Ok(Some((header, payload)))
}

/// Reads the header of a frame, as [`read_frame`] does.
pub fn read_header(from: &mut impl Read, limit: usize) -> io::Result<Option<Header>> {
    let mut head = [0; HEADER];
    let mut have = 0;
    while let Some(space) = head.get_mut(have..).filter(|space| !space.is_empty()) {
        match from.read(space) {
            Ok(0) if have == 0 => return Ok(None),
            Ok(0) => return Err(io::ErrorKind::UnexpectedEof.into()),
            Ok(n) => have += n,
            Err(e) if e.kind() == io::ErrorKind::Interrupted => {}
            Err(e) => return Err(e),
        }
    }
    let header = Header::decode(&head, limit).map_err(|e| io::Error::new(io::ErrorKind::InvalidData, e))?;
    Ok(Some(header))
}

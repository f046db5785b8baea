//! The frames that a server sends. Compressed frames are unpacked here; the rest of the client does not notice.

use std::io::{self, ErrorKind, Read, Write};

use crate::fsx::SourceError;
use crate::tls::{ClientStream, Deadline};
use crate::wire::{self, Header, Reply, Request};

/// A connection to a server, read frame by frame.
pub(super) struct FrameStream {
    stream: ClientStream,
    /// The server may send compressed frames.
    packed: bool,
    /// Frames that were unpacked, read up to `read`.
    frames: Vec<u8>,
    read: usize,
}

impl FrameStream {
    pub fn new(stream: ClientStream) -> Self {
        FrameStream {
            stream,
            packed: false,
            frames: Vec::new(),
            read: 0,
        }
    }

    /// Accepts compressed frames, after both sides have agreed on them.
    pub fn allow_packed(&mut self) {
        self.packed = true;
    }

    /// The connection itself, for writing.
    pub fn out(&mut self) -> &mut ClientStream {
        &mut self.stream
    }

    /// Sets the time by which the server must send something.
    pub fn arm(&mut self, deadline: Deadline) {
        self.stream.arm(deadline);
    }

    /// The output buffer; it is flushed before anything is read.
    pub fn buffer(&mut self) -> &mut Vec<u8> {
        self.stream.buffer()
    }

    /// Appends a request to the output buffer.
    pub fn queue(&mut self, id: u32, request: &Request) -> Result<(), SourceError> {
        request
            .encode(id, self.buffer())
            .map_err(|error| SourceError::Protocol(error.to_string()))
    }

    pub fn close(self) {
        self.stream.close();
    }

    /// Whether the server has closed the connection, or sent something without a request.
    pub fn stale(&self) -> bool {
        !self.unread().is_empty() || self.stream.stale()
    }

    /// Unpacked bytes that are not read yet.
    fn unread(&self) -> &[u8] {
        self.frames.get(self.read..).unwrap_or_default()
    }

    /// The header of the next frame; its payload must be read next.
    pub fn header(&mut self) -> io::Result<Header> {
        // This flushes even if the next frame is here already: the server may be waiting for our requests.
        self.stream.flush()?;
        let end = || io::Error::from(ErrorKind::UnexpectedEof);
        if self.unread().is_empty() {
            let header = wire::read_header(&mut self.stream, wire::MAX_REPLY)?.ok_or_else(end)?;
            // A plain frame is read straight from the connection. A compressed one is unpacked into `frames`, and the first frame in it is
            // returned below.
            if !(self.packed && header.is_packed()) {
                return Ok(header);
            }
            let mut payload = vec![0; header.len];
            self.stream.read_exact(&mut payload)?;
            self.read = 0;
            wire::unpack(header, &payload, &mut self.frames).map_err(broken)?;
        }
        wire::read_header(self, wire::MAX_REPLY)?.ok_or_else(end)
    }

    /// The next reply, to any request.
    pub fn next(&mut self) -> io::Result<(u32, Reply)> {
        let header = self.header()?;
        Ok((header.id, self.reply(header)?))
    }

    /// The reply whose header was just read.
    pub fn reply(&mut self, header: Header) -> io::Result<Reply> {
        let mut payload = vec![0; header.len];
        self.read_exact(&mut payload)?;
        Reply::decode(header, payload).map_err(broken)
    }
}

fn broken(error: wire::WireError) -> io::Error {
    io::Error::new(ErrorKind::InvalidData, error)
}

/// Reads payloads.
impl Read for FrameStream {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        if self.unread().is_empty() {
            return self.stream.read(buffer);
        }
        let count = self.unread().read(buffer)?;
        self.read += count;
        Ok(count)
    }
}

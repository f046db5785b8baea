//! Reads the content of one file as it arrives from a server.
//!
//! The last bytes are held back until the server has sent the digest of the whole file and that digest is right. The exception is a
//! caller that takes the hasher, and verifies the digest itself. After an error the caller must drop what it has read.

use std::io::{self, ErrorKind, Read};

use bstr::BString;

use super::frames::FrameStream;
use crate::fsx::{ContentReader, Entry};
use crate::tls::Deadline;
use crate::wire::{self, Code, Reply};
use dsau_base::digest::{Blake3, Digest};

const WRONG_DIGEST: &str = "content that does not match its digest";

/// The reader of one file.
pub(super) struct Content<'a> {
    stream: &'a mut FrameStream,
    deadline: &'a dyn Fn() -> Deadline,
    /// The ID of the request.
    id: u32,
    /// Bytes of the file that are not read yet.
    left: u64,
    /// Bytes of the current frame that are not read yet.
    left_in_frame: usize,
    /// The digest in the manifest.
    expected_digest: Option<[u8; 32]>,
    /// `None`: the caller digests the content.
    hasher: Option<Blake3>,
    end: Option<End>,
    /// Set once the connection is unusable, with the reason.
    lost: Option<ErrorKind>,
}

/// How the file ended.
pub(super) enum End {
    /// Complete, with the right digest.
    Whole,
    /// Complete; the caller has not verified this digest yet.
    Unverified(Digest),
    /// The server could not send all of it.
    Error(Code, BString),
}

impl<'a> Content<'a> {
    /// To be called after the header of the file was read.
    pub fn new(stream: &'a mut FrameStream, deadline: &'a dyn Fn() -> Deadline, id: u32, entry: &Entry) -> Self {
        Content {
            stream,
            deadline,
            id,
            left: entry.size,
            left_in_frame: 0,
            expected_digest: entry.digest,
            hasher: Some(Blake3::new()),
            end: None,
            lost: None,
        }
    }

    /// Skips what the caller did not read, so that the next file can come. The error is one of the connection.
    pub fn finish(mut self) -> io::Result<End> {
        let mut sink = Vec::new();
        loop {
            if let Some(end) = self.end.take() {
                return Ok(end);
            }
            if let Some(kind) = self.lost {
                return Err(kind.into());
            }
            if self.left_in_frame > 0 {
                sink.resize(wire::MAX_DATA, 0);
                self.read_data(&mut sink)?;
            } else {
                self.read_frame()?;
            }
        }
    }

    /// If no content is left, reads the frame that ends the file and checks the digest. For an empty file, which has no last bytes to
    /// hold back, this must be called before the first read.
    pub fn read_end_if_complete(&mut self) -> io::Result<()> {
        while self.left == 0 && self.end.is_none() {
            self.read_frame()?;
        }
        Ok(())
    }

    /// Why the server could not send the file.
    pub fn refused(&self) -> Option<(Code, &BString)> {
        match &self.end {
            Some(End::Error(code, text)) => Some((*code, text)),
            _ => None,
        }
    }

    /// Reads bytes of the current data frame, at least one.
    fn read_data(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let count = self.left_in_frame.min(buffer.len());
        let buffer = buffer.get_mut(..count).unwrap_or_default();
        self.stream
            .read_exact(buffer)
            .inspect_err(|error| self.lost = Some(error.kind()))?;
        if let Some(hasher) = &mut self.hasher {
            hasher.update(buffer);
        }
        self.left_in_frame -= count;
        self.left -= count as u64;
        Ok(count)
    }

    /// Reads the next frame, or only the header of a data frame. After an error the connection counts as lost.
    fn read_frame(&mut self) -> io::Result<()> {
        self.decode_frame().inspect_err(|error| self.lost = Some(error.kind()))
    }

    fn decode_frame(&mut self) -> io::Result<()> {
        let broken = |why: &str| Err(io::Error::new(ErrorKind::InvalidData, why.to_string()));
        self.stream.arm((self.deadline)());
        let header = self.stream.header()?;
        if header.id != self.id {
            return broken("a reply to a different request");
        }
        if header.is_data() {
            if header.len == 0 || header.len > wire::MAX_DATA || header.len as u64 > self.left {
                return broken("content that was not announced");
            }
            self.left_in_frame = header.len;
            return Ok(());
        }

        match self.stream.reply(header)? {
            Reply::FileEnd { .. } if self.left > 0 => return broken("less content than was announced"),
            Reply::FileEnd { digest } if self.expected_digest.is_some_and(|expected| expected != digest) => {
                return broken("content that does not match its manifest");
            }
            Reply::FileEnd { digest } => match &self.hasher {
                Some(hasher) if hasher.finish() != digest => return broken(WRONG_DIGEST),
                Some(_) => self.end = Some(End::Whole),
                None => self.end = Some(End::Unverified(digest)),
            },
            Reply::FileError { code, text } => self.end = Some(End::Error(code, text)),
            _ => return broken("an unexpected reply during a file transfer"),
        }
        Ok(())
    }
}

impl ContentReader for Content<'_> {
    fn take_hasher(&mut self) -> Option<Blake3> {
        if self.end.is_none() { self.hasher.take() } else { None }
    }

    fn verify(&mut self, digest: &Digest) -> io::Result<()> {
        match &self.end {
            Some(End::Unverified(sent)) if sent == digest => self.end = Some(End::Whole),
            Some(End::Whole) => {}
            _ => {
                self.end = None;
                self.lost = Some(ErrorKind::InvalidData);
                return Err(io::Error::new(ErrorKind::InvalidData, WRONG_DIGEST));
            }
        }
        Ok(())
    }
}

impl Read for Content<'_> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        if buffer.is_empty() {
            return Ok(0);
        }
        loop {
            match &self.end {
                Some(End::Whole | End::Unverified(_)) => return Ok(0),
                Some(End::Error(_, text)) => return Err(io::Error::other(dsau_base::log::clean(&text.to_string()))),
                None => {}
            }
            if let Some(kind) = self.lost {
                return Err(kind.into());
            }
            if self.left_in_frame == 0 {
                self.read_frame()?;
                continue;
            }

            let count = self.read_data(buffer)?;
            // The last bytes are in the buffer, but are not given before the digest is checked.
            self.read_end_if_complete()?;
            // If the server has sent an error instead of the digest, the next turn of the loop returns it.
            if self.refused().is_none() {
                return Ok(count);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use std::net::{TcpListener, TcpStream};
    use std::thread;
    use std::time::Duration;

    use super::*;
    use crate::fsx::{Dir, Kind, StagedFile};
    use crate::keys::PrivateKey;
    use crate::tls::Identity;

    const SIZE: usize = 3_000_000;

    /// A server that sends the content of one file, and `digest` at its end.
    fn stream(content: Vec<u8>, digest: Digest) -> FrameStream {
        let wait = || Deadline::after(Duration::from_secs(10));
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let tcp = TcpStream::connect(listener.local_addr().unwrap()).unwrap();
        let server = Identity::new(&PrivateKey::generate().unwrap()).unwrap();
        thread::spawn(move || {
            let (mut stream, _) = server.accept(listener.accept().unwrap().0, wait()).unwrap();
            wire::put_data(stream.buffer(), 7, &content);
            Reply::FileEnd { digest }.encode(7, stream.buffer()).unwrap();
            stream.close();
        });
        let client = Identity::new(&PrivateKey::generate().unwrap()).unwrap();
        FrameStream::new(client.connect(tcp, None, wait()).unwrap().0)
    }

    #[test]
    fn wrong_digest_is_an_error_whoever_verifies() {
        let content = vec![5; SIZE];
        let right = dsau_base::digest::blake3(&content);
        let deadline = || Deadline::after(Duration::from_secs(10));
        let entry = Entry {
            size: SIZE as u64,
            ..Entry::bare("f", Kind::File)
        };
        let top = tempfile::tempdir().unwrap();
        let dir = Dir::open(top.path()).unwrap();

        for (digest, by_writer) in [(right, true), (right, false), ([1; 32], true), ([1; 32], false)] {
            let mut stream = stream(content.clone(), digest);
            let mut received = Content::new(&mut stream, &deadline, 7, &entry);
            let mut staged = StagedFile::new(&dir).unwrap().vouched();
            let filled = if by_writer {
                staged.fill_verified(&mut received)
            } else {
                staged.fill(&mut received)
            };

            let ended = received.finish();
            if digest == right {
                assert_eq!(filled.unwrap(), SIZE as u64);
                assert!(matches!(ended, Ok(End::Whole)));
            } else {
                assert_eq!(filled.unwrap_err().kind(), ErrorKind::InvalidData);
                assert!(ended.is_err(), "the connection is not used again");
            }
        }
    }
}

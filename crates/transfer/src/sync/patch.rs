//! The client side of a delta transfer: requests the chunks of a large file, then the ranges that no basis file has.
//!
//! Basis files (rsync's term) are older files of this machine that may have much of the content. A *chunk* is a part of a file,
//! identified by its length and digest.

use std::fs::File;
use std::io::{self, ErrorKind};
use std::os::unix::ffi::OsStrExt;
use std::path::Path;

use bstr::BString;

use super::Remote;
use super::assembly::{Assembly, RangeSource};
use super::plan::Plan;
use super::remote::file_request;
use crate::fsx::{BasisFiles, ContentReader, Deliver, Entry, FileList, LARGE, RefetchWhole, SourceError, WriteAt};
use crate::wire::{ByteRange, FileRequest, Reply, Request};
use dsau_base::digest::{Blake3, Chunk, Digest, MAX_CHUNKED_SIZE, MAX_FILE_CHUNKS};

impl Remote {
    /// As [`crate::fsx::Source::fetch_over`].
    pub(super) fn fetch_with(
        &mut self,
        root: &Path,
        wanted: FileList<'_>,
        basis_files: &mut BasisFiles<'_>,
        deliver: &mut Deliver<'_>,
    ) -> Result<(), SourceError> {
        // Each round fetches the files `begin..end` whole, and then the file at `end`, which has basis files, as a delta.
        let mut begin = 0;
        while begin < wanted.len() {
            // All files before the next one with a basis file come in one stream.
            let mut end = wanted.len();
            let mut files = Vec::new();
            for (index, entry) in (begin..).zip(wanted.skip(begin).iter()) {
                if (LARGE..=MAX_CHUNKED_SIZE).contains(&entry.size) {
                    files = basis_files(index);
                    if !files.is_empty() {
                        end = index;
                        break;
                    }
                }
            }
            self.fetch_whole(root, wanted.slice(begin..end), deliver)?;
            begin = end;

            // The file with a basis, if one was found, comes as a delta, or whole if that fails.
            if let Some(entry) = wanted.get(end) {
                let is_delivered = self.patch(root, &entry.to_entry(), &files, deliver)?;
                if !is_delivered {
                    self.fetch_whole(root, wanted.slice(end..end + 1), deliver)?;
                }
                begin += 1;
            }
        }
        Ok(())
    }

    /// Delivers a file that is made of basis files and ranges. Returns false if it must be fetched whole, because it was
    /// not delivered or its reader ended in [`RefetchWhole`].
    fn patch(
        &mut self,
        root: &Path,
        entry: &Entry,
        basis_files: &[File],
        deliver: &mut Deliver<'_>,
    ) -> Result<bool, SourceError> {
        let root = BString::from(root.as_os_str().as_bytes());
        // Without a basis file it is an ordinary fetch.
        if basis_files.is_empty() {
            return Ok(false);
        }

        let Some((chunks, digest)) = self.chunks(&root, entry)? else {
            return Ok(false);
        };
        let Some(plan) = Plan::new(entry.size, chunks) else {
            return Err(self.broken("chunks that do not add up to the file"));
        };

        let file = file_request(entry.as_ref());
        let ranges = RemoteRanges {
            remote: self,
            root: &root,
            file,
            id: 0,
            left: 0,
            hasher: Blake3::new(),
            fault: None,
        };
        let mut assembly = RefetchWatcher {
            inner: Assembly::new(plan, basis_files, digest, ranges),
            must_refetch: false,
        };
        let delivered = deliver(entry, Ok(&mut assembly));

        let RefetchWatcher { inner, must_refetch } = assembly;
        let has_unread_reply = inner.afar.left > 0;
        let fault = inner.afar.fault;
        if has_unread_reply && let Some(stream) = self.stream.take() {
            // The rest of the reply is not needed: a new connection is cheaper than reading it.
            stream.close();
        }
        if let Some(fault) = fault {
            return Err(fault);
        }
        self.close_on_error(delivered)?;
        Ok(!must_refetch)
    }

    /// The chunks of a file and its digest. `None` where the server cannot give them.
    fn chunks(&mut self, root: &BString, entry: &Entry) -> Result<Option<(Vec<Chunk>, [u8; 32])>, SourceError> {
        let id = self.send(Request::Cut {
            root: root.clone(),
            file: file_request(entry.as_ref()),
        })?;
        let mut chunks = Vec::new();
        let mut sum = 0;
        loop {
            match self.reply(id)? {
                Reply::Alive => {}
                Reply::Chunks(more) => {
                    sum += more.iter().map(|chunk| u64::from(chunk.len)).sum::<u64>();
                    if sum > entry.size || chunks.len() + more.len() > MAX_FILE_CHUNKS {
                        return Err(self.broken("too many chunks"));
                    }
                    chunks.extend(more);
                }
                Reply::FileEnd { digest } if entry.digest.is_some_and(|wanted| wanted != digest) => {
                    return Err(self.broken("chunks of a different file"));
                }
                Reply::FileEnd { digest } => return Ok(Some((chunks, digest))),
                Reply::FileError { .. } | Reply::Error { .. } => return Ok(None),
                _ => return Err(self.broken("an unexpected reply during a chunk list transfer")),
            }
        }
    }
}

/// Ranges of one file, from the server.
struct RemoteRanges<'a> {
    remote: &'a mut Remote,
    root: &'a BString,
    file: FileRequest,
    /// The request that is being answered.
    id: u32,
    /// The bytes of its reply that have not come yet.
    left: u64,
    hasher: Blake3,
    /// Why the connection can no longer be used.
    fault: Option<SourceError>,
}

impl RemoteRanges<'_> {
    /// Keeps an error of the connection in `fault`, and returns its text as an I/O error for the reader.
    fn keep_fault<T>(&mut self, result: Result<T, SourceError>) -> io::Result<T> {
        result.map_err(|error| {
            let for_reader = io::Error::other(error.to_string());
            self.left = 0;
            self.fault = Some(error);
            for_reader
        })
    }

    /// As [`RemoteRanges::keep_fault`], for a server that has violated the protocol by sending `what`.
    fn broken(&mut self, what: &str) -> io::Error {
        let error = self.remote.broken(what);
        let for_reader = io::Error::new(ErrorKind::InvalidData, error.to_string());
        self.left = 0;
        self.fault = Some(error);
        for_reader
    }

    fn reply(&mut self) -> io::Result<Reply> {
        let reply = self.remote.reply(self.id);
        self.keep_fault(reply)
    }

    /// The server cannot send the ranges; the connection stays usable.
    fn refused(&mut self, text: &BString) -> io::Error {
        self.left = 0;
        io::Error::other(dsau_base::log::clean(&text.to_string()))
    }
}

impl RangeSource for RemoteRanges<'_> {
    fn ask(&mut self, ranges: &[ByteRange]) -> io::Result<()> {
        let size = ranges.iter().map(|range| range.len).sum::<u64>();
        let sent = self.remote.send(Request::Ranges {
            root: self.root.clone(),
            file: self.file.clone(),
            ranges: ranges.to_vec(),
        });
        self.id = self.keep_fault(sent)?;
        match self.reply()? {
            Reply::File { size: announced } if announced == size => {
                self.left = size;
                self.hasher = Blake3::new();
                Ok(())
            }
            Reply::FileError { text, .. } | Reply::Error { text, .. } => Err(self.refused(&text)),
            _ => Err(self.broken("an unexpected reply to a range request")),
        }
    }

    fn next(&mut self) -> io::Result<Vec<u8>> {
        let piece = match self.reply()? {
            Reply::Data(piece) if !piece.is_empty() && piece.len() as u64 <= self.left => piece,
            Reply::FileError { text, .. } => return Err(self.refused(&text)),
            _ => return Err(self.broken("unrequested parts of a file")),
        };
        self.left -= piece.len() as u64;
        self.hasher.update(&piece);
        if self.left == 0 {
            match self.reply()? {
                Reply::FileEnd { digest } if digest == self.hasher.finish() => {}
                Reply::FileError { text, .. } => return Err(self.refused(&text)),
                _ => return Err(self.broken("parts of a file that do not match their digest")),
            }
        }
        Ok(piece)
    }
}

/// Notices when a reader ends in [`RefetchWhole`].
struct RefetchWatcher<R> {
    inner: R,
    must_refetch: bool,
}

impl<R: ContentReader> ContentReader for RefetchWatcher<R> {
    fn write_pieces(&mut self, write_at: &WriteAt<'_>) -> Option<io::Result<u64>> {
        let written = self.inner.write_pieces(write_at)?;
        Some(written.inspect_err(|error| self.must_refetch |= RefetchWhole::is(error)))
    }

    fn take_hasher(&mut self) -> Option<Blake3> {
        self.inner.take_hasher()
    }

    fn verify(&mut self, digest: &Digest) -> io::Result<()> {
        self.inner
            .verify(digest)
            .inspect_err(|error| self.must_refetch |= RefetchWhole::is(error))
    }
}

impl<R: io::Read> io::Read for RefetchWatcher<R> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        self.inner
            .read(buffer)
            .inspect_err(|error| self.must_refetch |= RefetchWhole::is(error))
    }
}

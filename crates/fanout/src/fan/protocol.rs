//! A dialogue with the command on a host: it writes to standard output, this side answers on its standard input. Copies
//! work this way.

mod send_window;

use std::collections::VecDeque;
use std::fmt;
use std::fs::File;
use std::io::{self, Write};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use nix::errno::Errno;
use nix::fcntl::{FcntlArg, SpliceFFlags, fcntl, splice};

pub use send_window::SendWindow;

use super::spool::Spool;

/// Makes the protocol for each host of a run.
pub trait ProtocolFactory: fmt::Debug + Send + Sync {
    /// A new dialogue for an attempt at this job.
    fn begin(self: Arc<Self>, job: usize) -> Box<dyn HostProtocol>;
}

/// This side of the dialogue with one host.
pub trait HostProtocol {
    /// The command is being started. What is sent now waits in its standard input.
    fn start(&mut self, reply: &mut Reply);
    /// The command has written these bytes; they may end anywhere in a message.
    fn receive(&mut self, bytes: &[u8], reply: &mut Reply);
    /// The command has ended; `succeeded` says that its status was 0. Returns one sentence for each thing that went wrong on this side.
    fn end(&mut self, succeeded: bool) -> Vec<String>;
}

/// Something to send to a host.
#[derive(Clone, Debug)]
pub enum Piece {
    /// Bytes in memory.
    Bytes(Arc<[u8]>),
    /// A range of a file: offset and size.
    Part(Arc<Spool>, u64, u64),
}

impl Piece {
    /// The size in bytes.
    pub fn size(&self) -> u64 {
        match self {
            Piece::Bytes(bytes) => bytes.len() as u64,
            Piece::Part(_, _, size) => *size,
        }
    }
}

/// How much login output is shown, in bytes.
const LOGIN_OUTPUT_LIMIT: usize = 64 << 10;

/// Shows what the login shell prints before the command starts, up to a limit.
#[derive(Debug, Default)]
pub struct LoginOutput {
    shown: usize,
}

impl LoginOutput {
    /// Shows one more line.
    pub fn line(&mut self, line: &[u8], reply: &mut Reply) {
        if self.shown > LOGIN_OUTPUT_LIMIT {
            return;
        }
        self.shown += line.len() + 1;
        reply.show(line);
        if self.shown > LOGIN_OUTPUT_LIMIT {
            reply.show("(further login output is not shown)");
        }
    }
}

/// What is to be written to the command, and lines for the user.
#[derive(Debug, Default)]
pub struct Reply {
    queue: VecDeque<Piece>,
    /// How much of the first piece is written, where that is in memory.
    done: usize,
    closed: bool,
    shown: Vec<Vec<u8>>,
    /// The counter of [`Reply::count_into`].
    written: Option<Arc<AtomicU64>>,
    limit: Option<Limit>,
}

/// How many bytes may be written, and how many have been. Both count from the first call of [`Reply::allow`].
#[derive(Debug)]
struct Limit {
    allowed: u64,
    written: u64,
}

impl Reply {
    /// Appends a piece.
    pub fn send(&mut self, piece: Piece) {
        if piece.size() > 0 {
            self.queue.push_back(piece);
        }
    }

    /// Appends bytes.
    pub fn send_bytes(&mut self, bytes: impl Into<Vec<u8>>) {
        self.send(Piece::Bytes(bytes.into().into()));
    }

    /// Adds to this counter what is written from now on, for a progress display.
    pub fn count_into(&mut self, written: Arc<AtomicU64>) {
        self.written = Some(written);
    }

    /// Limits how many bytes are written, counted from the first call. Each call replaces the limit.
    pub fn allow(&mut self, bytes: u64) {
        match &mut self.limit {
            Some(limit) => limit.allowed = bytes,
            None => {
                self.limit = Some(Limit {
                    allowed: bytes,
                    written: 0,
                });
            }
        }
    }

    /// Closes the standard input of the command after the last piece.
    pub fn close(&mut self) {
        self.closed = true;
    }

    /// Shows a line to the user, as output of the host.
    pub fn show(&mut self, line: impl Into<Vec<u8>>) {
        self.shown.push(line.into());
    }

    #[cfg(test)]
    pub(super) fn queued(&self) -> Vec<Vec<u8>> {
        let bytes = |piece: &Piece| match piece {
            Piece::Bytes(bytes) => bytes.to_vec(),
            Piece::Part(spool, at, size) => {
                let mut bytes = vec![0; usize::try_from(*size).unwrap()];
                spool.read_at(&mut bytes, *at).unwrap();
                bytes
            }
        };
        self.queue.iter().map(bytes).collect()
    }

    pub(super) fn take_shown(&mut self) -> Vec<Vec<u8>> {
        std::mem::take(&mut self.shown)
    }

    /// Whether there is something that may be written now.
    pub(super) fn can_write(&self) -> bool {
        !self.queue.is_empty() && self.room() > 0
    }

    fn room(&self) -> u64 {
        let left = |limit: &Limit| limit.allowed.saturating_sub(limit.written);
        self.limit.as_ref().map_or(u64::MAX, left)
    }

    fn count_written(&mut self, count: u64) {
        if let Some(written) = &self.written {
            written.fetch_add(count, Ordering::Relaxed);
        }
        if let Some(limit) = &mut self.limit {
            limit.written += count;
        }
    }

    /// Whether it is closed and all is written.
    pub(super) fn is_finished(&self) -> bool {
        self.closed && self.queue.is_empty()
    }

    /// Writes as much as the pipe and the limit allow. After an error other than `WouldBlock` nothing more can be written.
    pub(super) fn write(&mut self, pipe: &mut File, buffer: &mut [u8]) -> io::Result<()> {
        while self.can_write() {
            let room = self.room();
            let Some(piece) = self.queue.front_mut() else {
                break;
            };

            let (count, is_piece_done) = match piece {
                Piece::Bytes(bytes) => {
                    let rest = &bytes[self.done..];
                    let most = usize::try_from(room).map_or(rest.len(), |room| room.min(rest.len()));
                    let count = pipe.write(&rest[..most])?;
                    self.done += count;
                    (count as u64, self.done == bytes.len())
                }
                Piece::Part(spool, at, left) => {
                    let count = write_range(spool, *at, room.min(*left), pipe, buffer)?;
                    if count == 0 {
                        return Err(io::ErrorKind::UnexpectedEof.into());
                    }
                    *at += count;
                    *left -= count;
                    (count, *left == 0)
                }
            };
            self.count_written(count);
            if is_piece_done {
                self.done = 0;
                self.queue.pop_front();
            }
        }
        Ok(())
    }
}

/// Raises the capacity of a pipe to 1 MiB, where the system allows it.
pub(super) fn enlarge_pipe(pipe: &File) {
    let _ = fcntl(pipe, FcntlArg::F_SETPIPE_SZ(1 << 20));
}

/// Writes a range of a file into a pipe, with splice(2) where the file system supports it.
fn write_range(spool: &Spool, at: u64, left: u64, pipe: &mut File, buffer: &mut [u8]) -> io::Result<u64> {
    let most = usize::try_from(left).unwrap_or(usize::MAX).min(1 << 20);
    let mut from = i64::try_from(at).map_err(|_| io::ErrorKind::InvalidInput)?;
    match splice(
        &spool.file,
        Some(&mut from),
        &*pipe,
        None,
        most,
        SpliceFFlags::SPLICE_F_NONBLOCK,
    ) {
        Ok(count) => return Ok(count as u64),
        Err(Errno::EINVAL | Errno::ENOSYS) => {}
        Err(errno) => return Err(errno.into()),
    }

    let piece = &mut buffer[..most.min(64 * 1024)];
    let count = std::os::unix::fs::FileExt::read_at(&spool.file, piece, at)?;
    Ok(pipe.write(&piece[..count])? as u64)
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::io::Read;

    #[test]
    fn pieces_pass_a_small_pipe_whole() {
        let (mut reader, writer) = io::pipe().unwrap();
        let mut pipe = File::from(std::os::fd::OwnedFd::from(writer));
        fcntl(&pipe, FcntlArg::F_SETFL(nix::fcntl::OFlag::O_NONBLOCK)).unwrap();
        let text: Vec<u8> = (0..300_000u32).flat_map(u32::to_le_bytes).collect();
        let mut reply = Reply::default();
        for spool in [Spool::of(&text).unwrap(), {
            let mut spool = Spool::in_memory().unwrap();
            spool.append(&text).unwrap();
            spool
        }] {
            reply.send_bytes(b"head".as_slice());
            reply.send_bytes(Vec::new());
            reply.send(Piece::Part(Arc::new(spool), 8, text.len() as u64 - 8));
        }

        reply.close();
        let mut got = Vec::new();
        let mut buffer = vec![0; 64 * 1024];
        while !reply.is_finished() {
            match reply.write(&mut pipe, &mut buffer) {
                Ok(()) => {}
                Err(error) => {
                    assert_eq!(error.kind(), io::ErrorKind::WouldBlock);
                    let count = reader.read(&mut buffer).unwrap();
                    got.extend_from_slice(&buffer[..count]);
                }
            }
        }

        drop(pipe);
        reader.read_to_end(&mut got).unwrap();
        let once = [b"head", &text[8..]].concat();
        assert!(got == [once.clone(), once].concat());
    }

    #[test]
    fn send_limit_is_respected() {
        let (mut reader, writer) = io::pipe().unwrap();
        let mut pipe = File::from(std::os::fd::OwnedFd::from(writer));
        let mut reply = Reply::default();
        let mut buffer = [0; 64];
        let mut written = |reply: &mut Reply| {
            reply.write(&mut pipe, &mut [0; 16]).unwrap();
            pipe.write_all(b"|").unwrap();
            let count = reader.read(&mut buffer).unwrap();
            String::from_utf8(buffer[..count].to_vec()).unwrap()
        };

        reply.send_bytes(b"before".as_slice());
        assert_eq!(written(&mut reply), "before|");
        reply.send_bytes(b"abcdef".as_slice());
        reply.send(Piece::Part(Arc::new(Spool::of(b"ghijkl").unwrap()), 0, 6));
        reply.close();
        reply.allow(4);
        assert!(reply.can_write());
        assert_eq!(written(&mut reply), "abcd|");
        assert!(!reply.can_write() && !reply.is_finished());
        reply.allow(8);
        assert_eq!(written(&mut reply), "efgh|");
        reply.allow(100);
        assert_eq!(written(&mut reply), "ijkl|");
        assert!(reply.is_finished());
    }

    #[test]
    fn long_login_output_is_cut() {
        let mut login = LoginOutput::default();
        let mut reply = Reply::default();
        (0..100_000).for_each(|_| login.line(b"yes", &mut reply));
        let shown = reply.take_shown();
        assert_eq!(shown.len(), LOGIN_OUTPUT_LIMIT / 4 + 2);
        assert!(shown.last().unwrap().ends_with(b"is not shown)"));
        (0..10).for_each(|_| login.line(b"yes", &mut reply));
        assert!(reply.take_shown().is_empty());
    }

    #[test]
    fn truncated_file_is_an_error() {
        let (_reader, writer) = io::pipe().unwrap();
        let mut pipe = File::from(std::os::fd::OwnedFd::from(writer));
        let mut reply = Reply::default();
        reply.send(Piece::Part(Arc::new(Spool::of(b"abc").unwrap()), 0, 4));
        let error = reply.write(&mut pipe, &mut [0; 16]).unwrap_err();
        assert_eq!(error.kind(), io::ErrorKind::UnexpectedEof);
    }
}

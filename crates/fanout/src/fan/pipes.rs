//! This side's ends of a host's standard streams, without blocking.

use std::fs::File;
use std::io;
use std::os::fd::{AsFd, BorrowedFd, OwnedFd};
use std::sync::Arc;

use nix::fcntl::{FcntlArg, OFlag, fcntl};

use super::job::Input;
use super::lines::LineSplitter;
use super::protocol::{self, HostProtocol, Piece, Reply};
use crate::ssh::end_marker::EndMarkerFilter;

/// An output of a host.
pub(super) struct OutputPipe {
    pub file: File,
    lines: LineSplitter,
    filter: EndMarkerFilter,
}

impl OutputPipe {
    pub fn new(fd: OwnedFd) -> io::Result<Self> {
        Ok(OutputPipe {
            file: nonblocking(fd)?,
            lines: LineSplitter::default(),
            filter: EndMarkerFilter::default(),
        })
    }

    /// Takes what was read, and calls `line` with each line that it completes and whether a newline has ended that line. At the end
    /// marker it also passes on an unfinished last line, and returns the exit status in the marker.
    pub fn feed(&mut self, bytes: &[u8], marker: Option<&[u8]>, line: &mut dyn FnMut(&[u8], bool)) -> Option<u8> {
        let Some(marker) = marker else {
            self.lines.feed(bytes, line);
            return None;
        };
        let lines = &mut self.lines;
        let status = self.filter.feed(marker, bytes, &mut |bytes| lines.feed(bytes, line))?;
        self.finish(line);
        Some(status)
    }

    /// At the end of the output: gives a last line without newline.
    pub fn finish(&mut self, line: &mut dyn FnMut(&[u8], bool)) {
        self.lines.feed(&self.filter.rest(), line);
        self.lines.finish(line);
    }
}

fn nonblocking(fd: OwnedFd) -> io::Result<File> {
    let flags = OFlag::from_bits_retain(fcntl(&fd, FcntlArg::F_GETFL)?);
    fcntl(&fd, FcntlArg::F_SETFL(flags | OFlag::O_NONBLOCK))?;
    Ok(File::from(fd))
}

/// Writes the standard input of a command. The pipe stays open after the last byte unless the protocol closes it.
pub(super) struct StdinWriter {
    file: File,
    reply: Reply,
}

impl StdinWriter {
    /// Writes a spool, or what the protocol sends.
    pub fn new(fd: OwnedFd, input: &Input, protocol: Option<&mut Box<dyn HostProtocol>>) -> io::Result<Self> {
        let file = nonblocking(fd)?;
        let mut reply = Reply::default();
        if let Input::SpoolHeld(spool) = input {
            reply.send(Piece::Part(Arc::clone(spool), 0, spool.size()?));
        }
        if let Some(protocol) = protocol {
            protocol::enlarge_pipe(&file);
            protocol.start(&mut reply);
        }
        Ok(StdinWriter { file, reply })
    }

    pub fn has_data(&self) -> bool {
        self.reply.can_write()
    }

    pub fn fd(&self) -> BorrowedFd<'_> {
        self.file.as_fd()
    }

    /// Writes as much as there is room for. Returns false if the caller must drop the writer, which closes the pipe: all is written, or
    /// the command reads no more, or a file could not be read. The command must then see the end instead of waiting.
    pub fn write(&mut self, buffer: &mut [u8]) -> bool {
        match self.reply.write(&mut self.file, buffer) {
            Ok(()) => !self.reply.is_finished(),
            Err(error) => matches!(error.kind(), io::ErrorKind::WouldBlock | io::ErrorKind::Interrupted),
        }
    }

    /// Passes output of the command to the protocol. Gives the lines that are for the user.
    pub fn reply(writer: &mut Option<StdinWriter>, protocol: &mut dyn HostProtocol, bytes: &[u8]) -> Vec<Vec<u8>> {
        // After standard input has been closed, the protocol still needs a `Reply`, for the lines that it shows. What it sends is
        // dropped.
        let mut closed = Reply::default();
        let reply = writer.as_mut().map_or(&mut closed, |writer| &mut writer.reply);
        protocol.receive(bytes, reply);
        let shown = reply.take_shown();
        if reply.is_finished() {
            *writer = None;
        }
        shown
    }
}

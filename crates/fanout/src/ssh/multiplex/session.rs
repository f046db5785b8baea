//! One command over a shared connection: a socket to the control master instead of a process on this side.

use std::io::{self, Read, Write};
use std::os::fd::{AsFd, BorrowedFd, OwnedFd};
use std::os::unix::net::UnixStream;
use std::path::PathBuf;
use std::time::{Duration, Instant};

use super::options::MuxTarget;
use super::protocol::{self, Message, Reader, VERSION};
use dsau_base::sys::fd_passing::{connect_now, send_fd};

/// How a session ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SessionEnd {
    /// The command ended with this status.
    Exited(u8),
    /// The command was not started: the master refused (`MaxSessions`), did not answer in time or was not understood.
    Refused,
    /// The connection broke while the command ran.
    Lost,
    /// [`Session::abandon`] was called.
    Abandoned,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Phase {
    Requested,
    /// The command runs.
    Open,
    /// The master closed the socket without a status and is asked whether it is alive: a command that was killed by a
    /// signal has no status, and neither has one whose connection broke.
    CheckingMaster,
}

/// A session, from the request on.
pub struct Session {
    path: PathBuf,
    socket: UnixStream,
    reader: Reader,
    /// The write end of the command's standard input, kept open while it runs.
    stdin: Option<OwnedFd>,
    phase: Phase,
    timeout: Duration,
    answer_due: Instant,
    status: Option<u32>,
    end: Option<SessionEnd>,
}

impl Session {
    /// Requests a session with these standard descriptors, of which the master gets copies. `stdin` is kept open as long as
    /// the command may run. When this fails, nothing was started.
    pub fn start(target: &MuxTarget, standard: [BorrowedFd<'_>; 3], stdin: Option<OwnedFd>) -> io::Result<Self> {
        let mut socket = connect_now(&target.socket)?;
        if socket.write(&target.request)? != target.request.len() {
            return Err(io::ErrorKind::WouldBlock.into());
        }
        for fd in standard {
            send_fd(&socket, fd)?;
        }

        Ok(Session {
            path: target.socket.clone(),
            socket,
            reader: Reader::default(),
            stdin,
            phase: Phase::Requested,
            timeout: target.timeout,
            answer_due: Instant::now() + target.timeout,
            status: None,
            end: None,
        })
    }

    /// What to poll for input; none after the end.
    pub fn fd(&self) -> Option<BorrowedFd<'_>> {
        self.end.is_none().then(|| self.socket.as_fd())
    }

    pub fn end(&self) -> Option<SessionEnd> {
        self.end
    }

    /// When [`Session::time_out`] is to be called, while the master owes an answer.
    pub fn answer_due(&self) -> Option<Instant> {
        (self.phase != Phase::Open && self.end.is_none()).then_some(self.answer_due)
    }

    /// Reads the messages of the master, without blocking.
    pub fn read(&mut self, buffer: &mut [u8]) {
        while self.end.is_none() {
            match self.socket.read(buffer) {
                Ok(count @ 1..) => {
                    self.reader.feed(&buffer[..count]);
                    self.handle_messages();
                }
                Err(error) if error.kind() == io::ErrorKind::WouldBlock => return,
                Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
                Ok(_) | Err(_) => self.handle_close(),
            }
        }
    }

    fn handle_messages(&mut self) {
        loop {
            match (self.reader.message(), self.phase) {
                (Ok(None), _) => return,
                (Ok(Some(Message::Hello(VERSION))), _) => {}
                (Ok(Some(Message::Opened(..))), Phase::Requested) => self.phase = Phase::Open,
                (Ok(Some(Message::Exit(_, status))), _) => self.status = Some(status),
                // The master is alive, so the status is missing because a signal has killed the command. ssh exits with 255 in that case.
                (Ok(Some(Message::Alive(..))), Phase::CheckingMaster) => return self.finish(SessionEnd::Exited(255)),
                // The master speaks another version, has refused the request, or has sent a malformed packet.
                (Ok(Some(Message::Hello(_) | Message::Refused(..))) | Err(_), phase) => {
                    return self.finish(match phase {
                        Phase::Requested => SessionEnd::Refused,
                        Phase::Open | Phase::CheckingMaster => SessionEnd::Lost,
                    });
                }
                (Ok(Some(_)), _) => {}
            }
        }
    }

    /// The master has closed the socket. It does so after it has written all output.
    fn handle_close(&mut self) {
        match (self.status, self.phase) {
            (Some(status), _) => self.finish(SessionEnd::Exited(u8::try_from(status).unwrap_or(255))),
            (None, Phase::Requested) => self.finish(SessionEnd::Refused),
            (None, Phase::CheckingMaster) => self.finish(SessionEnd::Lost),
            (None, Phase::Open) if self.check_master().is_err() => self.finish(SessionEnd::Lost),
            (None, Phase::Open) => {}
        }
    }

    /// Asks the master whether it is alive. A successful connect() does not prove it: a dying process closes its sockets
    /// one by one.
    fn check_master(&mut self) -> io::Result<()> {
        let mut socket = connect_now(&self.path)?;
        let request = [protocol::hello(), protocol::alive_check(1)].concat();
        if socket.write(&request)? != request.len() {
            return Err(io::ErrorKind::WouldBlock.into());
        }
        self.socket = socket;
        self.reader = Reader::default();
        self.stdin = None;
        self.phase = Phase::CheckingMaster;
        self.answer_due = Instant::now() + self.timeout;
        Ok(())
    }

    /// Gives up a master that has not answered in time. Its socket is removed, so that no later command waits for it.
    pub fn time_out(&mut self, buffer: &mut [u8]) {
        self.read(buffer);
        if self.answer_due().is_some() {
            let _ = std::fs::remove_file(&self.path);
            self.finish(match self.phase {
                Phase::Requested => SessionEnd::Refused,
                Phase::Open | Phase::CheckingMaster => SessionEnd::Lost,
            });
        }
    }

    /// Closes the socket. The master then closes the session, and the command sees the end of its standard input.
    pub fn abandon(&mut self) {
        if self.end.is_none() {
            self.finish(SessionEnd::Abandoned);
        }
    }

    fn finish(&mut self, end: SessionEnd) {
        self.end = Some(end);
        self.stdin = None;
        let _ = self.socket.shutdown(std::net::Shutdown::Both);
    }
}

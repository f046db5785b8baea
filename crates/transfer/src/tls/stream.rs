//! An encrypted stream. A peer that sends or reads slowly cannot extend a deadline, and writes are gathered.

use std::io::{self, IoSlice, Read, Write};
use std::net::{Shutdown, TcpStream};
use std::ops::{Deref, DerefMut, Range};
use std::os::fd::{AsFd, AsRawFd};
use std::time::{Duration, Instant};

use nix::errno::Errno;
use nix::sys::socket::{MsgFlags, recv, sendmsg, setsockopt, sockopt};
use rustls::{ClientConnection, ConnectionCommon, ServerConnection, SideData};
use rustls_pki_types::CertificateDer;

use super::Socket;
use super::{TlsError, io_error};
use crate::keys::PublicKey;
use crate::wire::Packer;
use dsau_base::sys::{retransmission, round_trip};

/// Bytes that are gathered before they are encrypted and sent.
const GATHER: usize = 64 * 1024;
/// Bytes that a client reads at once. rustls alone asks for 4 KiB at a time.
const READ_AHEAD: usize = 128 * 1024;
/// The initial size of the read buffer, which grows to [`READ_AHEAD`] once a read has filled it. Most connections carry only a few short
/// replies.
const FIRST_READ_AHEAD: usize = 4096;

/// The end of an operation, and the longest single wait in it.
#[derive(Clone, Copy, Debug)]
pub struct Deadline {
    end: Instant,
    wait: Duration,
}

impl Deadline {
    /// This long from now.
    pub fn after(wait: Duration) -> Self {
        Deadline {
            end: Instant::now() + wait,
            wait,
        }
    }
}

/// A socket with a deadline. A peer that sends single bytes is cut off at most one wait after the deadline.
struct TimedSocket {
    socket: Socket,
    deadline: Deadline,
    /// The timeouts that are set on the socket. A server alternates between two deadlines, so to save system calls, a timeout is set only
    /// when a read or write needs a different value.
    read_timeout: Option<Duration>,
    write_timeout: Option<Duration>,
    /// Empty unless [`TlsStream::read_ahead`] was called.
    read_buffer: Vec<u8>,
    /// The part of `read_buffer` that was not read yet.
    unread: Range<usize>,
}

impl TimedSocket {
    fn new(socket: Socket, deadline: Deadline) -> io::Result<Self> {
        if let Socket::Tcp(tcp) = &socket {
            tcp.set_nodelay(true)?;
            keepalive(tcp, 10, 5, 4)?;
        }
        Ok(TimedSocket {
            socket,
            deadline,
            read_timeout: None,
            write_timeout: None,
            read_buffer: Vec::new(),
            unread: 0..0,
        })
    }

    fn receive(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let wait = Some(self.deadline.wait);
        if self.read_timeout != wait {
            self.socket.set_read_timeout(wait)?;
            self.read_timeout = wait;
        }
        self.retry(&mut |mut socket| socket.read(buffer))
    }

    fn check_deadline(&self) -> io::Result<()> {
        if Instant::now() >= self.deadline.end {
            return Err(io::ErrorKind::TimedOut.into());
        }
        Ok(())
    }

    /// Repeats an interrupted call. The kernel does not restart calls on sockets with a timeout, and SIGCONT interrupts
    /// them too (signal(7)).
    fn retry(&self, call: &mut dyn FnMut(&Socket) -> io::Result<usize>) -> io::Result<usize> {
        loop {
            self.check_deadline()?;
            match call(&self.socket) {
                Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
                result => return result.map_err(timed_out),
            }
        }
    }
}

/// Detects within half a minute that an idle peer has vanished, as after a power cut: `count` probes after `idle` seconds,
/// `interval` seconds apart.
fn keepalive(tcp: &TcpStream, idle: u32, interval: u32, count: u32) -> io::Result<()> {
    setsockopt(tcp, sockopt::KeepAlive, &true)?;
    setsockopt(tcp, sockopt::TcpKeepIdle, &idle)?;
    setsockopt(tcp, sockopt::TcpKeepInterval, &interval)?;
    setsockopt(tcp, sockopt::TcpKeepCount, &count)?;
    Ok(())
}

/// Linux reports the timeout of a socket as `WouldBlock`.
fn timed_out(error: io::Error) -> io::Error {
    match error.kind() {
        io::ErrorKind::WouldBlock => io::ErrorKind::TimedOut.into(),
        _ => error,
    }
}

impl Read for TimedSocket {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        self.check_deadline()?;
        if self.unread.is_empty() {
            // Without read-ahead, the caller's buffer is filled directly.
            if self.read_buffer.is_empty() {
                return self.receive(buffer);
            }
            let mut read_buffer = std::mem::take(&mut self.read_buffer);
            // The buffer grows once a read has filled it.
            if self.unread.end == read_buffer.len() {
                read_buffer.resize(READ_AHEAD, 0);
            }
            let read = self.receive(&mut read_buffer);
            self.read_buffer = read_buffer;
            self.unread = 0..read?;
        }

        let count = self
            .read_buffer
            .get(self.unread.clone())
            .unwrap_or_default()
            .read(buffer)?;
        self.unread.start += count;
        Ok(count)
    }
}

impl Write for TimedSocket {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.write_vectored(&[IoSlice::new(bytes)])
    }

    /// Sends all records of a buffer in one call, because each call passes through the whole network stack.
    fn write_vectored(&mut self, records: &[IoSlice<'_>]) -> io::Result<usize> {
        let wait = Some(self.deadline.wait);
        if self.write_timeout != wait {
            self.socket.set_write_timeout(wait)?;
            self.write_timeout = wait;
        }
        self.retry(&mut |socket| {
            let sent = sendmsg::<()>(socket.as_fd().as_raw_fd(), records, &[], MsgFlags::MSG_NOSIGNAL, None);
            Ok(sent?)
        })
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

/// An encrypted stream. Written data is sent at [`Write::flush`] at the latest.
pub struct TlsStream<C> {
    tls: C,
    timed: TimedSocket,
    out: Vec<u8>,
    packer: Option<Box<Packer>>,
}

/// The client's end.
pub type ClientStream = TlsStream<ClientConnection>;
/// The server's end.
pub type ServerStream = TlsStream<ServerConnection>;

impl<C, S> TlsStream<C>
where
    C: DerefMut + Deref<Target = ConnectionCommon<S>>,
    S: SideData,
{
    pub(super) fn new(tls: C, socket: Socket, deadline: Deadline) -> Result<Self, TlsError> {
        Ok(TlsStream {
            tls,
            timed: TimedSocket::new(socket, deadline)?,
            out: Vec::new(),
            packer: None,
        })
    }

    pub(super) fn handshake(&mut self) -> Result<(), TlsError> {
        while self.tls.is_handshaking() {
            let (read, written) = self.tls.complete_io(&mut self.timed).map_err(|error| {
                // Sends the alert that says why.
                let _ = self.tls.write_tls(&mut self.timed);
                let _ = self.timed.socket.shutdown(Shutdown::Write);
                io_error(error)
            })?;
            if read == 0 && written == 0 {
                return Err(TlsError::Io(io::ErrorKind::UnexpectedEof.into()));
            }
        }
        Ok(())
    }

    pub(super) fn peer(&self) -> Option<PublicKey> {
        let shown: &[CertificateDer<'_>] = self.tls.peer_certificates()?;
        PublicKey::from_spki(shown.first()?)
    }

    /// Reads up to [`READ_AHEAD`] bytes at once from now on. For clients, which receive much data on one connection.
    pub(super) fn read_ahead(&mut self) {
        self.timed.read_buffer = vec![0; FIRST_READ_AHEAD];
    }

    /// Makes the kernel send a silent peer something every second: a keepalive probe, or the data that it has not acknowledged. This is for
    /// clients. If the server's address moves to another node of a cluster while a client waits for a reply, only the answer of that node
    /// to such a packet reveals it. Probes begin after two seconds, because a working server is not silent for longer.
    pub(super) fn probe_often(&self) -> io::Result<()> {
        let Socket::Tcp(tcp) = &self.timed.socket else {
            return Ok(());
        };
        retransmission::limit_interval(tcp.as_fd(), Duration::from_secs(1));
        keepalive(tcp, 2, 1, 28)
    }

    /// Sets the deadline for all following operations.
    pub fn arm(&mut self, deadline: Deadline) {
        self.timed.deadline = deadline;
    }

    /// The output buffer: frames are encoded directly into it.
    pub fn buffer(&mut self) -> &mut Vec<u8> {
        &mut self.out
    }

    /// Sends the buffer, then these bytes.
    pub fn send(&mut self, bytes: &[u8]) -> io::Result<()> {
        self.flush()?;
        self.put(bytes)
    }

    /// Compresses everything that is written from now on, see [`Packer`]. Only whole frames may be written then.
    pub fn pack(&mut self) -> io::Result<()> {
        self.flush()?;
        self.packer = Some(Box::default());
        Ok(())
    }

    /// The shortest round-trip time that the kernel has measured, if any.
    pub fn round_trip(&self) -> Option<Duration> {
        round_trip::shortest(self.timed.socket.as_fd())
    }

    fn put(&mut self, bytes: &[u8]) -> io::Result<()> {
        let mut tls = rustls::Stream::new(&mut self.tls, &mut self.timed);
        match &mut self.packer {
            None => tls.write_all(bytes)?,
            Some(packer) => {
                let mut rest = bytes;
                while !rest.is_empty() {
                    tls.write_all(packer.take(&mut rest))?;
                }
            }
        }
        tls.flush()
    }

    /// Flushes if the buffer holds 64 KiB or more.
    pub fn flush_when_large(&mut self) -> io::Result<()> {
        if self.out.len() >= GATHER {
            self.flush()?;
        }
        Ok(())
    }

    /// Sends close_notify, which tells the peer that nothing was cut off.
    pub fn close(mut self) {
        self.close_notify();
    }

    /// Closes, then waits up to `wait` for the peer to close its side, so that the last data is not lost to a reset.
    pub fn close_after(mut self, wait: Duration) {
        self.close_notify();
        linger(&self.timed.socket, wait);
    }

    fn close_notify(&mut self) {
        let _ = self.flush();
        self.tls.send_close_notify();
        let _ = self.flush();
        let _ = self.timed.socket.shutdown(Shutdown::Write);
    }

    /// Whether an idle connection was closed by the peer or has unexpected data.
    pub fn stale(&self) -> bool {
        let flags = MsgFlags::MSG_PEEK | MsgFlags::MSG_DONTWAIT;
        !self.timed.unread.is_empty()
            || recv(self.timed.socket.as_fd().as_raw_fd(), &mut [0], flags) != Err(Errno::EAGAIN)
    }
}

impl<C, S> Read for TlsStream<C>
where
    C: DerefMut + Deref<Target = ConnectionCommon<S>>,
    S: SideData,
{
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        self.flush()?;
        rustls::Stream::new(&mut self.tls, &mut self.timed).read(buffer)
    }
}

impl<C, S> Write for TlsStream<C>
where
    C: DerefMut + Deref<Target = ConnectionCommon<S>>,
    S: SideData,
{
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.out.extend_from_slice(bytes);
        self.flush_when_large()?;
        Ok(bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        if self.out.is_empty() && !self.tls.wants_write() {
            return Ok(());
        }
        let mut out = std::mem::take(&mut self.out);
        let sent = self.put(&out);
        if sent.is_ok() {
            out.clear();
        }
        self.out = out;
        sent
    }
}

/// Refuses a connection before the handshake with an unencrypted alert (RFC 8446, 6): internal_error when the server is
/// full (`busy`), otherwise access_denied. Blocks for at most `wait`.
pub fn refuse(socket: impl Into<Socket>, busy: bool, wait: Duration) {
    // The record type alert, the legacy version, a length of 2, and the level fatal.
    const FATAL_ALERT: [u8; 6] = [0x15, 3, 3, 0, 2, 2];
    const ACCESS_DENIED: u8 = 49;
    const INTERNAL_ERROR: u8 = 80;

    let description = if busy { INTERNAL_ERROR } else { ACCESS_DENIED };
    let mut socket = &socket.into();
    let _ = socket.set_write_timeout(Some(wait));
    let _ = socket.write_all(&[&FATAL_ALERT[..], &[description]].concat());
    let _ = socket.shutdown(Shutdown::Write);
    linger(socket, wait);
}

/// Reads and drops what the peer still sends. Closing a socket with unread data would reset the connection.
fn linger(mut socket: &Socket, wait: Duration) {
    let end = Instant::now() + wait;
    let mut sink = [0; 4096];

    for _ in 0..64 {
        let left = end.saturating_duration_since(Instant::now());
        if left.is_zero() || socket.set_read_timeout(Some(left)).is_err() {
            return;
        }
        match socket.read(&mut sink) {
            Ok(n) if n > 0 => {}
            Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
            _ => return,
        }
    }
}

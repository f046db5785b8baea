//! A client as the process with the keys and files sees it: connected directly, or through the network process.
//!
//! Messages of the network process are checked as if they came from the client: expected kinds, bounded lengths, frames
//! decoded anew. The client's identity is verified here, not taken from that process; see `tls::handshake_proof`.

use std::fs::File;
use std::io::{self, BufReader, ErrorKind, Write};
use std::os::fd::AsFd;
use std::os::unix::net::UnixStream;
use std::time::Duration;

use super::message::{DONT_WAIT, HEADER, MessageKind, SIGNATURE_LEN, WAIT, decode_error, read_message};
use crate::timeouts::Timeouts;
use dsau_base::sys::fd_passing;
use dsau_transfer::keys::PublicKey;
use dsau_transfer::tls::{ClientProof, Deadline, HandshakeVerifier, Identity, ServerStream, TlsError};
use dsau_transfer::wire::{self, Header};

/// Replies are gathered up to this many bytes before they are sent.
const FLUSH_THRESHOLD: usize = 64 * 1024;

/// Pieces that may be queued ahead of a file in the socket and the buffers of both processes. The client may take
/// `Timeouts::write` for each, so the first progress message can be this many timeouts late.
const MAX_QUEUED: u32 = 8;

/// A client after the handshake.
pub enum ClientChannel {
    Direct(Box<ServerStream>),
    Proxied(ProxiedClient),
}

impl ClientChannel {
    /// Sets the time that the client may take for the next request or the next piece of a reply.
    pub fn set_timeout(&mut self, timeout: Duration) {
        match self {
            ClientChannel::Direct(stream) => stream.arm(Deadline::after(timeout)),
            ClientChannel::Proxied(client) => client.timeout = timeout,
        }
    }

    /// Flushes, then reads the next frame; `None` when the client has closed the connection.
    pub fn read_frame(&mut self) -> io::Result<Option<(Header, Vec<u8>)>> {
        match self {
            ClientChannel::Direct(stream) => wire::read_frame(&mut **stream, wire::MAX_REQUEST),
            ClientChannel::Proxied(client) => client.read_frame(),
        }
    }

    /// The output buffer. Append whole frames.
    pub fn buffer(&mut self) -> &mut Vec<u8> {
        match self {
            ClientChannel::Direct(stream) => stream.buffer(),
            ClientChannel::Proxied(client) => &mut client.out,
        }
    }

    /// Flushes if the buffer holds 64 KiB or more.
    pub fn flush_when_large(&mut self) -> io::Result<()> {
        match self {
            ClientChannel::Direct(stream) => stream.flush_when_large(),
            ClientChannel::Proxied(client) if client.out.len() >= FLUSH_THRESHOLD => client.flush(&[]),
            ClientChannel::Proxied(_) => Ok(()),
        }
    }

    pub fn flush(&mut self) -> io::Result<()> {
        match self {
            ClientChannel::Direct(stream) => stream.flush(),
            ClientChannel::Proxied(client) => client.flush(&[]),
        }
    }

    /// Tells the network process that the client counts against MaxConnections now.
    pub fn set_authenticated(&mut self) -> io::Result<()> {
        match self {
            ClientChannel::Direct(_) => Ok(()),
            ClientChannel::Proxied(client) => client.flush(&MessageKind::Authenticated.message(&[])),
        }
    }

    /// Flushes, and packs everything that follows (PACKED in share/doc/protocol.md).
    pub fn start_packing(&mut self) -> io::Result<()> {
        match self {
            ClientChannel::Direct(stream) => stream.pack(),
            ClientChannel::Proxied(client) => client.flush(&MessageKind::StartPacking.message(&[])),
        }
    }

    pub fn close(self) {
        match self {
            ClientChannel::Direct(stream) => stream.close(),
            ClientChannel::Proxied(client) => client.finish(MessageKind::Close),
        }
    }

    /// Closes, then waits up to `timeout` for the client to close its side, so that the last reply is not lost to a
    /// reset.
    pub fn close_and_linger(self, timeout: Duration) {
        match self {
            ClientChannel::Direct(stream) => stream.close_after(timeout),
            ClientChannel::Proxied(client) => client.finish(MessageKind::CloseAndLinger),
        }
    }

    /// The client if another process can send it a file from a descriptor.
    pub fn as_proxied(&mut self) -> Option<&mut ProxiedClient> {
        match self {
            ClientChannel::Direct(_) => None,
            ClientChannel::Proxied(client) => Some(client),
        }
    }
}

/// A client that is connected to the network process.
pub struct ProxiedClient {
    from: BufReader<UnixStream>,
    /// Space for a message header, then the output buffer.
    out: Vec<u8>,
    /// The body of the last message.
    body: Vec<u8>,
    /// How long the client may take.
    timeout: Duration,
    /// How much longer the network process may take.
    margin: Duration,
    /// How long the network process may send no message while it sends a file.
    progress_timeout: Duration,
    /// The read timeout that is set on the socket.
    socket_timeout: Option<Duration>,
}

impl ProxiedClient {
    pub fn new(stream: UnixStream, timeouts: &Timeouts) -> io::Result<Self> {
        stream.set_nonblocking(false)?;
        stream.set_write_timeout(Some(timeouts.write + timeouts.ipc_margin))?;
        let mut client = ProxiedClient {
            from: BufReader::with_capacity(4096, stream),
            out: vec![0; HEADER],
            body: Vec::new(),
            timeout: timeouts.handshake,
            margin: timeouts.ipc_margin,
            progress_timeout: timeouts.write * MAX_QUEUED + timeouts.ipc_margin,
            socket_timeout: None,
        };
        client.set_socket_timeout(timeouts.handshake + timeouts.ipc_margin)?;
        Ok(client)
    }

    fn set_socket_timeout(&mut self, timeout: Duration) -> io::Result<()> {
        if self.socket_timeout != Some(timeout) {
            self.from.get_ref().set_read_timeout(Some(timeout))?;
            self.socket_timeout = Some(timeout);
        }
        Ok(())
    }

    /// Signs for the handshake that the network process makes, and returns the key that the client has proved to hold.
    pub fn handshake(&mut self, identity: &Identity) -> Result<PublicKey, TlsError> {
        let mut verifier = HandshakeVerifier::new(identity.clone())?;
        self.send(&MessageKind::Proceed.message(&verifier.nonce()))?;
        loop {
            match self.read(&[MessageKind::Sign, MessageKind::ClientProof])? {
                Some(MessageKind::Sign) => {
                    let signature = verifier.sign(&self.body)?;
                    self.send(&MessageKind::Sign.message(&signature))?;
                }
                // `ClientProof`, the only other kind that was expected.
                Some(_) => {
                    let (signature, transcript) = self.body.split_at_checked(SIGNATURE_LEN).unwrap_or_default();
                    let proof = ClientProof {
                        transcript: transcript.to_vec(),
                        signature: signature.to_vec(),
                    };
                    return verifier
                        .verify(&proof)
                        .map_err(|why| TlsError::Protocol(format!("invalid proof of the client's key: {why}")));
                }
                // The network process has logged why.
                None => return Err(TlsError::Io(ErrorKind::UnexpectedEof.into())),
            }
        }
    }

    fn read(&mut self, expected: &[MessageKind]) -> io::Result<Option<MessageKind>> {
        let read = read_message(&mut self.from, expected, &mut self.body);
        read.map_err(|error| match error.kind() {
            ErrorKind::WouldBlock => ErrorKind::TimedOut.into(),
            _ => error,
        })
    }

    fn send(&mut self, bytes: &[u8]) -> io::Result<()> {
        self.from
            .get_ref()
            .write_all(bytes)
            .map_err(|error| match error.kind() {
                ErrorKind::WouldBlock => ErrorKind::TimedOut.into(),
                // The network process may have said why before it closed the stream.
                ErrorKind::BrokenPipe | ErrorKind::ConnectionReset => match self.read(&[MessageKind::ClientFailed]) {
                    Ok(Some(_)) => decode_error(&self.body),
                    _ => error,
                },
                _ => error,
            })
    }

    /// Sends the output buffer, and `next` right after it.
    fn flush(&mut self, next: &[u8]) -> io::Result<()> {
        let len = self.out.len().saturating_sub(HEADER);
        if len == 0 {
            return if next.is_empty() { Ok(()) } else { self.send(next) };
        }

        // The buffer begins with room for a header, so that header, data and `next` go out in one write.
        let mut out = std::mem::take(&mut self.out);
        if let Some(header) = out.get_mut(..HEADER) {
            header.copy_from_slice(&MessageKind::SendBytes.header(len));
        }
        out.extend_from_slice(next);
        let sent = self.send(&out);
        out.truncate(HEADER);
        self.out = out;
        sent
    }

    fn read_frame(&mut self) -> io::Result<Option<(Header, Vec<u8>)>> {
        let timeout = u64::try_from(self.timeout.as_millis()).unwrap_or(u64::MAX);
        self.flush(&MessageKind::ReadRequest.message(&timeout.to_be_bytes()))?;
        self.set_socket_timeout(self.timeout + self.margin)?;
        let answers = [
            MessageKind::Request,
            MessageKind::ClientClosed,
            MessageKind::ClientFailed,
        ];
        match self.read(&answers)? {
            Some(MessageKind::Request) => {
                let mut rest = &self.body[..];
                let frame = wire::read_frame(&mut rest, wire::MAX_REQUEST)?;
                if frame.is_none() || !rest.is_empty() {
                    return Err(io::Error::new(
                        ErrorKind::Unsupported,
                        "the network process sent no frame",
                    ));
                }
                Ok(frame)
            }
            Some(MessageKind::ClientFailed) => Err(decode_error(&self.body)),
            _ => Ok(None),
        }
    }

    /// Has the network process send `size` bytes of a file from its current position. Returns how many were sent and,
    /// if `with_digest`, their digest. That digest is good for the client only: it comes from a process that is not
    /// trusted.
    pub fn send_file(&mut self, id: u32, file: &File, size: u64, with_digest: bool) -> io::Result<(u64, [u8; 32])> {
        self.flush(&[])?;
        let body = [&id.to_be_bytes()[..], &size.to_be_bytes(), &[u8::from(with_digest)]].concat();
        let message = MessageKind::SendFile.message(&body);
        let sent = fd_passing::send(self.from.get_ref().as_fd(), &message, &[file.as_fd()], WAIT)?;
        self.send(message.get(sent..).unwrap_or_default())?;

        // The network process enforces the client's timeout for each piece. Here only silence ends the transfer, so a
        // large file may take any time as long as it advances.
        self.set_socket_timeout(self.progress_timeout)?;
        let answers = [
            MessageKind::FileSent,
            MessageKind::FileProgress,
            MessageKind::ClientFailed,
        ];

        let mut progress = 0;
        let answer = loop {
            match self.read(&answers)? {
                Some(MessageKind::FileProgress) => {
                    // Each message must report a full frame more, so that their number is bounded.
                    let valid = progress + wire::MAX_DATA as u64..=size;
                    match self.body.first_chunk().map(|bytes| u64::from_be_bytes(*bytes)) {
                        Some(reported) if valid.contains(&reported) => progress = reported,
                        _ => {
                            let why = "the network process reported invalid file progress";
                            return Err(io::Error::new(ErrorKind::Unsupported, why));
                        }
                    }
                }
                answer => break answer,
            }
        };

        self.set_socket_timeout(self.timeout + self.margin)?;
        match answer {
            Some(MessageKind::FileSent) => {
                let (size, digest) = self.body.split_first_chunk().ok_or(ErrorKind::InvalidInput)?;
                let digest = digest.try_into().map_err(|_| ErrorKind::InvalidInput)?;
                Ok((u64::from_be_bytes(*size), digest))
            }
            Some(_) => Err(decode_error(&self.body)),
            None => Err(ErrorKind::ConnectionReset.into()),
        }
    }

    fn finish(mut self, how: MessageKind) {
        let _ = self.flush(&how.message(&[]));
    }
}

/// Has the network process reject a connection: because the server is full, or because its address is not allowed.
/// Never blocks.
pub fn reject(stream: &UnixStream, full: bool) {
    let kind = if full { MessageKind::Full } else { MessageKind::Denied };
    let _ = fd_passing::send(stream.as_fd(), &kind.message(&[]), &[], DONT_WAIT);
}

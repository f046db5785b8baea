//! The messages between the monitor and the network process.
//!
//! All connections share one control socket (SOCK_SEQPACKET): a [`ControlMessage`] byte and a body in each packet. Each
//! connection has a stream of its own: a [`MessageKind`] byte, the length of the body in four bytes, and the body.
//! Numbers are big-endian.

use std::cell::RefCell;
use std::collections::VecDeque;
use std::io::{self, BufRead, BufReader, ErrorKind, Read};
use std::os::fd::{AsFd, OwnedFd};
use std::os::unix::net::UnixStream;
use std::rc::Rc;

use log::{Level, LevelFilter};

use dsau_base::sys::fd_passing;
use dsau_transfer::keys::PublicKey;
use dsau_transfer::wire;

/// The argument with which cfservd starts itself as the network process.
pub const NETWORK_PROCESS_ARG: &str = "--network-process";

/// The largest packet on the control socket.
pub const MAX_CONTROL: usize = 1024;

/// The last argument of `fd_passing::send` and `fd_passing::receive`: block, or fail with `WouldBlock`.
pub const WAIT: bool = true;
pub const DONT_WAIT: bool = false;

/// What a packet on the control socket is.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[repr(u8)]
pub enum ControlMessage {
    /// To the network process, with the listening socket, if there is a port: [`StartParameters`].
    Start = b'B',
    /// To the network process: the new MaxConnections (u32).
    SetMaxConnections = b'M',
    /// To the monitor: the network process serves. The text names what the sandbox lacks on this kernel.
    Ready = b'R',
    /// To the monitor: the network process cannot serve. The text says why.
    StartFailed = b'X',
    /// To the monitor: a level (u8) and a line for the log.
    Log = b'L',
    /// To the monitor, with two descriptors: a new connection and the stream for its messages.
    NewConnection = b'C',
    /// To the network process, with the same two descriptors: a connection that a link has carried.
    LinkConnection = b'K',
}

impl ControlMessage {
    const ALL: [Self; 7] = [
        Self::Start,
        Self::SetMaxConnections,
        Self::Ready,
        Self::StartFailed,
        Self::Log,
        Self::NewConnection,
        Self::LinkConnection,
    ];

    /// Splits a packet into its kind and its body.
    pub fn parse(packet: &[u8]) -> Option<(Self, &[u8])> {
        let (byte, body) = packet.split_first()?;
        let kind = Self::ALL.into_iter().find(|kind| *kind as u8 == *byte)?;
        Some((kind, body))
    }

    pub fn packet(self, body: &[u8]) -> Vec<u8> {
        [&[self as u8], body].concat()
    }
}

/// The body of [`ControlMessage::Start`].
pub struct StartParameters {
    pub uid: u32,
    pub gid: u32,
    pub max_connections: usize,
    pub log_level: LevelFilter,
    /// The server's public key, which the network process shows to clients.
    pub key: PublicKey,
}

impl StartParameters {
    pub fn encode(&self) -> Vec<u8> {
        [
            &self.uid.to_be_bytes()[..],
            &self.gid.to_be_bytes(),
            &encode_count(self.max_connections),
            &encode_count(self.log_level as usize),
            self.key.pem().as_bytes(),
        ]
        .concat()
    }

    pub fn decode(mut body: &[u8]) -> Option<Self> {
        let mut number = || {
            let (first, rest) = body.split_first_chunk()?;
            body = rest;
            Some(u32::from_be_bytes(*first))
        };
        let uid = number()?;
        let gid = number()?;
        let max_connections = number()?;
        let level = number()?;
        Some(StartParameters {
            uid,
            gid,
            max_connections: usize::try_from(max_connections).ok()?,
            log_level: LevelFilter::iter().find(|known| *known as usize == level as usize)?,
            key: PublicKey::from_pem(body)?,
        })
    }
}

/// A count as a u32, or the largest u32.
pub fn encode_count(count: usize) -> [u8; 4] {
    u32::try_from(count).unwrap_or(u32::MAX).to_be_bytes()
}

/// The level of a [`ControlMessage::Log`]; an unknown one is Debug.
pub fn decode_level(number: u8) -> Level {
    Level::iter()
        .find(|level| *level as usize == usize::from(number))
        .unwrap_or(Level::Debug)
}

/// What a message on the stream of a connection is.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[repr(u8)]
pub enum MessageKind {
    /// To the network process: the connection is accepted; 32 random bytes for the ServerHello.
    Proceed = b'G',
    /// To the network process: access rules reject the address.
    Denied = b'N',
    /// To the network process: MaxConnections is reached.
    Full = b'F',
    /// To the monitor: what is to be signed for the handshake. To the network process: the signature.
    Sign = b'S',
    /// To the monitor: the client's signature (64 bytes) and the transcript of the handshake.
    ClientProof = b'P',
    /// To the network process: bytes to send to the client.
    SendBytes = b'T',
    /// To the network process: read the next request within this time (u64, milliseconds).
    ReadRequest = b'R',
    /// To the monitor: a request, as the frame that the client sent.
    Request = b'Q',
    /// To the monitor: the client has closed the connection.
    ClientClosed = b'E',
    /// To the monitor: reading from or writing to the client failed; an error as [`encode_error`] writes it.
    ClientFailed = b'B',
    /// To the network process: the client is authenticated.
    Authenticated = b'W',
    /// To the network process: pack everything that follows, see PACKED in share/doc/protocol.md.
    StartPacking = b'K',
    /// To the network process: close the connection.
    Close = b'C',
    /// To the network process: close the connection, then wait for the client to close its side.
    CloseAndLinger = b'A',
    /// To the network process, with the descriptor of a file: the request's id (u32), the file's size (u64), and
    /// whether a digest is wanted (u8).
    SendFile = b'O',
    /// To the monitor, every few seconds while a file is sent: bytes sent so far (u64).
    FileProgress = b'I',
    /// To the monitor: bytes sent in all (u64) and the digest (32 bytes, zero where none was wanted).
    FileSent = b'D',
}

/// The length of the signature at the start of a [`MessageKind::ClientProof`].
pub const SIGNATURE_LEN: usize = 64;
/// The most bytes in one [`MessageKind::SendBytes`].
const MAX_SEND: usize = 4 * 1024 * 1024;
/// The longest transcript with its signature; rustls accepts handshake messages of 64 KB.
const MAX_PROOF: usize = 256 * 1024;
/// What a server signs is 130 or 146 bytes long (RFC 8446, 4.4.3).
const MAX_SIGN: usize = 256;
/// The longest text of an error.
const MAX_ERROR_TEXT: usize = 512;

impl MessageKind {
    const ALL: [Self; 17] = [
        Self::Proceed,
        Self::Denied,
        Self::Full,
        Self::Sign,
        Self::ClientProof,
        Self::SendBytes,
        Self::ReadRequest,
        Self::Request,
        Self::ClientClosed,
        Self::ClientFailed,
        Self::Authenticated,
        Self::StartPacking,
        Self::Close,
        Self::CloseAndLinger,
        Self::SendFile,
        Self::FileProgress,
        Self::FileSent,
    ];

    pub fn from_byte(byte: u8) -> Option<Self> {
        Self::ALL.into_iter().find(|kind| *kind as u8 == byte)
    }

    /// The longest body.
    fn max_len(self) -> usize {
        match self {
            Self::Proceed => 32,
            Self::Sign => MAX_SIGN,
            Self::ClientProof => MAX_PROOF,
            Self::SendBytes => MAX_SEND,
            Self::ReadRequest | Self::FileProgress => 8,
            Self::Request => wire::HEADER + wire::MAX_REQUEST,
            Self::ClientFailed => 1 + MAX_ERROR_TEXT,
            Self::SendFile => 4 + 8 + 1,
            Self::FileSent => 8 + 32,
            Self::Denied
            | Self::Full
            | Self::ClientClosed
            | Self::Authenticated
            | Self::StartPacking
            | Self::Close
            | Self::CloseAndLinger => 0,
        }
    }

    /// The bytes before a body of that length.
    pub fn header(self, len: usize) -> [u8; HEADER] {
        let [a, b, c, d] = encode_count(len);
        [self as u8, a, b, c, d]
    }

    /// A whole message.
    pub fn message(self, body: &[u8]) -> Vec<u8> {
        [&self.header(body.len()), body].concat()
    }
}

/// Bytes before the body of a message: its kind and its length.
pub const HEADER: usize = 5;

/// Reads one message: its body into `body`, its kind as the result; `None` at the end of the stream. A kind that is not
/// in `expected` or a body over its limit is an error before the body is read.
pub fn read_message(
    from: &mut impl BufRead,
    expected: &[MessageKind],
    body: &mut Vec<u8>,
) -> io::Result<Option<MessageKind>> {
    loop {
        match from.fill_buf() {
            Ok([]) => return Ok(None),
            Ok(_) => break,
            Err(e) if e.kind() == ErrorKind::Interrupted => {}
            Err(e) => return Err(e),
        }
    }

    let mut header = [0; HEADER];
    from.read_exact(&mut header)?;
    let [byte, a, b, c, d] = header;
    let len = u32::from_be_bytes([a, b, c, d]) as usize;
    let kind = MessageKind::from_byte(byte).filter(|kind| expected.contains(kind) && len <= kind.max_len());
    let Some(kind) = kind else {
        let text = "unexpected message from the other process";
        return Err(io::Error::new(ErrorKind::Unsupported, text));
    };

    // Not cleared first: every byte is overwritten, and zeroing 4 MB for each message is slow.
    body.resize(len, 0);
    from.read_exact(body)?;
    Ok(Some(kind))
}

/// Descriptors that were received, oldest first.
pub type ReceivedFds = Rc<RefCell<VecDeque<OwnedFd>>>;

/// A Unix stream that also receives descriptors (SCM_RIGHTS, unix(7)).
pub struct FdStream {
    stream: UnixStream,
    received: ReceivedFds,
}

impl FdStream {
    pub fn new(stream: UnixStream) -> (BufReader<Self>, ReceivedFds) {
        let received = ReceivedFds::default();
        let stream = FdStream {
            stream,
            received: received.clone(),
        };
        (BufReader::with_capacity(4096, stream), received)
    }

    pub fn get_ref(&self) -> &UnixStream {
        &self.stream
    }
}

impl Read for FdStream {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let (count, fds) = fd_passing::receive(self.stream.as_fd(), buffer, WAIT)?;
        self.received.borrow_mut().extend(fds);
        Ok(count)
    }
}

/// The kinds of errors that the monitor handles differently. A kind travels as its index.
const ERROR_KINDS: [ErrorKind; 4] = [
    ErrorKind::Other,
    ErrorKind::TimedOut,
    ErrorKind::ConnectionReset,
    ErrorKind::InvalidData,
];

/// The body of a [`MessageKind::ClientFailed`].
pub fn encode_error(error: &io::Error) -> Vec<u8> {
    let kind = match error.kind() {
        ErrorKind::UnexpectedEof | ErrorKind::BrokenPipe => ErrorKind::ConnectionReset,
        kind => kind,
    };
    let index = ERROR_KINDS.iter().position(|known| *known == kind).unwrap_or(0);
    let mut body = vec![u8::try_from(index).unwrap_or(0)];
    body.extend(error.to_string().bytes().take(MAX_ERROR_TEXT));
    body
}

pub fn decode_error(body: &[u8]) -> io::Error {
    let (index, text) = body.split_first().unwrap_or((&0, b""));
    let kind = ERROR_KINDS.get(usize::from(*index)).unwrap_or(&ErrorKind::Other);
    io::Error::new(*kind, String::from_utf8_lossy(text).into_owned())
}

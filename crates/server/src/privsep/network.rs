//! The network process: accepts connections, speaks TLS, passes on requests that are well-formed, and sends what the
//! monitor says.
//!
//! It runs unprivileged and has no private key. The *monitor* is the privileged process, which has the keys and opens the files.

use std::cell::RefCell;
use std::ffi::CStr;
use std::fs::File;
use std::io::{self, BufReader, ErrorKind, Read, Write};
use std::net::{IpAddr, TcpListener, TcpStream};
use std::os::fd::{AsFd, OwnedFd};
use std::os::unix::net::UnixStream;
use std::rc::Rc;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::{Duration, Instant};

use log::{LevelFilter, Log, Metadata, Record};
use nix::poll::{PollFd, PollFlags, PollTimeout, poll};
use nix::sys::signal::Signal;

use super::message::{
    ControlMessage, DONT_WAIT, FdStream, MAX_CONTROL, MessageKind, ReceivedFds, SIGNATURE_LEN, StartParameters, WAIT,
    encode_error, read_message,
};
use crate::acceptor::{Acceptor, ServeConnection};
use crate::admission::ConnectionSlot;
use crate::reject::{log_failed_handshake, log_server_full};
use crate::rules::NO_ADDRESS;
use crate::threads;
use crate::timeouts::{LINGER, REJECT, Timeouts};
use dsau_base::digest::Blake3;
use dsau_base::sys::{confine, fd_passing};
use dsau_transfer::tls::Socket;
use dsau_transfer::tls::{Deadline, KeylessServer, ServerStream, SignFn, refuse};
use dsau_transfer::wire::{self, Header, Request};

/// How often the monitor gets a progress message while a file is sent.
const PROGRESS_INTERVAL: Duration = Duration::from_secs(2);

/// The name that ps(1) shows; the monitor's is `cfservd`.
const PROCESS_NAME: &CStr = c"cfservd-net";

/// Runs the network process until the monitor ends. Standard input is the control socket.
pub fn main() -> io::Result<()> {
    confine::close_others()?;
    let _ = nix::sys::prctl::set_name(PROCESS_NAME);
    let control = io::stdin().as_fd().try_clone_to_owned()?;
    let mut buffer = [0; MAX_CONTROL];
    let (count, fds) = fd_passing::receive(control.as_fd(), &mut buffer, WAIT)?;
    let (parameters, listener) = parse_start(buffer.get(..count).unwrap_or_default(), fds)
        .ok_or_else(|| io::Error::new(ErrorKind::InvalidInput, "the first message is not a start message"))?;
    match start(&control, &parameters, listener) {
        Ok((context, acceptor, missing)) => {
            send_control(&control, ControlMessage::Ready, missing.as_bytes())?;
            context.run(acceptor.as_ref())
        }
        Err(error) => send_control(&control, ControlMessage::StartFailed, error.to_string().as_bytes()),
    }
}

fn parse_start(packet: &[u8], fds: Vec<OwnedFd>) -> Option<(StartParameters, Option<TcpListener>)> {
    let listener = fds.into_iter().next().map(TcpListener::from);
    match ControlMessage::parse(packet)? {
        (ControlMessage::Start, body) => Some((StartParameters::decode(body)?, listener)),
        _ => None,
    }
}

/// Sends a message to the monitor; a text that does not fit is cut.
fn send_control(control: &impl AsFd, kind: ControlMessage, text: &[u8]) -> io::Result<()> {
    let text = text.get(..MAX_CONTROL - 16).unwrap_or(text);
    fd_passing::send(control.as_fd(), &kind.packet(text), &[], WAIT).map(|_| ())
}

/// Prepares to serve and enters the sandbox. The text in the result names what the sandbox lacks on this kernel.
fn start(
    control: &OwnedFd,
    parameters: &StartParameters,
    listener: Option<TcpListener>,
) -> io::Result<(Arc<NetworkContext>, Option<Acceptor>, String)> {
    let tls = KeylessServer::new(parameters.key).map_err(io::Error::other)?;
    // Before the sandbox: it calls getrlimit(2), which the filter of system calls forbids.
    let acceptor = listener.map(Acceptor::new).transpose()?;
    // These signals are meant for the monitor, and this process ends with it.
    confine::ignore(&[Signal::SIGTERM, Signal::SIGINT, Signal::SIGHUP, Signal::SIGPIPE])?;

    let missing = confine::confine(parameters.uid, parameters.gid)?;
    LogForwarder::init(control.try_clone()?, parameters.log_level);
    let context = NetworkContext {
        control: control.try_clone()?,
        tls,
        timeouts: Timeouts::default(),
        max_connections: AtomicUsize::new(parameters.max_connections),
    };
    let missing: Vec<String> = missing.iter().map(ToString::to_string).collect();
    Ok((Arc::new(context), acceptor, missing.join("; ")))
}

/// Sends log messages to the monitor, which writes them to the log.
struct LogForwarder(OwnedFd);

impl LogForwarder {
    fn init(control: OwnedFd, level: LevelFilter) {
        if log::set_boxed_logger(Box::new(LogForwarder(control))).is_ok() {
            log::set_max_level(level);
        }
        std::panic::set_hook(Box::new(|info| log::error!("internal error: {info}")));
    }
}

impl Log for LogForwarder {
    fn enabled(&self, metadata: &Metadata<'_>) -> bool {
        metadata.target().starts_with("dsau")
    }

    fn log(&self, record: &Record<'_>) {
        if self.enabled(record.metadata()) {
            let level = u8::try_from(record.level() as usize).unwrap_or(u8::MAX);
            let text = record.args().to_string();
            let _ = send_control(&self.0, ControlMessage::Log, &[&[level], text.as_bytes()].concat());
        }
    }

    fn flush(&self) {}
}

/// The state that all connections share.
struct NetworkContext {
    control: OwnedFd,
    tls: KeylessServer,
    timeouts: Timeouts,
    max_connections: AtomicUsize,
}

impl NetworkContext {
    /// Accepts connections until the monitor closes the control socket.
    fn run(self: Arc<Self>, acceptor: Option<&Acceptor>) -> io::Result<()> {
        let context = self.clone();
        let serve: ServeConnection = Arc::new(move |slot, tcp, address| match MonitorChannel::open(&context, &tcp) {
            Ok(monitor) => ClientProxy::serve(&context, monitor, Some(slot), tcp.into(), address),
            Err(error) => log::error!("{address}: refused: cannot pass the connection to the monitor: {error}"),
        });
        let mut wait = None;
        loop {
            let mut polled: Vec<_> = acceptor
                .map(Acceptor::readiness_fd)
                .into_iter()
                .chain([self.control.as_fd()])
                .map(|fd| PollFd::new(fd, PollFlags::POLLIN))
                .collect();
            let timeout = wait.map_or(PollTimeout::NONE, |wait| {
                PollTimeout::try_from(wait).unwrap_or(PollTimeout::MAX)
            });
            let _ = poll(&mut polled, timeout);

            let mut buffer = [0; MAX_CONTROL];
            match fd_passing::receive(self.control.as_fd(), &mut buffer, DONT_WAIT) {
                Ok((0, _)) => return Ok(()),
                Ok((count, fds)) => self.handle_control(buffer.get(..count).unwrap_or_default(), fds),
                Err(error) if error.kind() != ErrorKind::WouldBlock => return Err(error),
                Err(_) => {}
            }
            let max_connections = self.max_connections.load(Ordering::Relaxed);
            wait = acceptor.and_then(|acceptor| acceptor.accept(max_connections, &self.timeouts, &serve));
        }
    }

    fn handle_control(self: &Arc<Self>, packet: &[u8], fds: Vec<OwnedFd>) {
        match (ControlMessage::parse(packet), <[OwnedFd; 2]>::try_from(fds)) {
            (Some((ControlMessage::SetMaxConnections, body)), _) => {
                if let Ok(number) = body.try_into().map(u32::from_be_bytes) {
                    let number = usize::try_from(number).unwrap_or(usize::MAX);
                    self.max_connections.store(number, Ordering::Relaxed);
                }
            }
            // The monitor has applied the limits to this connection, so it needs no slot here.
            (Some((ControlMessage::LinkConnection, _)), Ok([connection, stream])) => {
                let context = Arc::clone(self);
                threads::spawn(NO_ADDRESS, move || {
                    let monitor = MonitorChannel::new(stream.into());
                    ClientProxy::serve(&context, monitor, None, Socket::Link(connection.into()), NO_ADDRESS);
                });
            }
            _ => {}
        }
    }
}

/// The stream to the monitor for one connection.
struct MonitorChannel {
    from: BufReader<FdStream>,
    fds: ReceivedFds,
    /// The body of the last message.
    body: Vec<u8>,
}

impl MonitorChannel {
    fn new(stream: UnixStream) -> Self {
        let (from, fds) = FdStream::new(stream);
        MonitorChannel {
            from,
            fds,
            body: Vec::new(),
        }
    }

    /// Hands a connection over to the monitor.
    fn open(context: &NetworkContext, tcp: &TcpStream) -> io::Result<Self> {
        let (ours, theirs) = UnixStream::pair()?;
        let packet = ControlMessage::NewConnection.packet(&[]);
        fd_passing::send(context.control.as_fd(), &packet, &[tcp.as_fd(), theirs.as_fd()], WAIT)?;
        Ok(MonitorChannel::new(ours))
    }

    fn send(&self, kind: MessageKind, body: &[u8]) -> io::Result<()> {
        self.from.get_ref().get_ref().write_all(&kind.message(body))
    }

    fn read(&mut self, expected: &[MessageKind]) -> io::Result<Option<MessageKind>> {
        read_message(&mut self.from, expected, &mut self.body)
    }
}

/// One client after the handshake, driven by the monitor.
struct ClientProxy<'a> {
    timeouts: &'a Timeouts,
    slot: Option<ConnectionSlot>,
    stream: ServerStream,
}

impl ClientProxy<'_> {
    /// Serves a connection to its end, on its own thread.
    fn serve(
        context: &NetworkContext,
        mut monitor: MonitorChannel,
        slot: Option<ConnectionSlot>,
        socket: Socket,
        address: IpAddr,
    ) {
        // The monitor decides whether the address may connect.
        let nonce = match monitor.read(&[MessageKind::Proceed, MessageKind::Denied, MessageKind::Full]) {
            Ok(Some(MessageKind::Proceed)) => <[u8; 32]>::try_from(monitor.body.as_slice()),
            // The monitor has logged why.
            Ok(Some(MessageKind::Denied)) => {
                let is_full = false;
                return refuse(socket, is_full, REJECT);
            }
            // `Full`, the only other kind that was expected.
            Ok(Some(_)) => {
                log_server_full(address, context.max_connections.load(Ordering::Relaxed));
                let is_full = true;
                return refuse(socket, is_full, REJECT);
            }
            Ok(None) => return,
            Err(error) => return log::error!("{address}: refused: {error}"),
        };
        let Ok(nonce) = nonce else {
            return;
        };

        // Make the TLS handshake. The monitor signs for it.
        let monitor = Rc::new(RefCell::new(monitor));
        let signer = monitor.clone();
        let sign: SignFn = Box::new(move |message| {
            let mut monitor = signer.borrow_mut();
            monitor.send(MessageKind::Sign, message)?;
            match monitor.read(&[MessageKind::Sign])? {
                Some(_) => Ok(monitor.body.clone()),
                None => Err(ErrorKind::UnexpectedEof.into()),
            }
        });

        let deadline = Deadline::after(context.timeouts.handshake);
        let (stream, proof) = match context.tls.accept(socket, deadline, nonce, sign) {
            Ok(accepted) => accepted,
            Err(error) => return log_failed_handshake(address, &error),
        };
        // The monitor does not trust this process, and verifies the key of the client itself.
        let mut monitor = monitor.borrow_mut();
        let body = [&proof.signature[..], &proof.transcript].concat();
        if proof.signature.len() != SIGNATURE_LEN || monitor.send(MessageKind::ClientProof, &body).is_err() {
            return;
        }

        let client = ClientProxy {
            timeouts: &context.timeouts,
            slot,
            stream,
        };
        client.run(&mut monitor);
    }

    /// Handles the monitor's messages until it closes the connection or has ended.
    fn run(mut self, monitor: &mut MonitorChannel) {
        const EXPECTED: &[MessageKind] = &[
            MessageKind::SendBytes,
            MessageKind::ReadRequest,
            MessageKind::SendFile,
            MessageKind::Authenticated,
            MessageKind::StartPacking,
            MessageKind::Close,
            MessageKind::CloseAndLinger,
        ];

        loop {
            let done = match monitor.read(EXPECTED) {
                Ok(Some(MessageKind::SendBytes)) => self.send_bytes(&monitor.body),
                Ok(Some(MessageKind::ReadRequest)) => self.read_request(monitor),
                Ok(Some(MessageKind::SendFile)) => self.send_file(monitor),
                Ok(Some(MessageKind::Authenticated)) => {
                    // The monitor has applied MaxConnections already.
                    if let Some(slot) = &mut self.slot {
                        slot.authenticate(usize::MAX);
                    }
                    Ok(())
                }
                Ok(Some(MessageKind::StartPacking)) => self.stream.pack(),
                Ok(Some(MessageKind::Close)) => return self.stream.close(),
                // `CloseAndLinger`, the last of `EXPECTED`.
                Ok(Some(_)) => return self.stream.close_after(LINGER),
                Ok(None) | Err(_) => return,
            };
            if let Err(error) = done {
                let sent = monitor.send(MessageKind::ClientFailed, &encode_error(&error));
                // An error ends the connection, except for a malformed request (`InvalidData`): the monitor answers that with an error for
                // the client, so the loop goes on as long as the monitor can be reached.
                if error.kind() != ErrorKind::InvalidData || sent.is_err() {
                    return;
                }
            }
        }
    }

    fn set_timeout(&mut self, timeout: Duration) {
        self.stream.arm(Deadline::after(timeout));
    }

    fn send_bytes(&mut self, bytes: &[u8]) -> io::Result<()> {
        self.set_timeout(self.timeouts.write);
        self.stream.send(bytes)
    }

    /// Reads a request and passes it on if it is well-formed.
    fn read_request(&mut self, monitor: &mut MonitorChannel) -> io::Result<()> {
        let timeout = monitor
            .body
            .first_chunk()
            .map_or(0, |millis| u64::from_be_bytes(*millis));
        self.set_timeout(Duration::from_millis(timeout));

        let Some(header) = wire::read_header(&mut self.stream, wire::MAX_REQUEST)? else {
            return monitor.send(MessageKind::ClientClosed, &[]);
        };

        let mut frame = header.bytes().to_vec();
        frame.resize(wire::HEADER + header.len, 0);
        let payload = frame.get_mut(wire::HEADER..).unwrap_or_default();
        self.stream.read_exact(payload)?;
        Request::decode(header, payload).map_err(|error| io::Error::new(ErrorKind::InvalidData, error))?;
        monitor.send(MessageKind::Request, &frame)
    }

    /// Sends a file that the monitor has opened.
    fn send_file(&mut self, monitor: &mut MonitorChannel) -> io::Result<()> {
        let malformed = || io::Error::from(ErrorKind::InvalidInput);
        // The body: four bytes of the request's id, eight of the size, and one for whether a digest is wanted.
        let [a, b, c, d, size @ .., with_digest] = monitor.body.as_slice() else {
            return Err(malformed());
        };

        let id = u32::from_be_bytes([*a, *b, *c, *d]);
        let with_digest = *with_digest != 0;
        let size = size.try_into().map(u64::from_be_bytes).map_err(|_| malformed())?;
        let mut file = File::from(monitor.fds.borrow_mut().pop_front().ok_or_else(malformed)?);

        // One frame, read in place. With its header it fills whole TLS records.
        let mut frame = vec![0; wire::MAX_DATA];
        let mut hasher = Blake3::new();
        let mut sent = 0;
        let mut reported = 0;
        let mut reported_at = Instant::now();
        while sent < size {
            let Some((header, piece)) = frame.split_first_chunk_mut::<{ wire::HEADER }>() else {
                break;
            };

            let len = usize::try_from(size - sent).unwrap_or(usize::MAX).min(piece.len());
            let piece = piece.get_mut(..len).unwrap_or_default();
            let read = match file.read(piece) {
                // The monitor sees by the number of bytes that the file was too short or not readable.
                Ok(0) => break,
                Ok(read) => read,
                Err(e) if e.kind() == ErrorKind::Interrupted => continue,
                Err(_) => break,
            };

            *header = Header::data(read, id);
            if with_digest {
                hasher.update(piece.get(..read).unwrap_or_default());
            }
            self.set_timeout(self.timeouts.write);
            self.stream.send(frame.get(..wire::HEADER + read).unwrap_or_default())?;
            sent += read as u64;

            // The monitor rejects a progress message that has advanced by less than `MAX_DATA` bytes.
            if reported_at.elapsed() >= PROGRESS_INTERVAL && sent >= reported + wire::MAX_DATA as u64 {
                monitor.send(MessageKind::FileProgress, &sent.to_be_bytes())?;
                reported = sent;
                reported_at = Instant::now();
            }
        }

        let digest = if with_digest { hasher.finish() } else { [0; 32] };
        monitor.send(MessageKind::FileSent, &[&sent.to_be_bytes()[..], &digest].concat())
    }
}

/// Serves a client after its handshake, with a stream to a monitor that the test plays.
#[cfg(test)]
pub(super) fn run_proxy(timeouts: &Timeouts, slot: ConnectionSlot, stream: ServerStream, monitor: UnixStream) {
    let client = ClientProxy {
        timeouts,
        slot: Some(slot),
        stream,
    };
    client.run(&mut MonitorChannel::new(monitor));
}

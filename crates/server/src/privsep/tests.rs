//! The monitor against a network process that an attacker controls.

use std::io::{Read, Write};
use std::net::TcpStream;
use std::os::unix::net::UnixStream;
use std::sync::Arc;
use std::sync::mpsc::channel;
use std::thread;
use std::time::Duration;

use super::message::{HEADER, MessageKind, decode_error};
use crate::admission::ConnectionLimiter;
use crate::{AccessRule, Config, HostPattern, Server, Timeouts};
use dsau_base::sys::fd_passing;
use dsau_transfer::keys::{KeyStore, PrivateKey};
use dsau_transfer::tls::{ClientProof, ClientStream, Deadline, Identity, KeylessServer, ServerStream, SignFn};
use dsau_transfer::wire::{self, FileRequest, Hello, Reply, Request};

/// Large enough to be sent by its descriptor, in several pieces.
const LARGE: usize = 10 * wire::MAX_DATA;

/// A server as in the monitor process, with a trusted client and a tree for it.
struct Monitor {
    server: Server,
    limiter: Arc<ConnectionLimiter>,
    key: PrivateKey,
    client: PrivateKey,
    dir: tempfile::TempDir,
}

impl Monitor {
    fn new() -> Monitor {
        let dir = tempfile::tempdir().unwrap();
        let store = KeyStore::at(dir.path().join("keys"));
        store.prepare().unwrap();
        let key = PrivateKey::generate().unwrap();
        let client = PrivateKey::generate().unwrap();
        store.trust("root", [127, 0, 0, 1].into(), &client.public()).unwrap();
        std::fs::create_dir(dir.path().join("srv")).unwrap();
        std::fs::write(dir.path().join("srv/one"), "one").unwrap();
        std::fs::write(dir.path().join("srv/large"), vec![7; LARGE]).unwrap();
        std::fs::write(dir.path().join("secret"), "secret").unwrap();

        let mut config = Config {
            bind: Some([127, 0, 0, 1].into()),
            multiple: vec![HostPattern::Any],
            ..Config::default()
        };
        config.access.admit.push(AccessRule {
            path: dir.path().join("srv").to_str().unwrap().into(),
            hosts: vec![HostPattern::Any],
            root: Vec::new(),
            place: "test".to_string(),
        });

        let timeouts = Timeouts {
            handshake: Duration::from_millis(500),
            write: Duration::from_millis(150),
            ipc_margin: Duration::from_millis(300),
            ..Timeouts::default()
        };
        let server = Server::bind(config, Identity::new(&key).unwrap(), store, Some(0), timeouts).unwrap();
        Monitor {
            server,
            limiter: Arc::default(),
            key,
            client,
            dir,
        }
    }

    /// Hands a connection over, as the network process does, and reads the answer.
    fn connect(&self) -> (UnixStream, [u8; 32]) {
        let (mut ours, theirs) = UnixStream::pair().unwrap();
        ours.set_read_timeout(Some(Duration::from_secs(20))).unwrap();
        self.server.accept_proxied(&self.limiter, [127, 0, 0, 1].into(), theirs);
        let mut go = [0; HEADER + 32];
        ours.read_exact(&mut go).unwrap();
        assert_eq!(go[..HEADER], MessageKind::Proceed.header(32));
        (ours, go[HEADER..].try_into().unwrap())
    }

    /// A correct handshake with a client that has this key.
    fn handshake(&self, ours: &UnixStream, nonce: [u8; 32], client: &PrivateKey) -> ClientProof {
        self.streams(ours, nonce, client).0
    }

    /// Also returns both ends of the encrypted stream.
    fn streams(
        &self,
        ours: &UnixStream,
        nonce: [u8; 32],
        client: &PrivateKey,
    ) -> (ClientProof, ServerStream, ClientStream) {
        let listener = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
        let tcp = TcpStream::connect(listener.local_addr().unwrap()).unwrap();
        let wait = || Deadline::after(Duration::from_secs(5));
        let identity = Identity::new(client).unwrap();
        let known = self.key.public();
        let at_client = thread::spawn(move || identity.connect(tcp, Some(known), wait()).map(|done| done.0));
        let mut monitor = ours.try_clone().unwrap();
        let sign: SignFn = Box::new(move |message| {
            monitor.write_all(&MessageKind::Sign.message(message))?;
            let mut signature = [0; HEADER + 64];
            monitor.read_exact(&mut signature)?;
            Ok(signature[HEADER..].to_vec())
        });

        let keyless = KeylessServer::new(self.key.public()).unwrap();
        let (stream, proof) = keyless
            .accept(listener.accept().unwrap().0, wait(), nonce, sign)
            .unwrap();
        (proof, stream, at_client.join().unwrap().unwrap())
    }

    /// A session after the handshake with the trusted client.
    fn session(&self) -> UnixStream {
        let (mut ours, nonce) = self.connect();
        let proof = self.handshake(&ours, nonce, &self.client);
        ours.write_all(&proof_message(&proof)).unwrap();
        ours
    }
}

fn proof_message(proof: &ClientProof) -> Vec<u8> {
    MessageKind::ClientProof.message(&[&proof.signature[..], &proof.transcript].concat())
}

/// Reads messages up to one that asks for something, or to the end of the stream.
fn read_messages(ours: &mut UnixStream) -> Vec<(MessageKind, Vec<u8>)> {
    let mut received = Vec::new();
    loop {
        let mut head = [0; HEADER];
        if ours.read_exact(&mut head).is_err() {
            return received;
        }
        let mut body = vec![0; u32::from_be_bytes(head[1..].try_into().unwrap()) as usize];
        ours.read_exact(&mut body).unwrap();
        let kind = MessageKind::from_byte(head[0]).unwrap();
        received.push((kind, body));
        if [MessageKind::ReadRequest, MessageKind::SendFile].contains(&kind) {
            return received;
        }
    }
}

fn frame(id: u32, request: &Request) -> Vec<u8> {
    let mut bytes = Vec::new();
    request.encode(id, &mut bytes).unwrap();
    MessageKind::Request.message(&bytes)
}

fn hello() -> Request {
    let now = std::time::SystemTime::now()
        .duration_since(std::time::UNIX_EPOCH)
        .unwrap();
    Request::Hello(Hello {
        versions: (1, 1),
        features: wire::REPORTS | wire::PACKED,
        time: now.as_secs().cast_signed(),
        user: "root".into(),
        program: wire::program("test"),
    })
}

/// The replies to the client among the messages.
fn replies(received: &[(MessageKind, Vec<u8>)]) -> Vec<Reply> {
    let told = received.iter().filter(|(kind, _)| *kind == MessageKind::SendBytes);
    let mut out = Vec::new();
    for (_, bytes) in told {
        let mut rest = &bytes[..];
        while let Some((header, payload)) = wire::read_frame(&mut rest, wire::MAX_REPLY).unwrap() {
            out.push(Reply::decode(header, payload).unwrap());
        }
    }
    out
}

#[test]
fn proved_client_gets_granted_paths_only() {
    let monitor = Monitor::new();
    let mut ours = monitor.session();
    read_messages(&mut ours);
    ours.write_all(&frame(1, &hello())).unwrap();
    let received = read_messages(&mut ours);
    assert!(received.iter().any(|(kind, _)| *kind == MessageKind::Authenticated));
    assert!(matches!(
        replies(&received)[..],
        [Reply::Welcome { .. }, Reply::Revision(None)]
    ));

    for (path, granted) in [("srv", true), ("secret", false), ("keys", false), ("", false)] {
        let root = monitor.dir.path().join(path).to_str().unwrap().into();
        let request = Request::Manifest {
            root,
            known: None,
            select: dsau_transfer::fsx::Select::default(),
        };
        ours.write_all(&frame(2, &request)).unwrap();
        let replies = replies(&read_messages(&mut ours));
        assert_eq!(
            !matches!(replies[..], [Reply::Error { .. }]),
            granted,
            "{path}: {replies:?}"
        );
    }
}

#[test]
fn invalid_proof_is_not_served() {
    let monitor = Monitor::new();
    // No proof.
    let (mut ours, _) = monitor.connect();
    ours.write_all(&frame(1, &hello())).unwrap();
    assert!(read_messages(&mut ours).is_empty());

    // A proof without a handshake.
    let (mut ours, _) = monitor.connect();
    ours.write_all(&proof_message(&ClientProof {
        transcript: vec![1; 500],
        signature: vec![2; 64],
    }))
    .unwrap();
    assert!(read_messages(&mut ours).is_empty());

    // The proof of an earlier handshake of the same client.
    let (ours, nonce) = monitor.connect();
    let old = monitor.handshake(&ours, nonce, &monitor.client);
    let (mut ours, _) = monitor.connect();
    ours.write_all(&proof_message(&old)).unwrap();
    assert!(read_messages(&mut ours).is_empty());

    // The same after the monitor has signed for another handshake.
    let (mut ours, nonce) = monitor.connect();
    monitor.handshake(&ours, nonce, &PrivateKey::generate().unwrap());
    ours.write_all(&proof_message(&old)).unwrap();
    assert!(read_messages(&mut ours).is_empty());

    // A valid proof of an unknown key: HELLO is refused.
    let (mut ours, nonce) = monitor.connect();
    let proof = monitor.handshake(&ours, nonce, &PrivateKey::generate().unwrap());
    ours.write_all(&proof_message(&proof)).unwrap();
    read_messages(&mut ours);
    ours.write_all(&frame(1, &hello())).unwrap();

    let received = read_messages(&mut ours);
    assert!(matches!(
        replies(&received)[..],
        [Reply::Error {
            code: wire::Code::Identity,
            ..
        }]
    ));
    assert_eq!(received.last().unwrap().0, MessageKind::CloseAndLinger);
}

#[test]
fn monitor_signs_one_server_handshake_only() {
    let monitor = Monitor::new();
    let blanks = [b' '; 64];
    for context in [&b"TLS 1.3, client CertificateVerify\0"[..], b"", b"\0"] {
        let (mut ours, _) = monitor.connect();
        let message = [&blanks[..], context, &[7; 32]].concat();
        ours.write_all(&MessageKind::Sign.message(&message)).unwrap();
        assert!(read_messages(&mut ours).is_empty());
    }

    let (mut ours, _) = monitor.connect();
    let message = [&blanks[..], b"TLS 1.3, server CertificateVerify\0", &[7; 32]].concat();
    ours.write_all(&MessageKind::Sign.message(&message)).unwrap();
    ours.write_all(&MessageKind::Sign.message(&message)).unwrap();
    let received = read_messages(&mut ours);
    assert_eq!(received.len(), 1);
    assert!(monitor.key.public().verify(&message, &received[0].1));
}

#[test]
fn unexpected_or_oversized_messages_end_session() {
    let monitor = Monitor::new();
    let long = |kind: MessageKind| kind.header(1 << 30).to_vec();
    let bad = [
        MessageKind::Proceed.message(&[0; 32]),
        vec![0; HEADER],
        MessageKind::Sign.message(b"x"),
        MessageKind::FileSent.message(&[0; 40]),
        MessageKind::Request.message(b""),
        MessageKind::Request.message(b"\0\0"),
        MessageKind::Request.message(&[0xff; wire::HEADER]),
        [
            MessageKind::Request.header(wire::HEADER + 1).to_vec(),
            vec![0; wire::HEADER + 1],
        ]
        .concat(),
        long(MessageKind::Request),
        long(MessageKind::ClientFailed),
        long(MessageKind::ClientClosed),
    ];

    for message in bad {
        let mut ours = monitor.session();
        read_messages(&mut ours);
        ours.write_all(&message).unwrap();
        let received = read_messages(&mut ours);
        let served = |reply: &Reply| !matches!(reply, Reply::Error { .. });
        assert!(!replies(&received).iter().any(served), "{message:?}");
        assert!(
            received.iter().all(|(kind, _)| *kind != MessageKind::ReadRequest),
            "{message:?}"
        );
    }
}

#[test]
fn monitor_enforces_connection_limits() {
    let monitor = Monitor::new();
    let held: Vec<UnixStream> = (0..200)
        .map(|_| {
            let (ours, theirs) = UnixStream::pair().unwrap();
            monitor
                .server
                .accept_proxied(&monitor.limiter, [127, 0, 0, 1].into(), theirs);
            ours
        })
        .collect();
    let full = held.iter().filter(|ours| {
        let mut kind = [0];
        ours.set_read_timeout(Some(Duration::from_secs(5))).unwrap();
        let mut ours: &UnixStream = ours;
        ours.read_exact(&mut kind).is_ok() && kind == [MessageKind::Full as u8]
    });
    assert_eq!(full.count(), 200 - 64);
    assert_eq!(monitor.limiter.connected(), 64);
}

#[test]
fn invalid_descriptors_are_dropped() {
    let monitor = Monitor::new();
    let file = std::fs::File::open(monitor.dir.path().join("secret")).unwrap();
    let line = UnixStream::from(std::os::fd::OwnedFd::from(file));
    monitor
        .server
        .accept_proxied(&monitor.limiter, [127, 0, 0, 1].into(), line);

    let (sender, receiver) = channel::<()>();
    let limiter = monitor.limiter.clone();
    thread::spawn(move || {
        while limiter.connected() > 0 {
            thread::sleep(Duration::from_millis(5));
        }
        drop(sender);
    });
    assert!(receiver.recv_timeout(Duration::from_secs(10)).is_err());
    assert_eq!(monitor.limiter.connected(), 0);

    // The descriptors of a malformed message are closed.
    let (ours, theirs) = fd_passing::messages().unwrap();
    let (probe, other) = UnixStream::pair().unwrap();
    use std::os::fd::AsFd;
    fd_passing::send(ours.as_fd(), b"C", &[other.as_fd()], true).unwrap();
    drop(other);
    super::monitor::handle_one(theirs.as_fd());
    probe.set_read_timeout(Some(Duration::from_secs(5))).unwrap();
    assert_eq!((&probe).read(&mut [0]).unwrap(), 0);
}

/// A session in which the monitor has asked for the large file to be sent.
fn start_large_file(monitor: &Monitor) -> UnixStream {
    let mut ours = monitor.session();
    read_messages(&mut ours);
    ours.write_all(&frame(1, &hello())).unwrap();
    read_messages(&mut ours);
    let root = monitor.dir.path().join("srv");
    let meta = std::fs::metadata(root.join("large")).unwrap();
    let mtime = meta.modified().unwrap().duration_since(std::time::UNIX_EPOCH).unwrap();
    let fetch = Request::Fetch {
        root: root.to_str().unwrap().into(),
    };
    ours.write_all(&frame(2, &fetch)).unwrap();
    read_messages(&mut ours);

    let want = FileRequest {
        path: "large".into(),
        size: meta.len(),
        mtime: mtime.as_nanos().cast_signed(),
        digest: None,
    };
    let wants = Request::Want {
        last: true,
        files: vec![want],
    };
    ours.write_all(&frame(2, &wants)).unwrap();
    assert_eq!(read_messages(&mut ours).last().unwrap().0, MessageKind::SendFile);
    ours
}

fn progress(pieces: usize) -> Vec<u8> {
    MessageKind::FileProgress.message(&((pieces * wire::MAX_DATA) as u64).to_be_bytes())
}

#[test]
fn large_file_needs_progress_messages() {
    let monitor = Monitor::new();
    let mut ours = start_large_file(&monitor);
    // Twice the timeout for progress.
    for pieces in 1..7 {
        thread::sleep(Duration::from_millis(500));
        ours.write_all(&progress(pieces)).unwrap();
    }

    let all = [&(LARGE as u64).to_be_bytes()[..], &[1; 32]].concat();
    ours.write_all(&MessageKind::FileSent.message(&all)).unwrap();
    let replies = replies(&read_messages(&mut ours));
    assert!(
        matches!(replies[..], [Reply::FileEnd { .. }, Reply::FetchEnd]),
        "{replies:?}"
    );
    drop(ours);

    // No message, no progress, past the end, no number.
    for received in [
        vec![],
        [progress(2), progress(2)].concat(),
        progress(11),
        MessageKind::FileProgress.message(b""),
    ] {
        let mut ours = start_large_file(&monitor);
        ours.write_all(&received).unwrap();
        let last = read_messages(&mut ours);
        assert!(last.iter().all(|(kind, _)| *kind == MessageKind::Close), "{last:?}");
        assert_eq!(ours.read(&mut [0]).unwrap(), 0, "it waits");
    }
}

#[test]
fn network_process_enforces_write_timeout() {
    use std::os::fd::AsFd;
    let monitor = Monitor::new();
    let (connect, nonce) = monitor.connect();
    let (_, stream, client) = monitor.streams(&connect, nonce, &monitor.client);
    let (mut ours, theirs) = UnixStream::pair().unwrap();
    let file = tempfile::tempfile().unwrap();
    let size = 64 << 20;
    file.set_len(size).unwrap();

    let body = [&2u32.to_be_bytes()[..], &size.to_be_bytes(), &[0]].concat();
    fd_passing::send(
        ours.as_fd(),
        &MessageKind::SendFile.message(&body),
        &[file.as_fd()],
        true,
    )
    .unwrap();

    let timeouts = Timeouts {
        write: Duration::from_millis(300),
        ..Timeouts::default()
    };
    let slot = Arc::<ConnectionLimiter>::default().request_rejecting_slot().unwrap();
    super::network::run_proxy(&timeouts, slot, stream, theirs);

    let received = read_messages(&mut ours);
    assert_eq!(received.len(), 1);
    assert_eq!(received[0].0, MessageKind::ClientFailed);
    assert_eq!(decode_error(&received[0].1).kind(), std::io::ErrorKind::TimedOut);
    drop(client);
}

//! A server with short timeouts on a real socket, and clients that are silent, slow or too many.

use std::io::{Read, Write};
use std::net::{SocketAddr, TcpStream};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;
use std::time::{Duration, Instant};

mod packed;

use super::*;
use dsau_transfer::fsx::Select;
use dsau_transfer::keys::{KeyStore, PrivateKey, PublicKey};
use dsau_transfer::tls::{ClientStream, Deadline, Identity};
use dsau_transfer::wire::{self, Code, FileRequest, Hello, Reply, Request};

struct Running {
    address: SocketAddr,
    key: PublicKey,
    client: PrivateKey,
    server: Arc<Server>,
    stop: Arc<AtomicBool>,
    dir: tempfile::TempDir,
}

impl Running {
    fn start(limits: Timeouts, change: impl FnOnce(&mut Config)) -> Running {
        let dir = tempfile::tempdir().unwrap();
        let store = KeyStore::at(dir.path().join("keys"));
        store.prepare().unwrap();
        let key = PrivateKey::generate().unwrap();
        let client = PrivateKey::generate().unwrap();
        store
            .trust("root", "127.0.0.1".parse().unwrap(), &client.public())
            .unwrap();
        std::fs::create_dir(dir.path().join("srv")).unwrap();

        let mut config = Config {
            bind: Some("127.0.0.1".parse().unwrap()),
            multiple: vec![HostPattern::Any],
            ..Config::default()
        };
        config.access.admit.push(AccessRule {
            path: dir.path().join("srv").to_str().unwrap().into(),
            hosts: vec![HostPattern::Any],
            root: Vec::new(),
            place: "test".to_string(),
        });
        change(&mut config);

        let server = Arc::new(Server::bind(config, Identity::new(&key).unwrap(), store, Some(0), limits).unwrap());
        let stop = Arc::new(AtomicBool::new(false));
        let running = server.clone();
        let stopped = stop.clone();
        thread::spawn(move || {
            while !stopped.load(Ordering::Relaxed) {
                running.accept();
                thread::sleep(Duration::from_millis(2));
            }
        });

        Running {
            address: server.address().unwrap(),
            key: key.public(),
            client,
            server,
            stop,
            dir,
        }
    }

    fn tls(&self) -> ClientStream {
        let tcp = TcpStream::connect(self.address).unwrap();
        let identity = Identity::new(&self.client).unwrap();
        identity.connect(tcp, Some(self.key), wait()).unwrap().0
    }

    /// A client after WELCOME.
    fn hello(&self) -> ClientStream {
        let mut stream = self.tls();
        let hello = greeting(PLAIN);
        hello.encode(1, stream.buffer()).unwrap();
        assert!(matches!(
            reply(&mut stream),
            Some(Reply::Welcome { features: PLAIN, .. })
        ));
        assert!(matches!(reply(&mut stream), Some(Reply::Revision(None))));
        stream
    }

    /// A file as its manifest entry describes it.
    fn want(&self, path: &str) -> FileRequest {
        let meta = std::fs::metadata(self.dir.path().join("srv").join(path)).unwrap();
        let mtime = meta.modified().unwrap().duration_since(std::time::UNIX_EPOCH).unwrap();
        FileRequest {
            path: path.into(),
            size: meta.len(),
            mtime: mtime.as_nanos().cast_signed(),
            digest: None,
        }
    }

    fn root(&self) -> bstr::BString {
        self.dir.path().join("srv").to_str().unwrap().into()
    }

    /// Waits until no client is connected.
    fn empty(&self, within: Duration) {
        let start = Instant::now();
        while self.server.connected() > 0 {
            assert!(start.elapsed() < within, "{} still connected", self.server.connected());
            thread::sleep(Duration::from_millis(5));
        }
    }
}

impl Drop for Running {
    fn drop(&mut self) {
        self.stop.store(true, Ordering::Relaxed);
    }
}

/// Without PACKED, which most of these tests do not unpack.
const PLAIN: u32 = wire::REPORTS;
const PACKING: u32 = PLAIN | wire::PACKED;

fn greeting(features: u32) -> Request {
    Request::Hello(Hello {
        versions: wire::VERSIONS,
        features,
        time: std::time::SystemTime::now()
            .duration_since(std::time::UNIX_EPOCH)
            .unwrap()
            .as_secs()
            .cast_signed(),
        user: "root".into(),
        program: wire::program("test"),
    })
}

fn wait() -> Deadline {
    Deadline::after(Duration::from_secs(10))
}

fn reply(stream: &mut ClientStream) -> Option<Reply> {
    let (header, payload) = wire::read_frame(stream, wire::MAX_REPLY).ok()??;
    Some(Reply::decode(header, payload).unwrap())
}

fn short() -> Timeouts {
    let short = Duration::from_millis(300);
    Timeouts {
        handshake: short,
        idle: short,
        write: short,
        slot: short,
        ..Timeouts::default()
    }
}

#[test]
fn silent_clients_time_out_at_every_stage() {
    let running = Running::start(short(), |_| ());
    let mut silent = TcpStream::connect(running.address).unwrap();
    let mut greeted_not = running.tls();
    let mut idle = running.hello();
    let start = Instant::now();
    running.empty(Duration::from_secs(5));
    assert!(start.elapsed() >= Duration::from_millis(100));
    assert_eq!(silent.read(&mut [0; 16]).unwrap_or(0), 0);
    assert!(reply(&mut greeted_not).is_none());
    assert!(reply(&mut idle).is_none());
    running.hello();
}

#[test]
fn client_that_does_not_read_times_out() {
    let running = Running::start(short(), |_| ());
    std::fs::write(running.dir.path().join("srv/big"), vec![7; 64 << 20]).unwrap();
    let mut slow = running.hello();
    let want = running.want("big");
    let size = want.size;
    Request::Fetch { root: running.root() }
        .encode(2, slow.buffer())
        .unwrap();

    Request::Want {
        last: true,
        files: vec![want],
    }
    .encode(2, slow.buffer())
    .unwrap();
    slow.flush().unwrap();

    let mut other = running.hello();
    let manifest = Request::Manifest {
        root: running.root(),
        known: None,
        select: Select::default(),
    };
    manifest.encode(2, other.buffer()).unwrap();
    assert!(matches!(reply(&mut other), Some(Reply::Entries(entries)) if entries.len() == 1));
    drop(other);
    running.empty(Duration::from_secs(5));

    // The client has only a part when it reads at last.
    let mut got = 0;
    while let Some(reply) = reply(&mut slow) {
        match reply {
            Reply::Data(bytes) => got += bytes.len() as u64,
            Reply::FileEnd { .. } => panic!("it got everything"),
            _ => {}
        }
    }
    assert!(got < size);
}

#[test]
fn flood_is_held_to_max_connections() {
    let running = Running::start(Timeouts::default(), |config| config.max_connections = 3);
    let held: Vec<ClientStream> = (0..3).map(|_| running.hello()).collect();
    for _ in 0..40 {
        let tcp = TcpStream::connect(running.address).unwrap();
        let identity = Identity::new(&running.client).unwrap();
        let refused = identity.connect(tcp, Some(running.key), wait()).map(|_| ());
        assert!(
            matches!(
                refused,
                Err(dsau_transfer::tls::TlsError::Busy | dsau_transfer::tls::TlsError::Io(_))
            ),
            "{refused:?}"
        );
        assert!(running.server.connected() <= 3);
    }
    drop(held);
    running.empty(Duration::from_secs(5));
    running.hello();
}

#[test]
fn silent_connections_take_no_slot_or_thread() {
    let running = Running::start(Timeouts::default(), |config| config.max_connections = 3);
    let silent: Vec<TcpStream> = (0..60).map(|_| TcpStream::connect(running.address).unwrap()).collect();
    let start = Instant::now();
    while running.server.connected() < 60 {
        assert!(start.elapsed() < testkit::PATIENCE, "{}", running.server.connected());
        thread::sleep(Duration::from_millis(5));
    }
    assert_eq!(running.server.served(), 0);
    let held: Vec<ClientStream> = (0..3).map(|_| running.hello()).collect();
    assert_eq!(running.server.served(), 3);
    drop((silent, held));
    running.empty(Duration::from_secs(5));
}

/// A client's first TLS record.
fn first_word(running: &Running) -> Vec<u8> {
    let listener = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
    let tcp = TcpStream::connect(listener.local_addr().unwrap()).unwrap();
    let identity = Identity::new(&running.client).unwrap();
    let key = running.key;
    let speaks = thread::spawn(move || identity.connect(tcp, Some(key), wait()).map(|_| ()));
    let (mut heard, _) = listener.accept().unwrap();
    let mut word = vec![0; 4096];
    let count = heard.read(&mut word).unwrap();
    drop(heard);
    speaks.join().unwrap().unwrap_err();
    word[..count].to_vec()
}

#[test]
fn stalled_handshakes_give_way_to_clients() {
    let running = Running::start(Timeouts::default(), |_| ());
    let word = first_word(&running);
    let silent: Vec<TcpStream> = (0..500)
        .map(|_| {
            let mut tcp = TcpStream::connect(running.address).unwrap();
            tcp.write_all(&word).unwrap();
            tcp
        })
        .collect();

    // All come from the client's address, so it has to wait for evictions, but not for timeouts.
    let start = Instant::now();
    let mut served = 0;
    while served < 3 && start.elapsed() < Duration::from_secs(12) {
        let tcp = TcpStream::connect(running.address).unwrap();
        let identity = Identity::new(&running.client).unwrap();
        served += u32::from(identity.connect(tcp, Some(running.key), wait()).is_ok());
        assert!(running.server.served() <= 128);
    }
    assert_eq!(served, 3, "in {:?}", start.elapsed());
    drop(silent);
    running.empty(Duration::from_secs(5));
}

#[test]
fn pipelined_requests_are_answered_in_order() {
    let running = Running::start(Timeouts::default(), |_| ());
    let mut stream = running.hello();
    for id in 10..200 {
        let manifest = Request::Manifest {
            root: running.root(),
            known: None,
            select: Select::default(),
        };
        manifest.encode(id, stream.buffer()).unwrap();
    }

    for id in 10..200 {
        for _ in 0..2 {
            let (header, _) = wire::read_frame(&mut stream, wire::MAX_REPLY).unwrap().unwrap();
            assert_eq!(header.id, id);
        }
    }
}

#[test]
fn chunk_list_and_ranges_match_the_file() {
    let running = Running::start(Timeouts::default(), |_| ());
    let content: Vec<u8> = (0..900_000u32)
        .map(|n| n.wrapping_mul(2_654_435_761).to_be_bytes()[1])
        .collect();
    let path = running.dir.path().join("srv/big");
    std::fs::write(&path, &content).unwrap();

    let want = running.want("big");
    let mut stream = running.hello();
    let ask = |stream: &mut ClientStream, file: &FileRequest, ranges: Option<&[(u64, u64)]>| {
        let root = running.root();
        let file = file.clone();
        let request = match ranges {
            None => Request::Cut { root, file },
            Some(ranges) => Request::Ranges {
                root,
                file,
                ranges: ranges
                    .iter()
                    .map(|(at, len)| wire::ByteRange { at: *at, len: *len })
                    .collect(),
            },
        };
        request.encode(5, stream.buffer()).unwrap();

        let mut replies = vec![reply(stream)];
        while matches!(
            replies.last(),
            Some(Some(Reply::Chunks(_) | Reply::Data(_) | Reply::File { .. }))
        ) {
            replies.push(reply(stream));
        }
        replies
    };

    for _ in 0..2 {
        let replies = ask(&mut stream, &want, None);
        let [Some(Reply::Chunks(chunks)), Some(Reply::FileEnd { digest })] = &replies[..] else {
            panic!("{replies:?}")
        };

        assert_eq!(*digest, dsau_base::digest::blake3(&content));
        let mut rest = &content[..];
        for chunk in chunks {
            let (head, tail) = rest.split_at(chunk.len as usize);
            assert_eq!(*chunk, dsau_base::digest::Chunk::of(head));
            rest = tail;
        }
        assert!(rest.is_empty());

        let replies = ask(&mut stream, &want, Some(&[(10, 100_000), (899_999, 1)]));
        let mut parts = content[10..100_010].to_vec();
        parts.push(content[899_999]);
        let came = replies.iter().flatten().filter_map(|reply| match reply {
            Reply::Data(bytes) => Some(&bytes[..]),
            _ => None,
        });
        assert!(came.collect::<Vec<_>>().concat() == parts);
        assert_eq!(replies[0], Some(Reply::File { size: 100_001 }));

        let end = Reply::FileEnd {
            digest: dsau_base::digest::blake3(&parts),
        };
        assert_eq!(replies.last(), Some(&Some(end)));
    }

    // A file that is missing, not granted or changed is refused, and the connection stays open.
    std::fs::write(running.dir.path().join("secret"), "secret").unwrap();
    for (path, size, code) in [
        ("none", want.size, Code::Missing),
        ("../secret", 6, Code::Refused),
        ("big", want.size - 1, Code::Changed),
    ] {
        let file = FileRequest {
            path: path.into(),
            size,
            ..want.clone()
        };
        for ranges in [None, Some(&[(0, 5)][..])] {
            let replies = ask(&mut stream, &file, ranges);
            assert!(
                matches!(&replies[..], [Some(Reply::FileError { code: told, .. })] if *told == code),
                "{path}: {replies:?}"
            );
        }
    }

    // A range outside the file violates the protocol.
    let replies = ask(&mut stream, &want, Some(&[(899_999, 2)]));
    assert!(matches!(
        replies[..],
        [Some(Reply::Error {
            code: Code::Protocol,
            ..
        })]
    ));
    assert!(reply(&mut stream).is_none());
}

#[test]
fn random_request_bytes_close_with_protocol_error() {
    use proptest::prelude::*;
    let running = Running::start(Timeouts::default(), |config| config.max_connections = 1000);
    let noise = proptest::collection::vec(any::<u8>(), 1..300);
    let mut runner = proptest::test_runner::TestRunner::new(ProptestConfig {
        cases: 60,
        failure_persistence: None,
        ..ProptestConfig::default()
    });
    runner
        .run(&noise, |bytes| {
            let mut stream = running.hello();
            let mut frame = u32::try_from(bytes.len() - 1).unwrap().to_be_bytes().to_vec();
            frame.push(bytes[0]);
            frame.extend([0, 0, 0, 9]);
            frame.extend(&bytes[1..]);
            stream.write_all(&frame).unwrap();
            stream.flush().unwrap();
            match reply(&mut stream) {
                Some(Reply::Error { code, .. }) => prop_assert_eq!(code, Code::Protocol),
                other => prop_assert!(other.is_none(), "{:?}", other),
            }
            Ok(())
        })
        .unwrap();
    running.empty(Duration::from_secs(5));
}

#[test]
fn last_seen_records_each_client_once() {
    for wanted in [true, false] {
        let running = Running::start(short(), |config| config.last_seen = wanted);
        let _ = running.tls();
        drop(running.hello());
        drop(running.hello());
        let seen = running.server.take_sightings();
        let seen: Vec<String> = seen
            .iter()
            .map(|seen| format!("{}{}", seen.direction.sign(), seen.address))
            .collect();
        assert_eq!(seen, if wanted { vec!["-127.0.0.1"] } else { Vec::new() });
        assert!(running.server.take_sightings().is_empty());
    }
}

#[test]
fn busy_reply_has_retry_after() {
    let running = Running::start(Timeouts::default(), |config| config.max_connections = 1);
    // Both are connected before HELLO; there is room for one.
    let mut second = running.tls();
    let _first = running.hello();
    greeting(PACKING).encode(1, second.buffer()).unwrap();
    assert!(matches!(reply(&mut second), Some(Reply::Busy { again: 1.., .. })));
}

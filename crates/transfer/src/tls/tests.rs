use std::io::{Read, Write};
use std::net::{TcpListener, TcpStream};
use std::thread;
use std::time::Duration;

use super::*;

fn wait() -> Deadline {
    Deadline::after(Duration::from_secs(5))
}

fn pair() -> (TcpStream, TcpStream) {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let client = TcpStream::connect(listener.local_addr().unwrap()).unwrap();
    (client, listener.accept().unwrap().0)
}

#[test]
fn both_sides_learn_the_peer_key() {
    let server_key = PrivateKey::generate().unwrap();
    let client_key = PrivateKey::generate().unwrap();
    let (client, server) = pair();
    let identity = Identity::new(&server_key).unwrap();
    let at_server = thread::spawn(move || {
        let (mut stream, key) = identity.accept(server, wait()).unwrap();
        let mut said = [0; 5];
        stream.read_exact(&mut said).unwrap();
        stream.write_all(&said).unwrap();
        stream.flush().unwrap();
        key
    });

    let known = Some(server_key.public());
    let (mut stream, key) = Identity::new(&client_key)
        .unwrap()
        .connect(client, known, wait())
        .unwrap();
    assert_eq!(key, server_key.public());
    stream.write_all(b"hello").unwrap();

    let mut said = [0; 5];
    stream.read_exact(&mut said).unwrap();
    assert_eq!(&said, b"hello");
    assert_eq!(at_server.join().unwrap(), client_key.public());
}

#[test]
fn other_server_key_ends_handshake() {
    let real = PrivateKey::generate().unwrap();
    let false_key = PrivateKey::generate().unwrap();
    let (client, server) = pair();
    let identity = Identity::new(&false_key).unwrap();
    let at_server = thread::spawn(move || identity.accept(server, wait()).map(|_| ()));
    let result = Identity::new(&real)
        .unwrap()
        .connect(client, Some(real.public()), wait());
    assert!(matches!(result, Err(TlsError::OtherKey { shown, .. }) if shown == false_key.public()));
    assert!(matches!(at_server.join().unwrap(), Err(TlsError::KeyRefused)));
}

#[test]
fn garbage_and_silence_end_handshake() {
    let identity = Identity::new(&PrivateKey::generate().unwrap()).unwrap();
    let (mut client, server) = pair();
    client.write_all(b"GET / HTTP/1.0\r\n\r\n").unwrap();
    assert!(matches!(identity.accept(server, wait()), Err(TlsError::Protocol(_))));
    let (_silent, server) = pair();
    let result = identity.accept(server, Deadline::after(Duration::from_millis(200)));
    assert!(matches!(result, Err(TlsError::Io(e)) if e.kind() == io::ErrorKind::TimedOut));
}

#[test]
fn trickling_peer_cannot_extend_deadline() {
    let identity = Identity::new(&PrivateKey::generate().unwrap()).unwrap();
    let (mut client, server) = pair();
    // Announces a record of 16 KiB, then sends single bytes.
    let trickle = thread::spawn(move || {
        let _ = client.write_all(&[0x16, 3, 1, 0x3f, 0xff, 1, 0, 0x3f, 0xf0]);
        // The connection must be closed before the record is complete.
        assert!((0..3_000).any(|_| {
            thread::sleep(Duration::from_millis(20));
            client.write_all(&[0]).is_err()
        }));
    });
    let result = identity.accept(server, Deadline::after(Duration::from_millis(300)));
    assert!(matches!(result, Err(TlsError::Io(e)) if e.kind() == io::ErrorKind::TimedOut));
    trickle.join().unwrap();
}

#[test]
fn refusal_alerts_are_understood() {
    for (busy, denied) in [(true, false), (false, true)] {
        let (client, server) = pair();
        let at_server = thread::spawn(move || refuse(server, busy, Duration::from_secs(1)));
        let identity = Identity::new(&PrivateKey::generate().unwrap()).unwrap();
        let error = identity.connect(client, None, wait()).map(|_| ()).unwrap_err();
        assert_eq!(matches!(error, TlsError::Denied), denied, "{error:?}");
        assert_eq!(matches!(error, TlsError::Busy), busy, "{error:?}");
        at_server.join().unwrap();
    }
}

/// A handshake whose key is elsewhere. `shown` may alter the proof before it is verified.
fn handshake_with_remote_key(shown: fn(&mut ClientProof)) -> (PublicKey, Result<PublicKey, &'static str>) {
    handshake_of_client(provider(), shown)
}

fn handshake_of_client(
    client_provider: CryptoProvider,
    shown: impl FnOnce(&mut ClientProof),
) -> (PublicKey, Result<PublicKey, &'static str>) {
    let server_key = PrivateKey::generate().unwrap();
    let client_key = PrivateKey::generate().unwrap();
    let (client, server) = pair();
    let known = Some(server_key.public());
    let at_client = {
        let client_key = client_key.clone();
        thread::spawn(move || {
            Identity::with_provider(&client_key, client_provider)
                .unwrap()
                .connect(client, known, wait())
                .map(|_| ())
        })
    };

    let keyless = KeylessServer::new(server_key.public()).unwrap();
    let verifier = HandshakeVerifier::new(Identity::new(&server_key).unwrap()).unwrap();
    let nonce = verifier.nonce();
    let shared = Arc::new(Mutex::new(verifier));
    let signer = shared.clone();
    let sign: SignFn = Box::new(move |message| signer.lock().unwrap().sign(message).map_err(io::Error::other));
    let (_stream, mut proof) = keyless.accept(server, wait(), nonce, sign).unwrap();
    at_client.join().unwrap().unwrap();
    shown(&mut proof);

    let verifier = Arc::into_inner(shared).unwrap().into_inner().unwrap();
    (
        client_key.public(),
        verifier.verify(&proof).map_err(|invalid| invalid.0),
    )
}

#[test]
fn remote_key_handshake_proves_client_key() {
    let (client, verified) = handshake_with_remote_key(|_| ());
    assert_eq!(verified, Ok(client));
}

#[test]
fn client_with_other_groups_proves_its_key() {
    use rustls::crypto::ring::kx_group::{SECP256R1, SECP384R1, X25519};
    for (kx_groups, needs_retry) in [
        (vec![X25519, SECP256R1, SECP384R1], false),
        (vec![SECP384R1, X25519], true),
    ] {
        let (client, verified) = handshake_of_client(
            CryptoProvider {
                kx_groups,
                ..provider()
            },
            |proof| {
                let message_hash = 254;
                assert_eq!(proof.transcript[0] == message_hash, needs_retry);
            },
        );
        assert_eq!(verified, Ok(client));
    }
}

#[test]
fn altered_proof_is_rejected() {
    let (_, verified) = handshake_with_remote_key(|proof| proof.signature[0] ^= 1);
    assert_eq!(verified, Err("the client has not signed it"));
    let (_, verified) = handshake_with_remote_key(|proof| proof.transcript.clear());
    assert!(verified.is_err());
    let (_, verified) = handshake_with_remote_key(|proof| proof.transcript.push(0));
    assert_eq!(verified, Err("trailing data"));

    let (_, verified) = handshake_with_remote_key(|proof| {
        let end = proof.transcript.len();
        // The last byte of the client's key, before the two of its extensions.
        proof.transcript[end - 3] ^= 1;
    });
    assert_eq!(verified, Err("the client has not signed it"));

    // One altered byte in each sixteenth of the transcript.
    fn damage<const N: usize>(proof: &mut ClientProof) {
        let at = proof.transcript.len() * N / 16;
        proof.transcript[at] ^= 1;
    }

    let all: [fn(&mut ClientProof); 16] = [
        damage::<0>,
        damage::<1>,
        damage::<2>,
        damage::<3>,
        damage::<4>,
        damage::<5>,
        damage::<6>,
        damage::<7>,
        damage::<8>,
        damage::<9>,
        damage::<10>,
        damage::<11>,
        damage::<12>,
        damage::<13>,
        damage::<14>,
        damage::<15>,
    ];
    for damage in all {
        assert!(handshake_with_remote_key(damage).1.is_err());
    }
}

#[test]
fn proof_of_other_handshake_is_rejected() {
    static OLD: Mutex<Option<ClientProof>> = Mutex::new(None);
    let (_, verified) = handshake_with_remote_key(|proof| *OLD.lock().unwrap() = Some(proof.clone()));
    assert!(verified.is_ok());
    let (_, verified) = handshake_with_remote_key(|proof| *proof = OLD.lock().unwrap().take().unwrap());
    assert_eq!(verified, Err("it belongs to a different handshake"));
}

#[test]
fn only_one_server_signature_per_handshake() {
    let key = PrivateKey::generate().unwrap();
    let begin = || HandshakeVerifier::new(Identity::new(&key).unwrap()).unwrap();
    let message = |context: &[u8], hash: usize| [&[b' '; 64], context, &vec![7; hash]].concat();
    let server = b"TLS 1.3, server CertificateVerify\0";
    for wrong in [
        message(b"TLS 1.3, client CertificateVerify\0", 32),
        message(server, 31),
        message(server, 33),
        message(server, 0),
        b"anything".to_vec(),
        Vec::new(),
    ] {
        assert!(begin().sign(&wrong).is_err());
    }

    let mut verifier = begin();
    let right = message(server, 32);
    let signature = verifier.sign(&right).unwrap();
    assert!(key.public().verify(&right, &signature) && !key.public().verify(&right[1..], &signature));
    assert!(verifier.sign(&right).is_err());
}

//! With privilege separation, one process makes the TLS handshake and another holds the private key. This is the part of the key holder:
//! it signs for the server, then verifies what the client has signed.
//!
//! The other process is not trusted, so it must prove who the client is. The proof is the *transcript*, all handshake messages before the
//! client's signature, together with that signature. The transcript contains the random number that was made here for this handshake, our
//! key and our signature. So a signature that a client gave to another server, or to this one at another time, does not pass.

use ring::digest::{Algorithm, SHA256, SHA384, digest};
use ring::rand::{SecureRandom, SystemRandom};
use rustls::SignatureScheme;

use super::remote_key::ClientProof;
use super::{Identity, TlsError, protocol};
use crate::keys::PublicKey;

/// Handshake message types (RFC 8446, 4).
#[derive(Clone, Copy, PartialEq, Eq)]
#[repr(u8)]
enum HandshakeType {
    ClientHello = 1,
    /// Also a HelloRetryRequest.
    ServerHello = 2,
    EncryptedExtensions = 8,
    Certificate = 11,
    CertificateRequest = 13,
    CertificateVerify = 15,
    Finished = 20,
    MessageHash = 254,
}

/// CertificateVerify signs 64 blanks, a context string and the transcript hash (RFC 8446, 4.4.3).
const SIGNED_PADDING: [u8; 64] = [b' '; 64];
const SERVER_CONTEXT: &[u8] = b"TLS 1.3, server CertificateVerify\0";
const CLIENT_CONTEXT: &[u8] = b"TLS 1.3, client CertificateVerify\0";
/// A CertificateVerify before its signature: the scheme ed25519 (RFC 8446, 4.2.3), and 64 bytes of signature.
const ED25519_SIGNATURE: [u8; 4] = [8, 7, 0, 64];
/// The random number in a ServerHello, after the version.
const SERVER_RANDOM: std::ops::Range<usize> = 2..34;

/// The key holder's state of one handshake.
pub struct HandshakeVerifier {
    identity: Identity,
    nonce: [u8; 32],
    /// The transcript hash that was signed, and the signature.
    signed: Option<(Vec<u8>, Vec<u8>)>,
}

/// Why a proof was not accepted.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{0}")]
pub struct InvalidProof(pub &'static str);

impl HandshakeVerifier {
    /// Begins a handshake with a new random number.
    pub fn new(identity: Identity) -> Result<Self, TlsError> {
        let mut nonce = [0; 32];
        SystemRandom::new()
            .fill(&mut nonce)
            .map_err(|_| TlsError::Protocol("cannot get random numbers".to_string()))?;
        Ok(HandshakeVerifier {
            identity,
            nonce,
            signed: None,
        })
    }

    /// The random number that the ServerHello must contain.
    pub fn nonce(&self) -> [u8; 32] {
        self.nonce
    }

    /// Signs the server's CertificateVerify, once for each handshake. Any other message is refused: this host uses the same key as a client
    /// of other servers, and the untrusted process must not get a signature with which to pose as that client.
    pub fn sign(&mut self, message: &[u8]) -> Result<Vec<u8>, TlsError> {
        let refused = |why: &str| TlsError::Protocol(format!("no signature: {why}"));
        let hash = message
            .strip_prefix(&SIGNED_PADDING[..])
            .and_then(|rest| rest.strip_prefix(SERVER_CONTEXT));
        // The hash is SHA-256 or SHA-384.
        let Some(hash) = hash.filter(|hash| matches!(hash.len(), 32 | 48)) else {
            return Err(refused("not a server's CertificateVerify"));
        };

        if self.signed.is_some() {
            return Err(refused("already signed in this handshake"));
        }

        let signer = self.identity.key.key.choose_scheme(&[SignatureScheme::ED25519]);
        let signature = match signer {
            Some(signer) => signer.sign(message).map_err(protocol)?,
            None => return Err(refused("the key is not an Ed25519 key")),
        };
        self.signed = Some((hash.to_vec(), signature.clone()));
        Ok(signature)
    }

    /// Returns the key that the client has proved to hold in this handshake, or why the proof is not valid.
    pub fn verify(self, proof: &ClientProof) -> Result<PublicKey, InvalidProof> {
        self.check(proof).map_err(InvalidProof)
    }

    fn check(self, proof: &ClientProof) -> Result<PublicKey, &'static str> {
        let (signed_hash, signature) = self.signed.as_ref().ok_or("nothing was signed")?;
        let transcript = &proof.transcript[..];
        let mut messages = Messages(transcript);
        // After a HelloRetryRequest the transcript begins with a hash of the first ClientHello (RFC 8446, 4.4.1).
        if transcript.first() == Some(&(HandshakeType::MessageHash as u8)) {
            messages.take(HandshakeType::MessageHash)?;
            messages.take(HandshakeType::ServerHello)?;
        }
        messages.take(HandshakeType::ClientHello)?;

        let server_hello = messages.take(HandshakeType::ServerHello)?;
        if server_hello.get(SERVER_RANDOM) != Some(&self.nonce[..]) {
            return Err("it belongs to a different handshake");
        }

        let algorithm = hash_algorithm(server_hello).ok_or("unknown cipher suite")?;
        messages.take(HandshakeType::EncryptedExtensions)?;
        messages.take(HandshakeType::CertificateRequest)?;
        let our_key = self.identity.key.cert.first().ok_or("there is no key")?;
        if key_in_certificate(messages.take(HandshakeType::Certificate)?)? != &our_key[..] {
            return Err("the client received a key other than ours");
        }

        // Our signature is over everything up to here.
        let signed_len = transcript.len() - messages.0.len();
        let signed = transcript.get(..signed_len).unwrap_or_default();
        if digest(algorithm, signed).as_ref() != &signed_hash[..] {
            return Err("it does not match the signed data");
        }

        let certificate_verify = messages.take(HandshakeType::CertificateVerify)?;
        if certificate_verify.strip_prefix(&ED25519_SIGNATURE) != Some(&signature[..]) {
            return Err("it does not contain our signature");
        }
        messages.take(HandshakeType::Finished)?;

        // The client's key ends the transcript, and the client's signature is over all of it.
        let client_key = key_in_certificate(messages.take(HandshakeType::Certificate)?)?;
        let client_key = PublicKey::from_spki(client_key).ok_or("the client presented no Ed25519 key")?;
        if !messages.0.is_empty() {
            return Err("trailing data");
        }

        let signed = [
            &SIGNED_PADDING[..],
            CLIENT_CONTEXT,
            digest(algorithm, transcript).as_ref(),
        ]
        .concat();
        if client_key.verify(&signed, &proof.signature) {
            Ok(client_key)
        } else {
            Err("the client has not signed it")
        }
    }
}

/// The handshake messages that are left of a transcript.
struct Messages<'a>(&'a [u8]);

impl<'a> Messages<'a> {
    /// Takes the next message, which must be of this type, and returns its body.
    fn take(&mut self, expected: HandshakeType) -> Result<&'a [u8], &'static str> {
        let malformed = "not a handshake";
        // A message has one byte for its type, and three for its length.
        let [kind, a, b, c, rest @ ..] = self.0 else {
            return Err(malformed);
        };
        let len = u32::from_be_bytes([0, *a, *b, *c]) as usize;
        if *kind != expected as u8 || len > rest.len() {
            return Err(malformed);
        }
        let (body, after) = rest.split_at(len);
        self.0 = after;
        Ok(body)
    }
}

/// The hash function of the cipher suite in a ServerHello. The suite follows the session id, which has its length
/// before it.
fn hash_algorithm(server_hello: &[u8]) -> Option<&'static Algorithm> {
    let session_id_len = usize::from(*server_hello.get(SERVER_RANDOM.end)?);
    let suite = SERVER_RANDOM.end + 1 + session_id_len;
    match server_hello.get(suite..suite + 2)? {
        // TLS_AES_128_GCM_SHA256 and TLS_CHACHA20_POLY1305_SHA256
        [0x13, 1 | 3] => Some(&SHA256),
        // TLS_AES_256_GCM_SHA384
        [0x13, 2] => Some(&SHA384),
        _ => None,
    }
}

/// The only key in a Certificate message (RFC 8446, 4.4.2): an empty context, the length of the list, the length of the
/// key, the key, and an empty list of extensions.
fn key_in_certificate(body: &[u8]) -> Result<&[u8], &'static str> {
    let malformed = "missing key";
    let [0, a, b, c, list @ ..] = body else {
        return Err(malformed);
    };
    let [d, e, f, entry @ ..] = list else {
        return Err(malformed);
    };
    let list_len = u32::from_be_bytes([0, *a, *b, *c]) as usize;
    let key_len = u32::from_be_bytes([0, *d, *e, *f]) as usize;
    if list_len != list.len() || entry.len() != key_len + 2 || entry.get(key_len..) != Some(&[0, 0]) {
        return Err(malformed);
    }
    entry.get(..key_len).ok_or(malformed)
}

//! A TLS server whose private key is in another process. That process signs, then verifies the client's signature
//! against the recorded transcript (`handshake_proof`), so it does not have to trust this one.

use std::cell::RefCell;
use std::io;

use std::sync::Arc;

use rustls::crypto::hash::{Context, Hash, HashAlgorithm, Output};
use rustls::crypto::{GetRandomFailed, SecureRandom};
use rustls::sign::{CertifiedKey, Signer, SigningKey};
use rustls::{
    CipherSuiteCommon, Error, ServerConfig, SignatureAlgorithm, SignatureScheme, SupportedCipherSuite, Tls13CipherSuite,
};
use rustls_pki_types::CertificateDer;

use super::{Deadline, ServerStream, TlsError, server_config};
use crate::keys::PublicKey;

/// Signs a message with the remote key.
pub type SignFn = Box<dyn FnMut(&[u8]) -> io::Result<Vec<u8>>>;

/// The evidence that a client holds its private key.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ClientProof {
    /// All handshake messages up to the client's Certificate.
    pub transcript: Vec<u8>,
    /// The client's signature in its CertificateVerify.
    pub signature: Vec<u8>,
}

/// The state of the handshake that runs on this thread. It is thread-local, because rustls calls hash functions, random number generators
/// and signers without saying for which connection.
struct Handshake {
    nonce: [u8; 32],
    sign: Option<SignFn>,
    proof: ClientProof,
}

thread_local! {
    static HANDSHAKE: RefCell<Option<Handshake>> = const { RefCell::new(None) };
}

/// A server without its private key. Cheap to clone.
#[derive(Clone)]
pub struct KeylessServer {
    server: Arc<ServerConfig>,
}

impl KeylessServer {
    pub fn new(key: PublicKey) -> Result<Self, TlsError> {
        let mut provider = super::provider();
        provider.secure_random = &FixedNonceRng;
        provider.cipher_suites = provider.cipher_suites.into_iter().map(recording_suite).collect();
        let provider = Arc::new(provider);
        let certified = CertifiedKey::new(vec![CertificateDer::from(key.spki())], Arc::new(RemoteSigningKey));
        Ok(KeylessServer {
            server: Arc::new(server_config(&provider, Arc::new(certified), record_client_signature)?),
        })
    }

    /// Makes a handshake. `nonce` becomes the random number of the ServerHello. The proof must be verified by the
    /// holder of the key.
    pub fn accept(
        &self,
        socket: impl Into<super::Socket>,
        deadline: Deadline,
        nonce: [u8; 32],
        sign: SignFn,
    ) -> Result<(ServerStream, ClientProof), TlsError> {
        HANDSHAKE.set(Some(Handshake {
            nonce,
            sign: Some(sign),
            proof: ClientProof::default(),
        }));
        let accepted = super::accept(&self.server, socket.into(), deadline);
        let proof = HANDSHAKE.take().map(|handshake| handshake.proof);
        let (stream, _) = accepted?;
        Ok((stream, proof.unwrap_or_default()))
    }
}

/// Records the client's signature if the handshake on this thread needs a proof.
fn record_client_signature(signature: &[u8]) {
    HANDSHAKE.with_borrow_mut(|handshake| {
        if let Some(handshake) = handshake {
            handshake.proof.signature = signature.to_vec();
        }
    });
}

/// A request for 32 random bytes in a handshake is for the ServerHello, and gets the nonce from the holder of the key. rustls asks again
/// after a HelloRetryRequest. It would also ask for tickets, which are off; the secret of the key exchange does not come from here.
#[derive(Debug)]
struct FixedNonceRng;

impl SecureRandom for FixedNonceRng {
    fn fill(&self, space: &mut [u8]) -> Result<(), GetRandomFailed> {
        let nonce = if space.len() == 32 {
            HANDSHAKE.with_borrow(|handshake| Some(handshake.as_ref()?.nonce))
        } else {
            None
        };
        match nonce {
            Some(nonce) => {
                space.copy_from_slice(&nonce);
                Ok(())
            }
            None => super::provider().secure_random.fill(space),
        }
    }
}

#[derive(Debug)]
struct RemoteSigningKey;

impl SigningKey for RemoteSigningKey {
    fn choose_scheme(&self, offered: &[SignatureScheme]) -> Option<Box<dyn Signer>> {
        let known = offered.contains(&SignatureScheme::ED25519);
        known.then(|| Box::new(RemoteSigningKey) as Box<dyn Signer>)
    }

    fn algorithm(&self) -> SignatureAlgorithm {
        SignatureAlgorithm::ED25519
    }
}

impl Signer for RemoteSigningKey {
    fn sign(&self, message: &[u8]) -> Result<Vec<u8>, Error> {
        let sign = HANDSHAKE.with_borrow_mut(|handshake| handshake.as_mut()?.sign.take());
        let mut sign = sign.ok_or_else(|| Error::General("no signer for this handshake".to_string()))?;
        sign(message).map_err(|error| Error::General(format!("signing failed: {error}")))
    }

    fn scheme(&self) -> SignatureScheme {
        SignatureScheme::ED25519
    }
}

/// A cipher suite whose hash function records its input. Leaked, because rustls wants `'static`; there is one
/// `KeylessServer` in a process.
fn recording_suite(suite: SupportedCipherSuite) -> SupportedCipherSuite {
    // Irrefutable, because rustls is built without TLS 1.2.
    let SupportedCipherSuite::Tls13(suite) = suite;
    SupportedCipherSuite::Tls13(Box::leak(Box::new(Tls13CipherSuite {
        common: CipherSuiteCommon {
            suite: suite.common.suite,
            hash_provider: Box::leak(Box::new(RecordingHash(suite.common.hash_provider))),
            confidentiality_limit: suite.common.confidentiality_limit,
        },
        hkdf_provider: suite.hkdf_provider,
        aead_alg: suite.aead_alg,
        quic: None,
    })))
}

struct RecordingHash(&'static dyn Hash);

impl Hash for RecordingHash {
    fn start(&self) -> Box<dyn Context> {
        Box::new(TranscriptRecorder {
            inner: self.0.start(),
            bytes: Vec::new(),
        })
    }

    fn hash(&self, data: &[u8]) -> Output {
        self.0.hash(data)
    }

    fn output_len(&self) -> usize {
        self.0.output_len()
    }

    fn algorithm(&self) -> HashAlgorithm {
        self.0.algorithm()
    }
}

struct TranscriptRecorder {
    inner: Box<dyn Context>,
    bytes: Vec<u8>,
}

impl TranscriptRecorder {
    /// Saves the input so far as the transcript of the proof. It is called whenever rustls takes a hash, and each call overwrites the
    /// previous transcript, until the client's signature has been recorded. The last hash before that signature is the one that the client
    /// has signed, so its input remains.
    fn record(&self) {
        HANDSHAKE.with_borrow_mut(|handshake| {
            if let Some(handshake) = handshake
                && handshake.proof.signature.is_empty()
            {
                handshake.proof.transcript.clone_from(&self.bytes);
            }
        });
    }
}

impl Context for TranscriptRecorder {
    fn fork_finish(&self) -> Output {
        self.record();
        self.inner.fork_finish()
    }

    fn fork(&self) -> Box<dyn Context> {
        Box::new(TranscriptRecorder {
            inner: self.inner.fork(),
            bytes: self.bytes.clone(),
        })
    }

    fn finish(self: Box<Self>) -> Output {
        self.record();
        self.inner.finish()
    }

    fn update(&mut self, data: &[u8]) {
        self.bytes.extend_from_slice(data);
        self.inner.update(data);
    }
}

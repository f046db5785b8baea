//! TLS 1.3 with raw public keys on both sides (RFC 7250). The only module that uses rustls.
//!
//! A completed handshake proves that the peer holds the private key that belongs to the public key it has shown. The
//! client checks during the handshake that this is the pinned key of the server. The server checks the client's key
//! after it, when HELLO has named the user.
//!
//! | file | owns |
//! |---|---|
//! | `verify` | the checks during a handshake |
//! | `socket` | what TLS runs on |
//! | `stream` | an encrypted stream with deadlines and gathered writes |
//! | `remote_key` | a server whose private key is in another process |
//! | `handshake_proof` | the process with that key: signs for the server and verifies the client |

mod handshake_proof;
mod remote_key;
mod socket;
mod stream;
mod verify;

pub use stream::{ClientStream, Deadline, ServerStream};

pub use handshake_proof::HandshakeVerifier;
pub use remote_key::{ClientProof, KeylessServer, SignFn};
pub use socket::Socket;
use stream::TlsStream;
pub use stream::refuse;

use std::io;
use std::net::Ipv4Addr;
use std::sync::{Arc, Mutex, PoisonError};

use rustls::client::AlwaysResolvesClientRawPublicKeys;
use rustls::crypto::CryptoProvider;
use rustls::server::AlwaysResolvesServerRawPublicKeys;
use rustls::sign::CertifiedKey;
use rustls::{AlertDescription, ClientConfig, ClientConnection, ServerConfig, ServerConnection};
use rustls_pki_types::{CertificateDer, PrivateKeyDer, PrivatePkcs8KeyDer, ServerName};

use crate::keys::{PrivateKey, PublicKey};

/// Why there is no encrypted connection.
#[derive(Debug, thiserror::Error)]
pub enum TlsError {
    /// The peer has another key than the pinned one.
    #[error("its key ({shown:?}) does not match the trusted one ({known:?})")]
    OtherKey { shown: PublicKey, known: PublicKey },
    /// The peer does not accept connections from our address.
    #[error("it does not accept connections from this address")]
    Denied,
    /// The peer has reached its limit of connections.
    #[error("it is too busy")]
    Busy,
    #[error("it does not accept our key")]
    KeyRefused,
    /// The peer does not speak TLS 1.3 or violates it.
    #[error("{0}")]
    Protocol(String),
    /// The connection failed. The kind is `TimedOut` if the peer was silent.
    #[error(transparent)]
    Io(#[from] io::Error),
}

/// This host's key pair, ready for handshakes. Cheap to clone.
#[derive(Clone)]
pub struct Identity {
    key: Arc<CertifiedKey>,
    provider: Arc<CryptoProvider>,
    server: Arc<ServerConfig>,
}

/// Every version of dsau sends a key share only for X25519. A server that prefers another group would cost a round trip.
#[expect(deprecated, reason = "ring has no post-quantum key exchange; SECURITY.md says so")]
fn provider() -> CryptoProvider {
    CryptoProvider {
        kx_groups: vec![rustls::crypto::ring::kx_group::X25519],
        ..rustls::crypto::ring::default_provider()
    }
}

impl Identity {
    /// Prepares a key for handshakes.
    pub fn new(key: &PrivateKey) -> Result<Self, TlsError> {
        Identity::with_provider(key, provider())
    }

    fn with_provider(key: &PrivateKey, provider: CryptoProvider) -> Result<Self, TlsError> {
        let provider = Arc::new(provider);
        let der = PrivateKeyDer::Pkcs8(PrivatePkcs8KeyDer::from(key.pkcs8()));
        let signing = provider.key_provider.load_private_key(der).map_err(protocol)?;
        // In place of a certificate (RFC 7250, 3).
        let certified = CertifiedKey::new(vec![CertificateDer::from(key.public().spki())], signing);
        let certified = Arc::new(certified);
        let server = server_config(&provider, certified.clone(), |_| ())?;
        Ok(Identity {
            key: certified,
            provider,
            server: Arc::new(server),
        })
    }

    /// Makes the server's side of a handshake. Returns the key that the client has proved to hold.
    pub fn accept(&self, socket: impl Into<Socket>, deadline: Deadline) -> Result<(ServerStream, PublicKey), TlsError> {
        accept(&self.server, socket.into(), deadline)
    }

    pub fn public(&self) -> Option<PublicKey> {
        PublicKey::from_spki(self.key.cert.first()?)
    }

    /// Makes the client's side of a handshake. With `known`, any other server key ends it. Without, the caller must
    /// decide about the returned key before it sends anything.
    pub fn connect(
        &self,
        socket: impl Into<Socket>,
        known: Option<PublicKey>,
        deadline: Deadline,
    ) -> Result<(ClientStream, PublicKey), TlsError> {
        // rustls needs a name, which is neither sent nor checked.
        let name = ServerName::IpAddress(Ipv4Addr::UNSPECIFIED.into());
        // The verifier stores the server's key here, so that the error of a failed handshake can name it.
        let shown = Arc::new(Mutex::new(None));
        let verifier = verify::PinnedServer::new(&self.provider, known, shown.clone());
        let mut config = ClientConfig::builder_with_provider(self.provider.clone())
            .with_protocol_versions(&[&rustls::version::TLS13])
            .map_err(protocol)?
            .dangerous()
            .with_custom_certificate_verifier(Arc::new(verifier))
            .with_client_cert_resolver(Arc::new(AlwaysResolvesClientRawPublicKeys::new(self.key.clone())));
        config.resumption = rustls::client::Resumption::disabled();
        config.enable_sni = false;

        let tls = ClientConnection::new(Arc::new(config), name).map_err(protocol)?;
        let mut stream = TlsStream::new(tls, socket.into(), deadline)?;
        stream.probe_often()?;
        if let Err(error) = stream.handshake() {
            let shown = *shown.lock().unwrap_or_else(PoisonError::into_inner);
            return Err(match (shown, known) {
                (Some(shown), Some(known)) if shown != known => TlsError::OtherKey { shown, known },
                _ => error,
            });
        }

        let key = stream
            .peer()
            .ok_or_else(|| TlsError::Protocol("the server presented no key".to_string()))?;
        stream.read_ahead();
        Ok((stream, key))
    }
}

/// The settings of a server, whether its key is here or in another process. `on_client_signature` gets the valid
/// signature of each client.
fn server_config(
    provider: &Arc<CryptoProvider>,
    certified: Arc<CertifiedKey>,
    on_client_signature: fn(&[u8]),
) -> Result<ServerConfig, TlsError> {
    let mut server = ServerConfig::builder_with_provider(provider.clone())
        .with_protocol_versions(&[&rustls::version::TLS13])
        .map_err(protocol)?
        .with_client_cert_verifier(Arc::new(verify::AnyClient::new(provider, on_client_signature)))
        .with_cert_resolver(Arc::new(AlwaysResolvesServerRawPublicKeys::new(certified)));
    // No session resumption: every connection proves its keys anew.
    server.send_tls13_tickets = 0;
    server.session_storage = Arc::new(rustls::server::NoServerSessionStorage {});
    Ok(server)
}

fn accept(
    server: &Arc<ServerConfig>,
    socket: Socket,
    deadline: Deadline,
) -> Result<(ServerStream, PublicKey), TlsError> {
    let tls = ServerConnection::new(server.clone()).map_err(protocol)?;
    let mut stream = TlsStream::new(tls, socket, deadline)?;
    stream.handshake()?;
    let key = stream
        .peer()
        .ok_or_else(|| TlsError::Protocol("the client presented no key".to_string()))?;
    Ok((stream, key))
}

/// Translates an error of rustls. The first two alerts are those that [`refuse`] sends.
fn protocol(error: rustls::Error) -> TlsError {
    match error {
        rustls::Error::AlertReceived(AlertDescription::AccessDenied) => TlsError::Denied,
        rustls::Error::AlertReceived(AlertDescription::InternalError) => TlsError::Busy,
        rustls::Error::AlertReceived(
            AlertDescription::BadCertificate
            | AlertDescription::CertificateUnknown
            | AlertDescription::UnknownCA
            | AlertDescription::DecryptError,
        ) => TlsError::KeyRefused,
        rustls::Error::InvalidMessage(_) => TlsError::Protocol("it does not speak the csync protocol".to_string()),
        other => TlsError::Protocol(other.to_string()),
    }
}

/// Unwraps a TLS error that rustls has put into an I/O error.
pub fn io_error(error: io::Error) -> TlsError {
    match error.get_ref().and_then(|inner| inner.downcast_ref::<rustls::Error>()) {
        Some(inner) => protocol(inner.clone()),
        None => TlsError::Io(error),
    }
}

#[cfg(test)]
mod tests;

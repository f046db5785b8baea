//! Log messages for clients that are rejected before their session. Both processes use them.

use std::io::ErrorKind;
use std::net::IpAddr;

use dsau_transfer::tls::TlsError;

pub(super) fn log_server_full(address: IpAddr, max_connections: usize) {
    ::log::warn!(
        "{address}: refused: Server is currently too busy -- increase MaxConnections or Splaytime? ({max_connections} connections)"
    );
}

pub(super) fn log_failed_handshake(address: IpAddr, error: &TlsError) {
    match error {
        TlsError::KeyRefused => ::log::warn!("{address}: disconnected: it does not accept this server's key"),
        TlsError::Io(e) if e.kind() == ErrorKind::TimedOut => {
            ::log::warn!("{address}: refused: handshake timed out");
        }
        TlsError::Io(e) => ::log::debug!("{address}: no handshake: {e}"),
        error => ::log::warn!("{address}: refused: no handshake: {error}"),
    }
}

//! Hexadecimal and base64.

use base64::Engine;
use base64::engine::general_purpose::{STANDARD, STANDARD_NO_PAD};

/// Lower-case hexadecimal.
pub fn hex(bytes: &[u8]) -> String {
    bytes.iter().map(|b| format!("{b:02x}")).collect()
}

/// Base64 (RFC 4648), with padding or without, as in the fingerprints of ssh-keygen(1).
pub fn base64(bytes: &[u8], pad: bool) -> String {
    if pad { STANDARD } else { STANDARD_NO_PAD }.encode(bytes)
}

/// Decodes base64 with padding.
pub fn from_base64(text: &[u8]) -> Option<Vec<u8>> {
    STANDARD.decode(text).ok()
}

//! Bytes on their way through a shell.

pub use dsau_base::text::shell::quote;

/// Escapes bytes so that no shell, whichever it is, changes them. `printf %b` decodes the result.
pub fn encode(bytes: &[u8]) -> Vec<u8> {
    let mut text = Vec::with_capacity(bytes.len());
    for &b in bytes {
        match b {
            b'a'..=b'z' | b'A'..=b'Z' | b'0'..=b'9' => text.push(b),
            b'_' | b'-' | b'.' | b'/' | b',' | b':' | b'@' | b'+' | b'%' => text.push(b),
            _ => text.extend_from_slice(format!("\\0{b:03o}").as_bytes()),
        }
    }
    text
}

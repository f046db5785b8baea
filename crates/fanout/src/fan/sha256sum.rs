//! Lines in the format of sha256sum(1): the digest, a blank, `*` and the name. A backslash before the digest says that the
//! name is escaped.

use dsau_base::digest::hex;

/// The digest in hexadecimal, and the name.
pub(super) fn parse_line(line: &[u8]) -> Option<(&[u8], Vec<u8>)> {
    let (line, escaped) = match line.strip_prefix(b"\\") {
        Some(line) => (line, true),
        None => (line, false),
    };
    // The 64 digits are followed by a blank and a character for the mode.
    let digest = line.get(..64)?;
    let name = line.get(66..)?;
    Some((digest, if escaped { unescape(name) } else { name.to_vec() }))
}

fn unescape(name: &[u8]) -> Vec<u8> {
    let mut plain = Vec::with_capacity(name.len());
    let mut bytes = name.iter();
    while let Some(&byte) = bytes.next() {
        plain.push(match byte {
            b'\\' => match bytes.next() {
                Some(b'n') => b'\n',
                Some(b'r') => b'\r',
                _ => b'\\',
            },
            byte => byte,
        });
    }
    plain
}

/// Appends a line.
pub(super) fn write_line(to: &mut Vec<u8>, digest: &[u8], name: &[u8]) {
    let mut escaped = Vec::new();
    for &b in name {
        match b {
            b'\\' => escaped.extend_from_slice(b"\\\\"),
            b'\n' => escaped.extend_from_slice(b"\\n"),
            b'\r' => escaped.extend_from_slice(b"\\r"),
            _ => escaped.push(b),
        }
    }

    if escaped != name {
        to.push(b'\\');
    }
    to.extend_from_slice(hex(digest).as_bytes());
    to.extend_from_slice(b" *");
    to.extend_from_slice(&escaped);
    to.push(b'\n');
}

//! What a file of age(1) shows without the key. The format: <https://age-encryption.org/v1>.

use base64::Engine;
use bstr::ByteSlice;

const BINARY: &[u8] = b"age-encryption.org/";
const ARMORED: &[u8] = b"-----BEGIN AGE ENCRYPTED FILE-----";
/// The bytes of a payload without content: a nonce, and the tag of its only chunk.
const OVERHEAD: usize = 16 + 16;

pub(super) fn is_encrypted(file: &[u8]) -> bool {
    [BINARY, ARMORED]
        .iter()
        .any(|start| file.trim_start().starts_with(start))
}

/// Whether the plain text has at most one byte, such as a line end.
pub(super) fn is_empty(file: &[u8]) -> bool {
    let Some(armored) = file.trim_start().strip_prefix(ARMORED) else {
        return has_no_content(file);
    };
    let encoded = bstr::concat(armored.fields().take_while(|line| !line.starts_with(b"-")));
    base64::prelude::BASE64_STANDARD
        .decode(encoded)
        .is_ok_and(|file| has_no_content(&file))
}

/// The payload follows the last line of the header, which starts with `---`.
fn has_no_content(file: &[u8]) -> bool {
    file.split_once_str("\n--- ")
        .and_then(|(_, rest)| rest.split_once_str("\n"))
        .is_some_and(|(_, payload)| payload.len() <= OVERHEAD + 1)
}

//! The work of the helpers that change a text.

use std::sync::LazyLock;

use base64::Engine;
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};
use regex::bytes::Regex;

/// The helpers that version 0.7 lacks.
pub const NEWER_HELPERS: [&str; 10] = [
    "base64",
    "ceil",
    "contains",
    "lower",
    "mod",
    "replace",
    "round",
    "trim",
    "upper",
    "url_encode",
];

/// Whether a template or a file with formulas calls one of [`NEWER_HELPERS`].
pub fn uses_newer_helper(text: &[u8]) -> bool {
    static CALL: LazyLock<Option<Regex>> = LazyLock::new(|| {
        let names = NEWER_HELPERS.join("|");
        Regex::new(&[r"(?-u)\{\{~?(?:[^{}]*\()?\s*(?:", &names, r")\s+[^\s}~]"].concat()).ok()
    });
    CALL.as_ref().is_some_and(|call| call.is_match(text))
}

/// Encodes all but the unreserved characters of RFC 3986, so that the result fits any part of a URL.
pub(super) fn url_encoded(text: &str) -> String {
    const RESERVED: AsciiSet = NON_ALPHANUMERIC.remove(b'-').remove(b'.').remove(b'_').remove(b'~');
    utf8_percent_encode(text, &RESERVED).to_string()
}

pub(super) fn base64(text: &str) -> String {
    base64::engine::general_purpose::STANDARD.encode(text)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_calls_of_newer_helpers_count() {
        for text in [
            "{{upper x}}",
            "{{~ trim x}}",
            "{{#if (contains l 1)}}",
            "{{add 1 ( mod a 2)}}",
        ] {
            assert!(uses_newer_helper(text.as_bytes()), "{text}");
        }
        for text in [
            "{{upper}}",
            "{{ round }}",
            "(trim x) {{y}}",
            "{{#if (contains_text a b)}}",
            "{{add lower 1}}",
        ] {
            assert!(!uses_newer_helper(text.as_bytes()), "{text}");
        }
    }
}

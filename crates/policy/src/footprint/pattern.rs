//! The paths that a text may name while its variables are unknown. A pattern has a `*` for each variable, which also matches slashes.

use bstr::{BString, ByteSlice};

use crate::syntax::lexer::Cursor;
use dsau_base::text::wildcard::matches;

/// The text with `*` in the place of each reference.
pub fn starred(text: &[u8]) -> BString {
    let mut pattern = BString::default();
    let mut rest = text;
    while let Some(&byte) = rest.first() {
        let reference = Cursor::reference_len(rest);
        pattern.push(if reference > 0 { b'*' } else { byte });
        rest = &rest[reference.max(1)..];
    }
    pattern
}

/// As [`starred`], without repeated slashes, and without `/` or `/.` at the end. The pattern for `/` is therefore empty.
pub fn path_pattern(text: &[u8]) -> BString {
    let mut pattern = starred(text);
    pattern.dedup_by(|next, previous| *next == b'/' && *previous == b'/');
    let path = pattern.trim_suffix(b"/.");
    path.trim_end_with(|c| c == '/').into()
}

/// Whether a pattern may name `path`, or something below it.
pub fn may_be_within(pattern: &[u8], path: &[u8]) -> bool {
    matches(pattern, path)
        || pattern
            .find_iter("/")
            .map(|end| &pattern[..end])
            // A pattern that begins with a variable would be below every directory.
            .any(|dir| dir != b"*" && matches(dir, path))
}

/// Whether a pattern may name `path`, or a directory above it.
pub fn may_cover(pattern: &[u8], path: &[u8]) -> bool {
    matches(pattern, path) || matches(&[pattern, b"/*"].concat(), path)
}

/// A looser [`may_cover`] for the text of a rule: it compares only up to the first variable or wildcard.
/// A text that begins with a variable says nothing, and covers no path.
pub fn starts_like(text: &[u8], path: &[u8]) -> bool {
    match text.find_byteset("$*?[") {
        Some(end) => end > 0 && path.starts_with(&text[..end]),
        None => path
            .strip_prefix(text.trim_end_with(|c| c == '/'))
            .is_some_and(|rest| matches!(rest, [] | [b'/', ..])),
    }
}

/// The longest path at the start of a pattern that has no wildcard. `None` if that is `/`, or empty.
pub fn fixed_part(pattern: &[u8]) -> Option<BString> {
    let end = match pattern.find_byteset("*?[") {
        Some(wildcard) => pattern[..wildcard].rfind_byte(b'/')?,
        None => pattern.len(),
    };
    (end > 0).then(|| pattern[..end].into())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn spellings_of_a_directory_cover_its_files() {
        for text in [
            "/srv/$(app)",
            "/srv/$(app)/",
            "/srv//${app}/.",
            "/srv/$(app$(n))",
            "$(top)/shop",
            "/",
        ] {
            let pattern = path_pattern(text.as_bytes());
            assert!(may_cover(&pattern, b"/srv/shop/index.html"), "{text}");
        }
        assert!(!may_cover(&path_pattern(b"/srv/$(app)/log"), b"/srv/shop/index.html"));
        assert!(!may_cover(&path_pattern(b"/srv/sh"), b"/srv/shop"));
    }

    #[test]
    fn leading_variable_is_not_below_every_directory() {
        assert!(may_be_within(b"/etc/*/main.conf", b"/etc/nginx"));
        assert!(!may_be_within(b"*/main.conf", b"/etc/nginx"));
        assert!(starts_like(b"/etc/$(name)/main.conf", b"/etc/motd"));
        assert!(!starts_like(b"$(top)/motd", b"/etc/motd"));
    }
}

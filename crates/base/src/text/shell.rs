//! Quoting for a POSIX shell. Any bytes but NUL arrive unchanged.

use bstr::ByteSlice;

/// A word for the shell, in quotes if it needs them.
pub fn quote(word: &[u8]) -> Vec<u8> {
    let plain = |b: &u8| b.is_ascii_alphanumeric() || b"_-./,:=@%+".contains(b);
    if !word.is_empty() && word.iter().all(plain) {
        return word.to_vec();
    }
    enclose(word)
}

/// A word for the shell, always in quotes.
pub fn quote_always(text: &str) -> String {
    String::from_utf8_lossy_owned(enclose(text.as_bytes()))
}

fn enclose(word: &[u8]) -> Vec<u8> {
    [b"'", word.replace("'", r"'\''").as_slice(), b"'"].concat()
}

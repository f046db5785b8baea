//! The names of variables, values and classes that a text may use. The result may have more names than the text uses, but never fewer.

use bstr::ByteSlice;

use crate::syntax::lexer::Cursor;

/// The words in the references of a text: `$(shop.ports[web])` may use `shop`, `ports` and `web`.
pub(crate) fn names_in(text: &[u8]) -> impl Iterator<Item = String> {
    text.find_iter("$").flat_map(|start| {
        let rest = &text[start..];
        words(&rest[..Cursor::reference_len(rest)])
    })
}

/// The words of a reference or a class expression. A word with hyphens counts as a whole, and in its parts.
pub(crate) fn words(text: &[u8]) -> impl Iterator<Item = String> {
    text.fields_with(|c| !c.is_alphanumeric() && c != '_' && c != '-')
        .flat_map(|word| [word].into_iter().chain(word.split_str("-")))
        .map(|word| word.to_str_lossy().into_owned())
}

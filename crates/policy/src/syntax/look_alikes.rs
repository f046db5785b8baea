//! Cleans policies that were pasted from wikis, PDF manuals and word processors, of characters that only look like ASCII.
//!
//! Outside of quoted text, a no-break space becomes a blank, an invisible character is dropped, and a typographic quote is an error.
//! Each replacement is padded with blanks to its original length in bytes, so that messages give the right columns.

use std::sync::Arc;

use bstr::ByteSlice;

use super::lexer::{is_blank, is_quote};
use super::source::Source;
use crate::{PolicyError, Pos};
use dsau_base::text::{self, Kind, look_alike};

/// The cleaned text of a policy file, and the errors about typographic quotes.
pub(crate) fn source(file: &Arc<str>, bytes: Vec<u8>) -> Result<(Source, Vec<PolicyError>), PolicyError> {
    let text = text::read(&bytes).map_err(|why| PolicyError {
        pos: Pos {
            file: Arc::clone(file),
            line: u32::try_from(why.line()).unwrap_or(u32::MAX),
            col: 1,
        },
        message: why.to_string(),
        hint: None,
        excerpt: None,
        kind: None,
    })?;
    if text.is_ascii() {
        return Ok((Source::new(Arc::clone(file), text.into_owned()), Vec::new()));
    }

    let mut cleaner = Cleaner::default();
    cleaner.clean(&text);
    let source = Source::new(Arc::clone(file), cleaner.out);
    let mut errors = Vec::new();
    for (at, message) in cleaner.quotes.into_iter().take(100) {
        let hint = Some("use a plain quote (\") instead".to_string());
        errors.push(source.error_at(source.pos(at), message).with_hint(hint));
    }
    Ok((source, errors))
}

/// If the line of an error has an unusual character that may be the cause, adds a hint that names it.
pub(crate) fn name_in(errors: &mut [PolicyError]) {
    for error in errors {
        let line = error
            .excerpt
            .as_ref()
            .filter(|line| !line.is_ascii() || line.contains(&0));
        if let Some(found) = line.and_then(|line| text::hint(line)) {
            error.hint = Some(match error.hint.take() {
                Some(hint) => format!("{hint}; {found}"),
                None => found,
            });
        }
    }
}

#[derive(Default)]
struct Cleaner {
    out: Vec<u8>,
    /// The number of bytes that were dropped from the current word. As many blanks are added after it.
    removed: usize,
    /// The offset in `out` and the message for each typographic quote that opens a text.
    quotes: Vec<(usize, String)>,
}

impl Cleaner {
    fn clean(&mut self, text: &[u8]) {
        let mut at = 0;
        while let Some(&byte) = text.get(at) {
            let rest = &text[at..];
            let word_begins = self
                .out
                .last()
                .is_none_or(|last| is_blank(*last) || b"(,={".contains(last));
            // Comments and quoted texts are copied as they are.
            let taken = match byte {
                b'#' if self.out.last().is_none_or(|last| is_blank(*last)) => {
                    let end = (0..rest.len()).find(|&at| rest[at] == b'\n' || text::line_break(&rest[at..]) > 0);
                    self.copy(rest, end.unwrap_or(rest.len()))
                }
                _ if word_begins && is_quote(byte) => self.copy(rest, quoted_len(rest)),
                _ if byte.is_ascii() => self.copy(rest, 1),
                _ => self.special(rest, word_begins),
            };
            at += taken;
        }
    }

    /// Copies `len` bytes, and returns `len`.
    fn copy(&mut self, rest: &[u8], len: usize) -> usize {
        if rest.first().is_some_and(|byte| is_blank(*byte)) {
            self.pad();
        }
        self.out.extend_from_slice(&rest[..len]);
        len
    }

    /// Makes up for the bytes that were dropped from the word before, so that the following text keeps its columns.
    fn pad(&mut self) {
        let removed = std::mem::take(&mut self.removed);
        self.out.resize(self.out.len() + removed, b' ');
    }

    /// Cleans a character that is not ASCII. Returns the number of bytes that it has consumed.
    fn special(&mut self, rest: &[u8], word_begins: bool) -> usize {
        let Some(found) = look_alike(rest) else {
            return self.copy(rest, bstr::decode_utf8(rest).1.max(1));
        };

        match found.kind {
            Kind::Blank => {
                self.pad();
                // The character becomes as many blanks as it has bytes. For a line separator, the first of them is a newline.
                let end = self.out.len() + found.len;
                if text::line_break(rest) > 0 {
                    self.out.push(b'\n');
                }
                self.out.resize(end, b' ');
            }
            Kind::Invisible => self.removed += found.len,
            Kind::Quote if word_begins => return self.quote(rest, found.len, &found.to_string()),
            Kind::Quote | Kind::Dash => return self.copy(rest, found.len),
        }
        found.len
    }

    /// Text in typographic quotes becomes quoted text, so that one error is reported and not one for each word.
    /// `rest` begins with the opening quote, which has `len` bytes and is called `name`. Returns the number of bytes consumed.
    fn quote(&mut self, rest: &[u8], len: usize, name: &str) -> usize {
        self.pad();
        self.quotes.push((
            self.out.len(),
            format!("syntax error: {name} is not a valid quote character"),
        ));
        // The plain quotes are shorter. The padding goes outside of them, so that the quoted text stays the same.
        self.out.resize(self.out.len() + len - 1, b' ');
        self.out.push(b'"');

        let line = &rest[..rest.find_byte(b'\n').unwrap_or(rest.len())];
        let mut at = len;
        while at < line.len() {
            // A typographic or a plain quote closes the text, or else the end of the line does.
            let closing_len = match look_alike(&line[at..]) {
                Some(found) if found.kind == Kind::Quote => Some(found.len),
                _ => (line[at] == b'"').then_some(1),
            };
            if let Some(closing_len) = closing_len {
                self.out.push(b'"');
                self.out.resize(self.out.len() + closing_len - 1, b' ');
                return at + closing_len;
            }
            self.out.push(line[at]);
            at += 1;
        }
        self.out.push(b'"');
        at
    }
}

/// The length of a quoted text with its quotes; 1 where the closing quote is missing.
fn quoted_len(text: &[u8]) -> usize {
    let quote = text[0];
    let mut at = 1;
    while let Some(&byte) = text.get(at) {
        match byte {
            b'\\' if quote != b'`' => at += 2,
            byte if byte == quote => return at + 1,
            _ => at += 1,
        }
    }
    1
}

#[cfg(test)]
mod tests {
    use super::*;

    fn cleaned(text: &str) -> String {
        let mut cleaner = Cleaner::default();
        cleaner.clean(text.as_bytes());
        String::from_utf8(cleaner.out).unwrap()
    }

    #[test]
    fn blanks_and_invisible_characters_outside_of_quotes() {
        assert_eq!(cleaned("a\u{a0}b"), "a  b");
        assert_eq!(cleaned("mo\u{200b}de=644 x"), "mode=644    x");
        assert_eq!(cleaned("\"a\u{a0}b\" # c\u{a0}\n"), "\"a\u{a0}b\" # c\u{a0}\n");
        assert_eq!(cleaned("/srv/Grüße"), "/srv/Grüße");
        assert_eq!(cleaned("# c\u{2028}a\u{85}\"\u{2029}\""), "# c\n  a\n \"\u{2029}\"");
        assert_eq!(cleaned("“/bin/a b” x"), "  \"/bin/a b\"   x");
    }
}

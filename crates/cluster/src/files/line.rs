//! One line of a configuration file: `KEYWORD value`, `#` begins a comment.

use std::borrow::Cow;
use std::sync::Arc;

use bstr::ByteSlice;

use super::Problem;
use crate::model::{Pos, Spanned};
use dsau_base::text::{self, Kind, LookAlike};

/// A keyword and its value, before it is known what they mean.
#[derive(Debug)]
pub(super) struct Entry {
    /// The keyword in upper case.
    pub keyword: String,
    /// The keyword as written.
    pub word: String,
    /// Where the keyword stands.
    pub pos: Pos,
    /// The value without the blanks around it; empty when there is none.
    pub value: Spanned<String>,
    /// A comment follows the value without a blank: the `#` may have been meant as part of the value.
    pub glued_comment: bool,
}

impl Entry {
    /// An error about the value, or about the keyword when it has none.
    pub fn wrong(&self, message: impl Into<String>) -> Problem {
        let pos = if self.value.is_empty() {
            &self.pos
        } else {
            &self.value.pos
        };
        problem(pos, message)
    }

    /// Gives `value` the position of this entry's value.
    pub fn spanned<T>(&self, value: T) -> Spanned<T> {
        Spanned::new(value, self.value.pos.clone())
    }
}

/// An error or a warning at a place.
pub(super) fn problem(pos: &Pos, message: impl Into<String>) -> Problem {
    Problem {
        pos: pos.clone(),
        message: message.into(),
        hint: None,
        excerpt: None,
        kind: None,
    }
}

/// Splits a file into its entries. Tolerates what editors and mail programs leave behind: UTF-16, a byte order mark, CR at
/// the ends of lines, tabs and no-break spaces.
pub(super) fn entries(file: &str, bytes: &[u8]) -> (Vec<Entry>, Vec<Problem>) {
    let file: Arc<str> = Arc::from(file);
    let pos = |line: usize, col: usize| Pos {
        file: Arc::clone(&file),
        line: line as u32 + 1,
        col: col as u32 + 1,
    };
    let not_text = |problem: Problem| {
        let hint = "save it as plain text in UTF-8, or convert it with iconv(1)".to_string();
        (Vec::new(), vec![problem.with_hint(Some(hint))])
    };
    let text = match text::read(bytes) {
        Ok(text) => text,
        Err(error) => return not_text(problem(&pos(error.line() - 1, 0), error.to_string())),
    };

    let mut entries = Vec::new();
    let mut errors = Vec::new();
    for (index, raw) in text.lines().enumerate() {
        let text = raw.to_str_lossy();
        let (end, unclosed_quote) = content_end(&text);
        let content = text[..end].trim_end();
        let start = content.len() - content.trim_start().len();
        if start == content.len() {
            continue;
        }

        // The line is `KEYWORD value`. `start` and `value_at` are the columns of the two.
        let word = content[start..].split(char::is_whitespace).next().unwrap_or_default();
        let rest = &content[start + word.len()..];
        let value = rest.trim_start();
        let value_at = content.len() - value.len();
        if let Some(quote) = unclosed_quote {
            errors.push(problem(&pos(index, quote), "unterminated quotation mark"));
        } else if let Some(at) = content.find('\u{fffd}') {
            errors.push(problem(&pos(index, at), "invalid UTF-8"));
        } else if let Some(at) = content.find(|c: char| c.is_control() && c != '\t') {
            errors.push(problem(&pos(index, at), "unexpected control character"));
        } else if let Some((at, found)) = misleading(content) {
            errors.push(problem(&pos(index, at), format!("found {found}")));
        } else {
            entries.push(Entry {
                keyword: word.to_uppercase(),
                word: word.to_string(),
                pos: pos(index, start),
                value: Spanned::new(value.to_string(), pos(index, value_at)),
                // There is a comment, and no blank was trimmed before it.
                glued_comment: end < text.len() && content.len() == end,
            });
        }
    }
    (entries, errors)
}

/// The text without a byte-order mark and CR. What cannot be decoded stays as it is.
pub(super) fn decode(bytes: &[u8]) -> Cow<'_, [u8]> {
    text::read(bytes).unwrap_or(bytes.into())
}

/// An invisible character or a typographic quote outside of quotation marks, and its place.
fn misleading(content: &str) -> Option<(usize, LookAlike)> {
    let mut quoted = false;
    content.char_indices().find_map(|(at, c)| {
        // Each quotation mark switches between inside and outside.
        quoted ^= c == '"';
        let found = text::look_alike(&content.as_bytes()[at..])?;
        (!quoted && matches!(found.kind, Kind::Invisible | Kind::Quote)).then_some((at, found))
    })
}

/// Where the comment begins, or the text ends; and the place of a quotation mark that is not closed. A `#` between
/// quotation marks is no comment.
fn content_end(text: &str) -> (usize, Option<usize>) {
    let mut quote = None;
    for (at, c) in text.char_indices() {
        match c {
            '"' => quote = if quote.is_some() { None } else { Some(at) },
            '#' if quote.is_none() => return (at, None),
            _ => {}
        }
    }
    (text.len(), quote)
}

//! The scanner: a cursor over the bytes of a file that recognizes tokens (cfagent.conf(5), LEXICAL STRUCTURE). The
//! parser decides which token a section expects.

use bstr::{BString, ByteSlice};

use super::source::Source;
use crate::classes::expression::is_class_byte;

/// Limit for the search for the closing quote of an attribute value.
const MAX_VALUE_LEN: usize = 4096;

pub(crate) struct Cursor<'a> {
    pub source: &'a Source,
    pub at: usize,
}

pub(crate) enum Quoted {
    Text(BString),
    /// The closing quote is missing. The cursor is at the end of the first line.
    Open,
}

/// A class predicate with its `::`.
pub(crate) enum Predicate {
    None,
    /// Start and end of the predicate. The cursor is after the `::`.
    Text(usize, usize),
    /// Position of an illegal character. The cursor is after the `::`.
    Illegal(usize),
}

pub(crate) fn is_blank(byte: u8) -> bool {
    matches!(byte, b' ' | b'\t' | b'\n' | b'\r' | 0x0b | 0x0c)
}

pub(crate) fn is_quote(byte: u8) -> bool {
    matches!(byte, b'"' | b'\'' | b'`')
}

impl<'a> Cursor<'a> {
    pub fn new(source: &'a Source) -> Self {
        Cursor { source, at: 0 }
    }

    pub fn bytes(&self) -> &'a [u8] {
        &self.source.bytes
    }

    pub fn rest(&self) -> &'a [u8] {
        &self.source.bytes[self.at.min(self.source.bytes.len())..]
    }

    pub fn peek(&self) -> Option<u8> {
        self.source.bytes.get(self.at).copied()
    }

    pub fn peek_at(&self, ahead: usize) -> Option<u8> {
        self.source.bytes.get(self.at + ahead).copied()
    }

    /// Skips white space and comments. A `#` begins a comment only where a token could begin.
    pub fn skip_blank(&mut self) {
        while let Some(byte) = self.peek() {
            if byte == b'#' {
                self.skip_line();
            } else if is_blank(byte) {
                self.at += 1;
            } else {
                break;
            }
        }
    }

    pub fn skip_line(&mut self) {
        self.at += self.rest().find_byte(b'\n').unwrap_or(self.rest().len());
    }

    /// The *run* at the cursor: all bytes up to the next blank. Does not move the cursor.
    pub fn run(&self) -> &'a [u8] {
        let rest = self.rest();
        let end = rest.iter().position(|byte| is_blank(*byte)).unwrap_or(rest.len());
        &rest[..end]
    }

    /// A word followed by one colon and a blank: a section keyword, known or not. Does not move the cursor.
    pub fn keyword(&self) -> Option<&'a [u8]> {
        let rest = self.rest();
        let len = rest.iter().take_while(|byte| byte.is_ascii_alphabetic()).count();
        if len == 0 || rest.get(len) != Some(&b':') {
            return None;
        }
        match rest.get(len + 1) {
            None => Some(&rest[..len]),
            Some(byte) if is_blank(*byte) || *byte == b'#' || *byte == b'"' => Some(&rest[..len]),
            _ => None,
        }
    }

    /// Whether only blanks precede the cursor on its line.
    pub fn first_on_line(&self) -> bool {
        let start = self.source.line_start(self.at);
        self.bytes()[start..self.at].iter().all(|byte| is_blank(*byte))
    }

    /// Reads a class predicate such as `web.!debian::`, if one is at the cursor.
    pub fn predicate(&mut self) -> Predicate {
        let run = self.run();
        let Some(len) = run.find(b"::") else {
            return Predicate::None;
        };

        // The `::` must end the word, or be followed directly by a quote, a brace or a comment.
        let after = run.get(len + 2);
        let is_delimited = after.is_none_or(|byte| is_quote(*byte) || matches!(byte, b'{' | b'#'));
        // Quoted texts, paths and attributes may end in `::` too.
        let is_other_token = is_quote(run[0]) || run[0] == b'/' || self.option_name().is_some();
        if !is_delimited || len == 0 || is_other_token {
            return Predicate::None;
        }

        let start = self.at;
        match run[..len].iter().position(|byte| !is_class_byte(*byte)) {
            None => {
                self.at += len + 2;
                Predicate::Text(start, start + len)
            }
            // With an illegal character and more text after the `::`, the word was probably not meant as a predicate.
            Some(_) if after.is_some() => Predicate::None,
            Some(bad) => {
                self.at += len + 2;
                Predicate::Illegal(start + bad)
            }
        }
    }

    /// The name of an attribute `name=` at the cursor. Does not move the cursor.
    pub fn option_name(&self) -> Option<&'a [u8]> {
        let rest = self.rest();
        let len = rest.iter().take_while(|byte| byte.is_ascii_alphanumeric()).count();
        (len > 0 && rest.get(len) == Some(&b'=')).then(|| &rest[..len])
    }

    /// Reads the value of an attribute. A quoted value such as `"a b"` may have blanks, and is returned without its quotes. The closing
    /// quote must be on the same line, and end the word. Any other value is taken as it is, up to the next blank.
    ///
    /// A backslash escapes the quote that encloses the value, and nothing else. If the value would have no end then, the backslash is
    /// its last character.
    pub fn option_value(&mut self) -> BString {
        let run = self.run();
        if run.first().is_some_and(|byte| *byte == b'"' || *byte == b'\'') {
            let near = &self.rest()[..self.rest().len().min(MAX_VALUE_LEN)];
            let line = &near[..near.find_byte(b'\n').unwrap_or(near.len())];
            let quote = run[0];
            let ends_word = |end: &usize| line.get(end + 1).is_none_or(|byte| is_blank(*byte));
            let first_unescaped = (1..line.len()).find(|at| line[*at] == quote && line[at - 1] != b'\\');
            if let Some(end) = first_unescaped.filter(ends_word) {
                self.at += end + 1;
                return line[1..end].replace([b'\\', quote], [quote]).into();
            }
            if let Some(end) = (1..line.len()).find(|at| line[*at] == quote).filter(ends_word) {
                self.at += end + 1;
                return line[1..end].into();
            }
        }
        self.at += run.len();
        run.into()
    }

    /// A quoted string at the cursor. `\"`, `\'` and `\\` give the second character, a backslash before a newline joins
    /// lines, other backslashes stay. Back quotes have no escapes.
    pub fn quoted(&mut self) -> Quoted {
        let start = self.at;
        let quote = self.bytes()[start];
        let mut text = Vec::new();
        let mut at = start + 1;
        let bytes = self.bytes();
        while let Some(&byte) = bytes.get(at) {
            if byte == quote {
                self.at = at + 1;
                return Quoted::Text(text.into());
            }
            at += 1;
            if byte == b'\\' && quote != b'`' {
                match bytes.get(at) {
                    Some(b'\n') => at += 1,
                    Some(next @ (b'\\' | b'"' | b'\'')) => {
                        text.push(*next);
                        at += 1;
                    }
                    _ => text.push(b'\\'),
                }
            } else {
                text.push(byte);
            }
        }
        self.skip_line();
        Quoted::Open
    }

    /// For a function call `name(` at the cursor: its name, whether `!` negates it, and its length up to and including the bracket.
    /// `!(` begins a class expression, not a call.
    pub fn call_name(&self) -> Option<(&'a [u8], bool, usize)> {
        let rest = self.rest();
        let bangs = rest.iter().take_while(|byte| **byte == b'!').count();
        let len = rest[bangs..]
            .iter()
            .take_while(|byte| byte.is_ascii_alphanumeric() || **byte == b'_')
            .count();
        let end = bangs + len;
        (len > 0 && rest.get(end) == Some(&b'(')).then(|| (&rest[bangs..end], bangs % 2 == 1, end + 1))
    }

    /// The length of the reference `$(…)` or `${…}` at the start of `bytes`, with nested ones. 0 if there is none, or if it has a blank.
    pub fn reference_len(bytes: &[u8]) -> usize {
        let (open, close) = match bytes {
            [b'$', b'(', ..] => (b'(', b')'),
            [b'$', b'{', ..] => (b'{', b'}'),
            _ => return 0,
        };
        let mut depth = 0usize;
        for (at, &byte) in bytes.iter().enumerate().skip(1).take(1024) {
            if byte == open {
                depth += 1;
            } else if byte == close {
                depth -= 1;
                if depth == 0 {
                    return at + 1;
                }
            } else if is_blank(byte) {
                return 0;
            }
        }
        0
    }

    /// A bare word inside `( … )`. If the word ends in an unmatched `)`, that bracket closes the list and is left unread.
    /// So `( x)` works, although cfengine 2 needs a blank before the bracket.
    pub fn list_word(&mut self) -> &'a [u8] {
        let run = self.run();
        let mut depth = 0usize;
        for (at, &byte) in run.iter().enumerate() {
            match byte {
                b'(' => depth += 1,
                b')' if depth > 0 => depth -= 1,
                b')' if at > 0 && at + 1 == run.len() => {
                    self.at += at;
                    return &run[..at];
                }
                _ => {}
            }
        }
        self.at += run.len();
        run
    }
}

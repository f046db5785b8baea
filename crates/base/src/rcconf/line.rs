//! A line of an rc file: `[export ]NAME=WORD[ # comment]`, where WORD may be quoted as in the shell. People also write blanks
//! around the `=`, which the shell does not take for an assignment.

use std::ops::Range;

use bstr::{BString, ByteSlice};

use super::UnknownLines;
use crate::text::{Kind, LookAlike, look_alike};

/// A line, including its line break.
#[derive(Clone, Debug)]
pub(super) enum RcLine {
    /// Comments, blank lines and shell code.
    Verbatim(BString),
    Setting(Assignment),
}

/// A line that assigns a value. `raw` is the whole line as written, and `value` the value without its quotes.
#[derive(Clone, Debug)]
pub(super) struct Assignment {
    pub raw: BString,
    pub key: String,
    pub value: BString,
    /// There are blanks around the `=`.
    pub spaced: bool,
    /// The range of the name in `raw`.
    name: Range<usize>,
    /// The range of the value in `raw`, with its quotes.
    word: Range<usize>,
}

impl Assignment {
    pub fn new(key: &str, value: &[u8], line_end: &str) -> Self {
        let mut found = Assignment {
            raw: BString::from(format!("{key}={line_end}")),
            key: key.to_string(),
            value: BString::default(),
            spaced: false,
            name: 0..key.len(),
            word: key.len() + 1..key.len() + 1,
        };
        found.replace(value);
        found
    }

    /// Replaces the value, and removes the blanks around the `=`. A quoted value stays quoted.
    pub fn replace(&mut self, value: &[u8]) {
        if self.spaced {
            let length = self.word.len();
            self.raw.splice(self.name.end..self.word.start, *b"=");
            self.word = self.name.end + 1..self.name.end + 1 + length;
            self.spaced = false;
        }
        let quoted = matches!(self.raw.get(self.word.start), Some(b'"' | b'\''));
        let word = quote(value, quoted);
        let end = self.word.start + word.len();
        self.raw.splice(self.word.clone(), word);
        self.word.end = end;
        self.value = BString::from(value);
    }
}

/// Whether a line is blank, a comment, or the end-of-file character of DOS.
pub(super) fn is_blank(raw: &[u8]) -> bool {
    matches!(
        raw[skip_blanks(raw, 0)..].trim_ascii_start().first(),
        None | Some(b'#' | 0x1a)
    )
}

/// Whether this is a shell name, or an array element such as `VG[0]`, which rc files of HP-UX use.
pub(super) fn is_key(key: &[u8]) -> bool {
    let (name, index) = match key.iter().position(|&b| b == b'[') {
        Some(open) => (&key[..open], Some(&key[open..])),
        None => (key, None),
    };
    let name_ok = name.first().is_some_and(|b| b.is_ascii_alphabetic() || *b == b'_')
        && name.iter().all(|b| b.is_ascii_alphanumeric() || *b == b'_');
    let index_ok = match index {
        None => true,
        Some([b'[', digits @ .., b']']) => !digits.is_empty() && digits.iter().all(u8::is_ascii_digit),
        Some(_) => false,
    };
    name_ok && index_ok && key.len() <= 255
}

/// Parses one line. Anything but a plain assignment is [`RcLine::Verbatim`]; only an invalid value is an error.
pub(super) fn parse(raw: &[u8], unknown_lines: UnknownLines) -> Result<RcLine, String> {
    let verbatim = || Ok(RcLine::Verbatim(BString::from(raw)));
    let mut at = skip_blanks(raw, 0);
    if raw[at..].starts_with(b"export ") {
        at = skip_blanks(raw, at + "export ".len());
    }

    let is_in_key = |b: &&u8| b.is_ascii() && **b != b'=' && !b.is_ascii_whitespace();
    let length = raw[at..].iter().take_while(is_in_key).count();
    let key = &raw[at..at + length];
    let equals = skip_blanks(raw, at + key.len());
    if !is_key(key) || raw.get(equals) != Some(&b'=') {
        return verbatim();
    }

    let name = at..at + key.len();
    let start = skip_blanks(raw, equals + 1);
    let spaced = equals > name.end || start > equals + 1;
    // `A= # text` has an empty value and a comment, whereas `A=#text` has the value `#text`.
    let (mut value, mut end) = match raw.get(start) {
        Some(b'#') if spaced => (Vec::new(), equals + 1),
        _ => word(raw, start)?,
    };
    // A semicolon at the end of the line, as in `A=1;`, begins no second command.
    if raw.get(end) == Some(&b';') && is_blank(&raw[end + 1..]) {
        end += 1;
    }

    let rest = skip_blanks(raw, end);
    let comment_follows = raw.get(rest) == Some(&b'#') && rest > end;
    if !comment_follows && !raw[rest..].trim_ascii().is_empty() {
        // More words follow the value. In an rc file (`UnknownLines::Keep`) that is shell code: `A=1 command` or `A=1; B=2`. In an answer
        // file, which no shell reads, the words up to a comment are part of the value, unless they have quotes or backslashes.
        let text = raw[start..]
            .find(" #")
            .map_or(&raw[start..], |at| &raw[start..start + at]);
        let text = text.trim_ascii_end();
        if unknown_lines == UnknownLines::Keep || text.find_byteset(b"\"'\\").is_some() {
            return verbatim();
        }
        value = crate::text::blanks(text).trim_ascii().to_vec();
        end = start + text.len();
    }

    Ok(RcLine::Setting(Assignment {
        raw: BString::from(raw),
        key: key.to_str_lossy().into_owned(),
        value: BString::from(value),
        spaced,
        name,
        // An empty value before a comment ends directly after the `=`, and so before `start`.
        word: start.min(end)..end,
    }))
}

/// Whether a line begins with `NAME=` and a value. A leading double quote is ignored, because a spreadsheet puts quotes around the whole
/// line.
pub(super) fn begins_as_setting(raw: &[u8]) -> bool {
    let line = raw.trim_ascii_start();
    let line = line.trim_prefix(b"\"");
    let equals = line.iter().position(|&b| b == b'=').unwrap_or(0);
    is_key(&line[..equals]) && line.get(equals + 1).is_some_and(|b| !b.is_ascii_whitespace())
}

/// The offset after the blanks at `at`. Special spaces and invisible characters count as blanks.
fn skip_blanks(raw: &[u8], mut at: usize) -> usize {
    loop {
        at += match raw.get(at) {
            Some(b' ' | b'\t') => 1,
            Some(b) if !b.is_ascii() => match look_alike(&raw[at..]) {
                Some(found) if matches!(found.kind, Kind::Blank | Kind::Invisible) => found.len,
                _ => return at,
            },
            _ => return at,
        };
    }
}

/// Parses the word at `at`; returns its value and its end.
fn word(raw: &[u8], mut at: usize) -> Result<(Vec<u8>, usize), String> {
    const UNTERMINATED: &str = "unterminated quote";
    let mut value = Vec::new();
    let start = at;
    loop {
        match raw.get(at) {
            None | Some(b'\n' | b'\r' | b' ' | b'\t' | b';') => return Ok((value, at)),
            Some(b'\'') => {
                let length = raw[at + 1..].iter().position(|&b| b == b'\'').ok_or(UNTERMINATED)?;
                value.extend_from_slice(&raw[at + 1..at + 1 + length]);
                at += length + 2;
            }
            Some(b'"') => {
                at += 1;
                loop {
                    match (raw.get(at), raw.get(at + 1)) {
                        (Some(b'"'), _) => break,
                        (Some(b'\\'), Some(next @ (b'"' | b'\\' | b'$' | b'`'))) => {
                            value.push(*next);
                            at += 2;
                        }
                        (Some(b), _) => {
                            value.push(*b);
                            at += 1;
                        }
                        (None, _) => return Err(UNTERMINATED.to_string()),
                    }
                }
                at += 1;
            }
            Some(b'\\') if raw.get(at + 1).is_some_and(|b| *b != b'\n') => {
                value.push(raw[at + 1]);
                at += 2;
            }
            Some(b) if !b.is_ascii() => {
                // Text pasted from a document may have special spaces, invisible characters or typographic quotes. They are refused
                // where they would silently give a value other than the one that the author sees.
                let found = look_alike(&raw[at..]);
                match found.map(|found| found.kind) {
                    Some(Kind::Blank) => return Ok((value, at)),
                    Some(Kind::Invisible) if is_blank_rest(&raw[at..]) => return Ok((value, at)),
                    Some(Kind::Invisible) => return Err(look_alike_error(found)),
                    Some(Kind::Quote) if at == start => return Err(look_alike_error(found)),
                    _ => {
                        let (_, length) = bstr::decode_utf8(&raw[at..]);
                        value.extend_from_slice(&raw[at..at + length]);
                        at += length;
                    }
                }
            }
            Some(b) => {
                value.push(*b);
                at += 1;
            }
        }
    }
}

/// Whether only blanks and look-alikes of them follow on this line.
fn is_blank_rest(raw: &[u8]) -> bool {
    matches!(raw.get(skip_blanks(raw, 0)), None | Some(b'\n' | b'\r'))
}

fn look_alike_error(found: Option<LookAlike>) -> String {
    let what = found.map_or_default(|found| found.to_string());
    format!("the value contains {what}; if this is intended, enclose the value in plain quotes: \"...\"")
}

/// Quotes a value for the shell. Without `always`, a value that has no special characters stays unquoted.
fn quote(value: &[u8], always: bool) -> Vec<u8> {
    let plain = |b: &u8| b.is_ascii_alphanumeric() || b"_-./:@%+,*".contains(b);
    if !always && value.iter().all(plain) {
        return value.to_vec();
    }
    let mut word = vec![b'"'];
    for b in value {
        if matches!(b, b'"' | b'\\' | b'$' | b'`') {
            word.push(b'\\');
        }
        word.push(*b);
    }
    word.push(b'"');
    word
}

#[cfg(test)]
mod tests {
    use super::*;

    fn value(text: &str) -> Option<String> {
        match parse(text.as_bytes(), UnknownLines::Keep).unwrap() {
            RcLine::Setting(found) => Some(found.value.to_string()),
            RcLine::Verbatim(_) => None,
        }
    }

    #[test]
    fn quoting_follows_the_shell() {
        assert_eq!(value("A=b\\ c\n").unwrap(), "b c");
        assert_eq!(value("A=\"a \\\"q\\\" $x\"\n").unwrap(), "a \"q\" $x");
        assert_eq!(value("A='it'\"'\"'s'\n").unwrap(), "it's");
        assert_eq!(value("A=\n").unwrap(), "");
        assert_eq!(value("A=x#y # z\n").unwrap(), "x#y");
    }

    #[test]
    fn blanks_around_the_equals_sign_are_no_text() {
        for text in [
            "A = b c\n",
            "A\t=b c",
            "A= b c # d\r\n",
            "export A = b c\n",
            "\u{a0}A\u{a0}=\u{202f}b c\u{a0}\n",
        ] {
            let RcLine::Setting(found) = parse(text.as_bytes(), UnknownLines::Refuse).unwrap() else {
                panic!("{text}");
            };
            assert_eq!(found.value, "b c", "{text}");
        }

        assert_eq!(value("PORT = 8080;\n").unwrap(), "8080");
        assert_eq!(value("NAME =\n").unwrap(), "");
        assert_eq!(value("NAME = # none\n").unwrap(), "");
        assert_eq!(value("NAME=web1\u{a0}\u{200b}\n").unwrap(), "web1");
        assert_eq!(value("NAME=à—“é”\n").unwrap(), "à—“é”");
    }

    #[test]
    fn unquoted_look_alikes_are_named() {
        let error = |text: &str| parse(text.as_bytes(), UnknownLines::Keep).unwrap_err();
        assert!(error("A=“x”\n").starts_with("the value contains a typographic quote (U+201C); if"));
        assert!(error("A=x\u{ad}y\n").starts_with("the value contains a soft hyphen (U+00AD); if"));
        assert_eq!(value("A=\"“x\u{ad}y”\"\n").unwrap(), "“x\u{ad}y”");
    }

    #[test]
    fn shell_code_is_not_a_setting() {
        for text in [
            "A=1 command\n",
            "A=1; B=2\n",
            "[ $A = 1 ] && x\n",
            "1A=2\n",
            "VG[x]=1\n",
        ] {
            assert_eq!(value(text), None, "{text}");
        }
    }
}

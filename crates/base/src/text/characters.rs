//! Characters that look like others, or like nothing, and what they are called.

use std::borrow::Cow;
use std::fmt;

use bstr::ByteSlice;

/// What a character looks like.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Kind {
    /// A space that is not the ASCII one.
    Blank,
    /// Nothing.
    Invisible,
    /// `"` or `'`.
    Quote,
    /// `-`.
    Dash,
}

/// A character that looks like another one. Prints as `a no-break space (U+00A0)`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct LookAlike {
    /// What it looks like.
    pub kind: Kind,
    /// Its length in the text, in bytes.
    pub len: usize,
    char: char,
    /// The original byte, if the text is Windows-1252 and not UTF-8.
    byte: Option<u8>,
}

impl LookAlike {
    /// The ASCII character that it looks like; `None` for [`Kind::Invisible`].
    pub fn ascii(self) -> Option<char> {
        match self.kind {
            Kind::Blank => Some(' '),
            Kind::Invisible => None,
            Kind::Dash => Some('-'),
            Kind::Quote if matches!(self.char, '\u{2018}'..='\u{201b}' | '\u{2032}' | '\u{b4}') => Some('\''),
            Kind::Quote => Some('"'),
        }
    }
}

impl fmt::Display for LookAlike {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let name = match (self.char, self.kind) {
            ('\u{a0}' | '\u{202f}', _) => "a no-break space",
            ('\u{ad}', _) => "a soft hyphen",
            ('\u{200b}', _) => "a zero-width space",
            ('\u{feff}', _) => "a byte-order mark",
            ('\u{2028}' | '\u{2029}', _) => "a line separator",
            ('\u{2011}', _) => "a no-break hyphen",
            (_, Kind::Blank) => "a typographic space",
            (_, Kind::Invisible) => "an invisible character",
            (_, Kind::Quote) => "a typographic quote",
            (_, Kind::Dash) => "a typographic dash",
        };
        write!(f, "{name} (U+{:04X}", u32::from(self.char))?;
        match self.byte {
            Some(byte) => write!(f, ", byte {byte:#x} of Windows-1252)"),
            None => f.write_str(")"),
        }
    }
}

fn kind(c: char) -> Option<Kind> {
    match c {
        '\u{a0}' | '\u{1680}' | '\u{2000}'..='\u{200a}' | '\u{202f}' | '\u{205f}' | '\u{3000}' => Some(Kind::Blank),
        '\u{85}' | '\u{2028}' | '\u{2029}' => Some(Kind::Blank),
        '\u{ad}' | '\u{34f}' | '\u{61c}' | '\u{180e}' | '\u{200b}'..='\u{200f}' => Some(Kind::Invisible),
        '\u{202a}'..='\u{202e}' | '\u{2060}'..='\u{206f}' | '\u{fe00}'..='\u{fe0f}' | '\u{feff}' => {
            Some(Kind::Invisible)
        }
        '\u{2018}'..='\u{201f}' | '\u{2032}' | '\u{2033}' | '\u{ab}' | '\u{bb}' | '\u{b4}' | '\u{ff02}' => {
            Some(Kind::Quote)
        }
        '\u{2010}'..='\u{2015}' | '\u{2212}' | '\u{fe58}' | '\u{fe63}' | '\u{ff0d}' => Some(Kind::Dash),
        _ => None,
    }
}

/// The look-alike at the start of a text. A byte that is not UTF-8 is taken for Windows-1252.
pub fn look_alike(text: &[u8]) -> Option<LookAlike> {
    let first = *text.first()?;
    if first.is_ascii() {
        return None;
    }
    let (char, len, byte) = match bstr::decode_utf8(text) {
        (Some(c), len) => (c, len, None),
        (None, _) => (windows_1252(first)?, 1, Some(first)),
    };
    kind(char).map(|kind| LookAlike { kind, len, char, byte })
}

/// The look-alikes of Windows-1252, which are those of its neighbours Windows-1250 to 1258 too.
fn windows_1252(byte: u8) -> Option<char> {
    Some(match byte {
        0x82 => '\u{201a}',
        0x84 => '\u{201e}',
        0x91 => '\u{2018}',
        0x92 => '\u{2019}',
        0x93 => '\u{201c}',
        0x94 => '\u{201d}',
        0x96 => '\u{2013}',
        0x97 => '\u{2014}',
        0xa0 => '\u{a0}',
        0xad => '\u{ad}',
        _ => return None,
    })
}

/// All look-alikes with their offsets.
fn look_alikes(text: &[u8]) -> impl Iterator<Item = (usize, LookAlike)> {
    let mut at = 0;
    std::iter::from_fn(move || {
        loop {
            at += text[at..].find_non_ascii_byte()?;
            match look_alike(&text[at..]) {
                Some(found) => {
                    at += found.len;
                    return Some((at - found.len, found));
                }
                // Skip this character, or the bytes that are not UTF-8.
                None => at += bstr::decode_utf8(&text[at..]).1.max(1),
            }
        }
    })
}

/// Text with each special blank as a space and without invisible characters; all others stay.
pub fn blanks(text: &[u8]) -> Cow<'_, [u8]> {
    let mut plain = Vec::new();
    let mut from = 0;
    for (at, found) in look_alikes(text) {
        if matches!(found.kind, Kind::Blank | Kind::Invisible) {
            plain.extend_from_slice(&text[from..at]);
            if found.kind == Kind::Blank {
                plain.push(b' ');
            }
            from = at + found.len;
        }
    }
    // `from` is still 0 if nothing was replaced.
    match from {
        0 => Cow::Borrowed(text),
        _ => Cow::Owned([&plain, &text[from..]].concat()),
    }
}

/// Replaces the look-alikes in a text that has no quoted parts: a special blank becomes a space, a typographic dash becomes `-`
/// (`n[1–3]`, `web–1`), and invisible characters are dropped.
///
/// A typographic quote or an em dash is returned as the error, for the caller to report. An em dash is ambiguous, because programs also
/// make it of `--`.
pub fn plain(text: &str) -> Result<Cow<'_, str>, LookAlike> {
    let mut plain = String::new();
    let mut from = 0;
    for (at, found) in look_alikes(text.as_bytes()) {
        let ambiguous = found.kind == Kind::Quote || matches!(found.char, '\u{2014}' | '\u{2015}');
        if ambiguous {
            return Err(found);
        }
        plain.push_str(&text[from..at]);
        plain.extend(found.ascii());
        from = at + found.len;
    }

    match from {
        0 => Ok(Cow::Borrowed(text)),
        _ => Ok(Cow::Owned(plain + &text[from..])),
    }
}

/// Names the first look-alike of a text that caused an error, `it contains a no-break space (U+00A0)`, or a zero byte.
pub fn hint(text: &[u8]) -> Option<String> {
    if text.contains(&0) {
        return Some("it contains NUL bytes and may be damaged".to_string());
    }
    look_alikes(text)
        .next()
        .map(|(_, found)| format!("it contains {found}"))
}

/// At most the bytes `from..to` of a text, without half a character at either end.
pub fn whole_chars(text: &[u8], from: usize, to: usize) -> &[u8] {
    // An offset is inside a character if one that starts before it ends after it. That start is the nearest byte that is not a
    // continuation byte (10xxxxxx), of which a character has at most three.
    let is_inside_char = |at: usize| {
        let start = (at.saturating_sub(3)..at)
            .rev()
            .find(|&start| text[start] & 0xc0 != 0x80);
        start.is_some_and(|start| start + bstr::decode_utf8(&text[start..]).1 > at)
    };
    let to = to.min(text.len());
    let from = (from..to).find(|&at| !is_inside_char(at)).unwrap_or(to);
    let to = (from..=to).rev().find(|&at| !is_inside_char(at)).unwrap_or(from);
    &text[from..to]
}

/// Text for a message: look-alikes and control characters appear as `<U+00A0>`, bytes that are not UTF-8 as `<0x93>`.
pub fn visible(text: &[u8]) -> String {
    let mut shown = String::new();
    for chunk in text.utf8_chunks() {
        for c in chunk.valid().chars() {
            match kind(c) {
                None if !c.is_control() => shown.push(c),
                _ => shown.push_str(&format!("<U+{:04X}>", u32::from(c))),
            }
        }
        for byte in chunk.invalid() {
            shown.push_str(&format!("<{byte:#x}>"));
        }
    }
    shown
}

//! Encodings, byte-order marks and line ends.

use std::borrow::Cow;

use bstr::ByteSlice;
use encoding_rs::{Encoding, UTF_8, UTF_16BE};

/// Text that cannot be decoded.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum TextError {
    /// A file cut in the middle, or one that was edited as if it were ASCII.
    #[error("invalid UTF-16 sequence; save it as UTF-8")]
    Utf16 {
        /// Counted from 1.
        line: usize,
    },
    /// No text has them. UTF-32 gives them with any mark, because its little-endian one begins with that of UTF-16.
    #[error("the text contains a NUL byte, as UTF-32 and UTF-16 without a byte-order mark do; save it as UTF-8")]
    Nul {
        /// Counted from 1.
        line: usize,
    },
    /// All lines would count as one, which may be a comment.
    #[error("the lines end in a carriage return (CR) alone; save the file with LF or CRLF line ends")]
    CrLineEnds,
    /// Text that a UTF-16 file cannot take.
    #[error("the file is UTF-16, and the new text is not UTF-8")]
    NotUtf8,
}

impl TextError {
    /// The line of the error, counted from 1.
    pub fn line(&self) -> usize {
        match self {
            TextError::Utf16 { line } | TextError::Nul { line } => *line,
            TextError::CrLineEnds | TextError::NotUtf8 => 1,
        }
    }
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
enum LineEnds {
    #[default]
    Lf,
    CrLf,
    /// The text has both LF and CRLF; `crlf` says whether most lines end in CRLF. Such text keeps the CR at the ends of its lines.
    Mixed {
        crlf: bool,
    },
}

/// How a text file is saved. The default has no mark, and lines that end in `\n`.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct TextFormat {
    /// What the byte-order mark says, if there is one.
    mark: Option<&'static Encoding>,
    ends: LineEnds,
}

impl TextFormat {
    /// The format of a file, and its text: without a mark, UTF-16 as UTF-8, lines that end in `\n`. Other bytes stay, so 8-bit code pages
    /// pass. Where the file has both line ends, a `\r` stays before the `\n`, so that an editor leaves the lines alone that it does not
    /// change.
    pub fn read(bytes: &[u8]) -> Result<(Self, Cow<'_, [u8]>), TextError> {
        let (format, text) = Self::decode(bytes)?;
        if !text.contains(&b'\n') {
            check_first_line(&text)?;
        }
        Ok((format, text))
    }

    /// The format of a template, and its text without the mark. Only UTF-16 is converted; other text keeps its bytes and line ends.
    pub fn read_template(bytes: &[u8]) -> Result<(Self, Cow<'_, [u8]>), TextError> {
        let (format, text) = Self::decode(bytes)?;
        if format.is_utf16() {
            return Ok((format, text));
        }
        Ok((format, bytes[format.utf8_mark().len()..].into()))
    }

    /// The content of a file with the output of a template: the reverse of [`TextFormat::read_template`].
    pub fn write_rendered(self, output: &[u8]) -> Result<Vec<u8>, TextError> {
        if self.is_utf16() {
            // `write` gives all lines the line ends of the template, so a CRLF from a value must first become `\n`.
            return self.write(&output.replace("\r\n", "\n"));
        }
        Ok([self.utf8_mark(), output].concat())
    }

    /// The byte-order mark in UTF-8; empty for a file without one.
    fn utf8_mark(self) -> &'static [u8] {
        self.mark.map_or_default(|_| "\u{feff}").as_bytes()
    }

    /// As [`TextFormat::read`], for text whose lines mean nothing to us. It may have any line ends.
    pub fn decode(bytes: &[u8]) -> Result<(Self, Cow<'_, [u8]>), TextError> {
        let (mark, mark_len) = Encoding::for_bom(bytes).unzip();
        let mut text = Cow::Borrowed(&bytes[mark_len.unwrap_or(0)..]);
        let line_at = |text: &[u8], at: usize| text[..at].find_iter("\n").count() + 1;
        if let Some(utf16) = mark.filter(|mark| *mark != UTF_8) {
            let (decoded, is_damaged) = utf16.decode_without_bom_handling(&text);
            if is_damaged {
                let at = decoded.find(char::REPLACEMENT_CHARACTER).unwrap_or(0);
                let line = line_at(decoded.as_bytes(), at);
                return Err(TextError::Utf16 { line });
            }
            text = decoded.into_owned().into_bytes().into();
        }
        if let Some(at) = text.find_byte(0) {
            let line = line_at(&text, at);
            return Err(TextError::Nul { line });
        }

        let ends = line_ends(&text);
        if ends == LineEnds::CrLf {
            text = text.replace("\r\n", "\n").into();
        }
        Ok((TextFormat { mark, ends }, text))
    }

    /// The content of a file with this text: the reverse of [`TextFormat::read`]. Fails only where the file is UTF-16 and the
    /// text is not UTF-8.
    pub fn write(self, text: &[u8]) -> Result<Vec<u8>, TextError> {
        let mut text = [self.utf8_mark(), text].concat();
        if self.ends == LineEnds::CrLf {
            text = text.replace("\n", "\r\n");
        }
        if !self.is_utf16() {
            return Ok(text);
        }

        // `encoding_rs` has no encoder for UTF-16.
        let units = text.to_str().map_err(|_| TextError::NotUtf8)?.encode_utf16();
        let order = if self.mark == Some(UTF_16BE) {
            u16::to_be_bytes
        } else {
            u16::to_le_bytes
        };
        Ok(units.flat_map(order).collect())
    }

    /// The same encoding with other line ends: CRLF, or `\n`.
    #[must_use]
    pub fn with_line_ends(self, crlf: bool) -> Self {
        let ends = if crlf { LineEnds::CrLf } else { LineEnds::Lf };
        TextFormat { ends, ..self }
    }

    /// What ends a line that is added to the text of [`TextFormat::read`]: `\n`, or `\r\n` where the file has both line ends and
    /// most are CRLF.
    pub fn line_end(self) -> &'static str {
        match self.ends {
            LineEnds::Mixed { crlf: true } => "\r\n",
            _ => "\n",
        }
    }

    /// Whether the file is UTF-16.
    pub fn is_utf16(self) -> bool {
        self.mark.is_some_and(|mark| mark != UTF_8)
    }
}

/// The text of a file that a program only reads: as [`TextFormat::read`], but no line ends in `\r`, also where a program wrote `\r\r\n`.
pub fn read(bytes: &[u8]) -> Result<Cow<'_, [u8]>, TextError> {
    let (_, text) = TextFormat::decode(bytes)?;
    if !text.contains(&b'\r') {
        return Ok(text);
    }

    check_first_line(&text)?;
    let lines = text.split_str("\n").map(without_returns);
    Ok(bstr::join("\n", lines).into())
}

fn without_returns(line: &[u8]) -> &[u8] {
    line.trim_end_with(|c| c == '\r')
}

/// Refuses lines that end in CR, also if others were appended to them. A CR further down may be meant, as in quoted text.
fn check_first_line(text: &[u8]) -> Result<(), TextError> {
    let line = text.lines().next().unwrap_or_default();
    if without_returns(line).contains(&b'\r') {
        return Err(TextError::CrLineEnds);
    }
    Ok(())
}

/// As [`read`], but the line breaks of Unicode (see [`line_break`]) also become `\n`. An editor may show them as line ends, and a comment
/// would otherwise swallow the lines after it. Only for formats in which no quoted text spans several lines.
pub fn read_lines(bytes: &[u8]) -> Result<Cow<'_, [u8]>, TextError> {
    let text = read(bytes)?;
    let Some(first) = text.find_non_ascii_byte() else {
        return Ok(text);
    };

    let mut lines = text[..first].to_vec();
    let mut at = first;
    while at < text.len() {
        let len = line_break(&text[at..]);
        match len {
            0 => lines.push(text[at]),
            _ => lines.push(b'\n'),
        }
        at += len.max(1);
    }
    Ok(Cow::Owned(lines))
}

/// The length of a line break of Unicode at the start of a text (U+2028, U+2029, U+0085), or 0.
pub fn line_break(text: &[u8]) -> usize {
    match text {
        [0xe2, 0x80, 0xa8 | 0xa9, ..] => 3,
        [0xc2, 0x85, ..] => 2,
        _ => 0,
    }
}

fn line_ends(text: &[u8]) -> LineEnds {
    let crlf = text.find_iter("\r\n").count();
    let all = text.find_iter("\n").count();
    match (crlf, all) {
        (0, _) => LineEnds::Lf,
        _ if crlf == all => LineEnds::CrLf,
        _ => LineEnds::Mixed { crlf: crlf * 2 > all },
    }
}

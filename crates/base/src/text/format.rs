//! Encodings, byte-order marks and line ends.

use std::borrow::Cow;

use bstr::ByteSlice;

/// U+FEFF in UTF-8.
const UTF8_MARK: &[u8] = b"\xef\xbb\xbf";

/// Text that cannot be decoded.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum TextError {
    /// A file cut in the middle, or one that was edited as if it were ASCII.
    #[error("invalid UTF-16 sequence; save it as UTF-8")]
    Utf16 {
        /// Counted from 1.
        line: usize,
    },
    /// UTF-32 is not supported, because no editor writes it by default.
    #[error("the text is UTF-32; save it as UTF-8")]
    Utf32,
    /// Text that a UTF-16 file cannot take.
    #[error("the file is UTF-16, and the new text is not UTF-8")]
    NotUtf8,
}

impl TextError {
    /// The line of the error, counted from 1.
    pub fn line(&self) -> usize {
        match self {
            TextError::Utf16 { line } => *line,
            TextError::Utf32 | TextError::NotUtf8 => 1,
        }
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Encoding {
    /// UTF-8 or an 8-bit code page: the bytes stay as they are.
    Bytes,
    Utf16Le,
    Utf16Be,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum LineEnds {
    Lf,
    CrLf,
    /// Old Macintosh programs.
    Cr,
    /// The text has both LF and CRLF; `crlf` says whether most lines end in CRLF. Such text keeps the CR at the ends of its lines.
    Mixed {
        crlf: bool,
    },
}

/// How a text file is saved.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct TextFormat {
    encoding: Encoding,
    /// Whether the file begins with a byte-order mark.
    mark: bool,
    ends: LineEnds,
}

impl Default for TextFormat {
    /// UTF-8 without a mark, lines that end in `\n`.
    fn default() -> Self {
        TextFormat {
            encoding: Encoding::Bytes,
            mark: false,
            ends: LineEnds::Lf,
        }
    }
}

impl TextFormat {
    /// The format of a file, and its text: without a mark, UTF-16 as UTF-8, lines that end in `\n`. Where the file has both
    /// line ends, a `\r` stays before the `\n`, so that an editor leaves the lines alone that it does not change.
    pub fn read(bytes: &[u8]) -> Result<(Self, Cow<'_, [u8]>), TextError> {
        let (encoding, mark_len) = encoding(bytes)?;
        let body = &bytes[mark_len..];
        let text = match encoding {
            Encoding::Bytes => Cow::Borrowed(body),
            Encoding::Utf16Le => Cow::Owned(decode(body, u16::from_le_bytes)?),
            Encoding::Utf16Be => Cow::Owned(decode(body, u16::from_be_bytes)?),
        };
        let ends = line_ends(&text);
        let text = match ends {
            LineEnds::Lf | LineEnds::Mixed { .. } => text,
            LineEnds::CrLf => Cow::Owned(text.replace("\r\n", "\n")),
            LineEnds::Cr => Cow::Owned(text.replace("\r", "\n")),
        };
        let mark = mark_len > 0;
        Ok((TextFormat { encoding, mark, ends }, text))
    }

    /// The content of a file with this text: the reverse of [`TextFormat::read`]. Fails only where the file is UTF-16 and the
    /// text is not UTF-8.
    pub fn write(self, text: &[u8]) -> Result<Vec<u8>, TextError> {
        let text = match self.ends {
            LineEnds::Lf | LineEnds::Mixed { .. } => Cow::Borrowed(text),
            LineEnds::CrLf => Cow::Owned(text.replace("\n", "\r\n")),
            LineEnds::Cr => Cow::Owned(text.replace("\n", "\r")),
        };
        let encode = |bytes: fn(u16) -> [u8; 2]| {
            let text = text.to_str().map_err(|_| TextError::NotUtf8)?;
            let mark = self.mark.then_some(0xfeff);
            Ok(mark.into_iter().chain(text.encode_utf16()).flat_map(bytes).collect())
        };
        match self.encoding {
            Encoding::Bytes if self.mark => Ok([UTF8_MARK, &text].concat()),
            Encoding::Bytes => Ok(text.into_owned()),
            Encoding::Utf16Le => encode(u16::to_le_bytes),
            Encoding::Utf16Be => encode(u16::to_be_bytes),
        }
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
        self.encoding != Encoding::Bytes
    }
}

/// The text of a file that a program only reads: as [`TextFormat::read`], but each line ends in `\n`, also where a program wrote
/// `\r\r\n`, and without the end-of-file character (Ctrl-Z) of DOS and the zero bytes after it.
pub fn read(bytes: &[u8]) -> Result<Cow<'_, [u8]>, TextError> {
    let (_, text) = TextFormat::read(bytes)?;
    let text = if text.contains_str("\r\n") {
        Cow::Owned(without_returns(&text))
    } else {
        text
    };
    // Zero bytes are cut only if a Ctrl-Z precedes them.
    let end = text
        .trim_end_with(|c| c == '\0')
        .strip_suffix(b"\x1a")
        .map_or(text.len(), <[u8]>::len);
    Ok(match text {
        Cow::Borrowed(text) => Cow::Borrowed(&text[..end]),
        Cow::Owned(mut text) => {
            text.truncate(end);
            Cow::Owned(text)
        }
    })
}

/// Takes away each `\r` before the end of a line.
fn without_returns(text: &[u8]) -> Vec<u8> {
    let mut plain = Vec::with_capacity(text.len());
    for line in text.lines_with_terminator() {
        match line.strip_suffix(b"\n") {
            Some(line) => {
                plain.extend_from_slice(line.trim_end_with(|c| c == '\r'));
                plain.push(b'\n');
            }
            None => plain.extend_from_slice(line),
        }
    }
    plain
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

/// The encoding, and the length of the byte-order mark.
fn encoding(bytes: &[u8]) -> Result<(Encoding, usize), TextError> {
    match bytes {
        [0xff, 0xfe, 0, 0, ..] | [0, 0, 0xfe, 0xff, ..] => Err(TextError::Utf32),
        [0xff, 0xfe, ..] => Ok((Encoding::Utf16Le, 2)),
        [0xfe, 0xff, ..] => Ok((Encoding::Utf16Be, 2)),
        _ if bytes.starts_with(UTF8_MARK) => Ok((Encoding::Bytes, UTF8_MARK.len())),
        // There is no mark. In UTF-16, an ASCII character at the beginning has one zero byte, whose position gives the byte order.
        [low, 0, ..] if *low != 0 && is_utf16(bytes, u16::from_le_bytes) => Ok((Encoding::Utf16Le, 0)),
        [0, low, ..] if *low != 0 && is_utf16(bytes, u16::from_be_bytes) => Ok((Encoding::Utf16Be, 0)),
        _ => Ok((Encoding::Bytes, 0)),
    }
}

/// Whether bytes without a mark are UTF-16. Only text that begins in ASCII is recognized; other data with zero bytes has
/// control characters or broken surrogates soon.
fn is_utf16(bytes: &[u8], unit: fn([u8; 2]) -> u16) -> bool {
    let units = bytes.as_chunks().0.iter().map(|pair| unit(*pair));
    bytes.len() >= 4
        && bytes.len().is_multiple_of(2)
        && char::decode_utf16(units).all(|c| c.is_ok_and(|c| !c.is_control() || matches!(c, '\t' | '\n' | '\r')))
}

fn decode(bytes: &[u8], unit: fn([u8; 2]) -> u16) -> Result<Vec<u8>, TextError> {
    let (pairs, rest) = bytes.as_chunks();
    let mut text = String::with_capacity(pairs.len());
    let damaged = |text: &str| TextError::Utf16 {
        line: text.matches('\n').count() + 1,
    };
    for c in char::decode_utf16(pairs.iter().map(|pair| unit(*pair))) {
        match c {
            Ok(c) => text.push(c),
            Err(_) => return Err(damaged(&text)),
        }
    }

    if rest.is_empty() {
        Ok(text.into_bytes())
    } else {
        Err(damaged(&text))
    }
}

fn line_ends(text: &[u8]) -> LineEnds {
    let crlf = text.find_iter("\r\n").count();
    let all = text.find_iter("\n").count();
    match (crlf, all) {
        (0, 0) if text.contains(&b'\r') => LineEnds::Cr,
        (0, _) => LineEnds::Lf,
        _ if crlf == all => LineEnds::CrLf,
        _ => LineEnds::Mixed { crlf: crlf * 2 > all },
    }
}

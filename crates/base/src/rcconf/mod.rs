//! Reads and edits `KEY=VALUE` files with the quoting of the shell: rc files (`/etc/rc.config.d/…`) and answer files. All
//! other lines stay byte for byte. Variables are not expanded.
//!
//! | file | owns |
//! |---|---|
//! | `line` | parsing and quoting of one line |

mod line;

use std::io;
use std::path::{Path, PathBuf};

use bstr::{BStr, BString, ByteSlice};

use crate::text::TextFormat;
use line::RcLine;

/// The largest file.
const MAX_BYTES: u64 = 1 << 20;

/// Why a file cannot be read or edited.
#[derive(Debug, thiserror::Error)]
pub enum RcError {
    /// An invalid line.
    #[error("{file}:{line}: {what}")]
    Line {
        /// The file as messages name it.
        file: String,
        /// Counted from 1.
        line: usize,
        /// One clause.
        what: String,
    },
    /// A name or value that the format cannot represent.
    #[error("{0}")]
    Value(String),
    /// Reading or writing failed.
    #[error("{path}: {source}", path = .path.display())]
    Io { path: PathBuf, source: io::Error },
}

/// How to treat lines that are neither blank, comment nor setting.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum UnknownLines {
    /// Preserve them: an rc file can contain shell code.
    Keep,
    /// Fail: an answer file has only settings.
    Refuse,
}

/// One setting of a file.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Setting<'a> {
    /// The name, for array elements with the index: `VG[0]`.
    pub key: &'a str,
    /// Without quotes.
    pub value: &'a BStr,
    /// Counted from 1.
    pub line: usize,
}

/// A `KEY=VALUE` file in memory.
#[derive(Clone, Debug)]
pub struct RcFile {
    file: String,
    format: TextFormat,
    lines: Vec<RcLine>,
}

impl RcFile {
    /// Creates an empty file; `file` is its name in messages.
    pub fn new(file: impl Into<String>) -> Self {
        RcFile {
            file: file.into(),
            format: TextFormat::default(),
            lines: Vec::new(),
        }
    }

    /// Parses a file; `file` is its name in messages.
    pub fn parse(file: impl Into<String>, bytes: &[u8], unknown_lines: UnknownLines) -> Result<Self, RcError> {
        let file = file.into();
        let (format, text) = TextFormat::read(bytes).map_err(|e| RcError::Line {
            file: file.clone(),
            line: e.line(),
            what: e.to_string(),
        })?;
        let mut lines = Vec::new();
        for (number, raw) in text.lines_with_terminator().enumerate() {
            let parsed = line::parse(raw, unknown_lines).and_then(|parsed| match parsed {
                RcLine::Verbatim(raw) if unknown_lines == UnknownLines::Refuse && !line::is_blank(&raw) => {
                    Err("expected NAME=VALUE or a comment".to_string())
                }
                parsed => Ok(parsed),
            });
            lines.push(parsed.map_err(|what| RcError::Line {
                file: file.clone(),
                line: number + 1,
                what,
            })?);
        }
        Ok(RcFile { file, format, lines })
    }

    /// Reads and parses a file.
    pub fn load(path: &Path, unknown_lines: UnknownLines) -> Result<Self, RcError> {
        let failed = |source| RcError::Io {
            path: path.to_path_buf(),
            source,
        };
        let size = std::fs::metadata(path).map_err(failed)?.len();
        if size > MAX_BYTES {
            return Err(failed(io::Error::other("larger than 1 MiB")));
        }
        RcFile::parse(
            path.display().to_string(),
            &std::fs::read(path).map_err(failed)?,
            unknown_lines,
        )
    }

    /// The value of a setting; the last line wins, as in the shell.
    pub fn get(&self, key: &str) -> Option<&BStr> {
        self.settings()
            .filter(|setting| setting.key == key)
            .last()
            .map(|setting| setting.value)
    }

    /// All settings in file order.
    pub fn settings(&self) -> impl Iterator<Item = Setting<'_>> {
        self.lines.iter().enumerate().filter_map(|(n, line)| match line {
            RcLine::Setting(found) => Some(Setting {
                key: &found.key,
                value: found.value.as_bstr(),
                line: n + 1,
            }),
            RcLine::Verbatim(_) => None,
        })
    }

    /// Sets a value in the last line with this name, whose quotes and comment stay, or appends a line. Fails for invalid names
    /// and for values with a line break or NUL.
    pub fn set(&mut self, key: &str, value: impl AsRef<[u8]>) -> Result<(), RcError> {
        let value = value.as_ref();
        if !line::is_key(key.as_bytes()) {
            return Err(RcError::Value(format!("invalid setting name '{key}'")));
        }
        if value.iter().any(|b| matches!(b, b'\n' | b'\r' | 0)) {
            return Err(RcError::Value(format!("the value of {key} contains a line break")));
        }
        if self.format.is_utf16() && !value.is_utf8() {
            return Err(RcError::Value(format!("the value of {key} is not UTF-8")));
        }

        let last = self.lines.iter_mut().rev().find_map(|line| match line {
            RcLine::Setting(found) if found.key == key => Some(found),
            _ => None,
        });
        match last {
            Some(found) => found.replace(value),
            None => {
                // The last line of the file may lack its line end.
                if let Some(RcLine::Verbatim(raw) | RcLine::Setting(line::Assignment { raw, .. })) =
                    self.lines.last_mut()
                    && !raw.ends_with(b"\n")
                {
                    raw.extend_from_slice(self.format.line_end().as_bytes());
                }
                let added = line::Assignment::new(key, value, self.format.line_end());
                self.lines.push(RcLine::Setting(added));
            }
        }
        Ok(())
    }

    /// Appends a comment.
    pub fn comment(&mut self, text: &str) {
        for part in text.lines() {
            let line = format!("# {part}{}", self.format.line_end());
            self.lines.push(RcLine::Verbatim(BString::from(line)));
        }
    }

    /// Creates an error at a line, for callers that validate values.
    pub fn error(&self, line: usize, what: impl Into<String>) -> RcError {
        RcError::Line {
            file: self.file.clone(),
            line,
            what: what.into(),
        }
    }

    /// The numbers of the lines that a shell takes for `NAME=VALUE command`, or for several commands. They may be values that lack
    /// their quotes.
    pub fn commands(&self) -> impl Iterator<Item = usize> {
        self.lines.iter().enumerate().filter_map(|(n, line)| match line {
            RcLine::Verbatim(raw) if line::begins_as_setting(raw) => Some(n + 1),
            _ => None,
        })
    }

    /// The content of the file; encoding and line ends stay.
    pub fn to_bytes(&self) -> Vec<u8> {
        let mut bytes = Vec::new();
        for line in &self.lines {
            bytes.extend_from_slice(match line {
                RcLine::Verbatim(raw) => raw,
                RcLine::Setting(found) => &found.raw,
            });
        }
        // Never fails: `set` refuses what a UTF-16 file cannot take.
        self.format.write(&bytes).unwrap_or(bytes)
    }
}

/// Atomically sets one value in an rc file; a missing file is created with mode 0644. Returns whether the file changed.
pub fn set_in_file(path: &Path, key: &str, value: &str) -> Result<bool, RcError> {
    let mut file = match RcFile::load(path, UnknownLines::Keep) {
        Ok(file) => file,
        Err(RcError::Io { source, .. }) if source.kind() == io::ErrorKind::NotFound => {
            RcFile::new(path.display().to_string())
        }
        Err(e) => return Err(e),
    };

    // The shell does not take `NAME = value` for an assignment, so such a line is rewritten even if its value is right.
    let spaced = |line: &RcLine| matches!(line, RcLine::Setting(found) if found.key == key && found.spaced);
    if file.get(key) == Some(value.as_bytes().as_bstr()) && !file.lines.iter().any(spaced) {
        return Ok(false);
    }
    file.set(key, value)?;
    crate::sys::replace(path, &file.to_bytes(), 0o644).map_err(|source| RcError::Io {
        path: path.to_path_buf(),
        source,
    })?;
    Ok(true)
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    const RC: &str = "# start-up\n\n# 1 = start at boot\nCSYNC_CONFIGURED=0   # shipped as 0\nexport ARGS=\"-v -x\"\nVG[0]='/dev/vg 1'\nif [ -r /etc/x ]; then . /etc/x; fi\n";

    #[test]
    fn set_changes_only_one_value() {
        let mut file = RcFile::parse("rc", RC.as_bytes(), UnknownLines::Keep).unwrap();
        assert_eq!(file.get("CSYNC_CONFIGURED").unwrap(), "0");
        assert_eq!(file.get("ARGS").unwrap(), "-v -x");
        assert_eq!(file.get("VG[0]").unwrap(), "/dev/vg 1");
        file.set("CSYNC_CONFIGURED", "1").unwrap();
        assert_eq!(file.to_bytes(), RC.replace("CONFIGURED=0", "CONFIGURED=1").into_bytes());
    }

    #[test]
    fn last_line_of_a_name_wins() {
        let mut file = RcFile::parse("rc", b"A=1\nA=2\n", UnknownLines::Keep).unwrap();
        assert_eq!(file.get("A").unwrap(), "2");
        file.set("A", "3").unwrap();
        assert_eq!(file.to_bytes(), b"A=1\nA=3\n");
    }

    #[test]
    fn new_setting_is_appended() {
        let mut file = RcFile::parse("rc", b"A=1", UnknownLines::Keep).unwrap();
        file.set("B", "two words").unwrap();
        assert_eq!(file.to_bytes(), b"A=1\nB=\"two words\"\n");
    }

    #[test]
    fn unknown_line_is_refused() {
        let text = b"# answers\nA=1\nmanage clients\n";
        let error = RcFile::parse("answers", text, UnknownLines::Refuse).unwrap_err();
        assert_eq!(error.to_string(), "answers:3: expected NAME=VALUE or a comment");
    }

    #[test]
    fn open_quote_is_an_error() {
        let error = RcFile::parse("rc", b"A=1\nB=\"x\n", UnknownLines::Keep).unwrap_err();
        assert_eq!(error.to_string(), "rc:2: unterminated quote");
    }

    #[test]
    fn set_in_file_reports_changes() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("cfservd");
        assert!(set_in_file(&path, "CSYNC_CONFIGURED", "1").unwrap());
        assert!(!set_in_file(&path, "CSYNC_CONFIGURED", "1").unwrap());
        assert_eq!(std::fs::read(&path).unwrap(), b"CSYNC_CONFIGURED=1\n");
    }

    #[test]
    fn edited_file_keeps_its_form() {
        let utf16 = |text: &str| -> Vec<u8> { text.encode_utf16().flat_map(u16::to_le_bytes).collect() };
        let old = "\u{feff}# Grüße\r\nA = 0 # off\r\n";
        let new = "\u{feff}# Grüße\r\nA=1 # off\r\nB=2\r\n";
        for (old, new) in [(old.into(), new.into()), (utf16(old), utf16(new))] {
            let dir = tempfile::tempdir().unwrap();
            let path = dir.path().join("rc");
            std::fs::write::<_, Vec<u8>>(&path, old).unwrap();
            for first in [true, false] {
                assert_eq!(set_in_file(&path, "A", "1").unwrap(), first);
                assert_eq!(set_in_file(&path, "B", "2").unwrap(), first);
                assert_eq!(std::fs::read(&path).unwrap(), new);
            }
        }
    }

    proptest! {
        #[test]
        fn settings_round_trip(values in proptest::collection::vec("[^\n\r\u{0}]{0,20}", 1..6)) {
            let mut file = RcFile::new("t");
            for (n, value) in values.iter().enumerate() {
                file.set(&format!("K{n}"), value).unwrap();
                file.set("SAME", value).unwrap();
            }
            let read = RcFile::parse("t", &file.to_bytes(), UnknownLines::Refuse).unwrap();
            for (n, value) in values.iter().enumerate() {
                prop_assert_eq!(read.get(&format!("K{n}")).unwrap(), value.as_bytes().as_bstr());
            }
            prop_assert_eq!(read.get("SAME").unwrap(), values.last().unwrap().as_bytes().as_bstr());
        }

        #[test]
        fn parsed_bytes_round_trip(bytes in proptest::collection::vec(any::<u8>(), 0..200)) {
            if let Ok(file) = RcFile::parse("t", &bytes, UnknownLines::Keep) {
                prop_assert_eq!(file.to_bytes(), bytes);
            }
        }
    }
}

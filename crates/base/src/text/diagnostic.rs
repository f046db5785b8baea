//! Errors and warnings with their place in a text file.

use std::fmt;
use std::sync::Arc;

use bstr::{BString, ByteSlice};

/// A position in a text file.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Pos {
    /// The file name as given.
    pub file: Arc<str>,
    /// From 1.
    pub line: u32,
    /// From 1, in bytes.
    pub col: u32,
}

impl fmt::Display for Pos {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}:{}:{}", self.file, self.line, self.col)
    }
}

/// An error or a warning about a text file, with its place.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Diagnostic {
    /// The place.
    pub pos: Pos,
    /// One sentence without a full stop.
    pub message: String,
    /// What to do about it, such as "did you mean".
    pub hint: Option<String>,
    /// The source line, for the excerpt on a terminal.
    pub excerpt: Option<BString>,
    /// Few diagnostics have one, and many results carry a diagnostic, so it is boxed.
    pub kind: Option<Box<DiagnosticKind>>,
}

/// The diagnostics that a caller treats specially.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum DiagnosticKind {
    UnknownSection,
    /// The value of this attribute is neither on nor off.
    InvalidSwitch(&'static str),
    /// The text refers to a file that cannot be opened.
    UnreadableFile,
    /// Nothing sets this name.
    UnsetName(String),
}

impl fmt::Display for Diagnostic {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}: {}", self.pos, self.message)
    }
}

impl std::error::Error for Diagnostic {}

impl Diagnostic {
    /// Without a hint or an excerpt.
    pub fn new(pos: &Pos, message: impl Into<String>) -> Self {
        Diagnostic {
            pos: pos.clone(),
            message: message.into(),
            hint: None,
            excerpt: None,
            kind: None,
        }
    }

    #[must_use]
    pub fn with_kind(mut self, kind: Option<DiagnosticKind>) -> Self {
        self.kind = kind.map(Box::new);
        self
    }

    /// Replaces the hint.
    #[must_use]
    pub fn with_hint(mut self, hint: Option<String>) -> Self {
        self.hint = hint;
        self
    }
}

/// Formats an error as `file:line:col: message`. With `excerpt`, the source line with a caret and the hint follow. No
/// newline at the end.
pub fn format_error(error: &Diagnostic, excerpt: bool) -> String {
    let mut text = error.to_string();
    if excerpt && let Some(line) = &error.excerpt {
        let gutter = error.pos.line.to_string();
        let shown: String = line.to_str_lossy().replace('\t', " ");
        let before = error.pos.col.saturating_sub(1) as usize;
        let indent = line[..before.min(line.len())].to_str_lossy().chars().count();
        text.push_str(&format!("\n {gutter} | {shown}"));
        text.push_str(&format!("\n {} | {}^", " ".repeat(gutter.len()), " ".repeat(indent)));
    }

    if let Some(hint) = &error.hint {
        text.push_str("\n  hint: ");
        text.push_str(hint);
    }
    text
}

//! A policy file that is being parsed: its lines, and the wording that cfengine 2 has for its errors.

use std::sync::Arc;

use bstr::{BString, ByteSlice};

use crate::{PolicyError, Pos};
use dsau_base::text::DiagnosticKind;

/// A policy file that is being parsed.
#[derive(Debug)]
pub(crate) struct Source {
    /// The name for messages.
    pub name: Arc<str>,
    pub bytes: Vec<u8>,
    /// The offset at which each line begins.
    lines: Vec<u32>,
    /// The `#line N "file"` directives of a preprocessor. Each has the index of the line after it, counted from 0, then `N` and `file`.
    marks: Vec<(u32, u32, Arc<str>)>,
}

impl Source {
    pub fn new(name: Arc<str>, bytes: Vec<u8>) -> Self {
        let mut lines = vec![0u32];
        lines.extend(bytes.find_iter(b"\n").map(|at| at as u32 + 1));
        let mut marks = Vec::new();
        for at in bytes.find_iter(b"#line ") {
            let line = lines.partition_point(|start| *start as usize <= at) - 1;
            // A directive counts only at the start of a line.
            if lines[line] as usize == at {
                let text = bytes[at + "#line ".len()..].lines().next().unwrap_or_default();
                marks.extend(mark(text, &name).map(|(number, file)| (line as u32 + 1, number, file)));
            }
        }

        Source {
            name,
            bytes,
            lines,
            marks,
        }
    }

    /// The line of an offset, from 0.
    fn line_of(&self, at: usize) -> usize {
        self.lines.partition_point(|start| *start as usize <= at).max(1) - 1
    }

    pub fn line_start(&self, at: usize) -> usize {
        self.lines[self.line_of(at)] as usize
    }

    /// Whether the position is in this file.
    pub fn holds(&self, pos: &Pos) -> bool {
        self.name == pos.file || self.marks.iter().any(|(_, _, file)| *file == pos.file)
    }

    pub fn pos(&self, at: usize) -> Pos {
        let line = self.line_of(at);
        let col = (at - self.lines[line] as usize) as u32 + 1;
        let line = line as u32;
        // After a `#line` directive, lines are counted on from its number, in the file that it names.
        match self.marks.iter().rev().find(|(from, ..)| *from <= line) {
            None => Pos {
                file: Arc::clone(&self.name),
                line: line + 1,
                col,
            },
            Some((from, number, file)) => Pos {
                file: Arc::clone(file),
                line: number.saturating_add(line - from),
                col,
            },
        }
    }

    /// The source line of a position, cut at 200 bytes.
    pub fn line(&self, pos: &Pos) -> BString {
        // The real number of the line in this file, from 1. If a `#line` directive covers `pos`, its renumbering is undone.
        let real_line = self
            .marks
            .iter()
            .rev()
            .find_map(|(from, number, file)| {
                (*file == pos.file && *number <= pos.line).then(|| from + (pos.line - number))
            })
            .map_or(pos.line as usize, |line| line as usize + 1);
        let start = self.lines[real_line.clamp(1, self.lines.len()) - 1] as usize;
        let rest = &self.bytes[start..];
        let end = rest.find_byte(b'\n').unwrap_or(rest.len()).min(200);
        rest[..end].trim_end_with(|c| c == '\r').into()
    }

    pub fn error_at(&self, pos: Pos, message: impl Into<String>) -> PolicyError {
        PolicyError {
            excerpt: Some(self.line(&pos)),
            kind: None,
            pos,
            message: message.into(),
            hint: None,
        }
    }
}

/// Parses `N "file"` of a `#line` directive. The file is optional.
fn mark(text: &[u8], name: &Arc<str>) -> Option<(u32, Arc<str>)> {
    let (number, file) = text.trim().split_once_str(" ").unwrap_or((text.trim(), b""));
    let file = file.trim().trim_with(|c| c == '"').to_str_lossy();
    let number = number.to_str().ok()?.parse().ok()?;
    if file.is_empty() {
        Some((number, Arc::clone(name)))
    } else {
        Some((number, Arc::from(file.as_ref())))
    }
}

/// Splits a message into the wording of cfengine 2 and the detail added here: `syntax error` and `the brace is never closed`. Scripts
/// may search for the old wording at the end of a line.
pub fn wording(error: &PolicyError) -> (&str, Option<&str>) {
    match error.message.split_once(": ") {
        Some((words, detail)) => (words, Some(detail)),
        None => (&error.message, None),
    }
}

/// An extra line that cfengine 2 prints for some errors, for scripts that search for it.
pub fn aside(error: &PolicyError) -> Option<String> {
    match error.kind.as_deref()? {
        DiagnosticKind::InvalidSwitch(name) => Some(format!("Switch {name}=(true/false)|(on/off)")),
        DiagnosticKind::UnknownSection => Some("Stray character (:)".into()),
        _ => None,
    }
}

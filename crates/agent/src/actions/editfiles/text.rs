//! The text that is edited: lines, pointer, and the tests that choose lines.

use bstr::{BStr, BString, ByteSlice};

use super::file_text::FileText;
use super::table::{Replace, Test};
use super::{EditWorld, MessageLevel};
use dsau_policy::{Ere, EreError, Pos};

/// Why a command stopped.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum EditError {
    /// A pointer command failed: continue at the next `CatchAbort`, or end the edit. The changes so far count.
    Abort(String),
    /// The command cannot be carried out, with its messages. Otherwise as [`EditError::Abort`].
    Fail(Vec<String>),
    /// A regular expression of the command is wrong.
    Pattern(EreError),
    /// `BreakIfLineMatches` ends the edit.
    End,
}

impl From<EreError> for EditError {
    fn from(error: EreError) -> EditError {
        EditError::Pattern(error)
    }
}

impl EditError {
    /// What is to be reported of a command at this place.
    pub fn messages(self, pos: &Pos) -> Vec<String> {
        match self {
            EditError::Fail(messages) => messages,
            EditError::Pattern(error) => vec![format!("{pos}: {error}")],
            EditError::Abort(_) | EditError::End => Vec::new(),
        }
    }
}

pub type EditResult = Result<(), EditError>;

/// The state of an edit. A field that is named after a command holds what that command has set.
pub struct Text<'w> {
    /// The name of the file, for messages.
    pub file: &'w BStr,
    /// Without line feeds.
    pub lines: Vec<BString>,
    /// The index of the current line; 0 in an empty file.
    pub here: usize,
    /// `SetLine`, or the line of the loop.
    pub line: Option<BString>,
    /// `SetCommentStart`
    pub comment_start: BString,
    /// `SetCommentEnd`
    pub comment_end: BString,
    /// `SplitOn`
    pub field_separator: BString,
    /// `AbortAtLineMatching`
    pub boundary: Option<Ere>,
    /// `SetScript`
    pub script: Option<BString>,
    /// A `ReplaceAll` or `ReplaceFirst` and its expression, until `With` gives the new text.
    pub pending: Option<(Replace, BString)>,
    /// Between `BeginGroup...` and `EndGroup`.
    pub in_group: bool,
    /// The file as it was read, or as the last script left it.
    pub on_disk: FileText,
    /// `FixEndOfLine`: true for CRLF, false for LF.
    pub dos: Option<bool>,
    /// A script has changed the file itself.
    pub by_script: bool,
    pub world: &'w mut dyn EditWorld,
}

/// Joins lines, each of which then ends in a line feed.
pub fn content_of(lines: &[BString]) -> Vec<u8> {
    let mut content = Vec::with_capacity(lines.iter().map(|line| line.len() + 1).sum());
    for line in lines {
        content.extend_from_slice(line);
        content.push(b'\n');
    }
    content
}

/// A test with its argument, prepared for many lines.
pub enum LineMatcher<'a> {
    Starting(&'a [u8]),
    Containing(&'a [u8]),
    Same(&'a [u8]),
    Matching(Ere),
}

impl<'a> LineMatcher<'a> {
    pub fn new(test: Test, arg: &'a BStr) -> Result<LineMatcher<'a>, EditError> {
        Ok(match test {
            Test::Starting => LineMatcher::Starting(arg),
            Test::Containing => LineMatcher::Containing(arg),
            Test::Same => LineMatcher::Same(arg),
            Test::Matching => LineMatcher::Matching(Ere::new(arg)?),
        })
    }

    pub fn matches(&self, line: &[u8]) -> bool {
        match self {
            LineMatcher::Starting(text) => line.starts_with(text),
            LineMatcher::Containing(text) => line.contains_str(text),
            LineMatcher::Same(text) => line == *text,
            LineMatcher::Matching(ere) => ere.matches(line),
        }
    }
}

impl Text<'_> {
    pub fn current(&self) -> Option<&BString> {
        self.lines.get(self.here)
    }

    /// The index at which a search from the line `from` must stop: that of the next line that matches `AbortAtLineMatching`, or the
    /// number of lines.
    pub fn end_from(&self, from: usize) -> usize {
        match &self.boundary {
            None => self.lines.len(),
            Some(ere) => {
                let rest = self.lines.iter().skip(from);
                from + rest.take_while(|line| !ere.matches(line)).count()
            }
        }
    }

    /// The first match from the current line on.
    pub fn locate(&self, ere: &Ere) -> Option<usize> {
        (self.here..self.end_from(self.here)).find(|&at| ere.matches(&self.lines[at]))
    }

    /// Inserts a line, and keeps the pointer on the line where it is.
    pub fn insert(&mut self, at: usize, line: BString) {
        if at <= self.here && !self.lines.is_empty() {
            self.here += 1;
        }
        self.lines.insert(at, line);
    }

    /// Deletes the chosen lines of a range. If the current line goes, the next one left becomes current.
    pub fn delete(&mut self, from: usize, to: usize, chosen: &mut dyn FnMut(&[u8]) -> bool) {
        let here = self.here;
        let mut deleted_above = 0;
        let mut at = 0;
        self.lines.retain(|line| {
            let gone = (from..to).contains(&at) && chosen(line);
            if gone && at < here {
                deleted_above += 1;
            }
            at += 1;
            !gone
        });
        self.here = (here - deleted_above).min(self.lines.len().saturating_sub(1));
    }

    /// Parses a number of lines.
    pub fn count(&self, command: &str, arg: &BStr) -> Result<usize, EditError> {
        number(arg)
            .and_then(|n| usize::try_from(n).ok())
            .ok_or_else(|| EditError::Fail(vec![format!("{command} needs a number of lines, not \"{arg}\"")]))
    }

    /// The index after the next `arg` lines, counted from the current one. The command aborts if there are fewer.
    pub fn next_lines(&self, command: &str, arg: &BStr) -> Result<usize, EditError> {
        let count = self.count(command, arg)?;
        let left = self.lines.len() - self.here.min(self.lines.len());
        if count > left {
            return Err(EditError::Abort(format!(
                "{command} {count}: only {left} lines are left"
            )));
        }
        Ok(self.here + count)
    }

    pub fn say(&mut self, level: MessageLevel, text: impl AsRef<[u8]>) {
        self.world.say(level, BStr::new(text.as_ref()));
    }
}

/// A decimal number with an optional sign.
pub fn number(arg: &BStr) -> Option<i64> {
    arg.trim().to_str().ok()?.parse().ok()
}

/// The abort of a search without a match.
pub fn no_match(command: &str, arg: &BStr) -> EditError {
    EditError::Abort(format!("{command}: no line matches \"{arg}\""))
}

//! Commands that comment lines and uncomment them.
//!
//! A line that is commented already stays. Blanks at the end of the sign do not count for that: `#telnet` is a comment for
//! the sign `# `. To be uncommented, a line must have the exact sign, perhaps after blanks.

use bstr::{BStr, BString, ByteSlice};

use super::table::{Comment, Mark};
use super::text::{EditResult, LineMatcher, Text, no_match};
use dsau_policy::Ere;

/// The signs before and after a commented line.
struct Marks {
    start: BString,
    end: BString,
}

impl Marks {
    fn is_commented(&self, line: &[u8]) -> bool {
        let start = self.start.trim_end();
        // The start sign decides, without its trailing blanks. If it has only blanks, the end sign decides. If there is no end sign
        // either, the line must begin with those blanks.
        if start.is_empty() && self.end.is_empty() {
            line.starts_with(&self.start)
        } else if start.is_empty() {
            line.ends_with(&self.end)
        } else {
            line.starts_with(start)
        }
    }

    fn comment(&self, line: &mut BString) {
        if !self.is_commented(line) {
            line.splice(0..0, self.start.iter().copied());
            line.extend_from_slice(&self.end);
        }
    }

    /// The line without its signs; `None` if it has none. Blanks before the sign stay.
    fn bare(&self, line: &[u8]) -> Option<BString> {
        let indent_len = if line.starts_with(&self.start) {
            0
        } else {
            line.iter().take_while(|byte| matches!(byte, b' ' | b'\t')).count()
        };
        let (indent, rest) = line.split_at(indent_len);
        let bare = rest.strip_prefix(self.start.as_slice())?;
        let bare = bare.trim_suffix(self.end.as_slice());
        Some([indent, bare].concat().into())
    }

    fn uncomment(&self, line: &mut BString) {
        if let Some(bare) = self.bare(line) {
            *line = bare;
        }
    }
}

impl Text<'_> {
    pub fn comment(&mut self, op: Comment, name: &str, arg: &BStr) -> EditResult {
        match op {
            Comment::Start => self.comment_start = arg.to_owned(),
            Comment::End => self.comment_end = arg.to_owned(),
            Comment::Lines(mark, test) => {
                let matcher = LineMatcher::new(test, arg)?;
                let marks = self.marks(mark);
                let end = self.end_from(0);
                for line in self.lines[..end].iter_mut().filter(|line| matcher.matches(line)) {
                    marks.comment(line);
                }
            }
            Comment::UnLines(test) => {
                let matcher = LineMatcher::new(test, arg)?;
                let marks = self.marks(Mark::Set);
                let end = self.end_from(0);
                for line in self.lines[..end].iter_mut().filter(|line| matcher.matches(line)) {
                    marks.uncomment(line);
                }
            }
            Comment::N | Comment::UnN => {
                let end = self.next_lines(name, arg)?;
                let marks = self.marks(Mark::Set);
                self.mark(end, &marks, op == Comment::N);
            }
            Comment::To(mark) => {
                let marks = self.marks(mark);
                let end = self.end_of_match(name, arg, &marks)?;
                self.mark(end, &marks, true);
            }
            Comment::UnTo => {
                let marks = self.marks(Mark::Set);
                let end = self.end_of_match(name, arg, &marks)?;
                self.mark(end, &marks, false);
            }
        }
        Ok(())
    }

    fn marks(&self, mark: Mark) -> Marks {
        match mark {
            Mark::Set => Marks {
                start: self.comment_start.clone(),
                end: self.comment_end.clone(),
            },
            Mark::Fixed(sign) => Marks {
                start: sign.into(),
                end: BString::default(),
            },
        }
    }

    /// Comments or uncomments the lines from the current one to `end`.
    fn mark(&mut self, end: usize, marks: &Marks, is_commenting: bool) {
        let here = self.here;
        for line in &mut self.lines[here..end] {
            if is_commenting {
                marks.comment(line);
            } else {
                marks.uncomment(line);
            }
        }
    }

    /// The index after the next line that matches. A commented line matches too, so that a second run ends at the same line.
    fn end_of_match(&self, name: &str, arg: &BStr, marks: &Marks) -> Result<usize, super::text::EditError> {
        let ere = Ere::new(arg)?;
        (self.here..self.end_from(self.here))
            .find(|&at| {
                let line = &self.lines[at];
                ere.matches(line) || marks.bare(line).is_some_and(|bare| ere.matches(&bare))
            })
            .map(|at| at + 1)
            .ok_or_else(|| no_match(name, arg))
    }
}

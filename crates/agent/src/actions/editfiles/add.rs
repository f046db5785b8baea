//! Commands that add text.

use std::collections::HashSet;

use bstr::{BStr, BString, ByteSlice};

use super::MessageLevel;
use super::file_text::lines_of_file;
use super::file_text::without_cr;
use super::flow::items;
use super::table::Add;
use super::text::{EditError, EditResult, Text};
use dsau_policy::Ere;

impl Text<'_> {
    pub fn add(&mut self, op: Add, name: &str, arg: &BStr) -> EditResult {
        match op {
            Add::Append => self.append(arg.to_owned()),
            Add::Prepend => self.prepend(arg),
            Add::AppendIfNoSuch => self.append_new(arg.to_owned()),
            Add::PrependIfNoSuch => {
                if !self.has(arg) {
                    self.prepend(arg);
                }
            }
            Add::AppendIfNoMatch => {
                if let Some(line) = self.unmatched(name, arg)? {
                    self.append(line);
                }
            }
            Add::PrependIfNoMatch => {
                if let Some(line) = self.unmatched(name, arg)? {
                    self.prepend(&line);
                }
            }
            Add::AppendFromFile => {
                let items = items(self, name, arg);
                let mut known: HashSet<BString> = self.lines.iter().map(|line| without_cr(line).into()).collect();
                for line in items {
                    if known.insert(without_cr(&line).into()) {
                        self.append(line);
                    }
                }
            }
            Add::AppendToLine => {
                let here = self.here;
                let Some(line) = self.lines.get_mut(here) else {
                    return Err(EditError::Abort(format!("{name}: the file is empty")));
                };
                if !line.contains_str(arg) {
                    line.extend_from_slice(arg);
                }
            }
            Add::InsertLine => self.here = self.insert_after(vec![arg.to_owned()]),
            Add::InsertFile => match self.world.read_lines_from(arg).and_then(lines_of_file) {
                Ok(lines) => {
                    self.insert_after(lines);
                }
                Err(error) => self.say(
                    MessageLevel::Inform,
                    format!("File {arg} could not be opened for insertion: {error}"),
                ),
            },
            Add::Automount => {
                for resource in self.world.mountables() {
                    if let Some((_, path)) = resource.split_once_str(b":") {
                        let mut line = BString::from(path);
                        for part in [b"\t".as_slice(), arg, b"\t", &resource] {
                            line.extend_from_slice(part);
                        }
                        self.append_new(line);
                    }
                }
            }
        }
        Ok(())
    }

    /// Whether a line exists; for a text with line feeds, whether its lines follow each other.
    fn has(&self, text: &[u8]) -> bool {
        let wanted: Vec<&[u8]> = text.split(|byte| *byte == b'\n').map(without_cr).collect();
        self.lines.windows(wanted.len()).any(|known| {
            known
                .iter()
                .zip(&wanted)
                .all(|(known, wanted)| without_cr(known) == *wanted)
        })
    }

    fn append(&mut self, text: BString) {
        self.lines.extend(text.split(|byte| *byte == b'\n').map(BString::from));
    }

    fn prepend(&mut self, text: &[u8]) {
        for line in text.rsplit(|byte| *byte == b'\n') {
            self.insert(0, line.into());
        }
    }

    fn append_new(&mut self, line: BString) {
        if !self.has(&line) {
            self.append(line);
        }
    }

    /// Returns the line to add, which `SetLine` or the loop has set. `None` if a line of the file matches the expression `arg` already.
    /// If `arg` is `ThisLine`, the line to add is itself the expression.
    fn unmatched(&mut self, name: &str, arg: &BStr) -> Result<Option<BString>, EditError> {
        let Some(line) = self.line.clone() else {
            return Err(EditError::Fail(vec![format!(
                "{name}: no line was set by SetLine or ForEachLineIn"
            )]));
        };

        let found = if arg == "ThisLine" {
            // An equal line counts too. Otherwise a line that does not match itself would be added in every run.
            let bare = without_cr(&line);
            let ere = Ere::new(bare).ok();
            self.lines
                .iter()
                .any(|known| without_cr(known) == bare || ere.as_ref().is_some_and(|ere| ere.matches(known)))
        } else {
            let ere = Ere::new(arg)?;
            self.lines.iter().any(|known| ere.matches(known))
        };
        Ok((!found).then_some(line))
    }

    /// Inserts lines after the current one, or into an empty file. Returns the index of the first new line.
    fn insert_after(&mut self, new: Vec<BString>) -> usize {
        let at = if self.lines.is_empty() { 0 } else { self.here + 1 };
        self.lines.splice(at..at, new);
        at
    }
}

//! Commands that delete lines.

use std::collections::HashSet;

use aho_corasick::{AhoCorasick, Anchored, Input, StartKind};
use bstr::{BStr, BString, ByteSlice};

use super::flow::items;
use super::table::{Delete, Test};
use super::text::{EditError, EditResult, LineMatcher, Text, no_match};
use dsau_policy::Ere;

impl Text<'_> {
    pub fn remove(&mut self, op: Delete, name: &str, arg: &BStr) -> EditResult {
        match op {
            Delete::All => {
                self.lines.clear();
                self.here = 0;
            }
            Delete::Lines { not, test } => {
                let matcher = LineMatcher::new(test, arg)?;
                let end = self.end_from(0);
                self.delete(0, end, &mut |line| matcher.matches(line) != not);
            }
            Delete::Items { not, test } => self.remove_items(name, arg, test, not)?,
            Delete::AfterThis => {
                let ere = Ere::new(arg)?;
                let from = self.here + 1;
                let end = self.end_from(from);
                self.delete(from, end, &mut |line| ere.matches(line));
            }
            Delete::N => {
                let end = self.next_lines(name, arg)?;
                if end > self.end_from(self.here) {
                    return Err(EditError::Abort(format!(
                        "{name} {arg}: cannot delete past the boundary line"
                    )));
                }
                self.delete(self.here, end, &mut |_| true);
            }
            Delete::To => {
                let ere = Ere::new(arg)?;
                let end = self.locate(&ere).ok_or_else(|| no_match(name, arg))?;
                self.delete(self.here, end, &mut |_| true);
            }
        }
        Ok(())
    }

    /// Deletes the lines that match any item; with `not` those that match none. An empty item would match every line and is
    /// ignored. A file without items deletes nothing.
    fn remove_items(&mut self, name: &str, arg: &BStr, test: Test, not: bool) -> EditResult {
        let items = items(self, name, arg);
        if items.is_empty() {
            return Ok(());
        }
        let matcher = ItemMatcher::new(test, &items)?;
        let end = self.end_from(0);
        self.delete(0, end, &mut |line| matcher.matches(line) != not);
        Ok(())
    }
}

/// The characters that have a special meaning in a regular expression.
const METACHARACTERS: &[u8] = b"\\^$.[]|()*+?{}";

/// Compares a line with many items at once. For items without metacharacters, the time does not grow with their number.
enum ItemMatcher<'a> {
    /// An item must be a part of the line, or its start.
    Part(AhoCorasick, Anchored),
    /// An item must match the whole line.
    Line {
        literal: HashSet<&'a [u8]>,
        expressions: Vec<LineMatcher<'a>>,
    },
}

impl<'a> ItemMatcher<'a> {
    fn new(test: Test, items: &'a [BString]) -> Result<ItemMatcher<'a>, EditError> {
        let (start, anchored) = match test {
            Test::Containing => (StartKind::Unanchored, Anchored::No),
            Test::Starting => (StartKind::Anchored, Anchored::Yes),
            Test::Matching | Test::Same => {
                let is_literal =
                    |item: &&BString| test == Test::Same || !item.iter().any(|byte| METACHARACTERS.contains(byte));
                let (literal, others): (Vec<_>, Vec<_>) = items.iter().partition(is_literal);
                let expressions = others.iter().map(|item| LineMatcher::new(test, item.as_bstr()));
                return Ok(ItemMatcher::Line {
                    literal: literal.into_iter().map(|item| item.as_slice()).collect(),
                    expressions: expressions.collect::<Result<_, _>>()?,
                });
            }
        };
        match AhoCorasick::builder().start_kind(start).build(items) {
            Ok(automaton) => Ok(ItemMatcher::Part(automaton, anchored)),
            Err(error) => Err(EditError::Abort(format!("too many items: {error}"))),
        }
    }

    fn matches(&self, line: &[u8]) -> bool {
        match self {
            ItemMatcher::Part(automaton, anchored) => automaton.is_match(Input::new(line).anchored(*anchored)),
            ItemMatcher::Line { literal, expressions } => {
                literal.contains(line) || expressions.iter().any(|matcher| matcher.matches(line))
            }
        }
    }
}

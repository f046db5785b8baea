//! Whether the groups of a policy have ranges.

use super::{Outline, PolicyFiles};
use crate::classes::members::{expanded, written_members};
use crate::substitution::reference::pieces;
use crate::syntax::ast::{Assignment, Value};

#[derive(Debug, Default)]
pub(super) struct Ranges {
    is_found: bool,
    /// A member has a variable that differs between hosts, so the text of any variable may be a member.
    has_variable_member: bool,
}

impl Ranges {
    pub fn add_line(&mut self, line: &Assignment) {
        for value in &line.values {
            if let Value::Word(word, _) = value {
                self.has_variable_member |= word.contains(&b'$');
                let is_range = |(piece, is_reference): &(&[u8], bool)| !is_reference && piece.contains(&b'[');
                self.is_found |= word.contains(&b'$') && !word.starts_with(b"/") && pieces(word).iter().any(is_range);
                self.add_word(word);
            }
        }
    }

    fn add_word(&mut self, word: &[u8]) {
        self.is_found |= word.contains(&b'[') && written_members(word).filter_map(expanded).flatten().next().is_some();
    }
}

impl Outline {
    /// To be called when all files are read.
    pub(super) fn find_ranges(&mut self, files: &mut dyn PolicyFiles) {
        for group in &self.groups {
            self.ranges.add_line(&group.assignment);
        }
        if self.ranges.has_variable_member {
            for text in self.texts.values().flatten().flatten() {
                self.ranges.add_word(text);
            }
        }
        self.ranges.is_found = self.has_ranges() && self.site_rules().expands_ranges && files.may_have_ranges();
    }

    /// Whether a group has ranges, and they are expanded.
    pub fn has_ranges(&self) -> bool {
        self.ranges.is_found
    }
}

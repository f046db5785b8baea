//! Whether the groups of a policy have ranges, and which hosts they name.

use std::collections::HashSet;

use bstr::BString;

use super::members::first_class;
use super::{KnownHost, Outline, PolicyFiles};
use crate::classes::members::{expanded, written_members};
use crate::substitution::reference::pieces;
use crate::syntax::ast::{Assignment, Value};

#[derive(Debug, Default)]
pub(super) struct Ranges {
    /// The names in the ranges, each by its [`first_class`].
    names: HashSet<BString>,
    /// A member has a variable that differs between hosts, so the text of any variable may be a member.
    has_variable_member: bool,
    /// A range stands beside such a variable, or names classes. Any host may then be in it.
    is_open: bool,
}

impl Ranges {
    pub fn add_line(&mut self, line: &Assignment) {
        for value in &line.values {
            if let Value::Word(word, _) = value {
                self.has_variable_member |= word.contains(&b'$');
                let is_range = |(piece, is_reference): &(&[u8], bool)| !is_reference && piece.contains(&b'[');
                self.is_open |= word.contains(&b'$') && !word.starts_with(b"/") && pieces(word).iter().any(is_range);
                self.add_word(word);
            }
        }
    }

    fn add_word(&mut self, word: &[u8]) {
        if !word.contains(&b'[') {
            return;
        }
        for name in written_members(word).filter_map(expanded).flatten() {
            self.names.insert(first_class(name.trim_prefix(b"-")));
        }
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

        let names = &self.ranges.names;
        self.ranges.is_open |= self
            .groups
            .iter()
            .any(|group| names.contains(&first_class(&group.assignment.name)))
            || names.iter().any(|name| Outline::is_hard_class(name.as_ref()));

        if self.has_ranges() && !(self.site_rules().expands_ranges && files.may_have_ranges()) {
            self.ranges = Ranges::default();
        }
    }

    /// Whether a group has ranges, and they are expanded.
    pub fn has_ranges(&self) -> bool {
        self.ranges.is_open || !self.ranges.names.is_empty()
    }

    /// Names are compared by their first labels.
    pub fn may_be_in_range(&self, host: KnownHost<'_>) -> bool {
        let is_in_range = |name: &str| self.ranges.names.contains(&first_class(name.as_bytes()));
        self.ranges.is_open || is_in_range(host.name) || host.aliases.iter().any(|alias| is_in_range(alias))
    }
}

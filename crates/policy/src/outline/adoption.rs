//! The assignments of `AdoptPaths` in an outline.

use bstr::{BString, ByteSlice};

use super::Outline;
use super::imports::Guard;
use crate::PolicyError;
use crate::adoption::{ADOPT_PATHS, is_valid};
use crate::syntax::ast::{Assignment, Value};

impl Outline {
    fn adoptions(&self) -> impl Iterator<Item = &(Assignment, Vec<Guard>)> {
        self.assignments
            .iter()
            .filter(|(assignment, _)| assignment.name.eq_ignore_ascii_case(ADOPT_PATHS.as_bytes()))
    }

    pub fn has_adoption(&self) -> bool {
        self.adoptions().next().is_some()
    }

    /// The words of all assignments, for any host.
    pub fn adopted_words(&self) -> impl Iterator<Item = &BString> {
        let values = self.adoptions().flat_map(|(assignment, _)| &assignment.values);
        values.filter_map(|value| match value {
            Value::Word(word, _) | Value::Text(word, _) => Some(word),
            _ => None,
        })
    }

    /// The words that would adopt nothing. Their files are named as in `inputs`.
    pub fn invalid_adoptions(&self) -> Vec<PolicyError> {
        let mut errors = Vec::new();
        for (assignment, _) in self.adoptions() {
            for value in &assignment.values {
                if let Value::Word(word, _) | Value::Text(word, _) = value
                    && !word.trim_start_with(|c| c == '-').starts_with(b"$")
                    && !is_valid(word)
                {
                    let error = PolicyError::new(&assignment.pos, format!("invalid path '{word}' in {ADOPT_PATHS}"));
                    errors.push(error.with_hint(Some("write absolute paths, with blanks between them".into())));
                }
            }
        }
        errors
    }
}

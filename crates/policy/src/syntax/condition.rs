//! The attribute `when=`, which makes a rule depend on a value. `substitution/condition` decides it for a host.

use bstr::{BStr, BString, ByteSlice};

use super::lexer::Cursor;
use super::rule::Rule;
use crate::Pos;

pub const WHEN: &str = "when";

/// One `when=` of a rule.
#[derive(Clone, Copy, Debug)]
pub struct Condition<'r> {
    /// The name of the value, as it would stand between `$(` and `)`.
    pub name: &'r BStr,
    pub is_negated: bool,
    pub pos: &'r Pos,
}

impl Condition<'_> {
    /// The name as a reference.
    pub(crate) fn reference(&self) -> BString {
        bstr::concat([b"$(", self.name.as_bytes(), b")"]).into()
    }
}

impl std::fmt::Display for Condition<'_> {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let negation = if self.is_negated { "!" } else { "" };
        write!(f, "{WHEN}={negation}{}", self.name)
    }
}

impl Rule {
    /// The rule applies if all of them hold. A rule whose values are filled in has none left, unless they have switched it off.
    pub fn conditions(&self) -> impl Iterator<Item = Condition<'_>> {
        self.attrs.all(WHEN).map(|attr| {
            let negated = attr.value.strip_prefix(b"!");
            Condition {
                name: negated.unwrap_or(&attr.value).as_bstr(),
                is_negated: negated.is_some(),
                pos: &attr.pos,
            }
        })
    }

    pub fn has_conditions(&self) -> bool {
        self.attrs.get(WHEN).is_some()
    }

    /// Whether the values of this host keep the rule from applying.
    pub fn is_switched_off(&self) -> bool {
        self.origin.as_ref().is_some_and(|origin| origin.is_switched_off)
    }

    /// Whether it has conditions, or had them before its values were filled in.
    pub(crate) fn is_conditional(&self) -> bool {
        self.has_conditions() || self.origin.as_ref().is_some_and(|origin| origin.had_conditions)
    }
}

/// Turns `$(a.b)` into `a.b`, and `!$(a.b)` into `!a.b`. As a reference, the name would need a value.
pub(crate) fn without_brackets(value: &[u8]) -> BString {
    let (negation, mut name) = value.split_at(usize::from(value.starts_with(b"!")));
    while name.len() > "$()".len() && Cursor::reference_len(name) == name.len() && name[2] != b'!' {
        name = &name[2..name.len() - 1];
    }
    [negation, name].concat().into()
}

/// Whether the text of `when=` is the name of a value, with or without `!`. An index may have any text.
pub(crate) fn is_valid(value: &[u8]) -> bool {
    let name = value.trim_prefix(b"!");
    let mut depth = 0;
    for character in name.chars() {
        match character {
            '[' => depth += 1,
            ']' if depth > 0 => depth -= 1,
            _ if depth > 0 || character.is_alphanumeric() || "_-.".contains(character) => {}
            _ => return false,
        }
    }

    let begins_with_word = name
        .chars()
        .next()
        .is_some_and(|first| first.is_alphanumeric() || first == '_');
    let reference = bstr::concat([b"$(", name, b")"]);
    depth == 0 && begins_with_word && Cursor::reference_len(&reference) == reference.len()
}

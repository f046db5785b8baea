//! What a role says about itself in `role.toml`: its version, its systems, its values, and the settings that it takes over.
//! cfroles(5) describes the format.
//!
//! | file | owns |
//! |---|---|
//! | `parse` | the file as a [`RoleDescription`] |
//! | `values` | whether the values of a host fit |
//! | `systems` | whether the system of a host fits |

mod parse;
mod systems;
#[cfg(test)]
mod tests;
mod values;

use std::fmt;

use regex::bytes::Regex;

use crate::{PolicyError, Pos};
use values::allowed_systems;
pub use values::{environment, has_consent};

/// The value below the name of a role that gives the consent to a takeover.
pub const TAKEOVER_VALUE: &str = "takeover";
/// The value below the name of a role that allows further systems.
pub const ALLOW_SYSTEM_VALUE: &str = "allow_system";
/// In the name of a declared value: each key of a table, or each element of a list.
pub(crate) const ANY_ELEMENT: &str = "*";

#[derive(Clone, Debug, Default)]
pub struct RoleDescription {
    pub version: Option<String>,
    /// One line.
    pub summary: Option<String>,
    /// `None` if the role works on any system.
    pub systems: Option<Systems>,
    /// In the order of the file.
    pub values: Vec<DeclaredValue>,
    pub mistakes: Vec<ValueMistake>,
    pub takeover: Vec<Takeover>,
    /// Absolute paths with wildcards; see [`crate::adoption`].
    pub adopt: Vec<String>,
    pub left_behind: Vec<Probe>,
    /// These run once the host has left the role.
    pub after_leaving: Vec<Probe>,
}

/// The systems that a role supports, as classes such as `debian_12`.
#[derive(Clone, Debug)]
pub struct Systems {
    pub tested: Vec<String>,
    pub expected: Vec<String>,
    /// Why other systems are refused.
    pub reason: Option<String>,
    pub pos: Pos,
}

impl Systems {
    /// The tested systems, then the expected ones.
    pub fn supported(&self) -> impl Iterator<Item = &str> {
        self.tested.iter().chain(&self.expected).map(String::as_str)
    }
}

#[derive(Clone, Debug)]
pub struct DeclaredValue {
    /// The dotted name without that of the role. `*` stands for each key of a table or each element of a list.
    pub name: String,
    /// The value must have one of these types. It may have any if the list is empty.
    pub types: Vec<ValueType>,
    pub is_required: bool,
    pub min: Option<f64>,
    pub max: Option<f64>,
    /// Any value is allowed if the list is empty.
    pub choices: Vec<String>,
    pub pattern: Option<Pattern>,
    /// For the keys of a table.
    pub key_pattern: Option<Pattern>,
    /// A noun phrase.
    pub meaning: Option<String>,
    pub pos: Pos,
}

impl DeclaredValue {
    pub(crate) fn steps(&self) -> impl Iterator<Item = &str> {
        self.name.split('.')
    }
}

/// Values that are well formed, but do not mean what they seem to say, such as a size without its unit.
#[derive(Clone, Debug)]
pub struct ValueMistake {
    /// Names as in [`DeclaredValue::name`].
    pub values: Vec<String>,
    /// It must match the whole text.
    pub pattern: Pattern,
    /// A text that matches one of these is no mistake.
    pub except: Vec<Pattern>,
    /// What the value would mean, and what to write instead.
    pub reason: String,
    /// The check only warns, and hosts accept the value.
    pub is_warning: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ValueType {
    String,
    Integer,
    Number,
    Boolean,
    List,
    Table,
}

impl ValueType {
    const ALL: [ValueType; 6] = [
        ValueType::String,
        ValueType::Integer,
        ValueType::Number,
        ValueType::Boolean,
        ValueType::List,
        ValueType::Table,
    ];

    /// As in `role.toml`.
    pub fn name(self) -> &'static str {
        match self {
            ValueType::String => "string",
            ValueType::Integer => "integer",
            ValueType::Number => "number",
            ValueType::Boolean => "boolean",
            ValueType::List => "list",
            ValueType::Table => "table",
        }
    }
}

/// A regular expression, which is displayed as it was written.
#[derive(Clone, Debug)]
pub struct Pattern {
    text: String,
    regex: Regex,
}

impl Pattern {
    pub fn matches(&self, text: &[u8]) -> bool {
        self.regex.is_match(text)
    }
}

impl fmt::Display for Pattern {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.text)
    }
}

/// Settings that somebody may have made on a host, and that the role replaces or overrides.
#[derive(Clone, Debug)]
pub enum Takeover {
    Files(TakenFiles),
    Command(Probe),
}

#[derive(Clone, Debug)]
pub struct TakenFiles {
    /// Absolute paths with wildcards.
    pub paths: Vec<String>,
    /// Only lines that match count.
    pub lines: Option<Pattern>,
    /// Lines that match one of these do not count.
    pub stock: Vec<Pattern>,
    pub reason: Option<String>,
}

/// A shell command that changes nothing. Each line of its output is a finding.
#[derive(Clone, Debug)]
pub struct Probe {
    pub command: String,
    pub reason: Option<String>,
    pub pos: Pos,
}

/// Why a role does not run on a host.
#[derive(Clone, Debug)]
pub struct Refusal {
    pub role: String,
    /// A place in the role.
    pub pos: Pos,
    /// It appears on the overview page, so it quotes neither values nor the content of files.
    pub cause: String,
    /// One line for each wrong value or hand-made file.
    pub details: Vec<String>,
    pub hint: Option<String>,
}

impl Refusal {
    pub fn message(&self) -> String {
        format!("the role {} is refused: {}", self.role, self.cause)
    }

    pub(crate) fn to_error(&self) -> PolicyError {
        let lines = [&[self.message()], self.details.as_slice()].concat();
        PolicyError::new(&self.pos, lines.join("; ")).with_hint(self.hint.clone())
    }
}

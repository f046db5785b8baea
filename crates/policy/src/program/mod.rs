//! A policy that has been read, and what its statements define and use.
//!
//! | file | owns |
//! |---|---|
//! | `sequence` | the entries of the action sequence |
//! | `element_set` | copies with a file for each element of a list |
//! | `definers` | where classes are defined |
//! | `refused_roles` | what a program loses with a refused role |
//! | `uses` | where classes and variables are used |

pub(crate) mod definers;
pub(crate) mod element_set;
pub(crate) mod refused_roles;
pub(crate) mod sequence;
pub(crate) mod uses;

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::Arc;

use bstr::BString;

use crate::role_description::{Refusal, RoleDescription};
use crate::syntax::ast::{Assignment, Text};
use crate::{Context, PolicyError, Pos, Rule, Section, SequenceEntry, Stage};
use element_set::ElementSet;
use refused_roles::ImportedFile;

/// A policy that is ready to run.
#[derive(Debug, Default)]
pub struct Program {
    /// The rules of all files in text order. Imports come after the file that imports them.
    pub rules: Vec<Rule>,
    pub sequence: Vec<SequenceEntry>,
    /// The sections whose actions the policy does not list in its action sequence. They run only because the site is strict.
    pub unnamed_sections: Vec<Section>,
    /// Classes and variables after the policy is read.
    pub context: Context,
    /// The files in reading order. Empty if the entry file does not exist, which is no error.
    pub files: Vec<PathBuf>,
    pub warnings: Vec<PolicyError>,
    /// The unknown variables in commands of functions such as `ExecResult`, each with the error that a host gets if it lacks the variable
    /// too. Filled only when the policy is read without running commands; a real run reports the error at once.
    pub unknown_in_functions: Vec<(String, PolicyError)>,
    /// The copies that have a file for each element of a list of values.
    pub sets: Vec<ElementSet>,
    /// The descriptions of those roles of the host that have one.
    pub descriptions: BTreeMap<String, Arc<RoleDescription>>,
    /// The roles that do not run; see [`Program::refuse`].
    pub refusals: Vec<Refusal>,
    /// The paths that the rules of refused roles copy to or watch. A reference without a value is left in them.
    pub refused_paths: Vec<BString>,
    /// In reading order.
    pub(crate) imported: Vec<ImportedFile>,
    /// The user variables that this host sets.
    pub(crate) assigned: Vec<(BString, Pos)>,
    /// References that were evaluated while the policy was read. The values of the site were not known at that time, so it is an error if
    /// such a reference names a value.
    pub(crate) early_uses: Vec<(BString, Pos)>,
    /// The sources and the statements other than rules. They are kept only with [`crate::Options::keep_text`].
    pub(crate) text: Option<Box<Text>>,
    /// Variables that may be set only once, and where they were set.
    pub(crate) declared: Vec<(&'static str, Pos)>,
    /// User variables that may be misspelled control variables: the similar control variable, the name as written, and the warning.
    pub(crate) near_misses: Vec<(&'static str, BString, PolicyError)>,
    /// The total size in bytes of all texts that were assigned to variables, for the memory limit.
    pub(crate) held: usize,
    /// See [`crate::survey()`].
    pub(crate) is_survey: bool,
}

impl Program {
    /// The assignments of `control:` and `groups:` in evaluation order. There are none unless the text was kept.
    pub(crate) fn assignments(&self) -> impl Iterator<Item = &Assignment> {
        self.text.iter().flat_map(|text| &text.assignments)
    }

    /// A copy with which rules can be looked at, but not run.
    pub fn rules_and_context(&self) -> Program {
        Program {
            rules: self.rules.clone(),
            context: self.context.clone(),
            ..Program::default()
        }
    }

    pub fn section(&self, section: Section) -> impl Iterator<Item = &Rule> {
        self.rules.iter().filter(move |rule| rule.section == section)
    }

    /// The action sequence without the early stages of a strict site.
    pub fn main_sequence(&self) -> impl Iterator<Item = &SequenceEntry> {
        self.sequence.iter().filter(|entry| entry.stage == Stage::Main)
    }

    /// An error with its source line, if the text was kept.
    pub(crate) fn error_at(&self, pos: &Pos, message: String) -> PolicyError {
        let source = self
            .text
            .iter()
            .flat_map(|text| &text.sources)
            .find(|source| source.holds(pos));
        match source {
            Some(source) => source.error_at(pos.clone(), message),
            None => PolicyError::new(pos, message),
        }
    }
}

//! The entries of the action sequence.

use bstr::BString;

use crate::{ClassExpr, Pos};

/// The class that is defined during [`Stage::BeforePackages`].
pub const BEFORE_PACKAGES: &str = "before_packages";

/// Which promises an entry of the action sequence carries out.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Stage {
    /// What the installation of packages depends on.
    BeforePackages,
    /// The creation of missing accounts and groups.
    Accounts,
    /// All that are left.
    #[default]
    Main,
}

/// An entry of `actionsequence`, such as `copy.x.y` or `module:NAME args`.
#[derive(Clone, Debug, PartialEq)]
pub struct SequenceEntry {
    /// The predicate of the assignment.
    pub class: ClassExpr,
    pub text: BString,
    pub pos: Pos,
    pub stage: Stage,
}

impl SequenceEntry {
    pub(crate) fn new(class: ClassExpr, text: BString, pos: Pos) -> SequenceEntry {
        let stage = Stage::Main;
        SequenceEntry {
            class,
            text,
            pos,
            stage,
        }
    }

    /// Whether it names this action, with or without classes.
    pub fn is_of(&self, action: &str) -> bool {
        let word = self.text.split(|byte| *byte == b'.').next();
        word.is_some_and(|word| word.eq_ignore_ascii_case(action.as_bytes()))
    }
}

//! The entries of the action sequence.

use bstr::BString;

use crate::{ClassExpr, Pos};

/// The class that is defined during [`Stage::BeforePackages`].
pub const BEFORE_PACKAGES: &str = "before_packages";

/// Which promises an entry of the action sequence carries out. A strict site runs an action in several stages; on other sites every entry
/// has the stage `Main`.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Stage {
    /// What the installation of packages depends on.
    BeforePackages,
    /// The creation of missing accounts and groups.
    Accounts,
    /// All promises that no earlier stage has carried out.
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

    /// Whether the entry runs this action. `copy` and `copy.x.y` both run `copy`.
    pub fn is_of(&self, action: &str) -> bool {
        let word = self.text.split(|byte| *byte == b'.').next();
        word.is_some_and(|word| word.eq_ignore_ascii_case(action.as_bytes()))
    }
}

//! `cfagent --explain WORD`: which statements of a policy concern a path, class or variable. Nothing is carried out.
//! The classes are those defined after the policy is read and before any rule runs.
//!
//! | file | owns |
//! |---|---|
//! | `paths` | rules that touch an object, in run order, and which one decides |
//! | `words` | classes and variables: where they are set and used |

mod paths;
#[cfg(test)]
mod tests;
mod words;

use bstr::{BStr, BString};

use crate::{ClassExpr, Pos, Program};

/// The kind of the explained word.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum About {
    /// It begins with `/`.
    Path,
    /// A class, or an expression of classes.
    Class,
    /// `$(x)`, `${x}`, or the name of a variable that is not a class.
    Variable,
}

impl About {
    pub fn name(self) -> &'static str {
        match self {
            About::Path => "path",
            About::Class => "class",
            About::Variable => "variable",
        }
    }
}

/// A statement that concerns the word.
#[derive(Clone, Debug)]
pub struct Mention {
    /// `touches`, `reads`, `defines`, `asks`, `sets` or `uses`.
    pub relation: &'static str,
    pub pos: Pos,
    pub section: &'static str,
    pub class: ClassExpr,
    /// Whether the predicate is true now.
    pub holds: bool,
    /// The first entry of the action sequence, counted from 1, that carries the statement out. `None` if no entry does, or if the
    /// statement takes effect without the sequence.
    pub turn: Option<usize>,
    /// One line of text.
    pub does: String,
    /// The properties of the path on which the statement has the last word: `content`, `mode`, `owner`, `group`, `existence`.
    pub decides: Vec<&'static str>,
}

/// The result of [`explain`].
#[derive(Clone, Debug)]
pub struct Explained {
    pub about: About,
    pub word: BString,
    /// Lines about the word as a whole.
    pub facts: Vec<String>,
    /// The statements that concern the word. Those that act on it are in the order in which they run.
    pub mentions: Vec<Mention>,
    /// False if neither the policy nor the machine knows the word.
    pub known: bool,
}

/// The program must have been read with [`crate::Options::keep_text`].
pub fn explain(program: &Program, word: &BStr) -> Explained {
    if word.starts_with(b"/") {
        return paths::explain(program, word);
    }

    let inner = word
        .strip_circumfix(b"$(", b")")
        .or_else(|| word.strip_circumfix(b"${", b"}"));
    if let Some(name) = inner {
        return words::variable(program, name.into());
    }

    // A bare word is a class if that is known, or else a variable. A word that is neither is reported as an unknown class.
    let class = words::class(program, word);
    if class.known {
        return class;
    }
    let variable = words::variable(program, word);
    if variable.known { variable } else { class }
}

/// The sources of copies with `classdirs=`, each with its rule and the destination.
pub fn class_dirs(program: &Program) -> Vec<(&crate::Rule, BString, BString)> {
    program
        .section(crate::Section::Copy)
        .filter(|rule| rule.has_class_dirs() && program.context.holds(&rule.class))
        .filter_map(|rule| {
            let dest = rule.destination()?;
            let from = program.context.expand(rule.promiser.as_ref());
            let to = program.context.expand(dest);
            Some((rule, from, to))
        })
        .collect()
}

/// The first entry of the action sequence that runs this section and whose class is true.
fn sequence_index(program: &Program, section: crate::Section) -> Option<usize> {
    let words = crate::actions_of(section);
    let fits = |entry: &crate::SequenceEntry| {
        let text = program.context.expand(entry.text.as_ref());
        // An entry may have classes after its action, as in `copy.first`.
        let word = text.split(|byte| *byte == b'.').next().unwrap_or_default().to_vec();
        words.iter().any(|known| word == known.as_bytes()) && program.context.holds(&entry.class)
    };
    program.main_sequence().position(fits).map(|at| at + 1)
}

//! The rules of a parsed policy.
//!
//! Strings are unexpanded, without quotes and escapes. The agent expands them when the rule runs, because files read
//! later may set classes and variables.

use std::sync::Arc;

use bstr::BString;

use crate::values::origin::Origin;
use crate::{ClassExpr, EditCommand, Pos, Section};

/// `class:: promiser attr=value …`.
#[derive(Clone, Debug, PartialEq)]
pub struct Rule {
    pub section: Section,
    pub class: ClassExpr,
    /// The object: a path, command, regular expression or name.
    pub promiser: BString,
    /// The promiser is written in quotes.
    pub quoted: bool,
    /// In text order, with full names.
    pub attrs: Attrs,
    pub body: Body,
    pub pos: Pos,
    /// Set for a rule that refers to values of the site. In the texts of such a rule, the values are already filled in.
    pub origin: Option<Arc<Origin>>,
}

impl Rule {
    /// The rule with all positions reset, for comparisons.
    #[must_use]
    pub fn without_positions(mut self) -> Rule {
        let nowhere = Pos {
            file: "".into(),
            line: 1,
            col: 1,
        };
        match &mut self.body {
            Body::Edit(commands) => {
                for command in commands {
                    command.pos = nowhere.clone();
                }
            }
            Body::Pairs(pairs) => {
                for (_, _, pos) in pairs {
                    *pos = nowhere.clone();
                }
            }
            Body::Words(words) | Body::Members(words) => {
                for (_, pos) in words {
                    *pos = nowhere.clone();
                }
            }
            Body::None | Body::Link { .. } | Body::Restart(_) | Body::SetOptionString | Body::Call(_) => {}
        }
        for attr in &mut self.attrs.0 {
            attr.pos = nowhere.clone();
        }
        self.pos = nowhere;
        self
    }
}

/// The part of a rule that only some sections have.
#[derive(Clone, Debug, PartialEq)]
pub enum Body {
    None,
    /// `links:` `from -> to`; `children` for `+>`, `force` for a `!` after the arrow.
    Link {
        to: BString,
        /// `+>`: a link for each file of the target directory.
        children: bool,
        /// `!` after the arrow: replace what is in the way.
        force: bool,
    },
    /// `editfiles:` `{ file commands… }`; the promiser is the file.
    Edit(Vec<EditCommand>),
    /// `processes:` `restart "command"`.
    Restart(BString),
    /// `processes:` `SetOptionString "options"`; the promiser is the option string.
    SetOptionString,
    /// A function call as object (`alerts:`, `methods:`): its arguments; the promiser is its name.
    Call(Vec<BString>),
    /// `filters:`, `strategies:`: `{ name key: "value" … }`.
    Pairs(Vec<(BString, BString, Pos)>),
    /// `acl:`: `{ name word … }`.
    Words(Vec<(BString, Pos)>),
    /// `admit:`, `deny:` and `disks:`-like lists: further words after the path.
    Members(Vec<(BString, Pos)>),
}

/// `name=value` of a rule.
#[derive(Clone, Debug, PartialEq)]
pub struct Attr {
    /// The full name in lower case.
    pub name: &'static str,
    /// Unexpanded.
    pub value: BString,
    pub pos: Pos,
}

#[derive(Clone, Debug, Default, PartialEq)]
pub struct Attrs(pub Vec<Attr>);

impl Attrs {
    /// The last attribute of this name; later ones win. `dest` is stored as `destination`.
    pub fn get(&self, name: &str) -> Option<&Attr> {
        let name = if name == "dest" { "destination" } else { name };
        self.0.iter().rev().find(|attr| attr.name == name)
    }

    /// All attributes of this name in text order (`include`, `exclude`, `ignore` and `filter` may repeat).
    pub fn all<'a>(&'a self, name: &'a str) -> impl Iterator<Item = &'a Attr> {
        self.0.iter().filter(move |attr| attr.name == name)
    }
}

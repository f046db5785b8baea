//! Copies that have a file for each element of a list of values, such as one configuration file for each web site. When an element leaves
//! the list, its file is removed.

use std::sync::Arc;

use bstr::BString;

use crate::values::origin::Origin;
use crate::{Attrs, Body, ClassExpr, Pos, Rule, Section};

/// A copy rule that has one destination for each element of a list. It is recorded even if the list is empty, because files of former
/// elements may be left.
#[derive(Clone, Debug, PartialEq)]
pub struct ElementSet {
    pub class: ClassExpr,
    /// The destination as the rule has it, before an element is put in.
    pub destination: BString,
    /// The attributes of the copy that also apply to the removal of a file.
    pub attrs: Attrs,
    pub pos: Pos,
}

impl ElementSet {
    /// A copy without a destination, which stands for the removal of the files of former elements.
    pub fn rule(&self) -> Rule {
        Rule {
            section: Section::Copy,
            class: self.class.clone(),
            promiser: crate::inert(&self.destination, true),
            quoted: true,
            attrs: self.attrs.clone(),
            body: Body::None,
            pos: self.pos.clone(),
            origin: Some(Arc::new(Origin {
                set: Some(self.destination.clone()),
                ..Origin::default()
            })),
        }
    }
}

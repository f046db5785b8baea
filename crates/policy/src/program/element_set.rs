//! Copies that have a file for each element of a list of values.

use std::sync::Arc;

use bstr::BString;

use crate::values::origin::Origin;
use crate::{Attrs, Body, ClassExpr, Pos, Rule, Section};

/// A copy that has a destination for each element of a list, even if the list is empty.
#[derive(Clone, Debug, PartialEq)]
pub struct ElementSet {
    pub class: ClassExpr,
    /// As it is written.
    pub destination: BString,
    /// Those that apply to a removal too.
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

//! The values that a rule was made from.

use bstr::BString;

use super::layer::{Node, Secret};
use crate::PolicyError;

/// What a rule with values was made from.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Origin {
    /// For the template of a copy: the name of each list, the key of its element, and that element.
    pub(crate) elements: Vec<(String, Option<String>, Node)>,
    /// Set for a copy with a file for each element; see [`crate::program::element_set::ElementSet::destination`].
    pub set: Option<BString>,
    /// The environment variables by which a command gets its secrets.
    pub secrets: Vec<(String, Option<Secret>)>,
    /// Why the values do not fit the rule. The rule is as it was written, and fails if its class comes to hold.
    pub error: Option<PolicyError>,
    /// The rule was written with `when=`.
    pub(crate) had_conditions: bool,
    /// Its `when=` does not hold. The rule is as it was written, except that its class never holds.
    pub(crate) is_switched_off: bool,
}

impl Origin {
    /// For messages: the element for which a template is rendered.
    pub fn element(&self) -> Option<String> {
        let (list, key, node) = self.elements.last()?;
        Some(format!(
            "{list}{} ({})",
            key.as_ref().map_or_default(|key| format!(".{key}")),
            node.place()
        ))
    }

    /// The lists whose elements a template sees, each by the last part of its name.
    pub fn lists(&self) -> impl Iterator<Item = &str> {
        self.elements.iter().map(|(name, ..)| name.as_str())
    }
}

//! Finds the names in `when=` that no file of values has, and no role declares. Such a condition is the same on all hosts.

use std::collections::BTreeMap;

use super::Audit;
use super::catalog::resolve;
use crate::role_description::{ANY_ELEMENT, RoleDescription};
use crate::substitution::reference::steps;
use crate::{Condition, Finding, Program, Rule};
use dsau_base::template::Step;

/// The finding for a condition whose name is not declared.
pub fn undeclared(condition: Condition<'_>) -> Finding {
    let message = format!("nothing sets or declares the value of {condition}");
    Finding::warning("unknown-condition", condition.pos, message, None)
}

/// Whether a name is a declared one, or lies above or within it. The name may leave out an element, as `sites.port` does for
/// `sites.*.port`. `is_open` says that the declared value has no declared fields.
fn is_declared(name: &[Step], declared: &[&str], is_open: bool) -> bool {
    match (name, declared) {
        ([], _) => true,
        (_, []) => is_open,
        ([_, rest @ ..], [ANY_ELEMENT, below @ ..]) => {
            is_declared(name, below, is_open) || (!rest.is_empty() && is_declared(rest, below, is_open))
        }
        ([Step::Key(key), rest @ ..], [word, below @ ..]) => key == word && is_declared(rest, below, is_open),
        ([_, rest @ ..], [_, below @ ..]) => is_declared(rest, below, is_open),
    }
}

impl Audit<'_> {
    pub fn conditions(&self, program: &Program, descriptions: &BTreeMap<String, RoleDescription>) -> Vec<Finding> {
        let mut declared = Vec::new();
        for (role, description) in descriptions {
            declared.extend(description.values.iter().map(|value| format!("{role}.{}", value.name)));
        }
        let declares = |name: &String, path: &[Step]| {
            let has_fields = declared.iter().any(|other| other.starts_with(&format!("{name}.")));
            is_declared(path, &Vec::from_iter(name.split('.')), !has_fields)
        };

        let mut found = Vec::new();
        for condition in program.rules.iter().flat_map(Rule::conditions) {
            let path = steps(&condition.reference());
            let Err(missing) = resolve(&[&self.root], &path) else {
                continue;
            };
            if declared.iter().any(|name| declares(name, &path)) {
                continue;
            }

            let mut finding = undeclared(condition);
            finding.what.hint = match missing.word.as_str() {
                "not" if missing.is_first => Some("write when=!NAME".into()),
                word if missing.is_first && self.is_other_name(word) => Some(format!(
                    "when= takes only values; for a class, put the rule under {word}::"
                )),
                _ => self.hint_for(&missing, condition.pos),
            };
            found.push(finding);
        }
        found
    }
}

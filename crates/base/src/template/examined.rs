//! Finds the *examined* values of a golden template: those whose text can decide whether it renders. A golden template is that of a
//! reference file, which is rendered for each host.
//!
//! All other values are only printed, or tested for truth, so a check need not render the template again for a host that differs only
//! in those. In doubt, a value counts as examined.

use std::collections::BTreeSet;

use handlebars::template::{HelperTemplate, Parameter, TemplateElement};
use handlebars::{Path, PathSeg, Template};
use serde_json::Value;

use super::typed;
use super::usage::block_params;

/// The longest text that [`is_typical`] accepts, in bytes.
const MAX_TEXT: usize = 128;
/// An output of this size stays within the limit even if each of its bytes is replaced by a typical text, escaped by `json`.
pub const MAX_TYPICAL_OUTPUT: usize = typed::MAX_OUTPUT / MAX_TEXT / 8;

#[derive(Debug, Default)]
pub struct Examined {
    /// A value with one of these keys, in any table, is examined with all that is below it.
    keys: BTreeSet<String>,
    /// The names declared by `as |element key|`, which may stand for any value.
    aliases: BTreeSet<String>,
    /// The template has something that is not understood here, so every value counts as examined.
    is_all: bool,
}

/// Whether a value is *typical*: a number or a short text that counts as true. If a template renders with one typical value in a place
/// that it does not examine, it also renders with any other typical value there.
pub fn is_typical(value: &Value) -> bool {
    let is_plain = |text: &str| text.len() <= MAX_TEXT && !text.contains('\0');
    (value.is_number() || value.as_str().is_some_and(is_plain)) && typed::is_true(value)
}

impl Examined {
    pub fn has(&self, key: &str) -> bool {
        self.is_all || self.keys.contains(key)
    }

    /// Adds a template as it is written.
    pub(super) fn add(&mut self, template: &Template) {
        for element in &template.elements {
            match element {
                TemplateElement::RawString(_) | TemplateElement::Comment(_) => {}
                TemplateElement::Expression(tag) | TemplateElement::HtmlExpression(tag) => self.print(tag),
                TemplateElement::HelperBlock(block) => self.block(block),
                _ => self.is_all = true,
            }
        }
    }

    /// Adds a tag whose result is printed. Whether `default`, `first`, `join` and `json` succeed does not depend on the text of their
    /// arguments, so only the calls nested in them are looked at. The arguments of any other helper are examined.
    fn print(&mut self, call: &HelperTemplate) {
        if !matches!(call.name.as_name(), Some("default" | "first" | "join" | "json")) || !call.hash.is_empty() {
            return self.examine_arguments(call);
        }
        for inner in call.params.iter().filter_map(call_in) {
            self.print(inner);
        }
    }

    fn block(&mut self, block: &HelperTemplate) {
        // `{{#if x}}` and the like only ask whether `x` is true or a collection. Any other block examines its arguments.
        let asks_only_type = matches!(block.name.as_name(), Some("if" | "unless" | "each" | "with"));
        let has_single_name = matches!(block.params[..], [Parameter::Path(_)]) && block.hash.is_empty();
        if !asks_only_type || !has_single_name {
            self.examine_arguments(block);
        }

        self.aliases.extend(block_params(block));
        for body in block.template.iter().chain(&block.inverse) {
            self.add(body);
        }
    }

    fn examine_arguments(&mut self, call: &HelperTemplate) {
        // A helper whose name is computed could be any.
        self.is_all |= call_in(&call.name).is_some();
        for parameter in call.params.iter().chain(call.hash.values()) {
            self.examine(parameter);
        }
    }

    fn examine(&mut self, parameter: &Parameter) {
        match parameter {
            Parameter::Literal(_) | Parameter::Path(Path::Local(_)) => {}
            Parameter::Path(Path::Relative((segments, _))) => {
                // The last key that is not an index is recorded: `ports` for `web.ports.0`. An alias or `this` may stand for any value, so
                // then all values count as examined.
                let last_key = segments.iter().rev().find_map(|segment| match segment {
                    PathSeg::Named(name) if name.parse::<usize>().is_err() => Some(name.as_str()),
                    _ => None,
                });
                match last_key.filter(|key| !self.aliases.contains(*key) && *key != "this") {
                    Some(key) => {
                        self.keys.insert(key.into());
                    }
                    None => self.is_all = true,
                }
            }
            // A nested call, such as `(eq a b)`.
            _ => match call_in(parameter).filter(|inner| !inner.params.is_empty()) {
                Some(inner) => self.examine_arguments(inner),
                None => self.is_all = true,
            },
        }
    }
}

/// The call of a helper in a parameter such as `(eq a b)`.
fn call_in(parameter: &Parameter) -> Option<&HelperTemplate> {
    let Parameter::Subexpression(inner) = parameter else {
        return None;
    };
    let TemplateElement::Expression(call) = inner.element.as_ref() else {
        return None;
    };
    Some(call)
}

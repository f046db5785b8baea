//! The values whose text can decide whether a golden template renders. All others are only printed, or asked whether they are true, so
//! a check need not render the template again for a host that differs only in those. In doubt, a value counts as examined.

use std::collections::BTreeSet;

use handlebars::template::{BlockParam, HelperTemplate, Parameter, TemplateElement};
use handlebars::{Path, PathSeg, Template};
use serde_json::Value;

use super::typed;

/// Bytes of the longest text that can stand for another.
const MAX_TEXT: usize = 128;
/// A file of this size stays within the limit of the output if each of its bytes becomes such a text, even one that `json` escapes.
pub const MAX_TYPICAL_OUTPUT: usize = typed::MAX_OUTPUT / MAX_TEXT / 8;

#[derive(Debug, Default)]
pub struct Examined {
    /// What has one of these keys, in any table, is examined with all that is below it.
    keys: BTreeSet<String>,
    /// Those of `as |element key|`, which may stand for anything.
    aliases: BTreeSet<String>,
    is_all: bool,
}

/// Whether a value that is not examined can stand for any other such value.
pub fn is_typical(value: &Value) -> bool {
    let is_plain = |text: &str| text.len() <= MAX_TEXT && !text.contains('\0');
    (value.is_number() || value.as_str().is_some_and(is_plain)) && typed::is_true(value)
}

impl Examined {
    pub fn has(&self, key: &str) -> bool {
        self.is_all || self.keys.contains(key)
    }

    /// Adds a part of a template as it is written.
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

    fn print(&mut self, call: &HelperTemplate) {
        if !matches!(call.name.as_name(), Some("default" | "first" | "join" | "json")) || !call.hash.is_empty() {
            return self.examine_arguments(call);
        }
        call.params
            .iter()
            .filter_map(call_in)
            .for_each(|inner| self.print(inner));
    }

    fn block(&mut self, block: &HelperTemplate) {
        let asks_only_type = matches!(block.name.as_name(), Some("if" | "unless" | "each" | "with"));
        if !(asks_only_type && matches!(block.params[..], [Parameter::Path(_)]) && block.hash.is_empty()) {
            self.examine_arguments(block);
        }

        let aliases = match &block.block_param {
            Some(BlockParam::Single(element)) => vec![element],
            Some(BlockParam::Pair((element, key))) => vec![element, key],
            _ => Vec::new(),
        };
        self.aliases
            .extend(aliases.into_iter().filter_map(Parameter::as_name).map(String::from));
        block
            .template
            .iter()
            .chain(&block.inverse)
            .for_each(|body| self.add(body));
    }

    fn examine_arguments(&mut self, call: &HelperTemplate) {
        self.is_all |= call_in(&call.name).is_some();
        call.params
            .iter()
            .chain(call.hash.values())
            .for_each(|parameter| self.examine(parameter));
    }

    fn examine(&mut self, parameter: &Parameter) {
        match parameter {
            Parameter::Literal(_) | Parameter::Path(Path::Local(_)) => {}
            Parameter::Path(Path::Relative((segments, _))) => {
                let last_key = segments.iter().rev().find_map(|segment| match segment {
                    PathSeg::Named(name) if name.parse::<usize>().is_err() => Some(name),
                    _ => None,
                });
                match last_key.filter(|key| !self.aliases.contains(*key) && *key != "this") {
                    Some(key) => _ = self.keys.insert(key.clone()),
                    None => self.is_all = true,
                }
            }
            _ => match call_in(parameter).filter(|inner| !inner.params.is_empty()) {
                Some(inner) => self.examine_arguments(inner),
                None => self.is_all = true,
            },
        }
    }
}

fn call_in(parameter: &Parameter) -> Option<&HelperTemplate> {
    let Parameter::Subexpression(inner) = parameter else {
        return None;
    };
    let TemplateElement::Expression(call) = inner.element.as_ref() else {
        return None;
    };
    Some(call)
}

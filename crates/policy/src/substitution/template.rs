//! Collects the data that a template sees on a host. A name in a template is looked up as a value, a variable and a class, in this order.

use bstr::{BStr, ByteSlice};
use serde_json::Value;

use super::reference::{Found, Resolver, Stop, pieces};
use super::rules::{inline_variables, names_value};
use super::summary::{Likeness, ValueDigests};
use crate::Context;
use crate::role_paths::{local_name_in, role_of_file};
use crate::values::layer::{Kind, Node, Secret};
use crate::values::origin::Origin;
use dsau_base::template::{Data, GoldenTemplate, TemplateError, decimal};

/// The end of the name of a template.
pub const TEMPLATE_SUFFIX: &[u8] = b".cftemplate";

/// What a host gives to its templates.
#[derive(Clone, Copy)]
pub struct TemplateInput<'a> {
    pub context: &'a Context,
    /// The rule that names the template.
    pub origin: Option<&'a Origin>,
    /// For checks: whether only the host knows the value of a name. Secrets that are still encrypted get a placeholder then.
    pub is_unknown: Option<&'a dyn Fn(&str) -> bool>,
}

pub struct Rendering {
    pub content: Vec<u8>,
    /// It depends on a secret.
    pub is_secret: bool,
}

/// Whether a table has a list or table of this name with this very element.
fn has_element(table: &Node, name: &str, element: &Node) -> bool {
    let Kind::Table(keys) = &table.kind else { return false };
    match keys.get(name).map(|list| &list.kind) {
        Some(Kind::List(list)) => list.contains(element),
        Some(Kind::Table(entries)) => entries.values().any(|entry| entry == element),
        _ => false,
    }
}

impl TemplateInput<'_> {
    pub fn render(&self, template: &GoldenTemplate) -> Result<Rendering, TemplateError> {
        let render = |data: &Data| template.render(data);
        let data = self.data(template)?;
        let content = render(&data)?;

        // A table may have a secret that the template does not use. So the content counts as secret only if other secrets change it.
        let other = self
            .data_with(template, &|secret| {
                format!("{}-", secret.map_or("", |secret| &secret.0))
            })
            .map_err(|why| template.error(why))?;
        let is_secret = other != data && render(&other).ok().as_ref() != Some(&content);
        Ok(Rendering { content, is_secret })
    }

    /// Equal data gives equal files.
    pub fn data(&self, template: &GoldenTemplate) -> Result<Data, TemplateError> {
        let data = self.data_with(template, &|secret| secret.map_or("<secret>", |secret| &secret.0).into());
        data.map_err(|why| template.error(why))
    }

    /// For a check: data in which each value is only a digest. It cannot be rendered.
    pub fn summary(
        &self,
        template: &GoldenTemplate,
        likeness: Likeness,
        digests: &mut ValueDigests,
    ) -> Result<Data, TemplateError> {
        // An element takes the place of other values, so it needs them whole.
        if self.origin.is_some_and(|origin| !origin.elements.is_empty()) {
            return self.data(template);
        }
        let data = self.data_of_host(template, &mut |name, node| {
            let digest = digests.of(name, node, template.examined(), likeness);
            Ok(digest
                .as_chunks()
                .0
                .iter()
                .map(|word| u64::from_be_bytes(*word))
                .collect())
        });
        data.map_err(|why| template.error(why))
    }

    fn data_with(&self, template: &GoldenTemplate, secret: &dyn Fn(Option<&Secret>) -> String) -> Result<Data, String> {
        let context = self.context;
        let json = |node: &Node| match node.secrets().iter().find(|node| node.kind == Kind::Secret(None)) {
            Some(node) if self.is_unknown.is_none() => {
                Err(format!("{} was not decrypted by the master", node.pos.file))
            }
            _ => Ok(node.to_json(secret, decimal)),
        };
        let mut data = self.data_of_host(template, &mut |_, node| json(node))?;
        for (name, key, element) in self.origin.iter().flat_map(|origin| &origin.elements) {
            data.set_element(name, key.as_deref(), json(element)?);
            if role_of_file(template.file()).is_some_and(|role| context.roles().iter().any(|own| own == role)) {
                let mut tables = context.values().root.iter();
                if let Some((table, _)) = tables.find(|(_, table)| has_element(table, name, element)) {
                    data.set_element_in(table, name);
                }
            }
        }
        Ok(data)
    }

    /// `json` gets each value with its name in the template.
    fn data_of_host(
        &self,
        template: &GoldenTemplate,
        json: &mut dyn FnMut(&str, &Node) -> Result<Value, String>,
    ) -> Result<Data, String> {
        let context = self.context;
        let mut data = Data::default();
        for written in template.names() {
            let local = self.local_name(template, written);
            let name = local.as_deref().unwrap_or(written);
            if let Some(node) = context.values().root.get(name) {
                data.set(written, json(written, node)?);
            } else if self.is_unknown.is_some_and(|is_unknown| is_unknown(name)) {
                data.set_unknown(written);
            } else if let Some(text) = context.get(name) {
                let text = self.with_values(name, text.as_bstr())?;
                let elements = context.iterate(format!("$({name})").as_bytes().as_bstr());
                let is_list = !names_value(format!("$({name})").as_bytes(), context, 0);
                let elements = elements.iter().map(ToString::to_string);
                let elements = if is_list {
                    elements.collect()
                } else {
                    vec![text.clone()]
                };
                data.set_variable(
                    written,
                    text.clone(),
                    if text.is_empty() { Vec::new() } else { elements },
                );
            } else if context.has(name) {
                data.set(written, true.into());
            } else {
                let array: serde_json::Map<String, Value> = context
                    .array(name)
                    .map(|(key, text)| (key.to_string(), context.expand(text).to_string().into()))
                    .collect();
                if !array.is_empty() {
                    data.set(written, array.into());
                }
            }
        }
        Ok(data)
    }

    /// In the template of a role, the role's own variables and classes come first.
    fn local_name(&self, template: &GoldenTemplate, name: &str) -> Option<String> {
        let context = self.context;
        let local = local_name_in(template.file(), name)?;
        let is_known = |name: &str| {
            context.is_set(name)
                || context.has(name)
                || context.values().has(name)
                || context.array(name).next().is_some()
        };
        let may_be_local = || !is_known(name) && self.is_unknown.is_some_and(|is_unknown| is_unknown(&local));
        (is_known(&local) || may_be_local()).then_some(local)
    }

    /// The expanded text of a variable, which may refer to single values.
    fn with_values(&self, name: &str, text: &BStr) -> Result<String, String> {
        let resolver = Resolver {
            context: self.context,
            choices: &[],
        };
        let failed = |stop| match stop {
            Stop::Error(message, _) => format!("{name}: {message}"),
            Stop::Choose(_) => format!("the variable {name} refers to a list; use the list itself"),
        };

        if !names_value(text, self.context, 0) {
            return Ok(self.context.expand(text).to_string());
        }

        let mut out = String::new();
        for (piece, is_reference) in pieces(&inline_variables(text, &resolver).map_err(failed)?) {
            let found = if is_reference {
                resolver.find(piece).map_err(failed)?
            } else {
                None
            };
            match found {
                Some(Found::Text(text)) => out.push_str(&text),
                Some(Found::Secret(path, _)) => {
                    return Err(format!(
                        "the variable {name} refers to the secret {path}; use the secret itself"
                    ));
                }
                None => out.push_str(&self.context.expand(piece.as_bstr()).to_str_lossy()),
            }
        }
        Ok(out)
    }
}

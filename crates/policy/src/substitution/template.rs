//! Collects the data that a template sees on a host. A name in a template is looked up as a value, a variable and a class, in this order.

use bstr::{BStr, ByteSlice};
use serde_json::Value;

use super::reference::{Found, Resolver, Stop, pieces};
use super::rules::{inline_variables, names_value};
use super::summary::{Likeness, ValueDigests};
use crate::Context;
use crate::facts::capacity::capacity;
use crate::role_paths::{local_name_in, role_of_file};
use crate::values::layer::{Kind, Node, Secret};
use crate::values::origin::Origin;
use dsau_base::template::{Data, GoldenTemplate, TemplateError, UNKNOWN_TEXT, decimal};

/// The end of the name of a template.
pub const TEMPLATE_SUFFIX: &[u8] = b".cftemplate";

/// In a check, this stands for a secret.
pub const SECRET_PLACEHOLDER: &str = "<secret>";

/// What a host gives to its templates.
#[derive(Clone, Copy)]
pub struct TemplateInput<'a> {
    pub context: &'a Context,
    /// The rule that names the template.
    pub origin: Option<&'a Origin>,
    /// `None` on the host itself. A check on the master passes a function that tells whether only the host knows the value of a name.
    /// In such a check, a secret that is still encrypted gets a placeholder instead of causing an error.
    pub is_unknown: Option<&'a dyn Fn(&str) -> bool>,
}

pub struct Rendering {
    pub content: Vec<u8>,
    /// It depends on a secret.
    pub is_secret: bool,
}

/// Whether `table` has a list or table under the key `name`, and `element` is one of its elements.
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
        if self.context.has_outdated_values && self.context.site_rules().holds_templates {
            return Err(template.error("not rendered, because the current policy or its values have errors".into()));
        }

        let render = |data: &Data| template.render(data);
        let data = self.data(template)?;
        let content = render(&data)?;

        // A table may have a secret that the template does not use. So render again with every secret altered: the content counts as
        // secret only if that changes it. The suffix is one that no helper removes by accident.
        let altered = self
            .data_with(template, &|secret| {
                format!("{}-Zq7", secret.map_or("", |secret| &secret.0))
            })
            .map_err(|why| template.error(why))?;
        let is_secret = altered != data && render(&altered).ok().as_ref() != Some(&content);
        Ok(Rendering { content, is_secret })
    }

    /// The data that the template sees on this host. Hosts with equal data get equal files.
    pub fn data(&self, template: &GoldenTemplate) -> Result<Data, TemplateError> {
        let data = self.data_with(template, &|secret| {
            secret.map_or(SECRET_PLACEHOLDER, |secret| &secret.0).into()
        });
        data.map_err(|why| template.error(why))
    }

    /// As [`TemplateInput::data`] for the formula of a derived value. A secret that is still encrypted counts as unknown.
    pub(super) fn data_for_formula(&self, template: &GoldenTemplate) -> Result<Data, TemplateError> {
        let data = self.data_with(template, &|secret| {
            secret.map_or(UNKNOWN_TEXT, |secret| &secret.0).into()
        });
        data.map_err(|why| template.error(why))
    }

    /// For a check: data in which each value is only a digest. It cannot be rendered.
    pub fn summary(
        &self,
        template: &GoldenTemplate,
        likeness: Likeness,
        digests: &mut ValueDigests,
    ) -> Result<Data, TemplateError> {
        // If the template is rendered for an element of a list, that element takes the place of other values. Digests cannot show this.
        if self.origin.is_some_and(|origin| !origin.elements.is_empty()) {
            return self.data(template);
        }
        let data = self.data_of_host(template, &mut |name, node| {
            let digest = digests.of(name, node, template.examined(), likeness);
            // The digest as a JSON list of four numbers.
            Ok(digest
                .as_chunks()
                .0
                .iter()
                .map(|word| u64::from_be_bytes(*word))
                .collect())
        });
        data.map_err(|why| template.error(why))
    }

    /// The data of the host, and the elements for which the rule is repeated. `secret` gives the text that stands for a secret.
    fn data_with(&self, template: &GoldenTemplate, secret: &dyn Fn(Option<&Secret>) -> String) -> Result<Data, String> {
        let context = self.context;
        // Converts a value. `Secret(None)` is a secret that is still encrypted, which only a check tolerates.
        let json = |node: &Node| match node.secrets().iter().find(|node| node.kind == Kind::Secret(None)) {
            Some(node) if self.is_unknown.is_none() => {
                Err(format!("{} was not decrypted by the master", node.pos.file))
            }
            _ => Ok(node.to_json(secret, decimal)),
        };

        // The rule may be one of several that were made from a list. Then the template sees its element under the name of the list.
        let mut data = self.data_of_host(template, &mut |_, node| json(node))?;
        for (name, key, element) in self.origin.iter().flat_map(|origin| &origin.elements) {
            data.set_element(name, key.as_deref(), json(element)?);
            // The template of a role may name the list through a top-level table, as `nginx.sites`. The element replaces it there too.
            if role_of_file(template.file())
                .is_some_and(|role| context.roles().iter().any(|host_role| host_role == role))
            {
                let mut tables = context.values().root.iter();
                if let Some((table, _)) = tables.find(|(_, table)| has_element(table, name, element)) {
                    data.set_element_in(table, name);
                }
            }
        }
        Ok(data)
    }

    /// Looks up each name that the template uses. `json` converts a value, and also gets its name in the template.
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
                // A variable is a list of its parts, unless it refers to a value: then it is a single element.
                let has_value = names_value(format!("$({name})").as_bytes(), context, 0);
                let elements = if has_value {
                    vec![text.clone()]
                } else {
                    elements.iter().map(ToString::to_string).collect()
                };
                data.set_variable(
                    written,
                    text.clone(),
                    if text.is_empty() { Vec::new() } else { elements },
                );
            } else if context.has(name) {
                data.set(written, true.into());
            } else if let Some(number) = capacity(name) {
                data.set(written, number.into());
            } else {
                // The name may still be that of variables such as `name[key]`.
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

    /// The name with the prefix of the role, if the template belongs to a role that has a variable or class of this name.
    fn local_name(&self, template: &GoldenTemplate, name: &str) -> Option<String> {
        let context = self.context;
        let local = local_name_in(template.file(), name)?;
        let is_known = |name: &str| {
            context.is_set(name)
                || context.has(name)
                || context.values().has(name)
                || context.array(name).next().is_some()
        };
        // A check may not know what the role defines on the host. If the prefixed name is such an unknown, and the site does not have the
        // plain name, the check assumes that the prefixed name is meant.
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
            Stop::Unset(message, _) | Stop::Error(message, _) => format!("{name}: {message}"),
            Stop::Choose(..) => format!("the variable {name} refers to a list; use the list itself"),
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

//! Renders the templates of a host.

use std::collections::HashMap;

use bstr::{BStr, BString};

use dsau_base::template::{Cause, Data, GoldenTemplate, TemplateError};
use dsau_policy::data::{Origin, Rendering, TemplateInput};
use dsau_policy::{PolicyError, Rule, SiteNames};

use super::{Host, Prepared, Source};

/// The errors of templates by path and data.
pub type Renderings = HashMap<BString, HashMap<Data, Option<PolicyError>>>;

impl<'s> Host<'s> {
    fn with_input<T>(
        &self,
        origin: Option<&Origin>,
        prepared: &Prepared,
        work: impl FnOnce(TemplateInput<'_>) -> T,
    ) -> T {
        let is_unknown = |name: &str| self.is_unknown(name, prepared);
        work(TemplateInput {
            context: &prepared.context,
            origin,
            is_unknown: Some(&is_unknown),
        })
    }

    /// `Ok(None)` for a link or a secret, which only the host resolves.
    pub(super) fn template(&self, path: &BStr, rule: &Rule) -> Result<Option<&'s GoldenTemplate>, PolicyError> {
        let tree = &self.site.tree;
        match tree.templates.get(path) {
            Some(template) => template.as_ref().map(Some).map_err(Clone::clone),
            None if tree.may_have(path) => Ok(None),
            None => Err(tree.missing(path, &rule.pos)),
        }
    }

    pub fn render(
        &self,
        path: &BStr,
        source: &Source<'_>,
        prepared: &Prepared,
    ) -> Result<Option<Rendering>, PolicyError> {
        let Some(template) = self.template(path, source.rule)? else {
            return Ok(None);
        };
        let rendered = self.with_input(source.origin(), prepared, |input| input.render(template));
        rendered
            .map(Some)
            .map_err(|error| self.site.tree.template_error(path, error))
    }

    pub(super) fn template_error(&self, path: &BStr, source: &Source<'_>, prepared: &Prepared) -> Option<PolicyError> {
        let (tree, template) = (&self.site.tree, self.template(path, source.rule).transpose()?);
        let template = match template {
            Ok(template) => template,
            Err(error) => return Some(error),
        };
        let data = match self.with_input(source.origin(), prepared, |input| input.data(template)) {
            Ok(data) => data,
            Err(error) => return Some(tree.template_error(path, error)),
        };
        let mut renderings = self.site.renderings.borrow_mut();
        let error = renderings
            .entry(path.into())
            .or_default()
            .entry(data)
            .or_insert_with_key(|data| {
                let error = template.render(data).err()?;
                let name = match &error {
                    TemplateError::Bad {
                        what: Cause::NoValue(name),
                        ..
                    } => Some(name.as_str()),
                    _ => None,
                };
                // What only the host knows may decide which branch is taken, or which key is looked up.
                let is_nowhere = |name: &str| {
                    let top = name.split('.').next().unwrap_or(name);
                    !(top.starts_with('@') || self.site.has_value(top) || self.site.outline.assigns(top))
                };
                if template.arguments().any(|name| data.is_unknown(name)) && !name.is_some_and(is_nowhere) {
                    return None;
                }
                let of_element = || Some(format!("it is rendered for {}", source.origin()?.element()?));
                let hint = name.and_then(|name| self.hint_for(name).or_else(of_element));
                Some(tree.template_error(path, error).with_hint(hint))
            });
        error.clone()
    }
}

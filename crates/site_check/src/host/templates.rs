//! Renders the templates of a host, and remembers the results, so that hosts with similar values need no rendering of their own.

use std::collections::{HashMap, HashSet};

use bstr::{BStr, BString};

use dsau_base::template::{Cause, Data, GoldenTemplate, MAX_TYPICAL_OUTPUT, TemplateError};
use dsau_policy::data::{Likeness, Origin, Rendering, TemplateInput, ValueDigests};
use dsau_policy::facts::may_explain;
use dsau_policy::{PolicyError, Rule, SiteNames};

use super::{Host, Prepared, Source};

/// The results of each template, by its path.
pub type Renderings = HashMap<BString, Results>;

/// What earlier hosts have shown about one template. The keys are summaries of the values that the template uses: either their *shape*,
/// which hosts with similar values share, or the exact values.
#[derive(Default)]
pub struct Results {
    digests: ValueDigests,
    /// The template renders with all values of these shapes.
    good_shapes: HashSet<Data>,
    /// For all other values: the error of the template, if any, with exactly these values.
    by_exact_values: HashMap<Data, Option<PolicyError>>,
}

impl<'s> Host<'s> {
    fn with_input<T>(
        &self,
        origin: Option<&Origin>,
        prepared: &Prepared,
        work: impl FnOnce(TemplateInput<'_>) -> T,
    ) -> T {
        let is_unknown = |name: &str| self.is_unknown(name, &prepared.context);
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

    /// The error that the host would get from rendering the template at `path`.
    pub(super) fn template_error(&self, path: &BStr, source: &Source<'_>, prepared: &Prepared) -> Option<PolicyError> {
        let tree = &self.site.tree;
        let template = match self.template(path, source.rule) {
            Ok(template) => template?,
            Err(error) => return Some(error),
        };

        let mut renderings = self.site.renderings.borrow_mut();
        let results = renderings.entry(path.into()).or_default();
        let judged = self.with_input(source.origin(), prepared, |input| {
            // If the template has rendered with values of the same shape, it renders with these too.
            let shape = input.summary(template, Likeness::Shape, &mut results.digests)?;
            if results.good_shapes.contains(&shape) {
                return Ok(None);
            }

            // An error, or an unusually long result, is reused only for exactly the same values.
            let exact = input.summary(template, Likeness::Exact, &mut results.digests)?;
            if let Some(error) = results.by_exact_values.get(&exact) {
                return Ok(error.clone());
            }

            let data = input.data(template)?;
            let rendered = template.render(&data);
            if rendered
                .as_ref()
                .is_ok_and(|content| content.len() <= MAX_TYPICAL_OUTPUT)
            {
                results.good_shapes.insert(shape);
                return Ok(None);
            }

            let is_unknown = |name: &str| data.is_unknown(name) || prepared.context.values().is_undecided(name);
            let error = rendered
                .err()
                .and_then(|error| self.certain_error(path, template, source, &is_unknown, error));
            results.by_exact_values.insert(exact, error.clone());
            Ok(error)
        });
        judged.unwrap_or_else(|error| Some(tree.template_error(path, error)))
    }

    /// The error of a rendering with its hint. `None` if the error may be due to something that only the host knows.
    fn certain_error(
        &self,
        path: &BStr,
        template: &GoldenTemplate,
        source: &Source<'_>,
        is_unknown: &dyn Fn(&str) -> bool,
        error: TemplateError,
    ) -> Option<PolicyError> {
        let unset_name = match &error {
            TemplateError::Bad {
                what: Cause::NoValue(name),
                ..
            } => Some(name.as_str()),
            _ => None,
        };

        // What only the host knows may decide which branch is taken, or which key is looked up. The error is then uncertain, unless
        // it is about a name that no value or variable of the site has.
        let is_nowhere = |name: &str| {
            let top = name.split('.').next().unwrap_or(name);
            !(top.starts_with('@') || self.site.has_value(top) || self.site.outline.assigns(top))
        };
        let depends_on_host = template
            .arguments()
            .any(|name| is_unknown(name) && may_explain(name, &error));
        if depends_on_host && !unset_name.is_some_and(is_nowhere) {
            return None;
        }

        let of_element = || Some(format!("it is rendered for {}", source.origin()?.element()?));
        let hint = unset_name.and_then(|name| self.hint_for(name).or_else(of_element));
        Some(self.site.tree.template_error(path, error).with_hint(hint))
    }
}

//! Spellings that the engine would silently take for false or skip.
//!
//! * The `../` or `this.` before a name that a block declares by `as |name|` is dropped. So is a `../` that leads above the top, as within
//!   `if`, which is no level.
//! * `{{elseif x}}` is refused.

use handlebars::template::{HelperTemplate, Parameter, TemplateElement};
use handlebars::{Path, PathSeg, Template, TemplateError, TemplateErrorReason};

use super::usage::block_params;

/// `scopes` has the declared names of each `each` and `with` around the template. Partials stay as they are, because their levels depend on
/// the caller.
pub(super) fn apply(template: &mut Template, text: &str, scopes: &mut Vec<Vec<String>>) -> Result<(), TemplateError> {
    for (index, element) in template.elements.iter_mut().enumerate() {
        let (TemplateElement::Expression(tag)
        | TemplateElement::HtmlExpression(tag)
        | TemplateElement::HelperBlock(tag)) = element
        else {
            continue;
        };
        if tag.name.as_name() == Some("elseif") {
            let reason = TemplateErrorReason::InvalidSyntax("write 'else if' as two words".into());
            let (line, column) = template
                .mapping
                .get(index)
                .map_or((1, 1), |position| (position.0, position.1));
            return Err(TemplateError::of(reason).at(text, line, column));
        }
        shorten_paths(tag, scopes);

        let outside = scopes.len();
        if matches!(tag.name.as_name(), Some("each" | "with")) {
            scopes.push(block_params(tag));
        }
        for body in tag.template.iter_mut().chain(&mut tag.inverse) {
            apply(body, text, scopes)?;
            scopes.truncate(outside);
        }
    }
    Ok(())
}

fn shorten_paths(call: &mut HelperTemplate, scopes: &[Vec<String>]) {
    for parameter in call
        .params
        .iter_mut()
        .chain(call.hash.values_mut())
        .chain([&mut call.name])
    {
        match parameter {
            Parameter::Subexpression(inner) => {
                if let TemplateElement::Expression(call) = inner.element.as_mut() {
                    shorten_paths(call, scopes);
                }
            }
            Parameter::Path(Path::Relative((segments, written))) => {
                let rest = written.trim_start_matches("../");
                let levels = (written.len() - rest.len()) / "../".len();
                let first_name = segments.iter().find_map(|segment| match segment {
                    PathSeg::Named(name) => Some(name.to_string()),
                    _ => None,
                });
                let is_declared = first_name.is_some_and(|name| scopes.iter().any(|names| names.contains(&name)));
                let rest = if is_declared {
                    rest.trim_prefix("this.").trim_prefix("./")
                } else {
                    rest
                };
                if (is_declared || levels > scopes.len())
                    && let Ok(path) = Path::parse(rest)
                {
                    *parameter = Parameter::Path(path);
                }
            }
            _ => {}
        }
    }
}

//! Renders handlebars templates, on a thread with a large stack.

use handlebars::{Context, Handlebars, RenderErrorReason, TemplateErrorReason};

use super::blocks::{MAX_DEPTH, too_deep};
use super::{Cause, TemplateError, Values, conditions, partials};

/// The stack of the thread that renders. It is enough for [`MAX_DEPTH`] even in an unoptimized program.
pub(super) const STACK_BYTES: usize = 256 << 20;

/// Renders a template; `file` is its name in messages.
pub(super) fn render(file: &str, template: &[u8], values: &Values) -> Result<Vec<u8>, TemplateError> {
    let text = text_of(file, template)?;
    on_large_stack(file, || {
        let mut engine = engine();
        partials::register(&mut engine, file, text, STACK_BYTES, &mut |_| {})
            .map_err(|error| syntax_error(file, &error))?;
        partials::start();
        let out = engine.render_with_context(file, &Context::from(values.data().clone()));
        Ok(out.map_err(|error| render_error(file, &error))?.into_bytes())
    })
}

/// The text of a template, if the engine can take it.
pub(super) fn text_of<'t>(file: &str, template: &'t [u8]) -> Result<&'t str, TemplateError> {
    let bad = |at: usize, what: String| {
        let above = &template[..at];
        let line_start = above.iter().rposition(|b| *b == b'\n').map_or(0, |end| end + 1);
        TemplateError::Bad {
            file: file.to_string(),
            line: above.iter().filter(|b| **b == b'\n').count() + 1,
            column: at - line_start + 1,
            what: what.into(),
        }
    };
    let text = std::str::from_utf8(template).map_err(|e| {
        let line_start = template[..e.valid_up_to()].iter().rposition(|b| *b == b'\n');
        let what = "a handlebars template must be UTF-8".to_string();
        bad(line_start.map_or(0, |end| end + 1), what)
    })?;

    match too_deep(template) {
        Some(at) => Err(bad(at, format!("blocks are nested more than {MAX_DEPTH} deep"))),
        None => Ok(text),
    }
}

pub(super) fn on_large_stack<T: Send>(
    file: &str,
    work: impl FnOnce() -> Result<T, TemplateError> + Send,
) -> Result<T, TemplateError> {
    let bad = |what: String| error_at(file, (None, None), what.into());
    std::thread::scope(|scope| {
        let thread = std::thread::Builder::new()
            .stack_size(STACK_BYTES)
            .spawn_scoped(scope, work)
            .map_err(|e| bad(format!("cannot start a thread: {e}")))?;
        thread
            .join()
            .unwrap_or_else(|_| Err(bad("the template cannot be rendered".to_string())))
    })
}

pub(super) fn engine() -> Handlebars<'static> {
    let mut engine = Handlebars::new();
    engine.set_strict_mode(true);
    engine.register_escape_fn(handlebars::no_escape);
    conditions::register(&mut engine);
    engine
}

fn error_at(file: &str, (line, column): (Option<usize>, Option<usize>), what: Cause) -> TemplateError {
    TemplateError::Bad {
        file: file.to_string(),
        line: line.unwrap_or(1),
        column: column.unwrap_or(1),
        what,
    }
}

pub(super) fn syntax_error(file: &str, error: &handlebars::TemplateError) -> TemplateError {
    let what = match error.reason() {
        reason @ TemplateErrorReason::InvalidSyntax(_) => Cause::Syntax(reason.to_string()),
        reason => Cause::Other(reason.to_string()),
    };
    error_at(file, error.pos().unzip(), what)
}

pub(super) fn render_error(file: &str, error: &handlebars::RenderError) -> TemplateError {
    let what = match error.reason() {
        RenderErrorReason::MissingVariable(Some(name)) => Cause::NoValue(name.clone()),
        RenderErrorReason::NestedError(nested) if nested.is::<Cause>() => Cause::NoNumber(nested.to_string()),
        reason => Cause::Other(reason.to_string()),
    };
    error_at(file, (error.line_no, error.column_no), what)
}

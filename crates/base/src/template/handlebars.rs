//! Renders handlebars templates. A large one is rendered in parts (see `blocks`), on a thread with a large stack.

use handlebars::{Context, Handlebars, RenderErrorReason, TemplateErrorReason};

use super::blocks::{MAX_DEPTH, Split, split};
use super::{Cause, TemplateError, Values, partials};

/// The stack of the thread that renders. It is enough for [`MAX_DEPTH`] even in an unoptimized program.
pub(super) const STACK_BYTES: usize = 256 << 20;

/// The limit for the [`work`] of one part, beyond which the engine would take minutes.
const MAX_WORK: usize = 20_000_000_000;

/// If a part fails, the template is tried again as a whole, provided that its [`work`] is at most this: about a second.
pub(super) const RETRY_WORK: usize = MAX_WORK / 20;

/// Renders a template; `file` is its name in messages.
pub(super) fn render(file: &str, template: &[u8], values: &Values) -> Result<Vec<u8>, TemplateError> {
    let (text, parts) = parts_of(file, template)?;
    on_large_stack(file, || {
        let context = Context::from(values.data().clone());
        // A part may fail only because `split` has cut the template in a wrong place. So the whole is tried, if that is fast enough.
        render_parts(file, &parts, &context).or_else(|e| match parts.len() {
            2.. if work(text) <= RETRY_WORK => render_parts(file, &[text], &context),
            _ => Err(e),
        })
    })
}

/// The text of a template, and the parts in which it is rendered.
pub(super) fn parts_of<'t>(file: &str, template: &'t [u8]) -> Result<(&'t str, Vec<&'t str>), TemplateError> {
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

    let starts = match split(text) {
        Split::Parts(starts) => starts,
        Split::TooDeep(at) => return Err(bad(at, format!("blocks are nested more than {MAX_DEPTH} deep"))),
    };

    let mut parts = Vec::new();
    let mut start = 0;
    for end in starts.into_iter().chain([text.len()]) {
        let part = &text[start..end];
        if work(part) > MAX_WORK {
            return Err(bad(start, "this block is too large; split the template".to_string()));
        }
        parts.push(part);
        start = end;
    }
    Ok((text, parts))
}

pub(super) fn on_large_stack<T: Send>(
    file: &str,
    work: impl FnOnce() -> Result<T, TemplateError> + Send,
) -> Result<T, TemplateError> {
    let bad = |what: String| error_at(file, 0, (None, None), what.into());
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

/// An estimate of the time that the engine needs for a text: its tags times its bytes.
pub(super) fn work(part: &str) -> usize {
    part.matches("{{").count().saturating_mul(part.len())
}

pub(super) fn engine() -> Handlebars<'static> {
    let mut engine = Handlebars::new();
    engine.set_strict_mode(true);
    engine.register_escape_fn(handlebars::no_escape);
    engine
}

/// An error at a line and column of a part. `lines_above` is the number of lines in the earlier parts.
fn error_at(
    file: &str,
    lines_above: usize,
    (line, column): (Option<usize>, Option<usize>),
    what: Cause,
) -> TemplateError {
    TemplateError::Bad {
        file: file.to_string(),
        line: lines_above + line.unwrap_or(1),
        column: column.unwrap_or(1),
        what,
    }
}

pub(super) fn syntax_error(file: &str, lines_above: usize, error: &handlebars::TemplateError) -> TemplateError {
    let what = match error.reason() {
        reason @ TemplateErrorReason::InvalidSyntax(_) => Cause::Syntax(reason.to_string()),
        reason => Cause::Other(reason.to_string()),
    };
    error_at(file, lines_above, error.pos().unzip(), what)
}

pub(super) fn render_error(file: &str, lines_above: usize, error: &handlebars::RenderError) -> TemplateError {
    let what = match error.reason() {
        RenderErrorReason::MissingVariable(Some(name)) => Cause::NoValue(name.clone()),
        RenderErrorReason::NestedError(nested) if nested.is::<Cause>() => Cause::NoNumber(nested.to_string()),
        reason => Cause::Other(reason.to_string()),
    };
    error_at(file, lines_above, (error.line_no, error.column_no), what)
}

fn render_parts(file: &str, parts: &[&str], context: &Context) -> Result<Vec<u8>, TemplateError> {
    let mut engine = engine();
    let mut out = String::new();
    let mut lines_above = 0;
    for part in parts {
        partials::register(&mut engine, file, part, STACK_BYTES, &mut |_| {})
            .map_err(|error| syntax_error(file, lines_above, &error))?;
        partials::start();
        let text = engine.render_with_context(file, context);
        out.push_str(&text.map_err(|error| render_error(file, lines_above, &error))?);
        lines_above += part.matches('\n').count();
    }
    Ok(out.into_bytes())
}

//! Limits how deep inline partials include each other. The engine has no limit: two that name each other overflow the stack. A
//! partial may include itself for each level of its data, so a cycle alone is no error, and the depth is counted while rendering.

use std::cell::Cell;

use handlebars::template::{Parameter, TemplateElement};
use handlebars::{
    Context, Handlebars, Helper, HelperDef, RenderContext, RenderError, RenderErrorReason, ScopedJson, Template,
    TemplateError,
};

use super::blocks::MAX_DEPTH;
use super::leniency;

/// The helpers that are called at the beginning and at the end of each partial. A template cannot use these names itself, because they
/// have blanks.
const BEGIN: &str = "partial begins";
const END: &str = "partial ends";

thread_local! {
    /// How many partials are being rendered, counting the template itself as one.
    static DEPTH: Cell<usize> = const { Cell::new(0) };
    /// The address of the stack when the rendering began.
    static START: Cell<usize> = const { Cell::new(0) };
}

/// Must precede each rendering, in its thread.
pub(super) fn start() {
    DEPTH.set(0);
    START.set(stack_address());
}

/// Registers a template for a thread whose stack has `stack` bytes. Partials take at most half of it; the blocks of the innermost
/// one have the rest. `adapt` gets the template as it is written.
pub(super) fn register(
    engine: &mut Handlebars<'_>,
    name: &str,
    text: &str,
    stack: usize,
    adapt: &mut dyn FnMut(&mut Template),
) -> Result<(), TemplateError> {
    let mut template = Template::compile_with_name(text, name.to_string())?;
    leniency::apply(&mut template, text, &mut Vec::new())?;
    adapt(&mut template);
    let calls = (call(BEGIN)?, call(END)?);
    wrap_partials(&mut template, &calls);
    wrap(&mut template, &calls);
    engine.register_template(name, template);
    let counter = Counter { max_stack: stack / 2 };
    engine.register_helper(BEGIN, Box::new(counter.clone()));
    engine.register_helper(END, Box::new(counter));
    Ok(())
}

/// The helper behind [`BEGIN`] and [`END`]. It fails if the depth, or the bytes of stack in use, exceed their limits.
#[derive(Clone)]
struct Counter {
    max_stack: usize,
}

impl HelperDef for Counter {
    fn call_inner<'reg: 'rc, 'rc>(
        &self,
        helper: &Helper<'rc>,
        _: &'reg Handlebars<'reg>,
        _: &'rc Context,
        _: &mut RenderContext<'reg, 'rc>,
    ) -> Result<ScopedJson<'rc>, RenderError> {
        if helper.name() == END {
            DEPTH.set(DEPTH.get() - 1);
        } else {
            let depth = DEPTH.get();
            DEPTH.set(depth + 1);
            if depth > MAX_DEPTH || START.get().abs_diff(stack_address()) > self.max_stack {
                let what = format!("partials are nested more than {MAX_DEPTH} deep");
                return Err(RenderErrorReason::Other(what).into());
            }
        }
        Ok(ScopedJson::Derived("".into()))
    }
}

fn stack_address() -> usize {
    let here = 0u8;
    std::ptr::from_ref(std::hint::black_box(&here)).addr()
}

/// The element that calls the helper `name`. The parser would refuse that name because of its blank, so `{{x}}` is compiled, and the name
/// is put in afterwards.
fn call(name: &str) -> Result<TemplateElement, TemplateError> {
    let mut elements = Template::compile("{{x}}")?.elements;
    for element in &mut elements {
        if let TemplateElement::Expression(helper) = element {
            helper.name = Parameter::Name(name.into());
        }
    }
    Ok(elements.remove(0))
}

/// Puts the calls around the content of a template.
fn wrap(template: &mut Template, (begin, end): &(TemplateElement, TemplateElement)) {
    template.elements.insert(0, begin.clone());
    template.elements.push(end.clone());
    // The mapping has the line and column of each element, for messages. It must stay in step with the elements.
    if let Some(first) = template.mapping.first().cloned() {
        template.mapping.insert(0, first);
    }
}

/// Applies [`wrap`] to all inline partials in a template.
fn wrap_partials(template: &mut Template, calls: &(TemplateElement, TemplateElement)) {
    for element in &mut template.elements {
        match element {
            TemplateElement::HelperBlock(block) => {
                for inner in block.template.iter_mut().chain(&mut block.inverse) {
                    wrap_partials(inner, calls);
                }
            }
            TemplateElement::PartialBlock(block) => {
                if let Some(inner) = &mut block.template {
                    wrap_partials(inner, calls);
                }
            }
            TemplateElement::DecoratorBlock(block) => {
                if let Some(inner) = &mut block.template {
                    wrap_partials(inner, calls);
                    wrap(inner, calls);
                }
            }
            _ => {}
        }
    }
}

//! The blocks `if`, `unless` and `with`. Those of the engine take an empty table for true, and its `with` also takes 0 for true, and is a
//! level for `../` only with some values.

use handlebars::{
    BlockContext, BlockParamHolder, Context, Handlebars, Helper, HelperDef, HelperResult, JsonTruthy, Output,
    RenderContext, RenderError, RenderErrorReason, Renderable,
};
use serde_json::{Map, Value};

#[derive(Clone, Copy, PartialEq, Eq)]
enum Block {
    If,
    Unless,
    With,
}

pub(super) fn register(engine: &mut Handlebars<'_>) {
    engine.register_helper("if", Box::new(Block::If));
    engine.register_helper("unless", Box::new(Block::Unless));
    engine.register_helper("with", Box::new(Block::With));
}

pub(super) fn is_truthy(value: &Value, include_zero: bool) -> bool {
    value.is_truthy(include_zero) && !value.as_object().is_some_and(Map::is_empty)
}

impl HelperDef for Block {
    fn call<'reg: 'rc, 'rc>(
        &self,
        helper: &Helper<'rc>,
        engine: &'reg Handlebars<'reg>,
        context: &'rc Context,
        state: &mut RenderContext<'reg, 'rc>,
        out: &mut dyn Output,
    ) -> HelperResult {
        let argument = helper
            .param(0)
            .ok_or_else(|| RenderErrorReason::Other(format!("{} needs an argument", helper.name())))?;
        let include_zero = helper.hash_get("includeZero").is_some_and(|flag| flag.value() == true);
        let holds = is_truthy(argument.value(), include_zero) != (*self == Block::Unless);
        let body = if holds { helper.template() } else { helper.inverse() };
        let Some(body) = body else {
            if *self == Block::With && !holds {
                return Err(RenderError::strict_error(
                    argument.relative_path().map(|path| path.as_str()),
                ));
            }
            return Ok(());
        };
        if *self != Block::With || !holds {
            return body.render(engine, context, state, out);
        }

        let mut block = BlockContext::new();
        let element = match argument.context_path() {
            Some(path) => {
                block.base_path_mut().clone_from(path);
                BlockParamHolder::path(Vec::new())
            }
            None => {
                block.set_base_value(argument.value().clone());
                BlockParamHolder::value(argument.value().clone())
            }
        };
        if let Some(name) = helper.block_param() {
            block.set_block_param(name, element);
        }
        if let Some(outer) = state.block() {
            block.local_variables_mut().clone_from(outer.local_variables());
        }

        state.push_block(block);
        body.render(engine, context, state, out)?;
        state.pop_block();
        Ok(())
    }
}

//! Finds the values that a golden template (that of a reference file) reads and compares, in all its branches and without rendering it.
//!
//! The syntax tree is walked once. Each argument is resolved to the names or literals that it may stand for, which can be several
//! because of `default`.

use handlebars::template::{BlockParam, HelperTemplate, Parameter, TemplateElement};
use handlebars::{JsonRender, Path, PathSeg, Template};

use super::mistakes::{self, Mistake};
use crate::text::Pos;

/// The most alternatives of one argument that are followed. Nested `default`s could multiply them.
const MAX_ALTERNATIVES: usize = 8;

/// A part of the name of a value.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Step {
    Key(String),
    /// Any element of a list or table.
    Element,
    /// Marks that the template asks explicitly for a field of the element, as in `this.uid`, or `user.uid` after `as |user|`.
    This,
}

/// What an argument may stand for.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Operand {
    /// The name of a value, as a path from the top of the data. In `{{#each users}}`, `{{uid}}` is `users`, any element, `uid`.
    Name(Vec<Step>),
    Literal {
        text: String,
        is_number: bool,
    },
}

/// How much of a value is read.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Access {
    /// Only the value itself.
    Single,
    /// Its elements, in their order.
    Ordered,
    /// Everything below it.
    Whole,
}

/// A call of a helper such as `eq`, with what each of its two arguments may stand for.
#[derive(Debug)]
pub struct Comparison {
    pub helper: String,
    pub operands: [Vec<Operand>; 2],
    pub pos: Pos,
}

/// What a template reads and compares, and the mistakes that were found on the way.
#[derive(Debug, Default)]
pub struct Usage {
    pub references: Vec<(Vec<Step>, Access, Pos)>,
    pub comparisons: Vec<Comparison>,
    pub mistakes: Vec<Mistake>,
}

/// A block that changes what names mean.
#[derive(Default)]
struct Scope {
    /// What `this` may stand for in the block.
    this: Vec<Operand>,
    /// The names declared by `as |element key|`.
    names: Vec<String>,
}

/// The state of the walk through a template.
struct Walk<'u> {
    usage: &'u mut Usage,
    scopes: Vec<Scope>,
    pos: Pos,
}

impl Usage {
    /// Adds a template as its author wrote it.
    pub(super) fn add(&mut self, file: &str, template: &Template) {
        let pos = Pos {
            file: file.into(),
            line: 1,
            col: 1,
        };
        // Outside all blocks, `this` is the top of the data, whose path is empty.
        let scopes = vec![Scope {
            this: vec![Operand::Name(Vec::new())],
            names: Vec::new(),
        }];
        Walk {
            usage: self,
            scopes,
            pos,
        }
        .template(template);
    }
}

/// Appends steps to each name among the operands, and drops the literals.
fn below(operands: &[Operand], steps: &[Step]) -> Vec<Operand> {
    let extended = |operand: &Operand| match operand {
        Operand::Name(path) => Some(Operand::Name([path, steps].concat())),
        Operand::Literal { .. } => None,
    };
    operands.iter().filter_map(extended).take(MAX_ALTERNATIVES).collect()
}

/// The names that a block declares by `as |element key|`.
pub(super) fn block_params(block: &HelperTemplate) -> Vec<String> {
    let names = match &block.block_param {
        Some(BlockParam::Single(element)) => vec![element],
        Some(BlockParam::Pair((element, key))) => vec![element, key],
        _ => Vec::new(),
    };
    names
        .into_iter()
        .filter_map(Parameter::as_name)
        .map(String::from)
        .collect()
}

impl Walk<'_> {
    fn template(&mut self, template: &Template) {
        for (index, element) in template.elements.iter().enumerate() {
            // The engine's mapping has the line and column of each element.
            if let Some(position) = template.mapping.get(index) {
                self.pos.line = position.0 as u32;
                self.pos.col = position.1 as u32;
            }
            match element {
                TemplateElement::Expression(tag)
                | TemplateElement::HtmlExpression(tag)
                | TemplateElement::HelperBlock(tag) => {
                    self.call(tag);
                }
                TemplateElement::PartialExpression(tag)
                | TemplateElement::PartialBlock(tag)
                | TemplateElement::DecoratorExpression(tag)
                | TemplateElement::DecoratorBlock(tag) => {
                    // What the names in a partial mean depends on its caller, so all data counts as read. The empty name is the top.
                    self.refer(&[Operand::Name(Vec::new())], Access::Whole);
                    self.within(Scope::default(), tag.template.as_ref());
                }
                _ => {}
            }
        }
    }

    fn within(&mut self, scope: Scope, body: Option<&Template>) {
        self.scopes.push(scope);
        if let Some(body) = body {
            self.template(body);
        }
        self.scopes.pop();
    }

    fn refer(&mut self, operands: &[Operand], access: Access) {
        for operand in operands {
            if let Operand::Name(path) = operand {
                self.usage.references.push((path.clone(), access, self.pos.clone()));
            }
        }
    }

    /// Records what a tag or a subexpression reads, walks its blocks, and returns what its result may stand for.
    fn call(&mut self, call: &HelperTemplate) -> Vec<Operand> {
        // A plain `{{name}}` calls no helper.
        if !call.block && call.params.is_empty() && call.hash.is_empty() {
            return self.parameter(&call.name);
        }

        let helper = call.name.as_name().unwrap_or_default();
        self.usage.mistakes.extend(mistakes::in_call(call, &self.pos));

        // All arguments are recorded, but only the first two matter for the result.
        let mut first = Vec::new();
        let mut second = Vec::new();
        for (index, parameter) in call.params.iter().enumerate() {
            let operands = self.parameter(parameter);
            match index {
                0 => first = operands,
                1 => second = operands,
                _ => {}
            }
        }
        let result = match (helper, second.as_slice()) {
            ("each" | "first" | "join", _) => {
                self.refer(&first, Access::Ordered);
                below(&first, &[Step::Element])
            }
            ("lookup", [Operand::Literal { text, .. }]) => below(&first, &[Step::Key(text.clone())]),
            ("lookup", _) => below(&first, &[Step::Element]),
            ("default" | "with", _) => [first, second].concat(),
            ("json", _) => {
                self.refer(&first, Access::Whole);
                Vec::new()
            }
            ("eq" | "ne" | "gt" | "gte" | "lt" | "lte", _) => {
                let helper = helper.into();
                let operands = [first, second];
                let pos = self.pos.clone();
                self.usage.comparisons.push(Comparison { helper, operands, pos });
                Vec::new()
            }
            _ => Vec::new(),
        };
        self.refer(&result, Access::Single);

        // Within these two blocks, `this` stands for the result.
        if matches!(helper, "each" | "with") {
            let scope = Scope {
                this: result.clone(),
                names: block_params(call),
            };
            self.within(scope, call.template.as_ref());
        } else if let Some(body) = &call.template {
            self.template(body);
        }
        if let Some(else_body) = &call.inverse {
            self.template(else_body);
        }
        result
    }

    fn parameter(&mut self, parameter: &Parameter) -> Vec<Operand> {
        match parameter {
            Parameter::Path(Path::Relative((segments, written))) => {
                let operands = self.resolve(segments, written);
                self.refer(&operands, Access::Single);
                operands
            }
            Parameter::Path(Path::Local((_, name, _))) => {
                self.usage.mistakes.extend(mistakes::in_loop_variable(name, &self.pos));
                Vec::new()
            }
            Parameter::Literal(value) => vec![Operand::Literal {
                text: value.render(),
                is_number: value.is_number(),
            }],
            Parameter::Subexpression(inner) => match inner.element.as_ref() {
                TemplateElement::Expression(call) => self.call(call),
                _ => Vec::new(),
            },
            _ => Vec::new(),
        }
    }

    /// What a path in the template stands for, given the blocks around it.
    fn resolve(&self, segments: &[PathSeg], written: &str) -> Vec<Operand> {
        let mut steps: Vec<_> = segments
            .iter()
            .filter_map(|segment| match segment {
                PathSeg::Named(name) => Some(Step::Key(name.to_string())),
                _ => None,
            })
            .collect();
        if written.starts_with("@root") {
            return vec![Operand::Name(steps)];
        }

        // The path may begin with a name that a block has declared by `as |element key|`. The name at position 0 stands for the element.
        // The other stands for its key, which is no value of the data.
        let begins_path = |name: &String| matches!(steps.first(), Some(Step::Key(key)) if key == name);
        for scope in self.scopes.iter().rev() {
            match scope.names.iter().position(begins_path) {
                Some(0) => return below(&scope.this, &[&[Step::This], &steps[1..]].concat()),
                Some(_) => return Vec::new(),
                None => {}
            }
        }

        if written.starts_with("this.") || written.starts_with("./") {
            steps.insert(0, Step::This);
        }

        // Each `../` leads one block further out.
        let scope = self
            .scopes
            .iter()
            .rev()
            .nth(written.matches("../").count())
            .or(self.scopes.last());
        scope.map_or_default(|scope| below(&scope.this, &steps))
    }
}

//! The formula of a derived value: the template in `{ dsau_derive = "..." }`. `substitution/derived` evaluates it for a host.

use std::fmt;
use std::sync::OnceLock;

use crate::{PolicyError, Pos};
use dsau_base::template::{GoldenTemplate, Step, TemplateError};

/// The only key of a table that stands for a derived value.
pub const DERIVE: &str = "dsau_derive";

pub(crate) struct Formula {
    pub text: String,
    pub pos: Pos,
    /// It is compiled when first needed, because most readers of values want only their names.
    compiled: OnceLock<Result<Compiled, PolicyError>>,
}

pub(crate) struct Compiled {
    pub template: GoldenTemplate,
    /// For a formula that is a single tag: a template that prints the result as JSON, by which it keeps its type.
    pub typed: Option<GoldenTemplate>,
    /// For a formula that is only a name, such as `{{db.port}}`: the keys of that name.
    pub alias: Option<Vec<String>>,
}

impl fmt::Debug for Formula {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.text.fmt(f)
    }
}

impl PartialEq for Formula {
    fn eq(&self, other: &Formula) -> bool {
        self.text == other.text
    }
}

/// The content of the tag if the text is nothing but one tag that prints something.
fn single_tag(text: &str) -> Option<&str> {
    let content = text.strip_circumfix("{{", "}}")?.trim();
    let begins_with_name = content.starts_with(|c: char| c.is_alphanumeric() || "_@[".contains(c));
    (begins_with_name && !content.contains("}}") && !content.ends_with('~')).then_some(content)
}

/// The keys with which a reference begins. What follows them selects elements, and may select any.
pub(crate) fn leading_keys(reference: &[Step]) -> Vec<String> {
    reference
        .iter()
        .filter(|step| **step != Step::This)
        .map_while(|step| match step {
            Step::Key(key) => Some(key.clone()),
            Step::Element | Step::This => None,
        })
        .collect()
}

impl Formula {
    pub fn new(text: String, pos: Pos) -> Formula {
        Formula {
            text,
            pos,
            compiled: OnceLock::new(),
        }
    }

    pub fn compiled(&self) -> Result<&Compiled, PolicyError> {
        let compiled = self.compiled.get_or_init(|| self.compile());
        compiled.as_ref().map_err(Clone::clone)
    }

    fn compile(&self) -> Result<Compiled, PolicyError> {
        let compile = |text: &str| {
            GoldenTemplate::compile(&self.pos.file, text.as_bytes())
                .map_err(|error| PolicyError::new(&self.pos, format!("invalid {DERIVE}: {}", cause_of(&error))))
        };
        let mut compiled = Compiled {
            template: compile(&self.text)?,
            typed: None,
            alias: None,
        };

        match single_tag(&self.text) {
            // The author has asked for the JSON text itself.
            Some(call) if call.starts_with("json ") => {}
            Some(call) if call.contains(char::is_whitespace) => {
                compiled.typed = compile(&format!("{{{{json ({call})}}}}")).ok();
            }
            Some(name) => {
                compiled.typed = compile(&format!("{{{{json {name}}}}}")).ok();
                let reference = compiled.template.usage().references.first();
                compiled.alias = reference.map(|(steps, ..)| leading_keys(steps));
            }
            None => {}
        }
        Ok(compiled)
    }

    /// Every word that may name a value, a variable or a class.
    pub fn names(&self) -> Vec<&str> {
        match self.compiled() {
            Ok(compiled) => compiled.template.names().collect(),
            Err(_) => Vec::new(),
        }
    }
}

/// The error without its position, which is one within the formula and not within its file.
pub(crate) fn cause_of(error: &TemplateError) -> String {
    match error {
        TemplateError::Bad { what, .. } => what.to_string(),
        TemplateError::Missing { .. } => error.to_string(),
    }
}

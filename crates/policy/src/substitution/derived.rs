//! Replaces the derived values of a host by their results: cfvalues(5), "Derived values".
//!
//! The *inputs* of a formula are the values that it names in any of its branches, with everything below them. Derived inputs are evaluated
//! first. The result is a secret if an input is one. That is decided without rendering, so a check, which cannot decrypt, agrees with
//! the host.
//!
//! In a check, a value whose formula needs something that only the host knows stays a formula, and so counts as unknown.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use serde_json::Value;

use super::rules::names_value;
use super::template::TemplateInput;
use crate::facts::may_explain;
use crate::role_paths::local_name_in;
use crate::values::formula::{Compiled, Formula, cause_of, leading_keys};
use crate::values::layer::{Kind, MAX_VALUE_FILE, Node, Secret, Table};
use crate::{Context, PolicyError, Pos};
use dsau_base::template::{Cause, GoldenTemplate, TemplateError, parse_json};

/// The longest chain of values that are derived from each other.
const MAX_CHAIN: usize = 100;
/// The most lists and tables that may be around a value after an alias has moved them.
const MAX_DEPTH: usize = 32;

/// The keys that lead to a value. That of an element of a list is its index.
type Keys = Vec<String>;

/// Evaluates the formulas among the values of `context`. `unknown` is `None` on the host itself. A check passes the names whose values
/// only the host knows.
pub fn derive(context: &mut Context, unknown: Option<&BTreeSet<String>>) -> Result<(), Vec<PolicyError>> {
    let formulas = context.values().formulas();
    let mut evaluation = Evaluation {
        pending: formulas.into_iter().collect(),
        context,
        unknown,
        chain: Vec::new(),
        undecided: Vec::new(),
        room: 4 * MAX_VALUE_FILE,
    };
    while let Some(keys) = evaluation.pending.keys().next().cloned() {
        evaluation.evaluate(&keys).map_err(|error| vec![error])?;
    }
    Ok(())
}

struct Evaluation<'e> {
    context: &'e mut Context,
    unknown: Option<&'e BTreeSet<String>>,
    /// The values that are not evaluated completely.
    pending: BTreeMap<Keys, Arc<Formula>>,
    /// The values whose evaluation has begun, each an input of the one before.
    chain: Vec<Keys>,
    /// The values that stay formulas.
    undecided: Vec<Keys>,
    /// The bytes that further results may have. Formulas that each use the one before twice would otherwise grow without limit.
    room: usize,
}

/// Whether one of two values is the other, or lies within it.
fn overlap(one: &[String], other: &[String]) -> bool {
    one.starts_with(other) || other.starts_with(one)
}

/// The names that a formula reads. In the defaults of a role, a name may also mean one with the prefix of that role.
fn inputs_of(template: &GoldenTemplate) -> BTreeSet<Keys> {
    let mut inputs = BTreeSet::new();
    for (steps, ..) in &template.usage().references {
        let keys = leading_keys(steps);
        if let Some((first, rest)) = keys.split_first()
            && let Some(local) = local_name_in(template.file(), first)
        {
            inputs.insert([&[local], rest].concat());
        }
        inputs.insert(keys);
    }
    inputs
}

impl Evaluation<'_> {
    fn is_variable_of_value(&self, name: &str) -> bool {
        !self.context.values().has(name) && names_value(format!("$({name})").as_bytes(), self.context, 0)
    }

    fn evaluate(&mut self, keys: &Keys) -> Result<(), PolicyError> {
        let Some(formula) = self.pending.get(keys).cloned() else {
            return Ok(());
        };
        let name = keys.join(".");
        if let Some(start) = self.chain.iter().position(|earlier| earlier == keys) {
            let circle: Vec<_> = self.chain[start..].iter().map(|keys| keys.join(".")).collect();
            let message = format!("{name} is derived from itself: {} -> {name}", circle.join(" -> "));
            let hint =
                "a formula sees each value after all overrides, so give the value that it builds on another name";
            return Err(PolicyError::new(&formula.pos, message).with_hint(Some(hint.into())));
        }
        if self.chain.len() >= MAX_CHAIN {
            let message = format!("more than {MAX_CHAIN} values are derived from each other in a row");
            return Err(PolicyError::new(&formula.pos, message));
        }

        let compiled = formula.compiled()?;
        let failed = |why: String| PolicyError::new(&formula.pos, format!("cannot derive {name}: {why}"));
        let inputs = inputs_of(&compiled.template);
        // Such a variable would hide an input.
        if let Some(variable) = inputs
            .iter()
            .filter_map(|keys| keys.first())
            .find(|name| self.is_variable_of_value(name))
        {
            return Err(failed(format!(
                "the variable {variable} refers to a value; use the value itself"
            )));
        }

        let is_input = |other: &&Keys| inputs.iter().any(|input| overlap(input, other));
        let derived_inputs: Vec<Keys> = self.pending.keys().filter(is_input).cloned().collect();
        self.chain.push(keys.clone());
        for input in &derived_inputs {
            self.evaluate(input)?;
        }
        self.chain.pop();
        self.pending.remove(keys);

        let result = self
            .result(compiled, &inputs, &formula.pos)
            .map_err(|error| match &error {
                TemplateError::Bad {
                    what: Cause::NoValue(_),
                    ..
                } => failed(cause_of(&error)).with_hint(Some(
                    "every host of this file needs that value: set it, use the helper default, or move the formula"
                        .into(),
                )),
                _ => failed(cause_of(&error)),
            })?;
        let Some(kind) = result else {
            self.undecided.push(keys.clone());
            return Ok(());
        };

        let size = size_of_value(&kind, keys.len()).ok_or_else(|| failed("it is nested too deep".into()))?;
        self.room = self
            .room
            .checked_sub(size)
            .ok_or_else(|| failed(format!("the derived values exceed {} MiB", (4 * MAX_VALUE_FILE) >> 20)))?;
        if let Some(node) = node_mut(&mut self.context.values_mut().root, keys) {
            node.kind = kind;
        }
        Ok(())
    }

    /// The result of a formula whose inputs are evaluated. `None` if only the host can tell it.
    fn result(&self, compiled: &Compiled, inputs: &BTreeSet<Keys>, pos: &Pos) -> Result<Option<Kind>, TemplateError> {
        let root = &self.context.values().root;
        if let Some(keys) = &compiled.alias
            && let Some((node, true)) = nearest_node(root, keys)
        {
            let is_undecided = matches!(node.kind, Kind::Derived(_));
            return Ok((!is_undecided).then(|| node.kind.clone()));
        }

        // A name that is not found may be asked for by `default` or a condition. It then stands for no secret of its table.
        let secrets: Vec<&Node> = inputs
            .iter()
            .filter_map(|keys| nearest_node(root, keys))
            .filter(|(_, is_found)| *is_found)
            .flat_map(|(node, _)| node.secrets())
            .collect();
        let is_encrypted = secrets.iter().any(|node| node.kind == Kind::Secret(None));
        let is_unknown = |name: &str| self.unknown.is_some_and(|names| names.contains(name));
        let unknown_names: Vec<&str> = compiled.template.names().filter(|name| is_unknown(name)).collect();
        let has_undecided_input = self
            .undecided
            .iter()
            .any(|other| inputs.iter().any(|input| overlap(input, other)));
        let depends_on_host = has_undecided_input || !unknown_names.is_empty();

        let typed = if secrets.is_empty() {
            compiled.typed.as_ref()
        } else {
            None
        };
        let text = match self.render(typed.unwrap_or(&compiled.template), &is_unknown) {
            Ok(text) => text,
            Err(
                error @ TemplateError::Bad {
                    what: Cause::NoValue(_),
                    ..
                },
            ) => return Err(error),
            Err(error) if has_undecided_input || unknown_names.iter().any(|name| may_explain(name, &error)) => {
                String::new()
            }
            Err(error) => return Err(error),
        };

        if !secrets.is_empty() {
            return Ok(Some(Kind::Secret((!is_encrypted).then_some(Secret(text)))));
        }
        if depends_on_host {
            return Ok(None);
        }
        if typed.is_none() {
            return Ok(Some(Kind::Single(text.into())));
        }
        let json = parse_json(text.as_bytes()).map_err(|error| compiled.template.error(error.to_string()))?;
        Ok(Some(kind_of(json, pos)))
    }

    fn render(&self, template: &GoldenTemplate, is_unknown: &dyn Fn(&str) -> bool) -> Result<String, TemplateError> {
        let input = TemplateInput {
            context: self.context,
            origin: None,
            is_unknown: Some(is_unknown),
        };
        let content = template.render(&input.data_for_formula(template)?)?;
        Ok(String::from_utf8_lossy_owned(content))
    }
}

/// Follows the keys as far as they lead. Returns the last node, and whether it is the one that the keys name.
fn nearest_node<'t>(root: &'t Table, keys: &[String]) -> Option<(&'t Node, bool)> {
    let (first, rest) = keys.split_first()?;
    let mut node = root.get(first)?;
    for key in rest {
        let below = match &node.kind {
            Kind::Table(table) => table.get(key),
            Kind::List(list) => key.parse().ok().and_then(|index: usize| list.get(index)),
            _ => None,
        };
        match below {
            Some(below) => node = below,
            None => return Some((node, false)),
        }
    }
    Some((node, true))
}

fn node_mut<'t>(root: &'t mut Table, keys: &[String]) -> Option<&'t mut Node> {
    let (first, rest) = keys.split_first()?;
    let mut node = root.get_mut(first)?;
    for key in rest {
        node = match &mut node.kind {
            Kind::Table(table) => Arc::make_mut(table).get_mut(key)?,
            Kind::List(list) => Arc::make_mut(list).get_mut(key.parse::<usize>().ok()?)?,
            _ => return None,
        };
    }
    Some(node)
}

/// Roughly the bytes of a value that has `depth` lists and tables around it. `None` if it reaches beyond [`MAX_DEPTH`].
fn size_of_value(kind: &Kind, depth: usize) -> Option<usize> {
    if depth > MAX_DEPTH {
        return None;
    }
    let of_node = |node: &Node| size_of_value(&node.kind, depth + 1);
    let content = match kind {
        Kind::Single(Value::String(text)) | Kind::Secret(Some(Secret(text))) => text.len(),
        Kind::List(list) => list.iter().map(of_node).sum::<Option<usize>>()?,
        Kind::Table(table) => table.values().map(of_node).sum::<Option<usize>>()?,
        _ => 0,
    };
    Some(content + size_of::<Value>())
}

fn kind_of(json: Value, pos: &Pos) -> Kind {
    let node = |json: Value| Node {
        kind: kind_of(json, pos),
        pos: pos.clone(),
    };
    match json {
        Value::Array(list) => Kind::List(Arc::new(list.into_iter().map(node).collect())),
        Value::Object(table) => Kind::Table(Arc::new(
            table.into_iter().map(|(key, json)| (key, node(json))).collect(),
        )),
        single => Kind::Single(single),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::values::layer::{Layer, find};
    use crate::values::merge::Values;
    use crate::values::precedence::{Precedence, Rank};

    /// The values of a host from `all.toml`, its own file, and the secret `db.password`.
    fn derived(all: &str, own: &str, secret: Option<&str>, unknown: &[&str]) -> Result<Values, String> {
        let toml = |text: &str| Layer::parse("f", text.replace("@{", "{ dsau_derive = ").as_bytes());
        let layers = [
            (Rank::All, toml(all).map_err(|error| error.message)?),
            (
                Rank::All,
                Layer::secret("s", &["db", "password"], secret.map(str::as_bytes)).unwrap(),
            ),
            (Rank::Host, toml(own).unwrap()),
        ];
        let layers = layers.map(|(rank, layer)| (rank, format!("{rank:?}"), Arc::new(layer)));

        let mut context = Context::default();
        context.set("host", "web1");
        context.set_values(Values::merge(layers.into(), Precedence::of(&Context::default())).unwrap());
        let unknown = unknown.iter().map(ToString::to_string).collect();
        derive(&mut context, Some(&unknown)).map_err(|errors| errors[0].message.clone())?;
        Ok(context.values().clone())
    }

    fn json(values: &Values, name: &str) -> String {
        find(&values.root, name).unwrap().1.to_public_json().to_string()
    }

    #[test]
    fn formula_sees_the_overrides() {
        let all = "a = @{'{{b}}/{{host}}' }\nb = @{'/srv/{{app.name}}' }\napp.name = 'shop'\ntext = '{{b}}'";
        let values = derived(all, "app.name = 'blog'", None, &[]).unwrap();
        assert_eq!(json(&values, "a"), r#""/srv/blog/web1""#);
        assert_eq!(json(&values, "text"), r#""{{b}}""#);
        let values = derived(all, "b = 'x'", None, &[]).unwrap();
        assert_eq!(json(&values, "a"), r#""x/web1""#);
    }

    #[test]
    fn single_tag_keeps_its_type() {
        let all = "n = 4\nl = ['a', @{'b{{n}}' }]\nt.x = 1\ntwice = @{'{{mul n 2}}' }\nlist = @{'{{l}}' }\n\
                   table = @{'{{ t }}' }\nfield = @{'{{table.x}}' }\nflag = @{'{{gt n 3}}' }\nother = @{'{{default no l}}' }";
        let values = derived(all, "", None, &[]).unwrap();
        for (name, expected) in [
            ("twice", "8"),
            ("list", r#"["a","b4"]"#),
            ("table", r#"{"x":1}"#),
            ("field", "1"),
            ("flag", "true"),
            ("other", r#"["a","b4"]"#),
        ] {
            assert_eq!(json(&values, name), expected, "{name}");
        }
    }

    #[test]
    fn secret_is_inherited_however_it_is_used() {
        for formula in [
            "pg://{{db.user}}:{{db.password}}",
            "{{db.password}}",
            "{{len db.password}}",
            "{{#if (eq db.password 1)}}a{{/if}}",
            "{{#with db}}{{password}}{{/with}}",
            "{{#each db}}{{this}}{{/each}}",
            "{{lookup db \"password\"}}",
            "{{json db}}",
            "{{@root.db.password}}",
            "x{{alias.password}}",
            "x{{join list}}",
        ] {
            let all = format!(
                "db.user = 'u'\nalias = @{{'{{{{db}}}}' }}\nlist = [@{{'{{{{db.password}}}}' }}]\nv = @{{'{formula}' }}"
            );
            for secret in [Some("hunter22"), None] {
                let values = derived(&all, "", secret, &[]).unwrap();
                assert_eq!(json(&values, "v"), r#""(secret)""#, "{formula}");
            }
        }

        let all =
            "db.user = 'u'\ndb.name = @{'{{db.user}}{{default db.x 1}}' }\ndb.url = @{'{{db.user}}:{{db.password}}' }";
        let values = derived(all, "", Some("hunter22"), &[]).unwrap();
        assert_eq!(json(&values, "db.name"), r#""u1""#);
        assert!(values.secrets().contains("u:hunter22"));
    }

    #[test]
    fn mistakes_are_errors() {
        let doubling: String = (1..40)
            .map(|n| format!("v{n} = @{{'{{{{v{0}}}}}{{{{v{0}}}}}' }}\n", n - 1))
            .collect();
        for (all, expected) in [
            (
                "a = @{'{{b}}' }\nb = @{'x{{a}}' }",
                "a is derived from itself: a -> b -> a",
            ),
            ("t.a = @{'{{json t}}' }", "t.a is derived from itself"),
            ("a = @{'{{absent}}' }", "cannot derive a: no value for {{absent}}"),
            ("a = @{'{{#if x}}' }", "invalid dsau_derive"),
            ("a = @{1 }", "must be a string"),
            ("a = @{'x', b = 1 }", "only key"),
            ("dsau_derive = 'x'", "only key"),
            (&format!("v0 = 'x'\n{doubling}"), "exceed"),
        ] {
            let error = derived(all, "", None, &[]).unwrap_err();
            assert!(error.contains(expected), "{all}: {error}");
        }
    }

    #[test]
    fn check_leaves_open_what_only_the_host_knows() {
        let unit = "m = '512M'\nx = @{'{{mul dsau_cpus m}}' }";
        assert!(derived(unit, "", None, &["dsau_cpus"]).is_err());

        let all = "a = @{'{{mul dsau_cpus 2}}' }\nb = @{'{{add a 1}}' }\nc = @{'{{add 1 2}}' }";
        let values = derived(all, "", None, &["dsau_cpus"]).unwrap();
        assert!(values.is_undecided("a") && values.is_undecided("b"));
        assert_eq!(json(&values, "c"), "3");
    }
}

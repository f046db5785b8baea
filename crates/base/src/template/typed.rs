//! The data of a golden template, and the helpers that know its types. Handlebars itself would print a table as `[object]`, and take
//! the text `false` for true.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};

use handlebars::{
    Context, Handlebars, Helper, HelperDef, JsonRender, JsonTruthy, RenderContext, RenderError, RenderErrorReason,
    ScopedJson,
};
use serde_json::{Map, Value};

/// Helpers that the compiler inserts. The names in a template have no blanks.
pub(super) const TEXT: &str = "as text";
pub(super) const TRUTH: &str = "as truth";
pub(super) const ELEMENTS: &str = "as elements";
pub(super) const OPTIONAL_ELEMENTS: &str = "as optional elements";
pub(super) const OPERAND: &str = "as operand";
pub(super) const OPTIONAL_OPERAND: &str = "as optional operand";
pub(super) const NUMBER: &str = "as number";
/// Before a name of the host that follows `@root`.
pub(super) const OF_HOST: &str = "\0host ";

/// Members that are no values begin with NUL.
const HIDDEN: char = '\0';
const KEY: &str = "\0key";
const ELEMENT: &str = "\0element";
const LISTS: &str = "\0lists";
const UNKNOWN: &str = "\0unknown";

/// Elements that the loops of one rendering may visit.
const MAX_STEPS: usize = 1_000_000;
const MAX_INDENT: u64 = 1000;

/// What the names of a template stand for.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub struct Data {
    values: Map<String, Value>,
    lists: Map<String, Value>,
    unknown: BTreeSet<String>,
    /// The value and the list of each name before an element has replaced them.
    replaced: BTreeMap<String, [Option<Value>; 2]>,
}

impl Data {
    pub fn set(&mut self, name: &str, value: Value) {
        self.lists.remove(name);
        self.values.insert(name.into(), value);
    }

    pub fn has(&self, name: &str) -> bool {
        self.values.contains_key(name)
    }

    /// See [`Data::set_unknown`].
    pub fn is_unknown(&self, name: &str) -> bool {
        self.unknown.contains(name)
    }

    fn replace(&mut self, name: &str, value: Value) {
        let old = [self.values.insert(name.into(), value), self.lists.remove(name)];
        self.replaced.entry(name.into()).or_insert(old);
    }

    /// A text that is a list too, where one is needed.
    pub fn set_variable(&mut self, name: &str, text: String, elements: Vec<String>) {
        self.values.insert(name.into(), text.into());
        self.lists.insert(name.into(), elements.into());
    }

    /// A name whose value only the host knows. It and its members are rendered as `<name>`.
    pub fn set_unknown(&mut self, name: &str) {
        let text = format!("<{name}>");
        self.set_variable(name, text.clone(), vec![text]);
        self.unknown.insert(name.into());
    }

    /// Makes a name stand for one element of its list or table, and the template the body of a loop over them.
    pub fn set_element(&mut self, name: &str, key: Option<&str>, mut element: Value) {
        if let Value::Object(fields) = &mut element {
            fields
                .iter()
                .for_each(|(name, field)| self.replace(name, field.clone()));
            fields.extend(key.map(|key| (KEY.into(), key.into())));
        }
        self.values.extend(key.map(|key| (KEY.into(), key.into())));
        self.values.insert(ELEMENT.into(), element.clone());
        self.replace(name, key.filter(|_| !element.is_object()).map_or(element, Value::from));
    }

    /// `rooted` are the names that follow `@root`.
    pub(super) fn to_json(&self, rooted: &BTreeSet<String>) -> Value {
        let (mut root, mut lists) = (self.values.clone(), self.lists.clone());
        for name in rooted {
            let current = || [self.values.get(name).cloned(), self.lists.get(name).cloned()];
            let [value, list] = self.replaced.get(name).map_or_else(current, Clone::clone);
            root.extend(value.map(|value| (format!("{OF_HOST}{name}"), value)));
            lists.extend(list.map(|list| (format!("{OF_HOST}{name}"), list)));
        }
        root.insert(LISTS.into(), lists.into());
        root.insert(UNKNOWN.into(), Value::from_iter(self.unknown.iter().cloned()));
        root.into()
    }
}

/// Counts the steps of loops.
#[derive(Clone, Default)]
pub(super) struct Budget(Arc<AtomicUsize>);

impl Budget {
    pub fn reset(&self) {
        self.0.store(0, Relaxed);
    }
}

type Work = fn(&Call<'_, '_>) -> Result<Value, String>;

struct Typed(Work, Budget);

pub(super) fn register(engine: &mut Handlebars<'_>) -> Budget {
    let helpers: [(&str, Work); 13] = [
        (TEXT, |call| call.text(call.required(0)?).map(Value::from)),
        (TRUTH, |call| {
            Ok(call.optional(0)?.is_some_and(|value| is_true(&value)).into())
        }),
        (ELEMENTS, elements),
        (OPTIONAL_ELEMENTS, |call| {
            call.optional(0)?.map_or(Ok(Value::Null), |_| elements(call))
        }),
        (OPERAND, |call| call.required(0).map(operand)),
        (NUMBER, |call| {
            let value = call.required(0)?;
            let number = value.as_str().and_then(|text| text.trim().parse().ok());
            Ok(number.map_or(value, Value::Number))
        }),
        (OPTIONAL_OPERAND, |call| {
            Ok(operand(call.optional(0)?.unwrap_or(false.into())))
        }),
        ("default", |call| call.optional(0)?.map_or_else(|| call.required(1), Ok)),
        ("first", |call| {
            let first = call.list()?.into_iter().next();
            first.ok_or_else(|| format!("{} is empty", call.name(0)))
        }),
        ("indent", indent),
        ("join", join),
        ("json", |call| Ok(without_hidden(call.required(0)?).to_string().into())),
        ("len", |call| match call.required(0)? {
            Value::String(text) if call.variable().is_none() => Ok(text.len().into()),
            _ => Ok(call.list()?.len().into()),
        }),
    ];
    let budget = Budget::default();
    for (name, work) in helpers {
        engine.register_helper(name, Box::new(Typed(work, budget.clone())));
    }
    budget
}

impl HelperDef for Typed {
    fn call_inner<'reg: 'rc, 'rc>(
        &self,
        helper: &Helper<'rc>,
        _: &'reg Handlebars<'reg>,
        context: &'rc Context,
        _: &mut RenderContext<'reg, 'rc>,
    ) -> Result<ScopedJson<'rc>, RenderError> {
        let (root, budget) = (context.data(), &self.1);
        let value = self.0(&Call { helper, root, budget });
        Ok(ScopedJson::Derived(value.map_err(RenderErrorReason::Other)?))
    }
}

struct Call<'a, 'rc> {
    helper: &'a Helper<'rc>,
    root: &'a Value,
    budget: &'a Budget,
}

impl Call<'_, '_> {
    fn path(&self, index: usize) -> Option<&str> {
        self.helper.param(index)?.relative_path().map(String::as_str)
    }

    fn name(&self, index: usize) -> String {
        self.path(index)
            .map_or("the result".into(), |path| format!("{{{{{path}}}}}"))
    }

    fn get(&self, index: usize) -> Option<Value> {
        let parameter = self.helper.param(index)?;
        if !parameter.is_value_missing() {
            let value = parameter.value();
            return Some(value.get(ELEMENT).unwrap_or(value).clone());
        }
        let path = self.path(index)?;
        if path == "@key" {
            return self.root.get(KEY).cloned();
        }
        let path = path.trim_start_matches("@root.").trim_start_matches("../");
        let top = Value::from(path.split(['.', '/']).next()?);
        let is_unknown = self.root.get(UNKNOWN)?.as_array()?.contains(&top);
        is_unknown.then(|| format!("<{path}>").into())
    }

    /// Within a loop, a name of the host that the element lacks is a mistake, not an absent value.
    fn optional(&self, index: usize) -> Result<Option<Value>, String> {
        let (value, path) = (self.get(index), self.path(index).unwrap_or_default());
        let outer = path.split('.').try_fold(self.root, |value, name| value.get(name));
        if value.is_none() && outer.is_some_and(is_true) {
            return Err(format!(
                "no value for {{{{{path}}}}} in this element; write @root.{path} for that of the host, or this.{path}"
            ));
        }
        Ok(value)
    }

    fn required(&self, index: usize) -> Result<Value, String> {
        self.optional(index)?.ok_or_else(|| match self.helper.param(index) {
            Some(_) => format!("no value for {}", self.name(index)),
            None => format!("{} needs another argument", self.helper.name()),
        })
    }

    fn text(&self, value: Value) -> Result<String, String> {
        match value.get(KEY).unwrap_or(&value) {
            Value::Array(_) | Value::Object(_) => Err(format!(
                "{} is {}, not a single value; use #each, join or json",
                self.name(0),
                kind(&value)
            )),
            value => Ok(value.render()),
        }
    }

    /// The first argument as a list, if it is a variable of the policy.
    fn variable(&self) -> Option<&Value> {
        match self.helper.param(0)?.context_path()?.as_slice() {
            [name] => self.root.get(LISTS)?.get(name),
            _ => None,
        }
    }

    fn collection(&self) -> Result<Value, String> {
        match self.variable().cloned().map_or_else(|| self.required(0), Ok)? {
            value @ (Value::Array(_) | Value::Object(_)) => Ok(without_hidden(value)),
            other => Err(format!("{} is {}, not a list", self.name(0), kind(&other))),
        }
    }

    /// A table is the list of its keys.
    fn list(&self) -> Result<Vec<Value>, String> {
        Ok(match self.collection()? {
            Value::Array(list) => list,
            table => table
                .as_object()
                .into_iter()
                .flat_map(Map::keys)
                .cloned()
                .map(Value::from)
                .collect(),
        })
    }
}

fn kind(value: &Value) -> &'static str {
    match value {
        Value::Null => "null",
        Value::Bool(_) => "a Boolean",
        Value::Number(_) => "a number",
        Value::String(_) => "a string",
        Value::Array(_) => "a list",
        Value::Object(_) => "a table",
    }
}

fn without_hidden(mut value: Value) -> Value {
    if let Value::Object(fields) = &mut value {
        fields.retain(|name, _| !name.starts_with(HIDDEN));
    }
    value
}

fn is_true(value: &Value) -> bool {
    let is_word = |text: &str| ["false", "off", "no", "0"].contains(&text.trim().to_ascii_lowercase().as_str());
    value.is_truthy(false) && !value.as_str().is_some_and(is_word)
}

/// Single values are compared as they are printed: the variables of a policy are all text.
fn operand(value: Value) -> Value {
    match value {
        Value::Bool(_) | Value::Number(_) => value.render().into(),
        value => value.get(KEY).cloned().unwrap_or(value),
    }
}

fn elements(call: &Call<'_, '_>) -> Result<Value, String> {
    let collection = call.collection()?;
    let count = collection.as_array().map(Vec::len);
    let count = count.or(collection.as_object().map(Map::len)).unwrap_or_default();
    if call.budget.0.fetch_add(count, Relaxed) + count > MAX_STEPS {
        return Err(format!(
            "the loops of this template visit more than {MAX_STEPS} elements"
        ));
    }
    Ok(collection)
}

fn join(call: &Call<'_, '_>) -> Result<Value, String> {
    let separator = match call.helper.param(1) {
        Some(_) => call.text(call.required(1)?)?,
        None => " ".into(),
    };
    let texts: Result<Vec<String>, _> = call.list()?.into_iter().map(|element| call.text(element)).collect();
    let texts = texts.map_err(|_| format!("{} has lists or tables, which cannot be joined", call.name(0)))?;
    Ok(texts.join(&separator).into())
}

/// Indents each line but the first, which begins where the tag is.
fn indent(call: &Call<'_, '_>) -> Result<Value, String> {
    let width = call.required(1)?.as_u64().filter(|width| *width <= MAX_INDENT);
    let width = width.ok_or(format!("indent needs a text and a width of at most {MAX_INDENT}"))?;
    let mut out = String::new();
    for line in call.text(call.required(0)?)?.split_inclusive('\n') {
        if !out.is_empty() && !line.trim_matches(['\r', '\n']).is_empty() {
            out.extend((0..width).map(|_| ' '));
        }
        out.push_str(line);
    }
    Ok(out.into())
}

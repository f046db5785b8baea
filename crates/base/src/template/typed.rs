//! The data of a golden template, and the helpers that know its types. Handlebars itself would print a table as `[object]`, and take
//! the text `false` for true.
//!
//! A *golden template* is the template of a reference file, and is rendered with the values of each host. The module `golden` rewrites it,
//! so that each value passes through one of the *hidden helpers* of this module. These helpers need more than the user's values, such as
//! the key of the current element. That is kept in the same JSON data, under *hidden keys*, which begin with NUL.

use std::cmp::Ordering;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};

use handlebars::{
    Context, Handlebars, Helper, HelperDef, JsonRender, RenderContext, RenderError, RenderErrorReason, ScopedJson,
};
use serde_json::{Map, Number, Value};

use super::Cause;
use super::arithmetic::{self, Operator};
use super::{conditions, texts};
use crate::text::versions;

/// The hidden helpers that `golden` inserts. A template cannot use these names itself, because they have blanks.
pub(super) const TEXT: &str = "as text";
pub(super) const TRUTH: &str = "as truth";
pub(super) const ELEMENTS: &str = "as elements";
pub(super) const OPTIONAL_ELEMENTS: &str = "as optional elements";
pub(super) const OPERAND: &str = "as operand";
pub(super) const OPTIONAL_OPERAND: &str = "as optional operand";
pub(super) const NUMBER: &str = "as number";
pub(super) const INDEX: &str = "as index";
/// The prefix of the key under which `@root.NAME` finds the host's own value.
pub(super) const OF_HOST: &str = "\0host ";

/// The first character of all keys that are not values of the user.
const HIDDEN: char = '\0';
/// Holds the key of the current element; see [`Data::set_element`].
const KEY: &str = "\0key";
/// Holds the current element.
const ELEMENT: &str = "\0element";
/// Holds the list form of each variable; see [`Data::set_variable`].
const LISTS: &str = "\0lists";
/// Holds the names of [`Data::set_unknown`].
const UNKNOWN: &str = "\0unknown";

/// In a check on the master, this stands for a text that only the host knows.
pub const UNKNOWN_TEXT: &str = "$(unknown)";

/// The prefix that marks a string as a [`decimal`].
const DECIMAL: &str = "\0decimal ";

/// The largest rendered file in bytes, and the largest result of a helper.
pub(super) const MAX_OUTPUT: usize = 64 << 20;
/// Bytes that all helpers of one rendering may return. Nested helpers hold their results at the same time.
const MAX_RESULTS: usize = 4 * MAX_OUTPUT;
/// Elements that the loops of one rendering may visit.
const MAX_STEPS: usize = 1_000_000;
const MAX_INDENT: u64 = 1000;

/// A number that is printed as it is written, such as `1.10`, and that `json` does not quote.
pub fn decimal(written: &str) -> Value {
    format!("{DECIMAL}{written}").into()
}

/// Turns a [`decimal`] into its plain text. Other values stay as they are.
fn unmarked(value: Value) -> Value {
    value
        .as_str()
        .and_then(|text| text.strip_prefix(DECIMAL))
        .map(Value::from)
        .unwrap_or(value)
}

/// Fails if a text of this length is too large.
pub(super) fn check_size(bytes: usize) -> Result<(), String> {
    if bytes > MAX_OUTPUT {
        return Err(format!("the output exceeds {} MiB", MAX_OUTPUT >> 20));
    }
    Ok(())
}

/// What the names of a template stand for.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub struct Data {
    values: Map<String, Value>,
    /// The list form of the variables of the policy, whose text is in `values`.
    lists: Map<String, Value>,
    unknown: BTreeSet<String>,
    /// For each name that [`Data::replace`] has changed, its original value and list form.
    replaced: BTreeMap<String, [Option<Value>; 2]>,
}

impl Data {
    pub fn set(&mut self, name: &str, value: Value) {
        self.lists.remove(name);
        self.values.insert(name.into(), value);
    }

    /// See [`Data::set_unknown`].
    pub fn is_unknown(&self, name: &str) -> bool {
        self.unknown.contains(name)
    }

    /// Sets a value, and keeps the original one for `@root`.
    fn replace(&mut self, name: &str, value: Value) {
        let old = [self.values.insert(name.into(), value), self.lists.remove(name)];
        self.replaced.entry(name.into()).or_insert(old);
    }

    /// Sets a variable of the policy, which is printed as `text`, but has these `elements` where a list is needed.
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

    /// Prepares the data for one element of the list or table `name`, as if the template were the body of a loop over it.
    ///
    /// The fields of the element become names of their own. `name` stands for the element, or for its `key` if it has one and is not a
    /// table.
    pub fn set_element(&mut self, name: &str, key: Option<&str>, mut element: Value) {
        if let Value::Object(fields) = &mut element {
            for (name, field) in fields.iter() {
                self.replace(name, field.clone());
            }
            if let Some(key) = key {
                fields.insert(KEY.into(), key.into());
            }
        }
        if let Some(key) = key {
            self.values.insert(KEY.into(), key.into());
        }
        self.values.insert(ELEMENT.into(), element.clone());

        match key {
            Some(key) if !element.is_object() => self.replace(name, key.into()),
            _ => self.replace(name, element),
        }
    }

    /// To be called after [`Data::set_element`] for the name `list`. If the table with the name `table` has a key `list`, then
    /// `{{table.list}}` stands for the current element too, as `{{list}}` does.
    pub fn set_element_in(&mut self, table: &str, list: &str) {
        if let (Some(Value::Object(keys)), Some(element)) = (self.values.get(table), self.values.get(list))
            && keys.contains_key(list)
        {
            let mut keys = keys.clone();
            keys.insert(list.into(), element.clone());
            self.replace(table, keys.into());
        }
    }

    /// The data for the engine, with the hidden keys. `rooted` are the names that follow `@root` in the template.
    pub(super) fn to_json(&self, rooted: &BTreeSet<String>) -> Value {
        let mut root = self.values.clone();
        let mut lists = self.lists.clone();
        for name in rooted {
            // `@root.NAME` means the value of the host, also where the current element has replaced it.
            let current = || [self.values.get(name).cloned(), self.lists.get(name).cloned()];
            let [value, list] = self.replaced.get(name).map_or_else(current, Clone::clone);
            if let Some(value) = value {
                root.insert(format!("{OF_HOST}{name}"), value);
            }
            if let Some(list) = list {
                lists.insert(format!("{OF_HOST}{name}"), list);
            }
        }
        root.insert(LISTS.into(), lists.into());
        root.insert(UNKNOWN.into(), Value::from_iter(self.unknown.iter().cloned()));
        root.into()
    }
}

/// What one rendering has used of [`MAX_STEPS`] and [`MAX_RESULTS`].
#[derive(Clone, Default)]
pub(super) struct Budget {
    steps: Arc<AtomicUsize>,
    bytes: Arc<AtomicUsize>,
}

impl Budget {
    pub fn reset(&self) {
        self.steps.store(0, Relaxed);
        self.bytes.store(0, Relaxed);
    }

    fn charge(&self, result: Value) -> Result<Value, Cause> {
        let bytes = result.as_str().map_or(0, str::len);
        if self.bytes.fetch_add(bytes, Relaxed) + bytes > MAX_RESULTS {
            return Err(format!("the results of the helpers exceed {} MiB", MAX_RESULTS >> 20).into());
        }
        Ok(result)
    }
}

type Work = fn(&Call<'_, '_>) -> Result<Value, Cause>;

/// Adapts a function to the helper interface of the engine.
struct TypedHelper {
    work: Work,
    budget: Budget,
}

/// Registers all helpers, and returns the budget that they share.
pub(super) fn register(engine: &mut Handlebars<'_>) -> Budget {
    // The names in capitals are the hidden helpers. The numbers are indices of arguments.
    let helpers: [(&str, Work); 37] = [
        (TEXT, |call| call.text(call.required(0)?).map(Value::from)),
        (TRUTH, |call| {
            Ok(call.optional(0)?.is_some_and(|value| is_true(&unmarked(value))).into())
        }),
        (ELEMENTS, elements),
        (OPTIONAL_ELEMENTS, |call| {
            call.optional(0)?.map_or(Ok(Value::Null), |_| elements(call))
        }),
        (OPERAND, |call| call.required(0).map(operand)),
        (INDEX, |call| call.required(0).map(unmarked)),
        (NUMBER, |call| {
            let value = unmarked(call.required(0)?);
            let number = value.as_str().and_then(|text| text.trim().parse().ok());
            Ok(number.map_or(value, Value::Number))
        }),
        (OPTIONAL_OPERAND, |call| {
            Ok(operand(call.optional(0)?.unwrap_or(false.into())))
        }),
        ("default", |call| call.optional(0)?.map_or_else(|| call.required(1), Ok)),
        ("first", |call| {
            call.list()?
                .into_iter()
                .next()
                .ok_or_else(|| format!("{} is empty", call.name(0)).into())
        }),
        ("contains_text", |call| {
            let text = call.text(call.required(0)?)?;
            Ok(text.contains(&call.text(call.required(1)?)?).into())
        }),
        ("indent", indent),
        ("join", join),
        ("json", |call| {
            let mut out = String::new();
            write_json(&call.required(0)?, &mut out)?;
            Ok(out.into())
        }),
        ("add", |call| compute(call, Operator::Add)),
        ("sub", |call| compute(call, Operator::Subtract)),
        ("mul", |call| compute(call, Operator::Multiply)),
        ("div", |call| compute(call, Operator::Divide)),
        ("min", |call| compute(call, Operator::Min)),
        ("max", |call| compute(call, Operator::Max)),
        ("mod", |call| compute(call, Operator::Remainder)),
        ("floor", |call| to_whole(call, f64::floor)),
        ("ceil", |call| to_whole(call, f64::ceil)),
        ("round", |call| to_whole(call, f64::round)),
        ("upper", |call| convert(call, str::to_uppercase)),
        ("lower", |call| convert(call, str::to_lowercase)),
        ("trim", |call| convert(call, |text| text.trim().into())),
        ("url_encode", |call| convert(call, texts::url_encoded)),
        ("base64", |call| convert(call, texts::base64)),
        ("replace", replace),
        ("contains", |call| {
            let wanted = call.text(call.required(1)?)?;
            let is_wanted = |element: Value| call.text(element).is_ok_and(|text| text == wanted);
            Ok(call.list()?.into_iter().any(is_wanted).into())
        }),
        ("version_eq", |call| compare_versions(call, Ordering::is_eq)),
        ("version_gt", |call| compare_versions(call, Ordering::is_gt)),
        ("version_gte", |call| compare_versions(call, Ordering::is_ge)),
        ("version_lt", |call| compare_versions(call, Ordering::is_lt)),
        ("version_lte", |call| compare_versions(call, Ordering::is_le)),
        ("len", |call| match unmarked(call.required(0)?) {
            Value::String(text) if call.variable().is_none() => Ok(text.len().into()),
            _ => Ok(call.list()?.len().into()),
        }),
    ];

    let budget = Budget::default();
    for (name, work) in helpers {
        engine.register_helper(
            name,
            Box::new(TypedHelper {
                work,
                budget: budget.clone(),
            }),
        );
    }
    engine.register_helper("lookup", Box::new(Lookup));
    budget
}

fn to_whole(call: &Call<'_, '_>, round: fn(f64) -> f64) -> Result<Value, Cause> {
    match call.number(0)? {
        Some(number) => Ok(number.whole(round)?.to_json()),
        None => Ok(UNKNOWN_TEXT.into()),
    }
}

fn convert(call: &Call<'_, '_>, change: fn(&str) -> String) -> Result<Value, Cause> {
    let text = call.text(call.required(0)?)?;
    let changed = change(&text);
    check_size(changed.len())?;
    Ok(changed.into())
}

fn replace(call: &Call<'_, '_>) -> Result<Value, Cause> {
    let text = call.text(call.required(0)?)?;
    let old = call.text(call.required(1)?)?;
    let new = call.text(call.required(2)?)?;
    if old.is_empty() {
        return Err("replace cannot search for an empty text".to_string().into());
    }
    check_size(text.matches(&old).count().saturating_mul(new.len()))?;
    Ok(text.replace(&old, &new).into())
}

/// The helper `lookup`. It replaces that of the library, whose error does not say what is missing.
struct Lookup;

impl HelperDef for Lookup {
    fn call_inner<'reg: 'rc, 'rc>(
        &self,
        helper: &Helper<'rc>,
        _: &'reg Handlebars<'reg>,
        _: &'rc Context,
        _: &mut RenderContext<'reg, 'rc>,
    ) -> Result<ScopedJson<'rc>, RenderError> {
        let [table, key, ..] = &helper.params()[..] else {
            return Err(RenderErrorReason::Other("lookup needs a table and a key".into()).into());
        };

        let found = match key.value() {
            Value::String(key) => table.value().get(key),
            index => index
                .as_u64()
                .and_then(|index| table.value().get(usize::try_from(index).ok()?)),
        };
        let missing = || match table.relative_path().map(|name| name.trim_start_matches("@root.")) {
            Some("members") => format!("members has no group {}", key.value()),
            // The message does not show the key of any other table, because it may be a secret.
            name => format!(
                "{} does not have the key that is looked up",
                name.unwrap_or("the table")
            ),
        };
        let found = found.ok_or_else(|| RenderErrorReason::Other(missing()))?;
        Ok(ScopedJson::Derived(found.clone()))
    }
}

impl HelperDef for TypedHelper {
    fn call_inner<'reg: 'rc, 'rc>(
        &self,
        helper: &Helper<'rc>,
        _: &'reg Handlebars<'reg>,
        context: &'rc Context,
        _: &mut RenderContext<'reg, 'rc>,
    ) -> Result<ScopedJson<'rc>, RenderError> {
        let root = context.data();
        let budget = &self.budget;
        let value = (self.work)(&Call { helper, root, budget }).and_then(|value| budget.charge(value));
        // The engine prints the result of a block directly, so the mark of a decimal has to be removed here.
        let value = if helper.is_block() { value.map(unmarked) } else { value };
        match value {
            Ok(value) => Ok(ScopedJson::Derived(value)),
            Err(cause @ Cause::NoNumber(_)) => Err(RenderErrorReason::NestedError(Box::new(cause)).into()),
            Err(Cause::NoValue(name)) => Err(RenderErrorReason::MissingVariable(Some(name)).into()),
            Err(other) => Err(RenderErrorReason::Other(other.to_string()).into()),
        }
    }
}

/// One call of a helper. `root` is the whole data, and an `index` is that of an argument.
struct Call<'a, 'rc> {
    helper: &'a Helper<'rc>,
    root: &'a Value,
    budget: &'a Budget,
}

impl Call<'_, '_> {
    fn path(&self, index: usize) -> Option<&str> {
        self.helper.param(index)?.relative_path().map(|path| path.as_str())
    }

    /// What messages call an argument.
    fn name(&self, index: usize) -> String {
        self.path(index)
            .map_or("the result".into(), |path| format!("{{{{{path}}}}}"))
    }

    /// The value of an argument. Below a name of [`Data::set_unknown`], a missing value becomes the placeholder `<path>`.
    fn get(&self, index: usize) -> Option<Value> {
        let parameter = self.helper.param(index)?;
        // In a loop over a list, the engine gives the index as `@key`. The key is then that of the element which repeats the rule.
        let is_index = self.path(index) == Some("@key") && parameter.value().is_number();
        if !parameter.is_value_missing() && !is_index {
            let value = parameter.value();
            // Only the top of the data has the key `ELEMENT`. An argument that names the top, such as `{{this}}`, stands for the current
            // element.
            return Some(value.get(ELEMENT).unwrap_or(value).clone());
        }
        let path = self.path(index)?;
        if path == "@key" {
            return self.root.get(KEY).cloned();
        }

        // `top` is the first name of the path.
        let path = path.trim_start_matches("@root.").trim_start_matches("../");
        let top = Value::from(path.split(['.', '/']).next()?);
        let is_unknown = self.root.get(UNKNOWN)?.as_array()?.contains(&top);
        is_unknown.then(|| format!("<{path}>").into())
    }

    /// An argument that may have no value. One case is an error nevertheless: inside a loop, the element lacks the name, but the host has a
    /// true value of that name. The author then probably meant the host's value, and the condition would silently be false.
    fn optional(&self, index: usize) -> Result<Option<Value>, Cause> {
        let value = self.get(index);
        let path = self.path(index).unwrap_or_default();
        let value_of_host = path.split('.').try_fold(self.root, |value, name| value.get(name));
        if value.is_none() && value_of_host.is_some_and(is_true) {
            return Err(format!(
                "no value for {{{{{path}}}}} in this element; write @root.{path} for that of the host, or this.{path}"
            )
            .into());
        }
        Ok(value)
    }

    fn required(&self, index: usize) -> Result<Value, Cause> {
        self.optional(index)?
            .ok_or_else(|| match (self.helper.param(index), self.path(index)) {
                (_, Some(path)) => Cause::NoValue(path.into()),
                (Some(_), None) => Cause::Other("no value for the result".into()),
                (None, None) => format!("{} needs another argument", self.helper.name()).into(),
            })
    }

    /// A value as it is printed. An element that has a key is printed as that key; other lists and tables are an error.
    fn text(&self, value: Value) -> Result<String, Cause> {
        let value = unmarked(value);
        match value.get(KEY).unwrap_or(&value) {
            Value::Array(_) | Value::Object(_) => Err(format!(
                "{} is {}, not a single value; use #each, join or json",
                self.name(0),
                kind(&value)
            )
            .into()),
            value => Ok(value.render()),
        }
    }

    /// An argument that must be a number. `None` if it is a placeholder for something that only the host knows.
    fn number(&self, index: usize) -> Result<Option<arithmetic::Number>, Cause> {
        let value = unmarked(self.required(index)?);
        let has_unknown = self.root.get(UNKNOWN).is_some_and(is_true);
        let is_placeholder = |text: &str| text.contains(UNKNOWN_TEXT) || (has_unknown && text.starts_with('<'));
        match arithmetic::Number::of(&value) {
            Some(number) => Ok(Some(number)),
            None if value.as_str().is_some_and(is_placeholder) => Ok(None),
            // The message does not show the value, because it may be a secret.
            None => {
                let argument = self.path(index).map_or("its argument".into(), |_| self.name(index));
                Err(Cause::NoNumber(format!(
                    "{} needs a number, but {argument} is {}",
                    self.helper.name(),
                    kind(&value)
                )))
            }
        }
    }

    /// The first argument as a list, if it is a variable of the policy.
    fn variable(&self) -> Option<&Value> {
        match self.helper.param(0)?.context_path()?.as_slice() {
            [name] => self.root.get(LISTS)?.get(name.as_str()),
            _ => None,
        }
    }

    /// The first argument, which must be a list or a table.
    fn collection(&self) -> Result<Value, Cause> {
        let argument = match self.variable() {
            Some(list) => list.clone(),
            None => self.required(0)?,
        };
        match argument {
            value @ (Value::Array(_) | Value::Object(_)) => Ok(without_hidden(value)),
            other => Err(format!("{} is {}, not a list", self.name(0), kind(&other)).into()),
        }
    }

    /// The first argument as a list. A table gives the list of its keys.
    fn list(&self) -> Result<Vec<Value>, Cause> {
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

/// Whether a value counts as true. Besides what handlebars takes for false, the texts `false`, `off`, `no` and `0` are false.
pub fn is_true(value: &Value) -> bool {
    let is_false_word = |text: &str| ["false", "off", "no", "0"].contains(&text.trim().to_ascii_lowercase().as_str());
    conditions::is_truthy(value, false) && !value.as_str().is_some_and(is_false_word)
}

/// Prepares a value for a comparison. Booleans and numbers become text, because the variables of a policy are all text and must compare
/// equal to them. An element that has a key becomes that key.
fn operand(value: Value) -> Value {
    match unmarked(value) {
        value @ (Value::Bool(_) | Value::Number(_)) => value.render().into(),
        value => value.get(KEY).cloned().unwrap_or(value),
    }
}

/// What `each` loops over. The elements are counted against [`MAX_STEPS`].
fn elements(call: &Call<'_, '_>) -> Result<Value, Cause> {
    let collection = call.collection()?;
    let count = collection
        .as_array()
        .map(Vec::len)
        .or(collection.as_object().map(Map::len))
        .unwrap_or_default();
    if call.budget.steps.fetch_add(count, Relaxed) + count > MAX_STEPS {
        return Err(format!("the loops of this template visit more than {MAX_STEPS} elements").into());
    }
    Ok(collection)
}

/// Applies an operator to two or more numbers, from left to right.
fn compute(call: &Call<'_, '_>, operator: Operator) -> Result<Value, Cause> {
    let mut result = call.number(0)?;
    for index in 1..call.helper.params().len().max(2) {
        result = match (result, call.number(index)?) {
            (Some(left), Some(right)) => Some(operator.apply(left, right)?),
            _ => None,
        };
    }
    Ok(result.map_or(UNKNOWN_TEXT.into(), arithmetic::Number::to_json))
}

fn join(call: &Call<'_, '_>) -> Result<Value, Cause> {
    let separator = match call.helper.param(1) {
        Some(_) => call.text(call.required(1)?)?,
        None => " ".into(),
    };
    let texts: Result<Vec<String>, _> = call.list()?.into_iter().map(|element| call.text(element)).collect();
    let texts = texts.map_err(|_| format!("{} has lists or tables, which cannot be joined", call.name(0)))?;
    let separators = separator.len().saturating_mul(texts.len().saturating_sub(1));
    check_size(separators.saturating_add(texts.iter().map(String::len).sum()))?;
    Ok(texts.join(&separator).into())
}

/// Indents each line but the first, which begins where the tag is.
fn indent(call: &Call<'_, '_>) -> Result<Value, Cause> {
    let width = call
        .required(1)?
        .as_u64()
        .filter(|width| *width <= MAX_INDENT)
        .ok_or(format!("indent needs a text and a width of at most {MAX_INDENT}"))?;
    let mut out = String::new();
    for line in call.text(call.required(0)?)?.split_inclusive('\n') {
        // `out` is empty only for the first line. That line and empty lines are not indented.
        if !out.is_empty() && !line.trim_matches(['\r', '\n']).is_empty() {
            out.extend((0..width).map(|_| ' '));
        }
        out.push_str(line);
        check_size(out.len())?;
    }
    Ok(out.into())
}

fn write_json(value: &Value, out: &mut String) -> Result<(), String> {
    let comma = |index: usize| if index > 0 { "," } else { "" };
    match value {
        Value::Array(list) => {
            out.push('[');
            for (index, element) in list.iter().enumerate() {
                out.push_str(comma(index));
                write_json(element, out)?;
            }
            out.push(']');
        }
        Value::Object(table) => {
            out.push('{');
            for (index, (key, field)) in table.iter().filter(|(key, _)| !key.starts_with(HIDDEN)).enumerate() {
                out.extend([comma(index), &Value::from(key.as_str()).to_string(), ":"]);
                write_json(field, out)?;
            }
            out.push('}');
        }
        _ => match value.as_str().and_then(|text| text.strip_prefix(DECIMAL)) {
            // A decimal is written as a number, without the plus sign that JSON forbids. Infinity and NaN are not numbers in JSON, and
            // become strings.
            Some(text) if text.trim_start_matches('+').parse::<Number>().is_ok() => {
                out.push_str(text.trim_start_matches('+'))
            }
            Some(text) => out.push_str(&Value::from(text).to_string()),
            None => out.push_str(&value.to_string()),
        },
    }
    check_size(out.len())
}

fn compare_versions(call: &Call<'_, '_>, holds: fn(Ordering) -> bool) -> Result<Value, Cause> {
    let version = call.text(call.required(0)?)?;
    let other = call.text(call.required(1)?)?;
    let has_unknown = call.root.get(UNKNOWN).is_some_and(is_true);
    match versions::compare(&version, &other) {
        Some(order) => Ok(holds(order).into()),
        // A placeholder of `Data::set_unknown`, such as `<kernel>`, is not a version. The host's real value may be one, so the comparison
        // is false instead of an error.
        None if has_unknown && (version.starts_with('<') || other.starts_with('<')) => Ok(false.into()),
        None => Err(format!("{} needs two versions, which begin with a number", call.helper.name()).into()),
    }
}

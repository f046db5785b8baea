//! Reads `role.toml`. Unknown keys are errors, because a misspelled key would turn a guard off without a word.

use regex::bytes::Regex;
use serde_json::Value;

use super::{DeclaredValue, Pattern, Probe, RoleDescription, Systems, TakenFiles, Takeover, ValueMistake, ValueType};
use crate::values::layer::{Kind, Layer, Node, Table, UNSET};
use crate::{PolicyError, Pos, adoption, canonify};
use dsau_base::text::did_you_mean;

type Parsed<T> = Result<T, PolicyError>;

impl RoleDescription {
    /// `file` is its name in messages.
    pub fn parse(file: &str, bytes: &[u8]) -> Result<RoleDescription, PolicyError> {
        let layer = Layer::parse(file, bytes)?;
        if let Some((_, pos)) = layer.unset.first() {
            return Err(PolicyError::new(pos, format!("unknown key '{UNSET}'")));
        }

        let known = [
            "version",
            "summary",
            "systems",
            "values",
            "mistake",
            "takeover",
            "adopt",
            "left_behind",
            "after_leaving",
        ];
        let top = Fields::checked(&layer.table, &known)?;
        let values = top.optional("values", declared_values)?.unwrap_or_default();
        let mistakes = top.each("mistake", mistake)?;
        for (mistake, pos) in &mistakes {
            let is_declared = |name: &&String| values.iter().any(|value| value.name == **name);
            if let Some(name) = mistake.values.iter().find(|name| !is_declared(name)) {
                return Err(PolicyError::new(pos, format!("the value '{name}' is not declared")));
            }
        }

        Ok(RoleDescription {
            version: top.optional("version", line)?,
            summary: top.optional("summary", line)?,
            systems: top.optional("systems", systems)?,
            values,
            mistakes: mistakes.into_iter().map(|(mistake, _)| mistake).collect(),
            takeover: top.each("takeover", takeover)?,
            adopt: top.each("adopt", adopted_path)?,
            left_behind: top.each("left_behind", probe)?,
            after_leaving: top.each("after_leaving", probe)?,
        })
    }
}

/// Reads the node of a key. It gets the key for its messages.
type Reader<T> = fn(&str, &Node) -> Parsed<T>;

/// A table that has only known keys.
struct Fields<'a>(&'a Table);

impl<'a> Fields<'a> {
    fn of(key: &str, node: &'a Node, known: &[&str]) -> Parsed<Self> {
        Fields::checked(table(key, node)?, known)
    }

    fn checked(table: &'a Table, known: &[&str]) -> Parsed<Self> {
        let Some((key, node)) = table.iter().find(|(key, _)| !known.contains(&key.as_str())) else {
            return Ok(Fields(table));
        };
        let hint = did_you_mean(key.as_bytes(), known.iter().copied())
            .unwrap_or_else(|| format!("the keys here are {}", known.join(", ")));
        Err(PolicyError::new(&node.pos, format!("unknown key '{key}'")).with_hint(Some(hint)))
    }

    fn optional<T>(&self, key: &str, read: Reader<T>) -> Parsed<Option<T>> {
        self.0.get(key).map(|node| read(key, node)).transpose()
    }

    /// The elements of a list. A single value counts as a list of one, and a missing key as an empty list.
    fn each<T>(&self, key: &str, read: Reader<T>) -> Parsed<Vec<T>> {
        let Some(node) = self.0.get(key) else {
            return Ok(Vec::new());
        };
        match &node.kind {
            Kind::List(list) => list.iter().map(|element| read(key, element)).collect(),
            _ => Ok(vec![read(key, node)?]),
        }
    }
}

fn must_be(key: &str, node: &Node, expected: &str) -> PolicyError {
    PolicyError::new(&node.pos, format!("'{key}' must be {expected}"))
}

fn table<'a>(key: &str, node: &'a Node) -> Parsed<&'a Table> {
    match &node.kind {
        Kind::Table(table) => Ok(table),
        _ => Err(must_be(key, node, "a table")),
    }
}

fn text(key: &str, node: &Node) -> Parsed<String> {
    match &node.kind {
        Kind::Single(Value::String(text)) => Ok(text.clone()),
        _ => Err(must_be(key, node, "a string")),
    }
}

/// Text that goes into messages and listings.
fn line(key: &str, node: &Node) -> Parsed<String> {
    let text = text(key, node)?;
    if text.contains(char::is_control) {
        return Err(must_be(key, node, "one line"));
    }
    Ok(text)
}

fn boolean(key: &str, node: &Node) -> Parsed<bool> {
    match node.kind {
        Kind::Single(Value::Bool(truth)) => Ok(truth),
        _ => Err(must_be(key, node, "true or false")),
    }
}

fn number(key: &str, node: &Node) -> Parsed<f64> {
    let number = match &node.kind {
        Kind::Single(value) => value.as_f64(),
        Kind::Decimal(text) => text.parse().ok(),
        _ => None,
    };
    number.ok_or_else(|| must_be(key, node, "a number"))
}

fn choice(key: &str, node: &Node) -> Parsed<String> {
    node.text().ok_or_else(|| must_be(key, node, "a list of single values"))
}

fn class(key: &str, node: &Node) -> Parsed<String> {
    let name = text(key, node)?;
    let class = canonify(&name);
    if name.is_empty() || class != name {
        let hint = "a class consists of letters, digits and underscores, such as ubuntu_24_04";
        return Err(PolicyError::new(&node.pos, format!("invalid class '{name}'")).with_hint(Some(hint.into())));
    }
    Ok(name)
}

fn absolute_path(key: &str, node: &Node) -> Parsed<String> {
    let path = line(key, node)?;
    if !path.starts_with('/') {
        return Err(PolicyError::new(
            &node.pos,
            format!("the path '{path}' is not absolute"),
        ));
    }
    Ok(path)
}

fn adopted_path(key: &str, node: &Node) -> Parsed<String> {
    let path = absolute_path(key, node)?;
    if !adoption::is_valid(path.as_bytes()) {
        return Err(PolicyError::new(&node.pos, format!("invalid path '{path}'")));
    }
    Ok(path)
}

fn compile(source: &str, pos: &Pos) -> Parsed<Regex> {
    Regex::new(source).map_err(|error| {
        // The last line has the cause; those before it repeat the expression.
        let error = error.to_string();
        let cause = error.lines().last().unwrap_or_default().trim_start_matches("error: ");
        PolicyError::new(pos, format!("invalid regular expression: {cause}"))
    })
}

/// A pattern that may match anywhere in a line.
fn line_pattern(key: &str, node: &Node) -> Parsed<Pattern> {
    let text = text(key, node)?;
    let regex = compile(&text, &node.pos)?;
    Ok(Pattern { text, regex })
}

/// A pattern that must match the whole text.
fn whole_pattern(key: &str, node: &Node) -> Parsed<Pattern> {
    let text = text(key, node)?;
    let regex = compile(&format!(r"\A(?:{text})\z"), &node.pos)?;
    Ok(Pattern { text, regex })
}

fn systems(key: &str, node: &Node) -> Parsed<Systems> {
    let fields = Fields::of(key, node, &["tested", "expected", "reason"])?;
    let systems = Systems {
        tested: fields.each("tested", class)?,
        expected: fields.each("expected", class)?,
        reason: fields.optional("reason", line)?,
        pos: node.pos.clone(),
    };
    if systems.supported().next().is_none() {
        let hint = "list them under 'tested' or 'expected', or remove the table to allow any system";
        return Err(PolicyError::new(&node.pos, "[systems] names no system").with_hint(Some(hint.into())));
    }
    Ok(systems)
}

fn value_type(key: &str, node: &Node) -> Parsed<ValueType> {
    let name = text(key, node)?;
    ValueType::ALL
        .into_iter()
        .find(|one| one.name() == name)
        .ok_or_else(|| {
            let hint = format!("the types are {}", ValueType::ALL.map(ValueType::name).join(", "));
            PolicyError::new(&node.pos, format!("unknown type '{name}'")).with_hint(Some(hint))
        })
}

fn declared_values(key: &str, node: &Node) -> Parsed<Vec<DeclaredValue>> {
    let mut values = table(key, node)?
        .iter()
        .map(|(name, node)| declared_value(name, node))
        .collect::<Parsed<Vec<_>>>()?;
    values.sort_by_key(|value| value.pos.clone());
    Ok(values)
}

fn declared_value(name: &str, node: &Node) -> Parsed<DeclaredValue> {
    if name.split('.').any(str::is_empty) {
        return Err(PolicyError::new(&node.pos, format!("invalid name '{name}'")));
    }
    let is_table = |node: &Node| matches!(node.kind, Kind::Table(_));
    if let Some((key, inner)) = table(name, node)?.iter().find(|(_, inner)| is_table(inner)) {
        let hint = format!("put a dotted name in quotes: [values.\"{name}.{key}\"]");
        return Err(PolicyError::new(&inner.pos, format!("unknown key '{key}'")).with_hint(Some(hint)));
    }

    let known = [
        "type",
        "required",
        "min",
        "max",
        "choices",
        "pattern",
        "key_pattern",
        "meaning",
    ];
    let fields = Fields::of(name, node, &known)?;
    let value = DeclaredValue {
        name: name.into(),
        types: fields.each("type", value_type)?,
        is_required: fields.optional("required", boolean)?.unwrap_or(false),
        min: fields.optional("min", number)?,
        max: fields.optional("max", number)?,
        choices: fields.each("choices", choice)?,
        pattern: fields.optional("pattern", whole_pattern)?,
        key_pattern: fields.optional("key_pattern", whole_pattern)?,
        meaning: fields.optional("meaning", line)?,
        pos: node.pos.clone(),
    };
    if value.min.zip(value.max).is_some_and(|(min, max)| min > max) {
        return Err(PolicyError::new(&node.pos, "'min' is greater than 'max'"));
    }
    Ok(value)
}

fn mistake(key: &str, node: &Node) -> Parsed<(ValueMistake, Pos)> {
    let fields = Fields::of(key, node, &["values", "pattern", "except", "reason", "warning"])?;
    let values = fields.each("values", line)?;
    let pattern = fields.optional("pattern", whole_pattern)?;
    let reason = fields.optional("reason", line)?;
    let (false, Some(pattern), Some(reason)) = (values.is_empty(), pattern, reason) else {
        let message = "[[mistake]] needs 'values', 'pattern' and 'reason'";
        return Err(PolicyError::new(&node.pos, message));
    };

    let mistake = ValueMistake {
        values,
        pattern,
        except: fields.each("except", whole_pattern)?,
        reason,
        is_warning: fields.optional("warning", boolean)?.unwrap_or(false),
    };
    Ok((mistake, node.pos.clone()))
}

fn probe(key: &str, node: &Node) -> Parsed<Probe> {
    let fields = Fields::of(key, node, &["command", "reason"])?;
    let Some(command) = fields.optional("command", text)? else {
        return Err(PolicyError::new(&node.pos, format!("[[{key}]] needs 'command'")));
    };
    Ok(Probe {
        command,
        reason: fields.optional("reason", line)?,
        pos: node.pos.clone(),
    })
}

fn takeover(key: &str, node: &Node) -> Parsed<Takeover> {
    let fields = Fields::of(key, node, &["paths", "lines", "stock", "command", "reason"])?;
    let paths = fields.each("paths", absolute_path)?;
    match (paths.is_empty(), fields.0.contains_key("command")) {
        (true, true) => probe(key, node).map(Takeover::Command),
        (false, false) => Ok(Takeover::Files(TakenFiles {
            paths,
            lines: fields.optional("lines", line_pattern)?,
            stock: fields.each("stock", line_pattern)?,
            reason: fields.optional("reason", line)?,
        })),
        _ => Err(PolicyError::new(
            &node.pos,
            "[[takeover]] needs either 'paths' or 'command'",
        )),
    }
}

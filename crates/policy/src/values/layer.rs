//! A layer: one file of values, as a tree whose nodes know their position in the file. The layers of a host are merged in `merge`.

use std::collections::BTreeMap;
use std::fmt;
use std::sync::Arc;

use bstr::ByteSlice;
use serde_json::{Number, Value};
use toml::Spanned;
use toml::de::{DeTable, DeValue};

use super::formula::{DERIVE, Formula};
use crate::{PolicyError, Pos};
use dsau_base::template::UNKNOWN_TEXT;
use dsau_base::text;

/// The largest file of values, and the largest secret value, in bytes.
pub const MAX_VALUE_FILE: usize = 4 << 20;
/// How deep lists and tables may be nested.
const MAX_DEPTH: usize = 16;

/// The key that lists the inherited values which a class does not get.
pub(crate) const UNSET: &str = "dsau_unset";

/// Text that no message may show.
#[derive(Clone, PartialEq, Eq)]
pub struct Secret(pub String);

impl fmt::Debug for Secret {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("(secret)")
    }
}

pub(crate) type Table = BTreeMap<String, Node>;

#[derive(Clone, Debug, PartialEq)]
pub(crate) enum Kind {
    /// A string, number or Boolean.
    Single(Value),
    /// A number that is kept as it is written, because printing would change it: the version `1.10` would become `1.1`.
    Decimal(String),
    /// `None` while it is encrypted.
    Secret(Option<Secret>),
    List(Arc<Vec<Node>>),
    Table(Arc<Table>),
    /// A derived value that is not evaluated yet, or whose result only the host can tell.
    Derived(Arc<Formula>),
}

#[derive(Clone, Debug, PartialEq)]
pub(crate) struct Node {
    pub kind: Kind,
    pub pos: Pos,
}

impl Node {
    /// `secret` gives the text that stands for a secret, `decimal` the value of a [`Kind::Decimal`].
    pub fn to_json(&self, secret: &dyn Fn(Option<&Secret>) -> String, decimal: fn(&str) -> Value) -> Value {
        self.json_with(secret, decimal, |_| UNKNOWN_TEXT.into())
    }

    fn json_with(
        &self,
        secret: &dyn Fn(Option<&Secret>) -> String,
        decimal: fn(&str) -> Value,
        derived: fn(&Formula) -> Value,
    ) -> Value {
        let json = |node: &Node| node.json_with(secret, decimal, derived);
        match &self.kind {
            Kind::Derived(formula) => derived(formula),
            Kind::Single(value) => value.clone(),
            Kind::Decimal(text) => decimal(text),
            Kind::Secret(text) => secret(text.as_ref()).into(),
            Kind::List(list) => list.iter().map(json).collect(),
            Kind::Table(table) => table.iter().map(|(key, node)| (key.clone(), json(node))).collect(),
        }
    }

    /// Without the texts of secrets.
    pub fn to_public_json(&self) -> Value {
        let derived = |formula: &Formula| serde_json::json!({ DERIVE: formula.text });
        self.json_with(&|_| "(secret)".into(), |text| text.into(), derived)
    }

    pub fn secrets(&self) -> Vec<&Node> {
        match &self.kind {
            Kind::Secret(_) => vec![self],
            Kind::Table(table) => table.values().flat_map(Node::secrets).collect(),
            Kind::List(list) => list.iter().flat_map(Node::secrets).collect(),
            Kind::Single(_) | Kind::Decimal(_) | Kind::Derived(_) => Vec::new(),
        }
    }

    /// The formulas at and below this node, each with the keys that lead from here to it. The key of an element is its index.
    pub fn formulas(&self) -> Vec<(Vec<String>, Arc<Formula>)> {
        match &self.kind {
            Kind::Derived(formula) => vec![(Vec::new(), Arc::clone(formula))],
            Kind::Table(table) => formulas_in(table.iter()),
            Kind::List(list) => formulas_in(list.iter().enumerate()),
            Kind::Single(_) | Kind::Decimal(_) | Kind::Secret(_) => Vec::new(),
        }
    }

    /// A single value as a template prints it. `None` for a secret, a list, a table or a formula.
    pub fn text(&self) -> Option<String> {
        match &self.kind {
            Kind::Single(Value::String(text)) | Kind::Decimal(text) => Some(text.clone()),
            Kind::Single(value) => Some(value.to_string()),
            Kind::Secret(_) | Kind::List(_) | Kind::Table(_) | Kind::Derived(_) => None,
        }
    }

    /// For messages.
    pub fn shown(&self) -> String {
        match self.to_public_json() {
            Value::String(text) if !text.contains(char::is_control) => text,
            value => value.to_string(),
        }
    }

    pub fn place(&self) -> String {
        format!("{}:{}", self.pos.file, self.pos.line)
    }
}

/// See [`Node::formulas`].
pub(crate) fn formulas_in<'n>(
    entries: impl Iterator<Item = (impl ToString, &'n Node)>,
) -> Vec<(Vec<String>, Arc<Formula>)> {
    let mut all = Vec::new();
    for (key, node) in entries {
        for (mut keys, formula) in node.formulas() {
            keys.insert(0, key.to_string());
            all.push((keys, formula));
        }
    }
    all
}

/// The values of one file.
#[derive(Debug, Default)]
pub struct Layer {
    pub(crate) table: Table,
    /// The dotted names in [`UNSET`].
    pub(crate) unset: Vec<(String, Pos)>,
    /// The dotted names of the tables without keys.
    pub(crate) empty_tables: Vec<(String, Pos)>,
    /// The derived values; see [`Node::formulas`].
    pub(crate) formulas: Vec<(Vec<String>, Arc<Formula>)>,
}

fn start_of(file: &str) -> Pos {
    Pos {
        file: file.into(),
        line: 1,
        col: 1,
    }
}

/// The text of a file of values, read by [`text::read`]. It must be UTF-8 without NUL bytes. `pos` is the start of the file.
fn decode(pos: &Pos, bytes: &[u8]) -> Result<String, PolicyError> {
    let at_line = |line: usize, message: String| {
        let line = u32::try_from(line).unwrap_or(1);
        PolicyError::new(&Pos { line, ..pos.clone() }, message)
    };
    if bytes.len() > MAX_VALUE_FILE {
        return Err(PolicyError::new(
            pos,
            format!("the file exceeds {} MiB", MAX_VALUE_FILE >> 20),
        ));
    }

    let text = text::read(bytes).map_err(|error| at_line(error.line(), error.to_string()))?;
    let line_of = |at: usize| text[..at].find_iter("\n").count() + 1;
    let decoded = text
        .to_str()
        .map_err(|error| at_line(line_of(error.valid_up_to()), "the text is not UTF-8".into()))?;
    Ok(decoded.into())
}

impl Layer {
    /// `file` is its name in messages.
    pub fn parse(file: &str, bytes: &[u8]) -> Result<Layer, PolicyError> {
        let start = start_of(file);
        let text = decode(&start, bytes)?;
        let lines = [0].into_iter().chain(text.match_indices('\n').map(|(at, _)| at + 1));
        let parser = Parser {
            start,
            lines: lines.collect(),
        };
        let table = DeTable::parse(&text).map_err(|wrong| {
            let at = wrong.span().map_or(0, |span| span.start.min(text.len()));
            let pos = parser.pos(at);
            let line = text.lines().nth(pos.line as usize - 1).unwrap_or_default();
            PolicyError {
                hint: text::hint(line.as_bytes()),
                excerpt: Some(text::whole_chars(line.as_bytes(), 0, 200).into()),
                kind: None,
                ..PolicyError::new(&pos, format!("invalid TOML: {}", wrong.message()))
            }
        })?;
        let mut table = parser.table(table.get_ref(), 0)?;
        let unset = table.remove(UNSET).map_or(Ok(Vec::new()), |list| unset_names(&list))?;
        Ok(Layer {
            empty_tables: empty_tables(&table, ""),
            formulas: formulas_in(table.iter()),
            table,
            unset,
        })
    }

    /// The defaults of a role. All keys are put below the name of the role: `port` of the role `nginx` becomes `nginx.port`.
    pub fn defaults(role: &str, file: &str, bytes: &[u8]) -> Result<Layer, PolicyError> {
        let Layer { table, unset, .. } = Layer::parse(file, bytes)?;
        if let Some((_, pos)) = unset.first() {
            return Err(PolicyError::new(
                pos,
                format!("the defaults of a role cannot have {UNSET}"),
            ));
        }
        // A table `[nginx]` in the defaults of the role `nginx` is a mistake: the name of the role is added below.
        if let Some(node) = table
            .get(role)
            .filter(|node| matches!(&node.kind, Kind::Table(keys) if !keys.is_empty()))
        {
            let hint = format!("leave out [{role}]: each key of this file gets the name of the role by itself");
            return Err(
                PolicyError::new(&node.pos, format!("these keys would be below {role}.{role}")).with_hint(Some(hint)),
            );
        }

        let mut layer = Layer::default();
        // A file without keys must not give the role an empty table. A rule that uses a value of the role would take that table for a
        // list without elements, and be skipped, whereas it should report the missing value.
        if !table.is_empty() {
            let kind = Kind::Table(Arc::new(table));
            let pos = start_of(file);
            layer.table.insert(role.into(), Node { kind, pos });
        }
        layer.formulas = formulas_in(layer.table.iter());
        Ok(layer)
    }

    /// The layer of a file that holds one secret. `name` is its path through tables, such as `["db", "password"]`. `bytes` is `None` while
    /// the secret is encrypted. The last line end of the text is dropped.
    pub fn secret(file: &str, name: &[&str], bytes: Option<&[u8]>) -> Result<Layer, PolicyError> {
        let pos = start_of(file);
        let text = bytes.map(|bytes| decode(&pos, bytes)).transpose()?;
        let text = text.map(|text| text.trim_suffix('\n').to_string());
        if text.as_ref().is_some_and(String::is_empty) {
            return Err(PolicyError::new(&pos, "the secret is empty"));
        }
        if name.len() > MAX_DEPTH {
            return Err(too_deep(&pos));
        }

        // Wrap the secret in one table for each key, from the innermost outwards.
        let mut table = Table::new();
        let mut kind = Kind::Secret(text.map(Secret));
        for key in name.iter().rev() {
            let pos = pos.clone();
            table = Table::from([(key.to_string(), Node { kind, pos })]);
            kind = Kind::Table(Arc::new(table.clone()));
        }

        Ok(Layer {
            table,
            ..Layer::default()
        })
    }

    pub fn names(&self) -> impl Iterator<Item = &str> {
        self.table.keys().map(String::as_str)
    }

    /// The top-level names that the file sets or unsets, each with a text that changes with the value.
    pub fn descriptions(&self) -> Vec<(String, String)> {
        let set = self
            .table
            .iter()
            .map(|(name, node)| (name.clone(), node.to_public_json().to_string()));
        let unset = self
            .unset
            .iter()
            .map(|(name, _)| (top_key(name).to_string(), format!("{UNSET} {name}")));
        set.chain(unset).collect()
    }

    pub fn has_derived_values(&self) -> bool {
        !self.formulas.is_empty()
    }

    /// The texts of the formulas.
    pub fn formula_texts(&self) -> impl Iterator<Item = &str> {
        self.formulas.iter().map(|(_, formula)| formula.text.as_str())
    }

    /// Each word that a formula uses, after the top-level name of the value that is derived from it.
    pub fn formula_inputs(&self) -> Vec<(&str, &str)> {
        let mut inputs = Vec::new();
        for (keys, formula) in &self.formulas {
            inputs.extend(formula.names().into_iter().map(|name| (keys[0].as_str(), name)));
        }
        inputs
    }

    pub fn unsets(&self, name: &str) -> bool {
        self.unset.iter().any(|(unset, _)| unset == name)
    }

    /// Whether it has a value with this dotted name.
    pub fn has(&self, name: &str) -> bool {
        find(&self.table, name).is_some()
    }

    /// Whether the value of this name is a secret, or contains one.
    pub fn has_secret(&self, name: &str) -> bool {
        self.table.get(name).is_some_and(|node| !node.secrets().is_empty())
    }
}

fn empty_tables(table: &Table, prefix: &str) -> Vec<(String, Pos)> {
    let below = |(key, node): (&String, &Node)| match &node.kind {
        Kind::Table(inner) if inner.is_empty() => vec![(format!("{prefix}{key}"), node.pos.clone())],
        Kind::Table(inner) => empty_tables(inner, &format!("{prefix}{key}.")),
        _ => Vec::new(),
    };
    table.iter().flat_map(below).collect()
}

fn unset_names(list: &Node) -> Result<Vec<(String, Pos)>, PolicyError> {
    let invalid = |node: &Node| {
        let hint = format!("write {UNSET} = [\"name\", \"table.key\"]");
        PolicyError::new(&node.pos, format!("{UNSET} must be a list of names")).with_hint(Some(hint))
    };
    let Kind::List(names) = &list.kind else {
        return Err(invalid(list));
    };
    let name = |node: &Node| match &node.kind {
        Kind::Single(Value::String(name)) => Ok((name.clone(), node.pos.clone())),
        _ => Err(invalid(node)),
    };
    names.iter().map(name).collect()
}

fn too_deep(pos: &Pos) -> PolicyError {
    PolicyError::new(pos, format!("lists and tables are nested more than {MAX_DEPTH} deep"))
}

struct Parser {
    start: Pos,
    /// The offset at which each line begins.
    lines: Vec<usize>,
}

impl Parser {
    fn pos(&self, at: usize) -> Pos {
        // The number of lines that begin at or before the offset is the number of its line, counted from 1.
        let line = self.lines.partition_point(|start| *start <= at);
        Pos {
            line: line as u32,
            col: (at - self.lines[line - 1]) as u32 + 1,
            ..self.start.clone()
        }
    }

    fn table(&self, table: &DeTable<'_>, depth: usize) -> Result<Table, PolicyError> {
        let mut nodes = Table::new();
        for (key, value) in table {
            let pos = self.pos(key.span().start);
            if key.get_ref().contains(char::is_control) {
                return Err(PolicyError::new(&pos, "a key must not contain control characters"));
            }
            if depth > 0 && key.get_ref() == UNSET {
                let hint = "move it above the first [table], and give the full names: \"table.key\"";
                return Err(
                    PolicyError::new(&pos, format!("{UNSET} cannot be in a table")).with_hint(Some(hint.into()))
                );
            }
            if key.get_ref() == DERIVE {
                let hint = format!("write name = {{ {DERIVE} = \"{{{{other}}}}/path\" }}");
                let message = format!("{DERIVE} must be the only key of a table, and must be a string");
                return Err(PolicyError::new(&pos, message).with_hint(Some(hint)));
            }
            nodes.insert(key.get_ref().to_string(), self.node(value, pos, depth)?);
        }
        Ok(nodes)
    }

    fn node(&self, value: &Spanned<DeValue<'_>>, pos: Pos, depth: usize) -> Result<Node, PolicyError> {
        let kind = match value.get_ref() {
            DeValue::String(text) if text.contains('\0') => {
                return Err(PolicyError::new(&pos, "a string must not contain NUL"));
            }
            DeValue::String(text) => Kind::Single(text.as_ref().into()),
            // `0o644` would be printed as 420, which is another mode.
            DeValue::Integer(number) if number.radix() == 8 => {
                let hint = format!("write a mode as a string: \"{}\"", number.as_str());
                return Err(PolicyError::new(&pos, "octal numbers are not supported").with_hint(Some(hint)));
            }
            DeValue::Integer(number) => {
                let number = i64::from_str_radix(number.as_str(), number.radix());
                Kind::Single(
                    number
                        .map_err(|_| PolicyError::new(&pos, "the number is out of range"))?
                        .into(),
                )
            }
            DeValue::Float(number) => {
                // It stays a number only if it would be printed exactly as it is written.
                let exact = number.as_str().parse::<Number>().ok();
                let exact = exact.filter(|exact| exact.to_string() == number.as_str());
                exact.map_or_else(
                    || Kind::Decimal(number.as_str().into()),
                    |exact| Kind::Single(exact.into()),
                )
            }
            DeValue::Boolean(truth) => Kind::Single((*truth).into()),
            DeValue::Datetime(time) => Kind::Single(time.to_string().into()),
            _ if depth >= MAX_DEPTH => return Err(too_deep(&pos)),
            DeValue::Array(list) => Kind::List(Arc::new(
                list.iter()
                    .map(|one| self.node(one, self.pos(one.span().start), depth + 1))
                    .collect::<Result<_, _>>()?,
            )),
            DeValue::Table(table) => match formula_text(table) {
                Some(text) => Kind::Derived(Arc::new(Formula::new(text.into(), pos.clone()))),
                None => Kind::Table(Arc::new(self.table(table, depth + 1)?)),
            },
        };
        Ok(Node { kind, pos })
    }
}

/// The formula, if the table stands for a derived value.
fn formula_text<'t>(table: &'t DeTable<'_>) -> Option<&'t str> {
    let (key, value) = table.iter().next()?;
    match value.get_ref() {
        DeValue::String(text) if table.len() == 1 && key.get_ref() == DERIVE && !text.contains('\0') => Some(text),
        _ => None,
    }
}

/// The first part of a dotted name: `db` of `db.port`.
pub(crate) fn top_key(name: &str) -> &str {
    name.split_once('.').map_or(name, |(top, _)| top)
}

/// Finds a dotted name such as `db.port`, and returns the keys that lead to it, `["db", "port"]`, and its node.
/// A key may contain dots itself, so the name is not split; instead each key is tried as a prefix of the name.
pub(crate) fn find<'a>(table: &'a Table, name: &str) -> Option<(Vec<&'a str>, &'a Node)> {
    table
        .iter()
        .find_map(|(key, node)| match (name.strip_prefix(key.as_str())?, &node.kind) {
            ("", _) => Some((vec![key.as_str()], node)),
            (rest, Kind::Table(inner)) => {
                let (path, node) = find(inner, rest.strip_prefix('.')?)?;
                Some(([&[key.as_str()], path.as_slice()].concat(), node))
            }
            _ => None,
        })
}

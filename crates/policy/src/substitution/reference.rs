//! Finds the value of a reference such as `$(db.port)` or `$(limits[$(limits)])`.
//!
//! A reference may pass through a list or table without naming an element: `$(users.home)`, where each element of `users` has the field
//! `home`. The lookup then stops with [`Stop::Choose`], and the caller repeats it with each element as a [`Choice`]. All references of a
//! rule use the same choice.

use bstr::{BStr, ByteSlice};
use serde_json::Value;

use crate::program::uses::{self, Used};
use crate::role_paths::required_value;
use crate::syntax::lexer::Cursor;
use crate::values::layer::{Kind, Node, Secret};
use crate::{ClassExpr, Context, Pos, Program};
use dsau_base::template::{Step, UNKNOWN_TEXT};
use dsau_base::text::did_you_mean;

/// A list or table, and the element that it stands for.
#[derive(Clone)]
pub(crate) struct Choice<'v> {
    /// The last part of the name of the list or table.
    pub name: String,
    /// The list or table itself.
    pub of: &'v Node,
    /// The key of the element; `None` in a list.
    pub key: Option<&'v str>,
    pub element: &'v Node,
}

/// Why a reference has no text.
pub(crate) enum Stop<'v> {
    /// The reference passes through a list or table, one of whose elements must be chosen first.
    Choose(&'v Node, Vec<Choice<'v>>),
    /// A part of the name does not exist: a message and a hint.
    Unset(String, Option<String>),
    /// Any other error, with its hint.
    Error(String, Option<String>),
}

impl From<String> for Stop<'_> {
    fn from(message: String) -> Self {
        Stop::Error(message, None)
    }
}

pub(crate) enum Found<'v> {
    Text(String),
    /// The dotted name of a secret, and its text unless it is still encrypted.
    Secret(String, Option<&'v Secret>),
}

/// The value at the end of a reference.
pub(crate) struct Named<'v> {
    pub node: &'v Node,
    /// The last part of its name that is no index.
    name: String,
    /// Its dotted name.
    pub path: String,
}

/// A part of a name.
struct Segment<'t> {
    text: &'t [u8],
    /// The part is written as `[text]`, not as `.text`.
    is_index: bool,
}

/// Splits `a.b[c.d]` into `a`, `b` and the index `c.d`. A reference within the name is never split.
fn segments(name: &[u8]) -> Vec<Segment<'_>> {
    let mut all = Vec::new();
    let mut start = 0;
    let mut at = 0;
    let mut is_index = false;
    while at <= name.len() {
        let byte = name.get(at);
        // A part ends at the end of the name or at `]`. Outside of an index, it also ends at `.` or `[`.
        let ends_part = byte.is_none() || byte == Some(&b']') || (!is_index && matches!(byte, Some(b'.' | b'[')));
        if ends_part {
            let text = &name[start..at];
            // The empty text between `]` and a following `.` or `[` is no part.
            if is_index || !text.is_empty() {
                all.push(Segment { text, is_index });
            }
            start = at + 1;
            is_index = byte == Some(&b'[');
        }
        // Skip a whole reference, or else one byte.
        at += Cursor::reference_len(&name[at.min(name.len())..]).max(1);
    }
    all
}

/// The first part of the name in a reference: `db` for `$(db.port)`.
pub(crate) fn top_name(reference: &[u8]) -> &str {
    let name = &reference[2..reference.len() - 1];
    let end = name.find_byteset(b".[").unwrap_or(name.len());
    name[..end].to_str().unwrap_or_default()
}

/// The references of a text, including those within others.
pub(crate) fn all_references(text: &[u8]) -> impl Iterator<Item = &[u8]> {
    text.find_iter("$")
        .map(|at| &text[at..at + Cursor::reference_len(&text[at..])])
        .filter(|reference| !reference.is_empty())
}

/// The parts of the name in a reference. A part that contains a reference itself may stand for any element.
pub(crate) fn steps(reference: &[u8]) -> Vec<Step> {
    let step = |segment: &Segment<'_>| match segment.text {
        text if text.contains(&b'$') => Step::Element,
        text => Step::Key(text.to_str_lossy().into()),
    };
    segments(&reference[2..reference.len() - 1]).iter().map(step).collect()
}

/// Splits a text into its literal parts and its references. Each piece comes with whether it is a reference.
pub(crate) fn pieces(text: &[u8]) -> Vec<(&[u8], bool)> {
    let mut all = Vec::new();
    let mut start = 0;
    let mut at = 0;
    while let Some(dollar) = text[at..].find_byte(b'$').map(|found| at + found) {
        let length = Cursor::reference_len(&text[dollar..]);
        at = dollar + length.max(1);
        if length > 0 {
            all.extend([(&text[start..dollar], false), (&text[dollar..at], true)]);
            start = at;
        }
    }
    all.push((&text[start..], false));
    all
}

/// Looks up references in the values of `context`, with the elements in `choices` standing for their lists and tables.
pub(crate) struct Resolver<'v, 'c> {
    pub context: &'v Context,
    pub choices: &'c [Choice<'v>],
}

impl<'v> Resolver<'v, '_> {
    /// Looks up a reference, given with its `$` and its brackets. Returns `None` if the reference is not to a value.
    pub fn find(&self, reference: &[u8]) -> Result<Option<Found<'v>>, Stop<'v>> {
        match self.named(reference)? {
            Some(Named { node, name, path }) => self.text_of(node, &name, path).map(Some),
            None => Ok(None),
        }
    }

    /// The value that a reference names. `None` if the reference is not to a value.
    pub fn named(&self, reference: &[u8]) -> Result<Option<Named<'v>>, Stop<'v>> {
        let mut name = top_name(reference).to_string();
        let Some(mut node) = self.context.values().root.get(&name) else {
            return Ok(None);
        };

        // Walk down the parts. `path` is the dotted name of `node`, and `name` its last part that is no index.
        let mut path = name.clone();
        for segment in segments(&reference[2..reference.len() - 1]).iter().skip(1) {
            // Only the host knows what is in the result of this formula.
            if matches!(node.kind, Kind::Derived(_)) {
                break;
            }

            let key = self.name(segment.text)?;
            // A record is an element that is a table itself. Its keys are its fields.
            let has_only_records =
                |table: &crate::values::layer::Table| table.values().all(|node| matches!(node.kind, Kind::Table(_)));
            let has_field = |node: &Node| matches!(&node.kind, Kind::Table(fields) if fields.contains_key(&key));

            // `users.home` is ambiguous if one user is named `home`, and the users have a field `home`.
            if let Kind::Table(table) = &node.kind
                && !segment.is_index
                && table.contains_key(&key)
                && has_only_records(table)
                && table.values().any(has_field)
            {
                let message = format!(
                    "{key} is both an element of {path} ({}) and a field of one",
                    node.place()
                );
                let hint = format!("write {path}[{key}] for the element, or {path}[$({path})].{key} for the field");
                return Err(Stop::Error(message, Some(hint)));
            }

            // `$(nginx.port)`, where `nginx` is the table of a role and has entries, but `port` is neither one of them nor a field of one.
            // A required value is missing, or its name is misspelled, so this case gets a message of its own.
            if let Kind::Table(table) = &node.kind
                && self.context.roles().contains(&path)
                && !(table.is_empty() || table.contains_key(&key) || table.values().any(has_field))
            {
                let similar = did_you_mean(key.as_bytes(), table.keys().map(String::as_str));
                let name = format!("{path}.{key}");
                return Err(Stop::Unset(
                    format!("{name} is not set"),
                    similar.or(Some(required_value(&name))),
                ));
            }

            // In `users.home`, `home` is a field of the elements if `users` is a list, or a table of records without an entry `home`.
            // Then go to the chosen element first. An index, as in `users[anna]`, always names an element.
            let is_field = match &node.kind {
                Kind::List(_) => !segment.is_index,
                Kind::Table(table) => !segment.is_index && !table.contains_key(&key) && has_only_records(table),
                _ => false,
            };
            if is_field {
                let choice = self.chosen(node, &name)?;
                path.extend(choice.key.map(|key| format!(".{key}")));
                node = choice.element;
            }
            node = member(node, &key, &path)?;
            path = format!("{path}.{key}");
            name = if segment.is_index { name } else { key };
        }

        Ok(Some(Named { node, name, path }))
    }

    /// The text of the node at the end of a reference. A table stands for its chosen key, and a list for its chosen element.
    fn text_of(&self, mut node: &'v Node, name: &str, path: String) -> Result<Found<'v>, Stop<'v>> {
        loop {
            match &node.kind {
                Kind::Single(Value::String(text)) | Kind::Decimal(text) => return Ok(Found::Text(text.clone())),
                Kind::Single(value) => return Ok(Found::Text(value.to_string())),
                Kind::Secret(text) => return Ok(Found::Secret(path, text.as_ref())),
                Kind::Derived(_) => return Ok(Found::Text(UNKNOWN_TEXT.into())),
                Kind::Table(_) | Kind::List(_) => {}
            }

            let choice = self.chosen(node, name)?;
            match (choice.key, &choice.element.kind) {
                (Some(key), _) => return Ok(Found::Text(key.into())),
                (None, Kind::Table(table)) => {
                    let message = format!("{path} is a list of tables ({}), which have no text", node.place());
                    let hint = table
                        .keys()
                        .next()
                        .map(|field| format!("name a field, such as $({path}.{field})"));
                    return Err(Stop::Error(message, hint));
                }
                // The element of a list: the next round takes its text, or descends further if it is a list itself.
                _ => node = choice.element,
            }
        }
    }

    /// A part of a name, with its own references replaced.
    pub fn name(&self, text: &[u8]) -> Result<String, Stop<'v>> {
        let mut name = String::new();
        for (piece, is_reference) in pieces(text) {
            let found = if is_reference { self.find(piece)? } else { None };
            match found {
                Some(Found::Text(text)) => name.push_str(&text),
                Some(Found::Secret(path, _)) => {
                    return Err(format!("the secret {path} cannot be part of a name").into());
                }
                None => name.push_str(&self.context.expand(BStr::new(piece)).to_str_lossy()),
            }
        }
        Ok(name)
    }

    /// The element that is chosen for a list or table. If there is none yet, the error offers all its elements.
    fn chosen(&self, of: &'v Node, name: &str) -> Result<Choice<'v>, Stop<'v>> {
        if let Some(choice) = self.choices.iter().find(|choice| std::ptr::eq(choice.of, of)) {
            return Ok(choice.clone());
        }

        let choice = |key, element| Choice {
            name: name.into(),
            of,
            key,
            element,
        };
        Err(Stop::Choose(
            of,
            match &of.kind {
                Kind::List(list) => list.iter().map(|element| choice(None, element)).collect(),
                Kind::Table(table) => table
                    .iter()
                    .map(|(key, element)| choice(Some(key.as_str()), element))
                    .collect(),
                _ => Vec::new(),
            },
        ))
    }
}

/// The entry of a table with this key, or the element of a list with this number. `path` names `node` in the error.
fn member<'v>(node: &'v Node, key: &str, path: &str) -> Result<&'v Node, Stop<'v>> {
    let (found, table) = match &node.kind {
        Kind::Table(table) => (table.get(key), Some(table)),
        Kind::List(list) => (key.parse().ok().and_then(|index: usize| list.get(index)), None),
        _ => (None, None),
    };
    found.ok_or_else(|| {
        let hint = table.and_then(|table| did_you_mean(key.as_bytes(), table.keys().map(String::as_str)));
        Stop::Unset(format!("{path} ({}) has no member '{key}'", node.place()), hint)
    })
}

impl Program {
    /// The first part of the name in each reference, with the class and place of its statement. Rules with `when=` are left out, because
    /// they need their values only where they apply.
    pub fn referenced_names<'p>(&'p self) -> Vec<(&'p str, &'p ClassExpr, &'p Pos)> {
        let mut all = Vec::new();
        let mut add = |class: &'p ClassExpr, used: Used<'p>| {
            all.extend(all_references(used.text).map(|reference| (top_name(reference), class, used.pos)));
        };
        for assignment in self.text.iter().flat_map(|text| &text.assignments) {
            uses::assignment_texts(assignment, &mut |used| add(&assignment.class, used));
        }
        for rule in self.rules.iter().filter(|rule| !rule.has_conditions()) {
            uses::rule_texts(rule, &mut |used| add(&rule.class, used));
        }
        all
    }
}

//! Compares the values of a host with what its role declares.
//!
//! Types are as lenient as templates, to which `8080` and `"8080"` are the same. The content of a secret is never looked at, because
//! the check of a site cannot decrypt it, and must come to the same result as the host.

use serde_json::Value;

use super::{ALLOW_SYSTEM_VALUE, ANY_ELEMENT, DeclaredValue, RoleDescription, TAKEOVER_VALUE, ValueMistake, ValueType};
use crate::role_paths::required_value;
use crate::values::layer::{Kind, Node, find};
use crate::values::merge::Values;
use crate::{PolicyError, Pos, canonify};

/// The most bytes of a value that a message quotes.
const MAX_QUOTED: usize = 100;

impl RoleDescription {
    /// An error for each value of the role that does not fit its declaration, at the place of that value.
    pub fn wrong_values(&self, role: &str, values: &Values) -> Vec<PolicyError> {
        let mut errors = wrong_builtin_values(role, values);
        for declared in &self.values {
            for (name, node) in nodes_at(role, declared.steps(), values) {
                let hint = format!("{}:{} declares this value", declared.pos.file, declared.pos.line);
                errors.extend(
                    declared
                        .errors_in(&name, node)
                        .into_iter()
                        .map(|error| error.with_hint(Some(hint.clone()))),
                );
            }
        }

        let refused = self.mistakes.iter().filter(|mistake| !mistake.is_warning);
        errors.extend(refused.flat_map(|mistake| mistake.find(role, values)));
        errors
    }

    /// A warning for each value that the role accepts, although it is probably a mistake.
    pub fn doubtful_values(&self, role: &str, values: &Values) -> Vec<PolicyError> {
        self.mistakes
            .iter()
            .filter(|mistake| mistake.is_warning)
            .flat_map(|mistake| mistake.find(role, values))
            .collect()
    }

    /// An error for each required value that a table of the role lacks.
    pub fn missing_values(&self, role: &str, values: &Values) -> Vec<PolicyError> {
        let mut errors = Vec::new();
        for declared in self.values.iter().filter(|declared| declared.is_required) {
            let steps = Vec::from_iter(declared.steps());
            let Some((key, above)) = steps.split_last().filter(|(key, _)| **key != ANY_ELEMENT) else {
                continue;
            };

            if above.is_empty() {
                let name = format!("{role}.{key}");
                if find(&values.root, &name).is_none() {
                    errors.push(
                        declared
                            .missing(&name, &declared.pos)
                            .with_hint(Some(required_value(&name))),
                    );
                }
                continue;
            }
            for (name, node) in nodes_at(role, above.iter().copied(), values) {
                if matches!(&node.kind, Kind::Table(table) if !table.contains_key(*key)) {
                    errors.push(declared.missing(&format!("{name}.{key}"), &node.pos));
                }
            }
        }
        errors
    }
}

/// Whether the site lets a role replace settings that were made on the host.
pub fn has_consent(role: &str, values: &Values) -> bool {
    let text = builtin(role, TAKEOVER_VALUE, values).and_then(Node::text);
    text.is_some_and(|text| truth(&text) == Some(true))
}

/// The systems on which the site allows a role, besides those that the role supports.
pub(super) fn allowed_systems(role: &str, values: &Values) -> Vec<String> {
    builtin(role, ALLOW_SYSTEM_VALUE, values)
        .into_iter()
        .flat_map(as_list)
        .filter_map(Node::text)
        .collect()
}

/// The values of a role as environment variables for its commands, without the secrets. A list has one element on each line, and a table
/// one key.
pub fn environment(role: &str, values: &Values) -> Vec<(String, String)> {
    let mut variables = Vec::new();
    let mut pending = Vec::from_iter(values.root.get(role).map(|node| (role.to_string(), node)));
    while let Some((name, node)) = pending.pop() {
        let lines: Vec<String> = match &node.kind {
            Kind::Secret(_) => continue,
            Kind::Table(table) => {
                pending.extend(table.iter().map(|(key, node)| (format!("{name}_{key}"), node)));
                table.keys().cloned().collect()
            }
            _ => as_list(node).iter().filter_map(Node::text).collect(),
        };
        variables.push((canonify(name).to_string(), lines.join("\n")));
    }
    variables
}

fn builtin<'v>(role: &str, name: &str, values: &'v Values) -> Option<&'v Node> {
    find(&values.root, &format!("{role}.{name}")).map(|(_, node)| node)
}

fn wrong_builtin_values(role: &str, values: &Values) -> Vec<PolicyError> {
    let mut errors = Vec::new();
    if let Some(node) = builtin(role, TAKEOVER_VALUE, values)
        && node.text().is_none_or(|text| truth(&text).is_none())
    {
        let subject = format!("{role}.{TAKEOVER_VALUE} (the consent to replace settings that were made on a host)");
        errors.push(invalid(&subject, node, ValueType::Boolean.phrase()));
    }

    let is_class = |node: &&Node| match &node.kind {
        Kind::Single(Value::String(name)) => !name.is_empty() && canonify(name) == *name,
        _ => false,
    };
    let wrong_systems = builtin(role, ALLOW_SYSTEM_VALUE, values)
        .into_iter()
        .flat_map(as_list)
        .filter(|node| !is_class(node));
    for node in wrong_systems {
        let subject = format!("{role}.{ALLOW_SYSTEM_VALUE} (further systems on which the role may run)");
        errors.push(invalid(
            &subject,
            node,
            "a class such as \"rocky_9\", or a list of classes",
        ));
    }
    errors
}

/// The elements of a list. Anything else counts as a list of one.
fn as_list(node: &Node) -> &[Node] {
    match &node.kind {
        Kind::List(list) => list,
        _ => std::slice::from_ref(node),
    }
}

/// The nodes to which the steps of a declared name lead, each with its own dotted name.
fn nodes_at<'s, 'v>(role: &str, steps: impl Iterator<Item = &'s str>, values: &'v Values) -> Vec<(String, &'v Node)> {
    let mut nodes = Vec::from_iter(values.root.get(role).map(|node| (role.to_string(), node)));
    for step in steps {
        let mut below = Vec::new();
        for (name, node) in nodes {
            match &node.kind {
                Kind::Table(table) => below.extend(
                    table
                        .iter()
                        .filter(|(key, _)| step == ANY_ELEMENT || step == *key)
                        .map(|(key, node)| (format!("{name}.{key}"), node)),
                ),
                _ if step != ANY_ELEMENT => {}
                Kind::List(list) => {
                    below.extend(list.iter().enumerate().map(|(at, node)| (format!("{name}.{at}"), node)))
                }
                _ => below.push((name, node)),
            }
        }
        nodes = below;
    }
    nodes
}

fn truth(text: &str) -> Option<bool> {
    match text.trim().to_ascii_lowercase().as_str() {
        "true" | "on" | "yes" | "1" => Some(true),
        "false" | "off" | "no" | "0" => Some(false),
        _ => None,
    }
}

/// Words such as `inf` and `nan`, which Rust would parse, are no numbers.
fn number(text: &str) -> Option<f64> {
    text.parse().ok().filter(|number: &f64| number.is_finite())
}

/// A value as messages quote it.
fn quoted(node: &Node) -> String {
    match (&node.kind, node.text()) {
        (Kind::Single(Value::String(_)), Some(text)) => {
            let start = dsau_base::text::whole_chars(text.as_bytes(), 0, MAX_QUOTED);
            format!("{:?}", String::from_utf8_lossy(start))
        }
        (_, Some(text)) => text,
        (Kind::List(_), _) => "a list".into(),
        (Kind::Table(_), _) => "a table".into(),
        _ => "a secret".into(),
    }
}

fn invalid(subject: &str, node: &Node, expected: &str) -> PolicyError {
    PolicyError::new(&node.pos, format!("{subject} must be {expected}, not {}", quoted(node)))
}

impl ValueMistake {
    fn find(&self, role: &str, values: &Values) -> Vec<PolicyError> {
        let mut errors = Vec::new();
        for (name, node) in self
            .values
            .iter()
            .flat_map(|name| nodes_at(role, name.split('.'), values))
        {
            if node.text().is_some_and(|text| self.matches(text.as_bytes())) {
                let message = format!("{name} is {}: {}", quoted(node), self.reason);
                let hint = format!("'cfrole show {role}' explains the values");
                errors.push(PolicyError::new(&node.pos, message).with_hint(Some(hint)));
            }
        }
        errors
    }

    fn matches(&self, text: &[u8]) -> bool {
        self.pattern.matches(text) && !self.except.iter().any(|pattern| pattern.matches(text))
    }
}

impl ValueType {
    fn phrase(self) -> &'static str {
        match self {
            ValueType::String => "a string",
            ValueType::Integer => "an integer",
            ValueType::Number => "a number",
            ValueType::Boolean => "true or false",
            ValueType::List => "a list",
            ValueType::Table => "a table",
        }
    }

    fn accepts(self, node: &Node) -> bool {
        match (self, &node.kind) {
            // In a check: only the host can tell the result, and judges it then.
            (_, Kind::Derived(_)) => true,
            (ValueType::List, Kind::List(_)) | (ValueType::Table, Kind::Table(_)) => true,
            (ValueType::List | ValueType::Table, _) | (_, Kind::List(_) | Kind::Table(_)) => false,
            (ValueType::String, _) | (_, Kind::Secret(_)) => true,
            (ValueType::Integer, _) => node.text().is_some_and(|text| text.parse::<i64>().is_ok()),
            (ValueType::Number, _) => node.text().is_some_and(|text| number(&text).is_some()),
            (ValueType::Boolean, _) => node.text().is_some_and(|text| truth(&text).is_some()),
        }
    }
}

impl DeclaredValue {
    /// The name of a value with the words of the role for it.
    fn subject(&self, name: &str) -> String {
        match &self.meaning {
            Some(meaning) => format!("{name} ({meaning})"),
            None => name.into(),
        }
    }

    fn missing(&self, name: &str, pos: &Pos) -> PolicyError {
        PolicyError::new(pos, format!("{} is required", self.subject(name)))
    }

    fn errors_in(&self, name: &str, node: &Node) -> Vec<PolicyError> {
        let subject = self.subject(name);
        if !self.types.is_empty() && !self.types.iter().any(|one| one.accepts(node)) {
            let types = Vec::from_iter(self.types.iter().map(|one| one.phrase()));
            return vec![invalid(&subject, node, &types.join(" or "))];
        }

        let mut errors = Vec::new();
        if let (Kind::Table(table), Some(pattern)) = (&node.kind, &self.key_pattern) {
            for (key, node) in table.iter().filter(|(key, _)| !pattern.matches(key.as_bytes())) {
                let message = format!("a key of {subject} must be text that matches '{pattern}', not {key:?}");
                errors.push(PolicyError::new(&node.pos, message));
            }
        }

        for element in as_list(node) {
            if let Some(expected) = element.text().and_then(|text| self.unmet_limit(&text)) {
                errors.push(invalid(&subject, element, &expected));
            }
        }
        errors
    }

    /// What a single value would have to be. `None` if it is that.
    fn unmet_limit(&self, text: &str) -> Option<String> {
        // With the types `boolean` and `string`, the choices and the pattern describe the strings.
        if self.types.contains(&ValueType::Boolean) && truth(text).is_some() {
            return None;
        }
        if !self.choices.is_empty() && !self.choices.iter().any(|choice| choice == text) {
            let choices = Vec::from_iter(self.choices.iter().map(|choice| format!("{choice:?}")));
            return Some(format!("one of {}", choices.join(", ")));
        }
        if let Some(pattern) = &self.pattern
            && !pattern.matches(text.as_bytes())
        {
            return Some(format!("text that matches '{pattern}'"));
        }

        let number = number(text)?;
        match (self.min, self.max) {
            (Some(min), Some(max)) if number < min || number > max => Some(format!("between {min} and {max}")),
            (Some(min), None) if number < min => Some(format!("at least {min}")),
            (None, Some(max)) if number > max => Some(format!("at most {max}")),
            _ => None,
        }
    }
}

//! Confines the statements of a `role.cf` to their role.
//!
//! The variables, classes and filters that the role defines get its name as a prefix: in the role `nginx`, `port` becomes `nginx__port`,
//! both where it is defined and where it is used. A statement that would affect the rest of the site is an error.

use std::collections::BTreeSet;

use bstr::{BString, ByteSlice};

use super::ast::{Assignment, Call, Stmt, Value};
use super::lexer::Cursor;
use super::parse::Parsed;
use super::source::Source;
use crate::adoption::ADOPT_PATHS;
use crate::classes::hard_classes::{Shape, shape};
use crate::keywords::builtin_variables;
use crate::role_paths::local_name;
use crate::{Attr, Body, ClassExpr, PolicyError, Rule, Section};

/// The ways to write the directory of the role on the master.
const ROLE_REFERENCES: [&str; 2] = ["$(role)", "${role}"];

/// The variables that a role may not set, besides the control variables.
const SITE_VARIABLES: [&str; 8] = [
    "policyhost",
    "masterdir",
    "master_files",
    "StrictSite",
    "PublicDirectories",
    "FleetAlertCommand",
    "FleetAlertMail",
    "FleetHeartbeatCommand",
];

/// The attributes, edit commands and filter criteria that define classes.
const DEFINING: [&str; 6] = [
    "define",
    "elsedefine",
    "failover",
    "DefineClasses",
    "ElseDefineClasses",
    "DefineInGroup",
];
/// The edit commands that test classes.
const TESTING: [&str; 2] = ["BeginGroupIfDefined", "BeginGroupIfNotDefined"];
/// The attributes that refer to a filter or an ACL by its name.
const NAMING_FILTERS: [&str; 2] = ["filter", "acl"];

type Names = BTreeSet<BString>;

/// A role, and the names that it defines.
struct RoleScope<'a> {
    role: &'a str,
    directory: &'a [u8],
    variables: Names,
    classes: Names,
    /// Filters and ACLs.
    filters: Names,
}

/// Adds the prefix of the role to the names that `parsed` defines. `directory` is the directory of the role on the master.
/// A refused statement is dropped, and its error is added to `parsed`.
pub(crate) fn confine(parsed: &mut Parsed, source: &Source, role: &str, directory: &[u8]) {
    // Collect the names first, because a name may be used before its definition.
    let mut scope = RoleScope {
        role,
        directory,
        variables: Names::new(),
        classes: Names::new(),
        filters: Names::new(),
    };
    for stmt in &mut parsed.stmts {
        scope.declare(stmt);
    }

    // Drop what a role may not do, and rename within the rest.
    parsed.stmts.retain(|stmt| match scope.refusal(stmt, source) {
        Some(error) => {
            parsed.errors.push(error);
            false
        }
        None => true,
    });
    for stmt in &mut parsed.stmts {
        match stmt {
            Stmt::Assign(assignment) => scope.rename_in_assignment(assignment),
            Stmt::Rule(rule, _) => scope.rename_in_rule(rule),
            _ => {}
        }
    }

    for predicate in &mut parsed.predicates {
        scope.rename_in_predicate(&mut predicate.class);
    }
}

fn is_among(word: impl AsRef<[u8]>, words: &[&str]) -> bool {
    words
        .iter()
        .any(|one| word.as_ref().eq_ignore_ascii_case(one.as_bytes()))
}

/// The length of the name at the start of a text. References count as part of it, so `port_$(x)` is one name.
fn name_len(text: &[u8]) -> usize {
    let mut at = 0;
    while let Some(&byte) = text.get(at) {
        match Cursor::reference_len(&text[at..]) {
            0 if byte.is_ascii_alphanumeric() || byte == b'_' => at += 1,
            0 => break,
            length => at += length,
        }
    }
    at
}

/// Splits a text into its names and the single bytes between them: `a.!b` into `a`, `.`, `!` and `b`.
fn tokens(mut text: &[u8]) -> impl Iterator<Item = &[u8]> {
    std::iter::from_fn(move || text.split_off(..name_len(text).max(1)))
}

/// The names in a text that contain no reference: `a` and `b` in `a.b.c_$(x)`.
fn fixed_names(text: &[u8]) -> impl Iterator<Item = BString> {
    tokens(text)
        .filter(|token| name_len(token) > 0 && !token.contains(&b'$'))
        .map(BString::from)
}

/// The texts of a rule besides its promiser, each with the keyword before it, such as the name of an attribute. A text without a
/// keyword gets an empty one.
fn parts_of(rule: &mut Rule) -> Vec<(&[u8], &mut BString)> {
    let mut parts: Vec<_> = rule
        .attrs
        .0
        .iter_mut()
        .map(|attr| (attr.name.as_bytes(), &mut attr.value))
        .collect();
    let none: &[u8] = b"";
    match &mut rule.body {
        Body::Link { to: text, .. } | Body::Restart(text) => parts.push((none, text)),
        Body::Edit(commands) => parts.extend(commands.iter_mut().map(|one| (one.name.as_bytes(), &mut one.arg))),
        Body::Call(arguments) => parts.extend(arguments.iter_mut().map(|text| (none, text))),
        Body::Pairs(pairs) => parts.extend(pairs.iter_mut().map(|(key, text, _)| (key.as_slice(), text))),
        Body::Words(words) | Body::Members(words) => parts.extend(words.iter_mut().map(|(text, _)| (none, text))),
        Body::None | Body::SetOptionString => {}
    }
    parts
}

fn defines_filter(rule: &Rule) -> bool {
    matches!(rule.section, Section::Filters | Section::Acl)
}

fn is_in_role_directory(path: &[u8]) -> bool {
    ROLE_REFERENCES
        .iter()
        .any(|reference| path.starts_with(reference.as_bytes()))
}

/// Whether the assignment is to `AddInstallable`, the one control variable that changes nothing for the rest of the site.
fn announces_classes(assignment: &Assignment) -> bool {
    !assignment.groups && is_among(&assignment.name, &["AddInstallable"])
}

/// Whether a variable belongs to the whole site: a built-in one, one of [`SITE_VARIABLES`], or one with a scope, such as `main.x`.
fn is_setting(name: &BString) -> bool {
    let has_scope = name.get(name_len(name)) == Some(&b'.');
    builtin_variables::own(name).is_some() || is_among(name, &SITE_VARIABLES) || has_scope
}

impl RoleScope<'_> {
    /// Records the names that a statement defines. It changes nothing; only [`parts_of`] needs the statement to be mutable.
    fn declare(&mut self, stmt: &mut Stmt) {
        match stmt {
            Stmt::Assign(Assignment { groups: true, name, .. }) => self.classes.extend(fixed_names(name)),
            Stmt::Assign(Assignment { name, .. }) if !is_setting(name) => {
                // Of `ports[http]`, only `ports` is the variable.
                self.variables.extend(fixed_names(name).next())
            }
            Stmt::Rule(rule, _) => {
                if defines_filter(rule) {
                    self.filters.insert(rule.promiser.clone());
                }
                for (keyword, text) in parts_of(rule) {
                    if is_among(keyword, &DEFINING) {
                        self.classes.extend(fixed_names(text));
                    }
                }
            }
            _ => {}
        }
    }

    /// The error for a statement that a role may not have.
    fn refusal(&self, stmt: &Stmt, source: &Source) -> Option<PolicyError> {
        let (pos, message, hint) = match stmt {
            Stmt::Import { pos, .. } => (
                pos,
                "a role cannot import files".into(),
                "keep all its rules in role.cf",
            ),
            Stmt::Assign(group) if group.groups && group.values.iter().any(|value| self.names_hosts(value)) => (
                &group.pos,
                format!("a role cannot define the group {}", group.name),
                "groups belong in inputs; a role's own classes come from functions and from classes of the system",
            ),
            Stmt::Assign(one) if !one.groups && is_among(&one.name, &[ADOPT_PATHS]) => (
                &one.pos,
                format!("a role cannot change the setting {}", one.name),
                "list the paths under 'adopt' in its role.toml",
            ),
            Stmt::Assign(one) if !one.groups && is_setting(&one.name) && !announces_classes(one) => (
                &one.pos,
                format!("a role cannot change the setting {}", one.name),
                "set it in inputs/cf.main, or give the variable another name",
            ),
            Stmt::Assign(one) if !one.groups && one.name == "role" => (
                &one.pos,
                "$(role) is the directory of the role, and cannot be set".into(),
                "give the variable another name",
            ),
            Stmt::Rule(rule, _) if matches!(rule.section, Section::Ignore | Section::Strategies) => (
                &rule.pos,
                format!(
                    "a role cannot have the section {}, which affects all rules",
                    rule.section.name()
                ),
                "move it to inputs",
            ),
            Stmt::Rule(rule, _) if rule.section != Section::Copy && is_in_role_directory(&rule.promiser) => (
                &rule.pos,
                "$(role) is a directory of the master, which only a copy can read".into(),
                "put the file below files/, as in files/usr/local/sbin, and name its path on the host",
            ),
            Stmt::Rule(rule, _)
                if rule.section == Section::Copy && !matches!(rule.promiser.first(), Some(b'/' | b'$')) =>
            {
                (
                    &rule.pos,
                    format!("the source {} is not an absolute path", rule.promiser),
                    "a file of the role begins with $(role)/, as in $(role)/templates/NAME",
                )
            }
            _ => return None,
        };
        Some(source.error_at(pos.clone(), message).with_hint(Some(hint.into())))
    }

    /// Whether a member in `classes:` names a host or a group of the site. Any name does, except the classes of the role and those of
    /// the system, such as `debian`. A member that begins with `/` is a command.
    fn names_hosts(&self, member: &Value) -> bool {
        let is_of_system = |name: &BString| name != "any" && shape(name.as_bstr()) == Shape::Possible;
        match member {
            Value::Word(word, _) if !word.starts_with(b"/") => {
                fixed_names(word).any(|name| !self.classes.contains(&name) && !is_of_system(&name))
            }
            _ => false,
        }
    }

    fn prefixed(&self, name: &[u8]) -> Vec<u8> {
        local_name(self.role, &name.to_str_lossy()).into()
    }

    /// Adds the prefix to each name in the text that is in `declared`.
    fn rename_words(&self, text: &mut BString, declared: &Names) {
        let renamed = |token: &[u8]| {
            if declared.contains(token) {
                self.prefixed(token)
            } else {
                token.into()
            }
        };
        *text = bstr::concat(tokens(text).map(renamed)).into();
    }

    /// Replaces `$(role)` by the directory of the role, and adds the prefix in each reference to a variable of the role.
    fn rename_references(&self, text: &mut BString) {
        for reference in ROLE_REFERENCES {
            *text = text.replace(reference, self.directory).into();
        }

        // From the end, so that a longer name does not move the references that are still to come.
        for at in Vec::from_iter(text.rfind_iter("$")) {
            if Cursor::reference_len(&text[at..]) > 0 {
                let start = at + "$(".len();
                let name = start..start + name_len(&text[start..]);
                // `$(name.key)` refers to a value, not to a variable.
                let is_value = text.get(name.end) == Some(&b'.');
                if self.variables.contains(&text[name.clone()]) && !is_value {
                    let local = self.prefixed(&text[name.clone()]);
                    text.splice(name, local);
                }
            }
        }
    }

    fn rename_in_predicate(&self, class: &mut ClassExpr) {
        let mut text = class.text().to_owned();
        self.rename_words(&mut text, &self.classes);
        if let Ok(renamed) = ClassExpr::parse(text) {
            *class = renamed;
        }
    }

    fn rename_in_call(&self, call: &mut Call) {
        for text in call.args.iter_mut().chain([&mut call.whole]) {
            self.rename_references(text);
            // The argument of `IsDefined` is the name of a variable without `$(…)`.
            if is_among(&call.name, &["IsDefined"]) {
                self.rename_words(text, &self.variables);
            }
        }
    }

    fn rename_in_assignment(&self, assignment: &mut Assignment) {
        let has_classes = assignment.groups || announces_classes(assignment);
        self.rename_in_predicate(&mut assignment.class);
        // The assigned variable or class belongs to the role, so it gets the prefix. `AddInstallable` is a setting, and keeps its name.
        if !announces_classes(assignment) {
            self.rename_references(&mut assignment.name);
            assignment.name = self.prefixed(&assignment.name).into();
        }

        for value in &mut assignment.values {
            match value {
                Value::Word(word, _) if has_classes && !word.starts_with(b"/") => {
                    self.rename_references(word);
                    self.rename_words(word, &self.classes);
                }
                Value::Word(text, _) | Value::Text(text, _) => self.rename_references(text),
                Value::Call(call) => self.rename_in_call(call),
                Value::Expression(expression) => {
                    self.rename_in_predicate(&mut expression.class);
                    self.rename_in_predicate(&mut expression.asked);
                    for call in &mut expression.calls {
                        self.rename_in_call(call);
                    }
                }
            }
        }
    }

    fn rename_in_rule(&self, rule: &mut Rule) {
        // The files of a role lie on the master, so that is the default server.
        if is_in_role_directory(&rule.promiser) && rule.attrs.get("server").is_none() {
            rule.attrs.0.push(Attr {
                name: "server",
                value: "$(policyhost)".into(),
                pos: rule.pos.clone(),
            });
        }
        self.rename_in_predicate(&mut rule.class);
        self.rename_references(&mut rule.promiser);
        if defines_filter(rule) {
            self.rename_words(&mut rule.promiser, &self.filters);
        }

        for (keyword, text) in parts_of(rule) {
            self.rename_references(text);
            if is_among(keyword, &DEFINING) || is_among(keyword, &TESTING) {
                self.rename_words(text, &self.classes);
            } else if is_among(keyword, &NAMING_FILTERS) {
                self.rename_words(text, &self.filters);
            }
        }
    }
}

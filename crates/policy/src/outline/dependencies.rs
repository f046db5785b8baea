//! The statements on which a path of a host may depend. Where a rule has a variable or a wildcard, anything may stand there.

use std::collections::{BTreeSet, HashMap};
use std::sync::Arc;

use bstr::{BStr, BString, ByteSlice};

use super::Outline;
use super::imports::Guard;
use crate::program::uses::{assignment_texts, rule_texts};
use crate::syntax::ast::Assignment;
use crate::syntax::lexer::Cursor;
use crate::{Body, Rule, Section};
use dsau_base::text::wildcard::matches;

/// A rule or an assignment.
#[derive(Clone, Debug, Default)]
pub struct Statement {
    pub file: Arc<str>,
    /// Equal for two statements that do the same under the same conditions, wherever they stand.
    pub text: String,
    /// The variables, values and classes that it may use.
    pub names: BTreeSet<String>,
}

/// A rule that may change something at or below a path.
#[derive(Debug)]
pub struct PathRule {
    pub statement: Statement,
    /// For a copy: wildcard patterns for each source and its destination.
    pub copies: Vec<(BString, BString)>,
    pub is_class_dirs: bool,
    /// For an edit: patterns for the files of the host that it inserts.
    pub inserts: Vec<BString>,
}

/// A text with `*` in the place of each reference.
fn pattern_of(text: &BStr) -> BString {
    let mut pattern = BString::default();
    let mut rest = text.as_bytes();
    while let Some(&byte) = rest.first() {
        let reference = Cursor::reference_len(rest);
        if reference > 0 {
            pattern.push(b'*');
        } else if byte != b'/' || !pattern.ends_with(b"/") {
            pattern.push(byte);
        }
        rest = &rest[reference.max(1)..];
    }
    let path = pattern.strip_suffix(b"/.").unwrap_or(&pattern);
    path.trim_end_with(|c| c == '/').into()
}

/// Whether a pattern may name `path`, or something below it.
pub fn may_be_within(pattern: &[u8], path: &[u8]) -> bool {
    // A pattern that begins with a variable would be below every directory.
    let mut above = pattern.find_iter("/").map(|end| &pattern[..end]);
    matches(pattern, path) || above.any(|dir| dir != b"*" && matches(dir, path))
}

fn words(text: &[u8]) -> impl Iterator<Item = String> {
    let with_hyphens = text.fields_with(|c| !c.is_alphanumeric() && c != '_' && c != '-');
    with_hyphens
        .flat_map(|word| [word].into_iter().chain(word.split_str("-")))
        .map(|word| word.to_str_lossy().into_owned())
}

impl Statement {
    fn new(file: &Arc<str>, guards: &[Guard]) -> Statement {
        let mut statement = Statement {
            file: Arc::clone(file),
            ..Statement::default()
        };
        for guard in guards {
            match guard {
                Guard::Class(class) => statement.add(class.text(), true),
                Guard::VariableImport { pattern, .. } => statement.add(pattern.as_bstr(), false),
            }
        }
        statement
    }

    fn add(&mut self, text: &BStr, has_classes: bool) {
        self.text += &format!("{text:?}");
        for (at, _) in text.iter().enumerate().filter(|(_, byte)| **byte == b'$') {
            self.names
                .extend(words(&text[at..at + Cursor::reference_len(&text[at..])]));
        }
        self.names.extend(words(text).filter(|_| has_classes));
    }

    fn of_rule(rule: &Rule, guards: &[Guard]) -> Statement {
        let mut statement = Statement::new(&rule.pos.file, guards);
        rule_texts(rule, &mut |used| statement.add(used.text, false));
        let Rule {
            section, attrs, body, ..
        } = rule.clone().without_positions();
        statement.text += &format!("{section:?} {attrs:?} {body:?}");
        statement
    }

    fn of_assignment(assignment: &Assignment, guards: &[Guard]) -> Statement {
        let mut statement = Statement::new(&assignment.pos.file, guards);
        statement.add(assignment.name.as_bstr(), false);
        assignment_texts(assignment, &mut |used| statement.add(used.text, assignment.groups));
        statement
    }
}

impl Outline {
    /// `path` is absolute, without a slash at its end. A command counts if it has the path in its text.
    pub fn rules_for(&self, path: &[u8]) -> Vec<PathRule> {
        let reaches = |pattern: &BString, is_recursive: bool| {
            may_be_within(pattern, path) || is_recursive && matches(&[pattern, &b"/*"[..]].concat(), path)
        };
        let of_rule = |(rule, guards): &(Rule, Vec<Guard>)| {
            let promiser = rule.promiser.as_bstr();
            let has = |name| rule.attrs.get(name).is_some();
            let is_recursive = has("recurse")
                || has("classdirs")
                || rule.section == Section::Tidy
                || matches!(rule.body, Body::Link { children: true, .. });
            let mut copies = Vec::new();
            let is_named = match rule.section {
                Section::Copy => {
                    let destination = rule.attrs.get("destination")?.value.as_bstr();
                    copies.extend(
                        self.constants
                            .iterate_tied(promiser, destination)
                            .into_iter()
                            .map(|(from, to)| (pattern_of(from.as_bstr()), pattern_of(to.as_bstr()))),
                    );
                    copies.retain(|(_, to)| reaches(to, is_recursive));
                    !copies.is_empty()
                }
                Section::Directories
                | Section::Disable
                | Section::EditFiles
                | Section::Files
                | Section::Links
                | Section::Tidy => {
                    let paths = self.constants.iterate(promiser);
                    paths
                        .iter()
                        .any(|path| reaches(&pattern_of(path.as_bstr()), is_recursive))
                }
                Section::ShellCommands => self.expand(promiser).contains_str(path),
                Section::Resolve => may_be_within(b"/etc/resolv.conf", path),
                _ => false,
            };

            let commands = match &rule.body {
                Body::Edit(commands) => commands.as_slice(),
                _ => &[],
            };
            let inserts = commands
                .iter()
                .filter(|command| command.name.contains("File"))
                .map(|command| pattern_of(self.expand(command.arg.as_bstr()).as_bstr()));
            is_named.then(|| PathRule {
                inserts: inserts.filter(|file| file.starts_with(b"/")).collect(),
                statement: Statement::of_rule(rule, guards),
                copies,
                is_class_dirs: has("classdirs"),
            })
        };
        self.all_rules.iter().filter_map(of_rule).collect()
    }

    /// The assignments of these variables and groups, and of all that they use. Adds the latter to `names`.
    pub fn definitions(&self, names: &mut BTreeSet<String>) -> Vec<Statement> {
        let groups = self.groups.iter().map(|group| (&group.assignment, &group.guards));
        let variables = self.assignments.iter().map(|(assignment, guards)| (assignment, guards));
        let mut by_name = HashMap::<String, Vec<_>>::new();
        for (assignment, guards) in groups.chain(variables) {
            let name = assignment.name.split_str("[").next().unwrap_or_default();
            let name = name.rsplit_str(".").next().unwrap_or_default().to_str_lossy();
            by_name.entry(name.into()).or_default().push((assignment, guards));
        }

        let mut pending: Vec<_> = names.iter().cloned().collect();
        let mut found = Vec::new();
        while let Some(name) = pending.pop() {
            for (assignment, guards) in by_name.remove(&name).unwrap_or_default() {
                let statement = Statement::of_assignment(assignment, guards);
                pending.extend(statement.names.iter().cloned());
                found.push(statement);
            }
            names.insert(name);
        }
        found
    }
}

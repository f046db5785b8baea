//! The statements of a policy on which a path of a host may depend: the rules that may change the path, and the assignments of the
//! variables and groups that these rules use.

use std::collections::{BTreeSet, HashMap};
use std::sync::Arc;

use bstr::{BStr, BString, ByteSlice};

use super::imports::Guard;
use super::{HostClasses, Membership, Outline};
use crate::footprint::{RESOLVER_FILE, may_be_within, may_cover, names_in, path_pattern, words};
use crate::program::uses::{assignment_texts, rule_texts};
use crate::syntax::ast::Assignment;
use crate::{Rule, Section};
use dsau_base::text::wildcard::matches;

/// A rule or an assignment.
#[derive(Clone, Debug, Default)]
pub struct Statement {
    pub file: Arc<str>,
    /// Two statements have the same text if they do the same under the same conditions, wherever they stand.
    pub text: String,
    /// The variables, values and classes that the statement may use.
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

impl Statement {
    /// A statement that so far has only the conditions under which it is read.
    fn new(file: &Arc<str>, guards: &[Guard]) -> Statement {
        let mut statement = Statement {
            file: Arc::clone(file),
            ..Statement::default()
        };
        for guard in guards {
            match guard {
                Guard::Class(class) => statement.add_classes(class.text()),
                Guard::VariableImport { pattern, .. } => statement.add_text(pattern.as_bstr()),
            }
        }
        statement
    }

    /// Adds an ordinary text, such as a path. Only its references, such as `$(dir)`, go into `names`.
    fn add_text(&mut self, text: &BStr) {
        self.text += &format!("{text:?}");
        self.names.extend(names_in(text));
    }

    /// Adds a class expression or a member of a group. Any of its words may be a class, so all go into `names`.
    fn add_classes(&mut self, text: &BStr) {
        self.add_text(text);
        self.names.extend(words(text));
    }

    fn of_rule(rule: &Rule, guards: &[Guard]) -> Statement {
        let mut statement = Statement::new(&rule.pos.file, guards);
        rule_texts(rule, &mut |used| statement.add_text(used.text));
        for condition in rule.conditions() {
            statement.names.extend(words(condition.name));
        }
        let rule = rule.clone().without_positions();
        statement.text += &format!("{:?} {:?} {:?}", rule.section, rule.attrs, rule.body);
        statement
    }

    fn of_assignment(assignment: &Assignment, guards: &[Guard]) -> Statement {
        let mut statement = Statement::new(&assignment.pos.file, guards);
        statement.add_text(assignment.name.as_bstr());
        assignment_texts(assignment, &mut |used| {
            if assignment.groups {
                statement.add_classes(used.text);
            } else {
                statement.add_text(used.text);
            }
        });
        statement
    }
}

impl Outline {
    /// The rules that may change something at or below `path`, which is absolute and has no slash at its end.
    /// A command counts if it has the path in its text.
    pub fn rules_for(&self, path: &[u8]) -> Vec<PathRule> {
        self.all_rules
            .iter()
            .filter_map(|(rule, guards)| self.path_rule(rule, guards, path))
            .collect()
    }

    fn path_rule(&self, rule: &Rule, guards: &[Guard], path: &[u8]) -> Option<PathRule> {
        let promiser = rule.promiser.as_bstr();
        // A rule reaches the path if its object is at or below the path, or is above it and the rule descends into directories.
        let reaches = |pattern: &[u8]| may_be_within(pattern, path) || (rule.may_recurse() && may_cover(pattern, path));

        let mut copies = Vec::new();
        let may_change = match rule.section {
            Section::Copy => {
                copies = self
                    .constants
                    .iterate_tied(promiser, rule.destination()?)
                    .iter()
                    .map(|(source, destination)| (path_pattern(source), path_pattern(destination)))
                    .filter(|(_, destination)| reaches(destination))
                    .collect();
                !copies.is_empty()
            }
            Section::ShellCommands => self.expand(promiser).contains_str(path),
            Section::Users => self.may_write_keys(rule, path),
            Section::Resolve => may_be_within(RESOLVER_FILE.as_bytes(), path),
            _ => {
                let objects = self.constants.iterate(rule.changed_path()?);
                objects.iter().any(|object| reaches(&path_pattern(object)))
            }
        };

        may_change.then(|| PathRule {
            statement: Statement::of_rule(rule, guards),
            copies,
            is_class_dirs: rule.has_class_dirs(),
            inserts: rule
                .inserted_files()
                .map(|file| path_pattern(&self.expand(file)))
                .filter(|file| file.starts_with(b"/"))
                .collect(),
        })
    }

    /// Whether a rule of `users:` may write this path, as the `authorized_keys` of its account or the directory of that file.
    fn may_write_keys(&self, rule: &Rule, path: &[u8]) -> bool {
        let has_keys = ["sshkey", "sshkeyfile", "purgekeys"]
            .iter()
            .any(|name| rule.attrs.get(name).is_some());
        let file = path.trim_suffix(b"/authorized_keys");
        let Some(home) = file.strip_suffix(b"/.ssh") else {
            return false;
        };

        // Only the host knows the home directory, unless the rule sets it. It usually has the name of the account.
        let pattern = match rule.attrs.get("home") {
            Some(home) => path_pattern(&self.expand(home.value.as_bstr())),
            None => path_pattern(&[b"*/", self.expand(rule.promiser.as_bstr()).as_slice()].concat()),
        };
        has_keys && matches(&pattern, home)
    }

    /// All rules and assignments that a host has or may have. A line of `classes:` counts only if the name of the host leaves its result
    /// open.
    pub fn statements_of(&self, host: &HostClasses<'_>) -> Vec<Statement> {
        let may_have = |guards: &[Guard]| host.passes_all(guards) != Membership::No;
        let groups = self
            .groups
            .iter()
            .filter(|group| group.is_mixed && host.has(group.assignment.name.as_bstr()) == Membership::Unknown)
            .map(|group| (&group.assignment, &group.guards));
        let assignments = groups
            .chain(self.assignments.iter().map(|(assignment, guards)| (assignment, guards)))
            .filter(|(_, guards)| may_have(guards))
            .map(|(assignment, guards)| Statement::of_assignment(assignment, guards));
        let rules = self
            .all_rules
            .iter()
            .filter(|(_, guards)| may_have(guards))
            .map(|(rule, guards)| Statement::of_rule(rule, guards));
        assignments.chain(rules).collect()
    }

    /// The assignments of the variables and groups in `names`. The names that these assignments use are followed in turn, and are added
    /// to `names`: for `conf = ( $(dir)/x )`, the assignments of `dir` are returned too.
    pub fn definitions(&self, names: &mut BTreeSet<String>) -> Vec<Statement> {
        let groups = self.groups.iter().map(|group| (&group.assignment, &group.guards));
        let variables = self.assignments.iter().map(|(assignment, guards)| (assignment, guards));
        let mut by_name = HashMap::<String, Vec<_>>::new();
        for (assignment, guards) in groups.chain(variables) {
            let name = super::bare_name(assignment).to_str_lossy();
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

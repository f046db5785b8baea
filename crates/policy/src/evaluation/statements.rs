//! Evaluates a policy while it is read: `control:` and `groups:` in text order, strategies are drawn, rules are checked
//! and stored.

use bstr::BString;

use super::functions::Env;
use crate::keywords::builtin_variables;
use crate::program::uses;
use crate::substitution::unknown;
use crate::syntax::ast::{Access, Assignment, Stmt, Value};
use crate::syntax::source::Source;
use crate::{Attrs, Body, ClassExpr, Options, Phase, PolicyError, Pos, Program, Rule, Section, World, validate};

/// Further warnings are dropped.
const MAX_WARNINGS: usize = 1000;
/// Further errors of one file are dropped.
const MAX_ERRORS: usize = 1000;

/// An import that is not read yet.
pub(super) struct Import {
    pub class: ClassExpr,
    pub name: BString,
    /// The position and source line of the import, as an error without a message.
    pub from: PolicyError,
    /// The name of the role, if the imported file is the `role.cf` of a role.
    pub role: Option<String>,
}

/// The evaluation of one policy file. Its results go into `program`, except for errors and imports, which the loader takes from here.
pub(super) struct Evaluation<'a> {
    pub(super) source: &'a Source,
    pub(super) phase: Phase,
    /// See [`Options::any_section`].
    pub(super) any_section: bool,
    pub(super) program: &'a mut Program,
    pub(super) world: &'a mut dyn World,
    /// The current section does not belong in this file, such as `admit:` in cfagent.conf. Its statements are skipped after one error.
    skips_section: bool,
    pub errors: Vec<PolicyError>,
    pub imports: Vec<Import>,
    /// Number of rules whose class cannot become true yet. cfengine 2.2.10 drops them; they are kept here.
    pub unlikely: usize,
}

/// Whether a statement is `StrictSite = ( on )` for all hosts.
fn turns_strict_on(stmt: &Stmt) -> bool {
    let Stmt::Assign(assignment) = stmt else { return false };
    let [Value::Word(word, _) | Value::Text(word, _)] = assignment.values.as_slice() else {
        return false;
    };
    !assignment.groups
        && assignment.class.is_any()
        && assignment.name.eq_ignore_ascii_case(crate::STRICT_SITE.as_bytes())
        && crate::context::strict_site::switch(word) == Some(true)
}

impl<'a> Evaluation<'a> {
    pub fn new(
        source: &'a Source,
        phase: Phase,
        options: &Options,
        program: &'a mut Program,
        world: &'a mut dyn World,
    ) -> Self {
        Evaluation {
            source,
            phase,
            any_section: options.any_section,
            program,
            world,
            skips_section: false,
            errors: Vec::new(),
            imports: Vec::new(),
            unlikely: 0,
        }
    }

    pub fn run(&mut self, stmts: Vec<Stmt>) {
        self.program.context.is_strict_below = stmts.iter().any(turns_strict_on);
        for stmt in stmts {
            match stmt {
                Stmt::Section(section, pos) => self.section(section, pos),
                _ if self.skips_section => {}
                Stmt::Import { class, name, pos } => self.import(class, name, pos),
                Stmt::Assign(assignment) => self.assignment(assignment),
                Stmt::Rule(rule, parse_errors) => self.rule(rule, parse_errors),
                Stmt::Access { section, class, parts } => self.access(section, &class, parts),
            }
        }
        self.program.context.is_strict_below = false;
    }

    fn assignment(&mut self, assignment: Assignment) {
        if let Some(text) = &mut self.program.text {
            text.assignments.push(assignment.clone());
        }
        if self.refuses_command(&assignment) {
            return;
        }

        let Assignment {
            groups,
            class,
            name,
            values,
            pos,
        } = assignment;
        if self.program.context.holds(&class) {
            self.note_uses(groups, &name, &values, &pos);
        }

        if groups {
            self.group(&class, &name, &values, pos)
        } else {
            self.control(&class, &name, values, pos)
        }
    }

    /// Returns whether the assignment must be skipped. On a strict site, a function such as `ExecResult(/bin/ls $(dir))` must not run its
    /// command while `dir` is unknown, so each unknown name is an error.
    ///
    /// If the [`World`] runs no commands, nothing needs to be prevented, and the real host may know the name. Then the names are only
    /// recorded, and the assignment is evaluated.
    fn refuses_command(&mut self, assignment: &Assignment) -> bool {
        let context = &self.program.context;
        let mut found = Vec::new();
        if context.site_rules().refuses_unknown_names && context.holds(&assignment.class) {
            uses::assignment_texts(assignment, &mut |used| {
                if used.reader == uses::Reader::Shell {
                    found.extend(unknown::in_text(&used, context));
                }
            });
        }

        for unknown in &found {
            let hint = "a function sees only the variables above it, and no values; $(dollar) is a literal '$'";
            let error = validate::error(self.source, unknown.pos.clone(), unknown.message(), Some(hint));
            if self.world.runs_commands() {
                self.errors.push(error);
            } else {
                self.program.unknown_in_functions.push((unknown.name.clone(), error));
            }
        }
        !found.is_empty() && self.world.runs_commands()
    }

    /// Records what an assignment needs to have checked against the values of the site, which are read only after the policy.
    ///
    /// An *early use* is a reference that must be resolved while the policy is read, such as `$(port)` in `Strcmp($(port),80)`. If `port`
    /// turns out to be a value of the site, the function has got the bare text `$(port)`, and that is reported as an error. See
    /// [`Program::early_uses`].
    fn note_uses(&mut self, in_groups: bool, name: &BString, values: &[Value], pos: &Pos) {
        let is_user_variable = !in_groups && builtin_variables::own(name).is_none();
        if is_user_variable {
            self.program.assigned.push((name.clone(), pos.clone()));
        }

        for value in values {
            if let Value::Word(text, pos) | Value::Text(text, pos) = value {
                // A user variable can keep an unknown reference until a rule uses the variable. Groups, settings and commands cannot wait.
                let is_command = text.starts_with(b"exec /");
                if is_user_variable && !is_command {
                    self.note_built_in_references(text, pos);
                } else {
                    self.note_all_references(text, pos);
                }
            }
            for call in value.calls() {
                self.note_all_references(&call.whole, &call.pos);
            }
        }
    }

    /// Records each reference of a text as an early use.
    fn note_all_references(&mut self, text: &BString, pos: &Pos) {
        for reference in uses::references(text) {
            self.program.early_uses.push((reference.written.into(), pos.clone()));
        }
    }

    /// Records the references to built-in variables as early uses. `x = ( $(domain) )` takes the domain of the machine at once, so a value
    /// of the site that is also called `domain` would come too late.
    fn note_built_in_references(&mut self, text: &BString, pos: &Pos) {
        for reference in uses::references(text) {
            // Only the part before the dot counts: `$(database.host)` is a field of the table `database`, not the built-in `host`.
            let first_part = reference.scope.unwrap_or(reference.name);
            if self.program.context.is_set(format!("global.{first_part}"))
                || builtin_variables::own(first_part).is_some()
            {
                self.program.early_uses.push((reference.written.into(), pos.clone()));
            }
        }
    }

    pub(super) fn error(&mut self, pos: Pos, message: impl Into<String>, hint: Option<&str>) {
        if self.errors.len() < MAX_ERRORS {
            self.errors
                .push(validate::error(self.source, pos, message.into(), hint));
        }
    }

    pub(super) fn warn(&mut self, pos: Pos, message: impl Into<String>) {
        self.warn_with(pos, message, None);
    }

    pub(super) fn warn_with(&mut self, pos: Pos, message: impl Into<String>, hint: Option<String>) {
        if self.program.warnings.len() < MAX_WARNINGS {
            let warning = self.source.error_at(pos, message).with_hint(hint);
            self.program.warnings.push(warning);
        }
    }

    fn section(&mut self, section: Section, pos: Pos) {
        let server = self.phase == Phase::Server;
        let belongs_elsewhere = if server {
            !section.in_server()
        } else {
            section.in_server() && !section.in_both()
        };
        self.skips_section = !self.any_section && belongs_elsewhere;
        if self.skips_section {
            let (file, what) = if server {
                ("cfagent.conf", "actions")
            } else {
                ("cfservd.conf", "access rules")
            };
            let hint = format!("'{}:' holds {what}", section.name());
            self.error(pos, format!("This belongs in {file}"), Some(&hint));
        }
    }

    fn import(&mut self, class: ClassExpr, name: BString, pos: Pos) {
        self.note_all_references(&name, &pos);
        // A survey (see `load::survey`) follows imports of any class. But the variables in a file name may be set only on hosts that have
        // the class of the import, so such an import is left out.
        if self.program.is_survey && name.contains(&b'$') && !self.program.context.holds(&class) {
            return;
        }

        let name = self.program.context.expand(name.as_ref());
        if let Some(text) = &mut self.program.text {
            text.imports.push((class.clone(), pos.clone()));
        }

        let from = self.source.error_at(pos, "");
        self.imports.push(Import {
            class,
            name,
            from,
            role: None,
        });
    }

    /// Runs `work`, which evaluates a function of the policy, and reports its warnings at `pos`. If it fails, reports the error and returns
    /// `None`.
    pub(super) fn call<T>(&mut self, pos: &Pos, work: impl FnOnce(&mut Env) -> Result<T, String>) -> Option<T> {
        let mut env = Env {
            context: &mut self.program.context,
            world: &mut *self.world,
            warnings: Vec::new(),
        };
        let result = work(&mut env);
        let room = MAX_WARNINGS.saturating_sub(self.program.warnings.len());
        for (message, kind) in env.warnings.into_iter().take(room) {
            self.program
                .warnings
                .push(self.source.error_at(pos.clone(), message).with_kind(kind));
        }

        match result {
            Ok(value) => Some(value),
            Err(message) => {
                self.error(pos.clone(), message, None);
                None
            }
        }
    }

    /// Checks and stores a rule. `errors` are those that the parser has found in it.
    fn rule(&mut self, rule: Rule, mut errors: Vec<PolicyError>) {
        let source = self.source;
        // An edit with errors lacks some of its commands, so it is not validated further.
        if errors.is_empty() || rule.section != Section::EditFiles {
            for mut error in validate::rule(&rule, &self.program.context) {
                error.excerpt = Some(source.line(&error.pos));
                errors.push(error);
            }
        }
        if let Some(condition) = rule.conditions().next()
            && self.phase != Phase::Main
        {
            let hint = "values exist only in cfagent.conf and the files that it imports; use a class";
            let message = "when= cannot be used in this file".into();
            errors.push(validate::error(source, condition.pos.clone(), message, Some(hint)));
        }
        if !errors.is_empty() {
            return self.refuse(&rule.class, errors);
        }

        let warnings = &mut self.program.warnings;
        validate::warn_about_rule(&rule, &self.program.context, &mut |pos, message, hint| {
            if warnings.len() < MAX_WARNINGS {
                warnings.push(validate::error(source, pos, message.into(), hint));
            }
        });

        let context = &self.program.context;
        if validate::iterates(rule.section) && context.splits_itself(validate::list_text(&rule, context).as_ref()) {
            let separator = char::from(self.program.context.split());
            let text = format!("the text contains the list separator '{separator}' and is split there");
            let mut warning = self.source.error_at(rule.pos.clone(), text);
            warning.hint = Some(format!(
                "write \\{separator} for a literal separator, or choose another Split"
            ));
            self.program.warnings.push(warning);
        }

        if !self.program.context.could_hold(&rule.class) {
            self.unlikely += 1;
        }
        self.record_installable(&rule);
        if let (Section::Strategies, Body::Pairs(pairs)) = (rule.section, &rule.body)
            && self.program.context.holds(&rule.class)
        {
            self.draw_strategy(pairs);
        }
        self.program.rules.push(rule);
    }

    /// Defines one class of a strategy, chosen at random by its weight.
    fn draw_strategy(&mut self, pairs: &[(BString, BString, Pos)]) {
        let weights: Vec<u64> = pairs
            .iter()
            .filter_map(|(_, weight, _)| validate::weight_of(weight))
            .collect();
        let total = weights.iter().sum();
        if total == 0 {
            return;
        }

        // Each class owns as many of the numbers below `total` as its weight says. Find the owner of the drawn number.
        let mut drawn = self.world.random(0, total);
        for ((class, _, _), weight) in pairs.iter().zip(weights) {
            if drawn < weight {
                self.program.context.define(class);
                break;
            }
            drawn -= weight;
        }
    }

    /// Drops a rule with errors. The errors stop the policy on a host where the rule could run. On other hosts they are warnings, because
    /// cfengine 2.2.10 does not look at a rule whose class cannot become true.
    fn refuse(&mut self, class: &ClassExpr, errors: Vec<PolicyError>) {
        if self.program.context.could_hold(class) {
            self.errors.extend(errors)
        } else {
            let room = MAX_WARNINGS.saturating_sub(self.program.warnings.len());
            self.program.warnings.extend(errors.into_iter().take(room));
        }
    }

    /// Records the classes that the rule may define.
    fn record_installable(&mut self, rule: &Rule) {
        for attr in &rule.attrs.0 {
            if matches!(attr.name, "define" | "elsedefine" | "failover") {
                self.program.context.may_set(&attr.value);
            }
        }
        if let Body::Edit(commands) = &rule.body {
            let defining = |name: &str| matches!(name, "DefineClasses" | "ElseDefineClasses" | "DefineInGroup");
            for command in commands.iter().filter(|command| defining(command.name)) {
                self.program.context.may_set(&command.arg);
            }
        }
    }

    /// Divides the words of `admit:` or `deny:` into rules. A word that begins with `/` after expansion is a path, and starts a new rule.
    /// Other words are hosts. Hosts and attributes are added to the rule of the last path.
    fn access(&mut self, section: Section, class: &ClassExpr, parts: Vec<Access>) {
        let mut current: Option<Rule> = None;
        for part in parts {
            match part {
                Access::Attr(attr) => match &mut current {
                    Some(rule) => rule.attrs.0.push(attr),
                    None => {
                        let message = "Missing absolute path to a directory".into();
                        let error = validate::error(self.source, attr.pos, message, None);
                        self.refuse(class, vec![error]);
                    }
                },
                Access::Word(word, quoted, pos) => {
                    let expanded = self.program.context.expand(word.as_ref());
                    if expanded.starts_with(b"/") {
                        if let Some(rule) = current.take() {
                            self.rule(rule, Vec::new());
                        }
                        current = Some(Rule {
                            section,
                            class: class.clone(),
                            promiser: word,
                            quoted,
                            attrs: Attrs::default(),
                            body: Body::Members(Vec::new()),
                            pos,
                            origin: None,
                        });
                        continue;
                    }

                    match &mut current {
                        Some(Rule {
                            body: Body::Members(members),
                            ..
                        }) => members.push((word, pos)),
                        _ => {
                            let hint = "an access rule is an absolute path followed by hosts";
                            let message = format!("Missing absolute path to a directory before {word}");
                            let error = validate::error(self.source, pos, message, Some(hint));
                            self.refuse(class, vec![error]);
                        }
                    }
                }
            }
        }

        if let Some(rule) = current {
            self.rule(rule, Vec::new());
        }
    }
}

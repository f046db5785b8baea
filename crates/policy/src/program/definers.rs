//! Finds the statements that define each class.

use std::collections::{BTreeMap, BTreeSet};

use bstr::{BStr, BString};

use crate::context::class_list;
use crate::keywords::builtin_variables;
use crate::syntax::ast::{Assignment, Value};
use crate::{Body, Pos, Program, Rule, Section, SiteRules};

/// When a statement defines its class.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum When {
    /// When the policy is read, in text order.
    Reading,
    /// When the rule is carried out.
    Running,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum DefinerKind {
    Group,
    AddClasses,
    Strategy,
    AutoDefine,
    /// A suffix of an entry in the action sequence.
    Sequence,
    SetState,
    /// `returnclasses=` of a method.
    Method,
    /// `define=` and the like, also in edits and filters.
    Outcome,
}

/// A statement that defines a class.
#[derive(Clone, Debug)]
pub(crate) struct Definer {
    /// A description such as `web = ( www1 )` or `define= of copy /a`.
    pub how: String,
    pub kind: DefinerKind,
    pub pos: Pos,
}

impl Definer {
    pub fn when(&self) -> When {
        match self.kind {
            DefinerKind::Group | DefinerKind::AddClasses | DefinerKind::Strategy => When::Reading,
            _ => When::Running,
        }
    }
}

/// All definers by class name.
#[derive(Debug, Default)]
pub(crate) struct Definers {
    pub by_name: BTreeMap<BString, Vec<Definer>>,
    /// The names in `AddInstallable`, which announces that a class may be defined, but does not define it.
    pub announced: Vec<(BString, Pos)>,
    /// Whether the policy has a copy with `classdirs=`. Such a copy defines classes such as `etc_motd_changed`.
    pub changed_files: bool,
    site_rules: SiteRules,
    /// Whether any class at all may get defined, so that `by_name` is incomplete. That is so if the policy runs a module, or has an unknown
    /// variable in a list of classes.
    pub open: bool,
}

impl Definers {
    /// The program must have been read with [`crate::Options::keep_text`].
    pub fn of(program: &Program) -> Definers {
        let mut all = Definers {
            site_rules: program.context.site_rules(),
            ..Definers::default()
        };
        for assignment in program.assignments() {
            all.assignment(program, assignment);
        }
        for rule in &program.rules {
            all.rule(program, rule);
        }

        // An entry such as `copy.early` defines its suffixes. What a module or an entry with a variable defines is not known.
        for entry in &program.sequence {
            all.open |= entry.text.starts_with(b"module:") || entry.text.contains(&b'$');
            if !entry.text.starts_with(b"module:") {
                for suffix in entry.text.split(|byte| *byte == b'.').skip(1) {
                    all.add(
                        suffix,
                        format!("the entry {} in the action sequence", entry.text),
                        DefinerKind::Sequence,
                        &entry.pos,
                    );
                }
            }
        }
        all
    }

    /// Whether a statement defines the class or announces it.
    pub fn knows(&self, name: &BStr) -> bool {
        (self.changed_files && name.ends_with(b"_changed"))
            || (self.site_rules.runs_in_stages && name == crate::BEFORE_PACKAGES)
            || self.by_name.contains_key(name)
            || self.announced.iter().any(|(known, _)| known == name)
    }

    fn add(&mut self, name: &[u8], how: String, kind: DefinerKind, pos: &Pos) {
        let name = crate::canonify(name);
        if !name.is_empty() {
            let pos = pos.clone();
            self.by_name.entry(name).or_default().push(Definer { how, kind, pos });
        }
    }

    /// Adds a definer for each class in a list such as `a:b`. A name with an unknown variable may be any class.
    fn list(&mut self, program: &Program, list: &BString, how: &str, kind: DefinerKind, pos: &Pos) {
        for list in program.context.iterate(list.as_ref()).iter().take(1000) {
            if list.contains(&b'$') {
                self.open = true;
                continue;
            }
            for name in class_list(list) {
                self.add(&name, how.to_string(), kind, pos);
            }
        }
    }

    fn assignment(&mut self, program: &Program, assignment: &Assignment) {
        self.open |= assignment
            .values
            .iter()
            .flat_map(Value::calls)
            .any(|call| call.name.eq_ignore_ascii_case(b"PrepModule"));
        if assignment.groups {
            let how = super::uses::written(assignment);
            return self.add(&assignment.name, how, DefinerKind::Group, &assignment.pos);
        }

        match builtin_variables::own(&assignment.name) {
            // `restart:: AutoDefine = ( /etc/x )` defines the class in its predicate when that file is copied.
            Some("autodefine") => {
                for name in assignment.class.names() {
                    self.add(name, "autodefine".into(), DefinerKind::AutoDefine, &assignment.pos);
                }
            }
            Some(setting @ ("addclasses" | "addinstallable")) => {
                for value in &assignment.values {
                    let (Value::Word(text, pos) | Value::Text(text, pos)) = value else {
                        continue;
                    };
                    if setting == "addclasses" {
                        self.list(program, text, "AddClasses", DefinerKind::AddClasses, pos);
                    } else {
                        let text = program.context.expand(text.as_ref());
                        self.announced.extend(
                            class_list(&text)
                                .into_iter()
                                .map(|name| (crate::canonify(name), pos.clone())),
                        );
                    }
                }
            }
            _ => {}
        }
    }

    pub fn rule(&mut self, program: &Program, rule: &Rule) {
        let section = rule.section.name();
        self.changed_files |= rule.has_class_dirs();
        for attr in &rule.attrs.0 {
            if matches!(attr.name, "define" | "elsedefine" | "failover") {
                let how = format!("{}= of {section} {}", attr.name, super::uses::shown(&rule.promiser));
                self.list(program, &attr.value, &how, DefinerKind::Outcome, &attr.pos);
            }
        }

        match &rule.body {
            Body::Edit(commands) => {
                for command in commands {
                    if matches!(command.name, "DefineClasses" | "ElseDefineClasses" | "DefineInGroup") {
                        let how = format!("{} of editfiles {}", command.name, super::uses::shown(&rule.promiser));
                        self.list(program, &command.arg, &how, DefinerKind::Outcome, &command.pos);
                    }
                }
            }
            Body::Pairs(pairs) if rule.section == Section::Strategies => {
                for (name, _, pos) in pairs {
                    self.add(
                        name,
                        format!("the strategy {}", rule.promiser),
                        DefinerKind::Strategy,
                        pos,
                    );
                }
            }
            // The other section with pairs is `filters:`.
            Body::Pairs(pairs) => {
                for (key, value, pos) in pairs {
                    if key.eq_ignore_ascii_case(b"DefineClasses") || key.eq_ignore_ascii_case(b"ElseDefineClasses") {
                        let how = format!("{key} of the filter {}", rule.promiser);
                        self.list(program, value, &how, DefinerKind::Outcome, pos);
                    }
                }
            }
            Body::Call(args) if rule.promiser.eq_ignore_ascii_case(b"SetState") => {
                if let Some(name) = args.first() {
                    self.list(program, name, "SetState", DefinerKind::SetState, &rule.pos);
                }
            }
            Body::Call(_) if rule.section == Section::Methods => {
                for attr in rule.attrs.all("returnclasses") {
                    for name in class_list(&attr.value) {
                        // The class is returned as `METHOD_CLASS`.
                        let mut full = rule.promiser.clone();
                        full.push(b'_');
                        full.extend_from_slice(&name);
                        self.add(
                            &full,
                            format!("the method {}", rule.promiser),
                            DefinerKind::Method,
                            &attr.pos,
                        );
                    }
                }
            }
            _ => {}
        }
    }
}

impl Program {
    /// The classes that the policy defines, or announces with `AddInstallable`.
    pub fn defined_classes(&self) -> BTreeSet<BString> {
        let definers = Definers::of(self);
        definers
            .by_name
            .into_keys()
            .chain(definers.announced.into_iter().map(|(name, _)| name))
            .collect()
    }

    /// The classes that a rule may define when it runs.
    pub fn classes_of_rule(&self, rule: &Rule) -> Vec<BString> {
        let mut definers = Definers::default();
        definers.rule(self, rule);
        definers.by_name.into_keys().collect()
    }
}

//! A policy with the files of all classes, so that a check sees what no single host reads.

use std::collections::BTreeSet;

use bstr::{BStr, BString};

use crate::ast::Stmt;
use crate::definers::Definers;
use crate::uses::{self, Used};
use crate::{ClassExpr, Context, Options, Phase, Pos, Program, Rule, World, data, program};

/// As [`crate::load`], but follows every import, and adds its class to those of the statements in the file. Errors become warnings.
/// The result is not meant to run.
pub fn survey(entry: &BStr, phase: Phase, context: Context, world: &mut dyn World) -> Program {
    let options = Options {
        keep_text: true,
        ..Options::default()
    };
    let empty = Program {
        context,
        is_survey: true,
        ..Program::default()
    };
    let (mut program, errors) = program::read_files(empty, entry, phase, &options, world);
    program.warnings.extend(errors);
    program
}

/// Limits statements to the class of their import.
pub(crate) fn restrict(stmts: &mut [Stmt], guard: &ClassExpr) {
    for stmt in stmts {
        let class = match stmt {
            Stmt::Assign(assignment) => &mut assignment.class,
            Stmt::Rule(rule, _) => &mut rule.class,
            Stmt::Import { class, .. } | Stmt::Access { class, .. } => class,
            Stmt::Section(..) => continue,
        };
        *class = guard.and(class);
    }
}

impl Program {
    /// The classes that it defines or announces.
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

    /// The first part of the name in each reference, with the class and place of its statement.
    pub fn referenced_names<'p>(&'p self) -> Vec<(&'p str, &'p ClassExpr, &'p Pos)> {
        let mut all = Vec::new();
        let mut add = |class: &'p ClassExpr, used: Used<'p>| {
            all.extend(data::all_references(used.text).map(|reference| (data::top_name(reference), class, used.pos)));
        };
        for assignment in self.text.iter().flat_map(|text| &text.assignments) {
            uses::assignment_texts(assignment, &mut |used| add(&assignment.class, used));
        }
        for rule in &self.rules {
            uses::rule_texts(rule, &mut |used| add(&rule.class, used));
        }
        all
    }
}

//! `cfagent -p --lint`: statements that are valid but probably not intended. When
//! unsure, a check stays silent: a false finding costs more than a missed one.
//!
//! A *survey* is a program that is read for the check of a whole site, not for a run on one host. A *definer* is a statement that can
//! define a class. The definers are *open* if a module or a variable may define any class.
//!
//! | file | owns |
//! |---|---|
//! | `classes` | undefined and unused classes, rules that never run, classes defined too late |
//! | `known_classes` | whether a class exists, and which one was meant |
//! | `members` | members of groups that are neither hosts nor classes |
//! | `references` | references in the syntax of a template or a shell |
//! | `variables` | unset and unused variables |
//! | `sequence` | rules whose action is not in the action sequence |
//! | `overrides` | contradicting promises |
//! | `accounts` | contradicting rules for one account |
//! | `access` | admit and deny rules without effect or too open |
//! | `dangers` | world-writable files, rules that clear system directories or give all in them one mode |
//! | `no_effect` | rules that can choose no file |
//! | `missing_action` | rules that repair nothing without `action=` |
//! | `settings` | settings of `control:` with a value that they do not have |
//! | `surprises` | a group that is also a host, a URL that is a list |
//! | `tokens` | tokens of a template without a value |
//! | `attributes` | values that an attribute does not have, filters that do not exist |
//! | `habits` | forms that mean something else in other tools |
//! | `audit` | whether the values of a site and their uses fit |
//! | `file_classes` | values and golden files of a class that no host has |
//! | `golden_files` | the tree of golden files, `master_files` |

mod access;
mod accounts;
mod attributes;
pub(crate) mod audit;
mod classes;
mod dangers;
mod file_classes;
pub(crate) mod golden_files;
mod habits;
mod known_classes;
mod members;
mod missing_action;
mod no_effect;
mod overrides;
mod references;
mod sequence;
mod settings;
mod surprises;
#[cfg(test)]
mod tests;
mod tokens;
mod variables;

use std::collections::{BTreeSet, HashMap};

use bstr::{BStr, BString};

pub use file_classes::value_classes;
pub use golden_files::{
    GoldenFile, LINTED_BYTES, golden_files, may_have_finding, may_have_stray_text, uncopied_golden_files,
};
pub use habits::{habits, rejected_form};
pub use references::stray_text;

use crate::program::definers::Definers;
use crate::{ClassExpr, Context, Finding, Pos, Program, Rule, Severity};
use dsau_base::hosts::HostName;

struct Lint<'a> {
    program: &'a Program,
    definers: Definers,
    /// The program has an action sequence or access rules. Otherwise it is a fragment, and classes and variables from
    /// elsewhere are not reported.
    is_whole_policy: bool,
    /// Classes that managed hosts have by their names.
    host_classes: BTreeSet<BString>,
    site: &'a dyn SiteNames,
    /// All files and all hosts are known, so a name that they lack is a mistake.
    is_closed: bool,
    findings: Vec<Finding>,
}

/// What the rest of a site says about names. The defaults are for a policy on its own.
pub trait SiteNames {
    /// Some host has a value of this name.
    fn has_value(&self, _name: &str) -> bool {
        false
    }

    /// Some file of values has this dotted name, or a role declares it.
    fn declares_value(&self, _name: &str) -> bool {
        false
    }

    /// Some file of the policy sets this variable.
    fn sets_variable(&self, _name: &str) -> bool {
        false
    }

    /// Some file of the policy, or the name of a host, defines this class.
    fn defines_class(&self, _name: &BStr) -> bool {
        false
    }

    /// Some template uses this name.
    fn is_in_template(&self, _name: &str) -> bool {
        false
    }

    /// The site has golden files for this group.
    fn has_golden_files(&self, _group: &str) -> bool {
        false
    }

    /// The group has values, or its members are listed somewhere.
    fn needs_members(&self, _group: &str) -> bool {
        false
    }

    /// Some host copies from this name in `master_files` by a rule of its own.
    fn is_source(&self, _name: &BStr) -> bool {
        false
    }

    /// A host that gets this directory of golden files may have these classes.
    fn overlaps(&self, _directory: &BStr, _classes: &ClassExpr) -> bool {
        true
    }

    /// All hosts are listed by name, and all files of the policy can be read.
    fn is_complete(&self) -> bool {
        false
    }
}

/// For a policy that is not part of a site.
pub struct NoSite;

impl SiteNames for NoSite {}

/// The classes that hosts have by their names: `db-1.example.org` has `db_1`, `db_1_example_org`, `example_org` and `org`.
fn host_classes(hosts: &[String]) -> BTreeSet<BString> {
    hosts
        .iter()
        .flat_map(|host| HostName::new(host).classes())
        .map(BString::from)
        .collect()
}

/// `hosts` are the managed hosts, as far as they are known. The program must have been read with [`crate::Options::keep_text`].
/// Findings are in text order.
pub fn lint(program: &Program, hosts: &[String]) -> Vec<Finding> {
    let mut findings = lint_in_site(program, hosts, &NoSite);
    findings.extend(habits(program, hosts, &NoSite));
    findings
}

/// As [`lint`], where the rest of the site is known.
pub fn lint_in_site(program: &Program, hosts: &[String], site: &dyn SiteNames) -> Vec<Finding> {
    let mut lint = Lint::new(program, hosts, site);
    classes::check(&mut lint);
    members::check(&mut lint, hosts);
    references::check(&mut lint);
    sequence::check(&mut lint);
    variables::check(&mut lint);
    overrides::check(&mut lint);
    accounts::check(&mut lint);

    // The checks above give a mere note if two rules conflict, but perhaps no host has the classes of both. A survey drops these notes,
    // because the check of a site finds out for certain: it calls `contradictions` with the rules of each host.
    lint.findings
        .retain(|one| !(program.is_survey && one.check == "contradiction" && one.severity == Severity::Note));
    access::check(&mut lint);
    no_effect::check(&mut lint);
    dangers::check(&mut lint);
    settings::check(&mut lint);
    attributes::check(&mut lint);
    tokens::check(&mut lint);
    surprises::check(&mut lint, hosts);

    // Last, so that `MAX_FINDINGS` drops these first.
    missing_action::check(&mut lint);

    // Sort by file, in the order of reading, and then by position.
    let order: HashMap<&str, usize> = program
        .text
        .iter()
        .flat_map(|text| text.sources.iter().enumerate())
        .map(|(at, source)| (&*source.name, at))
        .collect();

    let mut findings = lint.findings;
    let place = |pos: &Pos| (order.get(&*pos.file).copied(), pos.line, pos.col);
    findings.sort_by_key(|finding| place(&finding.what.pos));
    findings.dedup_by(|a, b| a.check == b.check && a.what.pos == b.what.pos && a.what.message == b.what.message);
    findings
}

/// The contradictions among the rules of one host. The values of that host must already be filled in.
pub fn contradictions<'r>(rules: impl Iterator<Item = &'r Rule>, context: &Context) -> Vec<Finding> {
    // All these rules are known to apply, so their classes are replaced by `any`.
    let any = ClassExpr::any();
    let rules = rules
        .map(|rule| Rule {
            class: any.clone(),
            ..rule.clone()
        })
        .collect();
    let program = Program {
        rules,
        context: context.clone(),
        is_survey: true,
        ..Program::default()
    };
    let mut lint = Lint::new(&program, &[], &NoSite);
    overrides::check(&mut lint);
    accounts::check(&mut lint);
    lint.findings
}

impl<'a> Lint<'a> {
    fn new(program: &'a Program, hosts: &[String], site: &'a dyn SiteNames) -> Self {
        let definers = Definers::of(program);
        Lint {
            program,
            is_closed: program.is_survey && site.is_complete() && !definers.open,
            definers,
            is_whole_policy: program.is_survey
                || !program.sequence.is_empty()
                || program.rules.iter().any(|rule| rule.section == crate::Section::Admit),
            host_classes: host_classes(hosts),
            site,
            findings: Vec::new(),
        }
    }

    fn say(&mut self, check: &'static str, severity: Severity, pos: &Pos, message: String, hint: Option<String>) {
        if self.findings.len() >= MAX_FINDINGS {
            return;
        }
        let what = self.program.error_at(pos, message).with_hint(hint);
        self.findings.push(Finding::new(check, severity, what));
    }

    fn warn(&mut self, check: &'static str, pos: &Pos, message: String, hint: &str) {
        self.say(check, Severity::Warning, pos, message, Some(hint.into()));
    }
}

/// Further findings are dropped.
const MAX_FINDINGS: usize = 1000;

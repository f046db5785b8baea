//! `cfagent -p --lint`: statements that are valid but probably not intended. A new check is a row of [`CHECKS`]. When
//! unsure, a check stays silent: a false finding costs more than a missed one.
//!
//! | file | owns |
//! |---|---|
//! | `classes` | undefined and unused classes, rules that never run, classes defined too late |
//! | `variables` | unset and unused variables |
//! | `sequence` | rules whose action is not in the action sequence |
//! | `overrides` | contradicting promises |
//! | `accounts` | contradicting rules for one account |
//! | `access` | admit and deny rules without effect or too open |
//! | `dangers` | world-writable files, rules that clear system directories or give all in them one mode |
//! | `no_effect` | rules that can choose no file |
//! | `settings` | settings of `control:` with a value that they do not have |
//! | `surprises` | a group that is also a host, a URL that is a list |
//! | `tokens` | tokens of a template without a value |
//! | `values` | values that an attribute does not have, filters that do not exist |
//! | `golden_files` | the tree of golden files, `master_files` |

mod access;
mod accounts;
mod classes;
mod dangers;
mod golden_files;
mod no_effect;
mod overrides;
mod sequence;
mod settings;
mod surprises;
#[cfg(test)]
mod tests;
mod tokens;
mod values;
mod variables;

use std::collections::{BTreeSet, HashMap};

use bstr::BString;

pub use golden_files::{GoldenFile, golden_files, uncopied_golden_files};
pub(super) use sequence::words;

use super::definers::Definers;
use super::{PolicyError, Pos, Program, canonify};

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Severity {
    /// Probably a mistake.
    Warning,
    /// Possibly intended.
    Note,
}

#[derive(Clone, Debug)]
pub struct Finding {
    /// A name from [`CHECKS`].
    pub check: &'static str,
    pub severity: Severity,
    /// Place, message and hint.
    pub what: PolicyError,
}

/// Name and description of a check.
pub type Check = (&'static str, &'static str);

pub static CHECKS: &[Check] = &[
    ("never-runs", "a predicate that can never be true"),
    ("unknown-class", "a class that is never defined"),
    ("class-too-late", "a class that is used before it is defined"),
    ("unused-class", "a class that is defined but never used"),
    ("no-turn", "rules whose action is not in the action sequence"),
    ("unset-variable", "a variable that is used but never set"),
    (
        "variable-too-late",
        "a variable that is passed to a function before it is set",
    ),
    ("unused-variable", "a variable that is set but never used"),
    ("contradiction", "conflicting promises for the same object"),
    (
        "edited-copy",
        "a file that is edited and then overwritten by a copy on every run",
    ),
    (
        "made-and-removed",
        "an object that one rule creates and another removes",
    ),
    ("shadowed-admit", "an admit rule that an earlier one shadows"),
    ("denied-admit", "an admit rule that a deny rule overrides"),
    ("open-admit", "sensitive files that any host can read"),
    ("leading-dot", "a deny rule that older servers ignore"),
    ("world-writable", "a world-writable mode"),
    ("command-in-tmp", "a command that any user can replace"),
    (
        "recursive-mode",
        "a rule that sets one mode on everything in a system directory",
    ),
    ("clears-system", "a tidy or purge that empties a system directory"),
    (
        "unknown-value",
        "an invalid value for a setting or attribute, or an undefined filter",
    ),
    ("chooses-nothing", "a rule that cannot match any file"),
    (
        "group-is-host",
        "a group named after a host that is not one of its members",
    ),
    ("split-url", "a variable holding a URL that a rule will split on colons"),
    ("unfilled-token", "a template token without a value"),
    ("site-error", "an error of 'cfrun --check' for some host"),
    ("golden-directory", "a directory of golden files that no host receives"),
    ("golden-class", "a changed-file class that matches no golden file"),
];

struct Lint<'a> {
    program: &'a Program,
    definers: Definers,
    /// The program has an action sequence or access rules. Otherwise it is a fragment, and classes and variables from
    /// elsewhere are not reported.
    whole: bool,
    /// Classes that managed hosts have by their names.
    host_classes: BTreeSet<BString>,
    site: &'a SiteNames<'a>,
    findings: Vec<Finding>,
}

/// What the values and templates of a site say about names.
pub struct SiteNames<'a> {
    /// Some host has a value of this name.
    pub is_value: &'a dyn Fn(&str) -> bool,
    pub is_in_template: &'a dyn Fn(&str) -> bool,
    /// The group has values, or its members are listed somewhere.
    pub needs_members: &'a dyn Fn(&str) -> bool,
}

/// The classes that hosts have by their names: `db-1.example.org` has `db_1`, `db_1_example_org`, `example_org` and `org`.
fn host_classes(hosts: &[String]) -> BTreeSet<BString> {
    let mut classes = BTreeSet::new();
    for host in hosts {
        let short = host.split('.').next().unwrap_or_default();
        classes.insert(canonify(short.as_bytes()));
        let mut tail = Some(host.as_str());
        while let Some(name) = tail {
            classes.insert(canonify(name.as_bytes()));
            tail = name.split_once('.').map(|(_, rest)| rest);
        }
    }
    classes
}

/// `hosts` are the managed hosts, as far as they are known. The program must have been read with [`super::Options::keep_text`].
/// Findings are in text order.
pub fn lint(program: &Program, hosts: &[String]) -> Vec<Finding> {
    let never = &|_: &str| false;
    let site = SiteNames {
        is_value: never,
        is_in_template: never,
        needs_members: never,
    };
    lint_in_site(program, hosts, &site)
}

/// As [`lint`], where the rest of the site is known.
pub fn lint_in_site(program: &Program, hosts: &[String], site: &SiteNames<'_>) -> Vec<Finding> {
    let mut lint = Lint {
        program,
        definers: Definers::of(program),
        whole: !program.sequence.is_empty() || program.rules.iter().any(|rule| rule.section == super::Section::Admit),
        host_classes: host_classes(hosts),
        site,
        findings: Vec::new(),
    };
    classes::check(&mut lint);
    sequence::check(&mut lint);
    variables::check(&mut lint);
    overrides::check(&mut lint);
    accounts::check(&mut lint);
    access::check(&mut lint);
    no_effect::check(&mut lint);
    dangers::check(&mut lint);
    settings::check(&mut lint);
    values::check(&mut lint);
    tokens::check(&mut lint);
    surprises::check(&mut lint, hosts);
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

impl Lint<'_> {
    fn say(&mut self, check: &'static str, severity: Severity, pos: &Pos, message: String, hint: Option<String>) {
        debug_assert!(CHECKS.iter().any(|(name, _)| *name == check));
        if self.findings.len() >= MAX_FINDINGS {
            return;
        }
        let what = self.program.error_at(pos, message).with_hint(hint);
        self.findings.push(Finding { check, severity, what });
    }

    fn warn(&mut self, check: &'static str, pos: &Pos, message: String, hint: &str) {
        self.say(check, Severity::Warning, pos, message, Some(hint.into()));
    }
}

/// Further findings are dropped.
const MAX_FINDINGS: usize = 1000;

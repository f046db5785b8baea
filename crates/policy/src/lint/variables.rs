//! Variables that are used but never set, never used, or passed to a function before they are set.

use std::collections::{BTreeMap, BTreeSet, HashSet};

use bstr::{BStr, BString, ByteSlice};

use super::{Lint, Severity};
use crate::keywords::builtin_variables;
use crate::program::uses::{self, Reader, Reference, references};
use crate::substitution::unknown;
use crate::syntax::ast::Value;
use crate::{Body, Pos, Scope, Section, SiteRules};
use dsau_base::text::{did_you_mean, distance};

pub(super) fn check(lint: &mut Lint<'_>) {
    let set = assigned_variables(lint);
    unset(lint, &set);
    too_late(lint);
    unused(lint, &set);
}

/// All variables that the policy sets, under any class, each with its first assignment. The parameters of a method count too.
fn assigned_variables(lint: &Lint<'_>) -> BTreeMap<BString, Pos> {
    let mut set = BTreeMap::new();
    for assignment in lint.program.assignments() {
        if assignment.groups {
            continue;
        }
        set.entry(assignment.name.clone()).or_insert(assignment.pos.clone());
        if builtin_variables::own(&assignment.name) == Some("methodparameters") {
            for value in &assignment.values {
                if let Value::Word(name, pos) | Value::Text(name, pos) = value {
                    set.entry(name.clone()).or_insert(pos.clone());
                }
            }
        }
    }
    set
}

/// A variable that nothing sets, with its first use.
struct UnsetVariable {
    pos: Pos,
    written: BString,
    /// The hint at a similar name.
    near: Option<String>,
    count: usize,
}

/// Finds variables that are used, but that nothing sets. `set` has those that the policy sets.
fn unset(lint: &mut Lint<'_>, set: &BTreeMap<BString, Pos>) {
    let program = lint.program;
    let has_methods = program.rules.iter().any(|rule| rule.section == Section::Methods);
    let asked: HashSet<BString> = uses::asked_by_name(program).into_iter().collect();
    let site = lint.site;
    let is_value = |name: &str| program.context.values().has(name) || site.has_value(name) || site.sets_variable(name);
    // Whether a reference is no cause for a warning: something sets the variable, or may set it.
    let may_be_set = |reference: &Reference<'_>| {
        let name = reference.name;
        let is_set = uses::is_special(name)
            || set.contains_key(name)
            || asked.contains(name)
            || is_value(&reference.scope.unwrap_or(name).to_str_lossy())
            || program.context.lookup(name).is_some()
            || program
                .context
                .lookup(&reference.written[2..reference.written.len() - 1])
                .is_some();
        // As `${1}` in a shell.
        let is_positional = || name.iter().all(u8::is_ascii_digit);
        // A reference such as `$(x.y)` has a scope. A method may set variables in any scope. And unless the check sees the whole site
        // (`is_closed`), something unseen may provide a scope other than `main` and `update`.
        let may_be_in_other_scope = || {
            reference
                .scope
                .is_some_and(|scope| has_methods || (!lint.is_closed && scope != "main" && scope != "update"))
        };
        let may_be_in_environment =
            || program.is_survey && unknown::may_be_in_environment(&name.to_str_lossy(), &program.context);
        is_set || is_positional() || may_be_in_other_scope() || may_be_in_environment()
    };

    let sees_all_assignments = lint.is_whole_policy && !lint.definers.open;
    let mut found: BTreeMap<BString, UnsetVariable> = BTreeMap::new();
    uses::unconditional_texts(program, &mut |used| {
        for reference in references(used.text) {
            if may_be_set(&reference) {
                continue;
            }
            if let Some(variable) = found.get_mut(reference.name) {
                variable.count += 1;
                continue;
            }

            let near = near(set, reference.name);
            // Without a similar name that suggests a typo, report only a reference that is certain to fail.
            let site_rules = program.context.site_rules();
            let must_fail = || sees_all_assignments && is_for_agent(&reference, used.text, used.reader, site_rules);
            if near.is_none() && !must_fail() {
                continue;
            }

            let variable = UnsetVariable {
                pos: used.pos.clone(),
                written: reference.written.into(),
                near,
                count: 1,
            };
            found.insert(reference.name.into(), variable);
        }
    });

    for (name, variable) in found {
        let UnsetVariable {
            pos,
            written,
            near,
            count,
        } = variable;
        let times = if count > 1 {
            format!(", {count} times")
        } else {
            String::new()
        };
        let message = format!("{written} is used{times}, but nothing sets '{name}'");
        let hint =
            near.or_else(|| Some("set it in control: or in the environment; otherwise it is left unexpanded".into()));
        lint.say("unset-variable", Severity::Warning, &pos, message, hint);
    }
}

/// Whether the agent should have expanded the reference. Shells and programs that read an edited file have their own
/// variables.
fn is_for_agent(reference: &Reference<'_>, text: &BStr, reader: Reader, site_rules: SiteRules) -> bool {
    match reader {
        Reader::Agent => true,
        Reader::Shell => {
            site_rules.refuses_unknown_names
                || !unknown::looks_foreign(reference.written, &reference.name.to_str_lossy(), text)
        }
        Reader::Other => false,
    }
}

/// The hint at a variable with a similar name. Short names get none, nor do names that differ only in digits, as `disk1` and `disk2`.
fn near(set: &BTreeMap<BString, Pos>, name: &BStr) -> Option<String> {
    if name.len() < 4 {
        return None;
    }
    let letters = |text: &[u8]| -> Vec<u8> { text.iter().filter(|byte| !byte.is_ascii_digit()).copied().collect() };
    let max_distance = if name.len() < 9 { 1 } else { 2 };
    let alike = set.keys().filter(|known| {
        letters(known) != letters(name) && (known.eq_ignore_ascii_case(name) || distance(known, name) <= max_distance)
    });
    did_you_mean(name, alike.filter_map(|known| known.to_str().ok()))
}

/// Functions run while the policy is read, so their variables must be set before the call.
fn too_late(lint: &mut Lint<'_>) {
    let Some(text) = &lint.program.text else { return };
    // The variables that are not set yet, each with its first assignment. They are removed as the loop below passes them.
    let mut later: BTreeMap<&BString, &Pos> = BTreeMap::new();
    for assignment in text.assignments.iter().rev().filter(|assignment| !assignment.groups) {
        later.insert(&assignment.name, &assignment.pos);
    }

    let mut found = Vec::new();
    for assignment in &text.assignments {
        for call in assignment.values.iter().flat_map(Value::calls) {
            for reference in references(&call.whole) {
                if uses::is_special(reference.name) {
                    continue;
                }
                if let Some(pos) = later.get(&BString::from(reference.name)) {
                    let message = format!(
                        "{} is passed {}, which is not set until later, at {pos}",
                        call.name, reference.written
                    );
                    found.push((call.pos.clone(), message));
                }
            }
        }

        if !assignment.groups {
            later.remove(&assignment.name);
        }
    }

    let hint = "functions are evaluated in order while the policy is parsed";
    for (pos, message) in found {
        lint.warn("variable-too-late", &pos, message, hint);
    }
}

/// Finds variables that are set, but that nothing uses.
fn unused(lint: &mut Lint<'_>, set: &BTreeMap<BString, Pos>) {
    // The policy that `update.conf` fetches may use its variables.
    if !lint.is_whole_policy || lint.program.context.scope() == Scope::Update {
        return;
    }

    let Some(text) = &lint.program.text else { return };
    let mut used: BTreeSet<BString> = uses::asked_by_name(lint.program).into_iter().collect();
    // The master reads these.
    used.extend(
        [
            crate::outline::PUBLIC_DIRECTORIES,
            "FleetAlertCommand",
            "FleetAlertMail",
            "FleetHeartbeatCommand",
            "ExcludeWorkFiles",
        ]
        .map(BString::from),
    );

    // In the file of a role, `$(port)` may also mean the variable with the prefix of the role, so both names count as used.
    for source in &text.sources {
        for name in mentioned(&source.bytes) {
            used.extend(crate::role_paths::local_name_in(&source.name, &name.to_str_lossy()).map(BString::from));
            used.insert(name);
        }
    }
    for rule in &lint.program.rules {
        for attr in rule.attrs.all("returnvars") {
            used.extend(attr.value.split(|byte| *byte == b',').map(BString::from));
        }
        if let Body::Call(args) = &rule.body {
            used.extend(args.iter().cloned());
        }
    }

    let unused: Vec<(&BString, &Pos)> = set
        .iter()
        .filter(|(name, _)| {
            !uses::is_special(name) && !used.contains(*name) && !lint.site.is_in_template(&name.to_str_lossy())
        })
        .collect();
    for (name, pos) in unused {
        let hint = did_you_mean(
            name,
            builtin_variables::SCALARS
                .iter()
                .chain(builtin_variables::LISTS)
                .copied(),
        );
        let message = format!("unused variable '{name}'");
        lint.say("unused-variable", Severity::Note, pos, message, hint);
    }
}

/// Every name after `$(` or `${`, also in comments, without its scope prefix.
fn mentioned(bytes: &[u8]) -> impl Iterator<Item = BString> {
    bytes.find_iter(b"$").filter_map(|at| {
        let inner = bytes[at + 1..]
            .strip_prefix(b"(")
            .or(bytes[at + 1..].strip_prefix(b"{"))?;
        let is_name = |byte: &u8| byte.is_ascii_alphanumeric() || *byte == b'_' || *byte == b'.';
        let end = inner.iter().position(|byte| !is_name(byte)).unwrap_or(inner.len());
        let name = &inner[..end];
        Some(BString::from(name.rsplit(|byte| *byte == b'.').next().unwrap_or(name)))
    })
}

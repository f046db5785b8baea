//! Classes: impossible predicates, undefined and unused classes, classes defined after their use.
//!
//! A predicate is a class expression before `::`. `asked` is the list of the expressions that the policy tests, with their positions.

use std::collections::{BTreeMap, BTreeSet};

use bstr::{BStr, BString, ByteSlice};

use super::known_classes::{is_known, near};
use super::{Lint, Severity, members};
use crate::classes::hard_classes::{self, Shape};
use crate::classes::satisfy;
use crate::keywords::builtin_variables;
use crate::program::definers::{DefinerKind, When};
use crate::program::uses;
use crate::syntax::ast::Value;
use crate::{ClassExpr, Pos};
use dsau_base::text::is_typo;

pub(super) fn check(lint: &mut Lint<'_>) {
    let mut asked: Vec<(ClassExpr, Pos)> = Vec::new();
    uses::predicates(lint.program, &mut |class, pos, _| {
        asked.push((class.clone(), pos.clone()))
    });
    asked.extend(schedule(lint));
    never_runs(lint, &asked);
    unknown(lint, &asked);
    too_late(lint);
    members_too_late(lint);
    unused(lint, &asked);
}

/// The times at which cfexecd starts the agent.
fn schedule(lint: &Lint<'_>) -> Vec<(ClassExpr, Pos)> {
    let schedules = lint
        .program
        .assignments()
        .filter(|assignment| !assignment.groups && assignment.name.eq_ignore_ascii_case(b"schedule"));
    let class = |value: &Value| match value {
        Value::Word(word, pos) | Value::Text(word, pos) if !word.contains(&b'$') => {
            Some((ClassExpr::parse(word).ok()?, pos.clone()))
        }
        _ => None,
    };
    schedules
        .flat_map(|assignment| &assignment.values)
        .filter_map(class)
        .collect()
}

/// Finds expressions that can never be true, and says why.
fn never_runs(lint: &mut Lint<'_>, asked: &[(ClassExpr, Pos)]) {
    for (class, pos) in asked {
        if satisfy::possible(&[(class, true)]) {
            continue;
        }

        let text = class.text();
        let names = class.names();
        let never = names.iter().find_map(|name| match hard_classes::shape(name) {
            Shape::Never(how) => Some((name, how)),
            _ => None,
        });
        // Two classes that exclude each other, such as two hours.
        let rivals = names.iter().enumerate().find_map(|(at, name)| {
            let kind = hard_classes::rivals(name)?;
            let other = names[..at]
                .iter()
                .find(|other| hard_classes::rivals(other) == Some(kind))?;
            Some(format!(
                "'{other}' and '{name}' are never both true: {kind} has only one value at a time; use '|' for 'or'"
            ))
        });
        let hint = match never {
            Some((name, how)) => format!("invalid time class '{name}': {how}"),
            None if text.contains_str("..") || text.contains_str("&&") => {
                "an empty term is false; 'a.b' means 'a and b'".into()
            }
            None => rivals.unwrap_or_else(|| "it contradicts itself".into()),
        };
        let message = format!("'{text}::' can never be true");
        lint.warn("never-runs", pos, message, &hint);
    }
}

/// Whether a name is unlikely to be a host name: it has `_` or a capital letter, and no digit at its end.
fn is_unlike_host_name(name: &BStr) -> bool {
    let upper = name.iter().any(u8::is_ascii_uppercase);
    let ends_in_digit = name.last().is_some_and(u8::is_ascii_digit);
    (name.contains(&b'_') || upper) && !ends_in_digit
}

/// Group members that look like host names: words without operators, other than dots, that name no known class.
fn hosts(lint: &Lint<'_>) -> BTreeSet<BString> {
    let mut hosts = BTreeSet::new();
    for assignment in lint.program.assignments().filter(|assignment| assignment.groups) {
        for value in &assignment.values {
            let Value::Word(word, _) = value else { continue };
            let word = word.trim_prefix(b"-");
            let names: Vec<&BStr> = word.split(|byte| *byte == b'.').map(BStr::new).collect();
            let plain = |byte: u8| byte.is_ascii_alphanumeric() || byte == b'_';
            let free = |name: &&BStr| !name.is_empty() && name.bytes().all(plain) && !is_known(lint, name);
            if names.iter().all(free) {
                hosts.extend(names.into_iter().map(BString::from));
            }
        }
    }
    hosts
}

/// Finds classes that are tested, but that nothing defines.
fn unknown(lint: &mut Lint<'_>, asked: &[(ClassExpr, Pos)]) {
    // For each class, its first use and the number of its uses.
    let mut places: BTreeMap<&BStr, (&Pos, usize)> = BTreeMap::new();
    // If all hosts are known (`is_closed`), `members::check` reports the members of groups, so they are skipped here.
    let mut members = BTreeSet::new();
    if lint.is_closed {
        members.extend(members::plain(lint.program).map(|member| member.pos));
    }
    for (class, pos) in asked.iter().filter(|(_, pos)| !members.contains(pos)) {
        for name in class.names() {
            let (_, count) = places.entry(name).or_insert((pos, 0));
            *count += 1;
        }
    }

    let hosts = hosts(lint);
    let mut found = Vec::new();
    let mut places: Vec<_> = places.into_iter().collect();
    places.sort_by_key(|(_, (pos, _))| (pos.line, pos.col));
    for (name, (pos, count)) in places {
        if is_known(lint, name) {
            continue;
        }

        // `near` is a hint at a similar known name. Hard classes, which hosts detect by themselves, are never reported.
        let near = match hard_classes::shape(name) {
            Shape::Free => near(lint, name),
            // The domain may be that of a host that is not managed from here, so only a likely misspelling is reported.
            Shape::Domain if !lint.host_classes.is_empty() => match near(lint, name) {
                None => continue,
                near => near,
            },
            _ => continue,
        };

        let sees_all_definers = lint.is_whole_policy && !lint.definers.open;
        let severity = if near.is_some() || lint.is_closed {
            // The name looks like a misspelling, or all hosts are known and none has this name.
            Severity::Warning
        } else if !sees_all_definers || hosts.contains(name) {
            // Something unseen may define the class, or a group lists it as a host.
            continue;
        } else if is_unlike_host_name(name) {
            Severity::Warning
        } else {
            Severity::Note
        };

        let times = if count > 1 {
            format!(" ({count} predicates use it)")
        } else {
            String::new()
        };
        let (message, hint) = match severity {
            Severity::Error | Severity::Warning => (format!("undefined class '{name}'{times}"), near),
            Severity::Note => (
                format!("undefined class '{name}'{times}; a host or a domain may have that name"),
                None,
            ),
        };
        found.push((severity, pos, message, hint));
    }

    // A policy that defines no classes gets them from the command line; one note is enough.
    let defines_no_classes = !lint.is_closed && lint.definers.by_name.is_empty();
    let mut has_noted = false;
    for (severity, pos, message, hint) in found {
        if defines_no_classes && hint.is_none() {
            if !has_noted {
                let message = format!("{message}; the policy defines no classes");
                let hint = "define the classes with -D";
                lint.say("unknown-class", Severity::Note, pos, message, Some(hint.into()));
            }
            has_noted = true;
            continue;
        }
        lint.say("unknown-class", severity, pos, message, hint);
    }
}

/// Finds classes that are used before they are defined.
fn too_late(lint: &mut Lint<'_>) {
    let Some(text) = &lint.program.text else { return };
    // The number of each assignment in the order of evaluation.
    let order: BTreeMap<&Pos, usize> = text
        .assignments
        .iter()
        .enumerate()
        .map(|(at, assignment)| (&assignment.pos, at))
        .collect();

    // The expressions that are evaluated while the policy is read, each with the number of its assignment.
    let mut asked: Vec<(usize, ClassExpr, &Pos)> = Vec::new();
    for (at, assignment) in text.assignments.iter().enumerate() {
        // A bound list such as `actionsequence` evaluates its predicate later, during the run, so a late class does no harm there.
        let bound = builtin_variables::own(&assignment.name).is_some_and(|own| builtin_variables::BOUND.contains(&own));
        if !bound || assignment.groups {
            asked.push((at, assignment.class.clone(), &assignment.pos));
        }
        if assignment.groups {
            for value in &assignment.values {
                asked.extend(uses::member(value).map(|class| (at, class, value.pos())));
            }
        }
    }

    // Imports count as coming after all assignments.
    for (class, pos) in &text.imports {
        asked.push((usize::MAX, class.clone(), pos));
    }

    let mut reported: BTreeSet<(BString, BString)> = BTreeSet::new();
    let mut found = Vec::new();
    for (at, class, pos) in asked {
        for name in class.names() {
            let Some(definers) = lint.definers.by_name.get(name) else {
                continue;
            };
            if hard_classes::shape(name) != Shape::Free {
                continue;
            }

            // A definer without a number is no assignment, but for example a strategy. It is taken to come early enough.
            let is_defined_earlier = definers.iter().any(|definer| {
                definer.when() == When::Reading && order.get(&definer.pos).is_none_or(|defined| *defined < at)
            });
            // As in `web = ( web web3 )`.
            let extends_itself = text
                .assignments
                .get(at)
                .is_some_and(|assignment| assignment.groups && assignment.name == name);
            if is_defined_earlier || extends_itself || lint.definers.open {
                continue;
            }
            let is_first_report = reported.insert((class.text().into(), name.into()));
            if !is_first_report {
                continue;
            }

            let first = &definers[0];
            let message = match first.when() {
                When::Reading => format!(
                    "'{name}' is not defined yet at this point: it is defined later, at {}",
                    first.pos
                ),
                When::Running => format!(
                    "'{name}' is not yet defined at this point: it is only set while rules run ({})",
                    first.pos
                ),
            };
            found.push((pos.clone(), message));
        }
    }

    let hint = "control:, groups: and import: are evaluated once, from top to bottom, before any rule runs";
    for (pos, message) in found {
        lint.warn("class-too-late", &pos, message, hint);
    }
}

/// Finds groups that get further members after another group was derived from them. After `web = ( web1 )`, `prod = ( web )` and
/// `web = ( web2 )`, the host `web2` is not in `prod`.
fn members_too_late(lint: &mut Lint<'_>) {
    let program = lint.program;
    // For each group that is defined so far, the groups that have been derived from it.
    let mut derived: BTreeMap<BString, BTreeMap<&BString, &Pos>> = BTreeMap::new();
    // For each pair of a group and one derived from it: the line that came too late, and the line of the derived group.
    let mut outdated = BTreeMap::new();
    for assignment in program.assignments().filter(|assignment| assignment.groups) {
        for class in assignment
            .values
            .iter()
            .filter_map(uses::member)
            .chain([assignment.class.clone()])
        {
            for name in class.names().into_iter().filter(|name| assignment.name != **name) {
                // This line derives its group from `name`, with all members that `name` has got so far. So no earlier line for `name` is
                // too late for that group any more.
                if let Some(groups) = derived.get_mut(name) {
                    groups.insert(&assignment.name, &assignment.pos);
                    outdated.remove(&(BString::from(name), &assignment.name));
                }
            }
        }
        // This line adds members to its own group. That comes too late for all groups that were already derived from that group.
        for (group, pos) in derived.entry(assignment.name.clone()).or_default().iter() {
            outdated.insert((assignment.name.clone(), *group), (&assignment.pos, *pos));
        }
    }

    for ((name, group), (pos, used_at)) in outdated {
        let message =
            format!("this further line for '{name}' does not count for '{group}', which is defined at {used_at}");
        lint.say("members-too-late", Severity::Warning, pos, message, None);
    }
}

/// Finds classes that are defined, but that nothing tests.
fn unused(lint: &mut Lint<'_>, asked: &[(ClassExpr, Pos)]) {
    if !lint.is_whole_policy || lint.definers.open || uses::looks_at_all(lint.program) {
        return;
    }

    let mut used: BTreeSet<BString> = BTreeSet::new();
    for (class, _) in asked {
        used.extend(class.names().into_iter().map(BString::from));
    }
    used.extend(uses::named_elsewhere(lint.program));

    // The wizard lists classes in `AddInstallable` for rules that are yet to be written. So in the check of a whole site, an announced
    // class counts as used.
    if lint.program.is_survey {
        used.extend(lint.definers.announced.iter().map(|(name, _)| name.clone()));
    }

    let mut found = Vec::new();
    for (name, definers) in &lint.definers.by_name {
        if used.contains(name)
            || lint.site.is_in_template(&name.to_string())
            || lint.site.needs_members(&name.to_string())
        {
            continue;
        }

        let first = &definers[0];
        // Classes of the action sequence, persistent classes and those of methods count as used.
        let counts_as_used = definers.iter().any(|definer| {
            matches!(
                definer.kind,
                DefinerKind::Sequence | DefinerKind::SetState | DefinerKind::Method
            )
        });

        let is_group = first.kind == DefinerKind::Group;
        // With `classdirs=true` a group may be the name of a directory.
        let may_name_directory = is_group && lint.definers.changed_files;
        if !counts_as_used && !may_name_directory && first.kind != DefinerKind::AutoDefine {
            let message = if is_group {
                format!("the class '{name}' is defined but never used")
            } else {
                format!("unused class '{name}' ({})", first.how)
            };
            // In the check of a whole site, a class of `define=` or the like may be a misspelling of a class that is tested.
            let meant = used
                .iter()
                .find(|used| lint.program.is_survey && !is_group && is_typo(&name.to_string(), &used.to_string()));
            found.push((
                first.pos.clone(),
                message,
                meant.map(|meant| format!("did you mean '{meant}'?")),
            ));
        }
    }

    for (pos, message, hint) in found {
        let severity = if hint.is_some() {
            Severity::Warning
        } else {
            Severity::Note
        };
        lint.say("unused-class", severity, &pos, message, hint);
    }
}

//! Classes: impossible predicates, undefined and unused classes, classes defined after their use.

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

/// Whether a name is unlikely to be a host name.
fn is_own_word(name: &BStr) -> bool {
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
            let word = word.strip_prefix(b"-").unwrap_or(word);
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

fn unknown(lint: &mut Lint<'_>, asked: &[(ClassExpr, Pos)]) {
    let mut places: BTreeMap<&BStr, (&Pos, usize)> = BTreeMap::new();
    // If all hosts are known, `members::check` reports the members of groups.
    let mut members = BTreeSet::new();
    if lint.is_closed {
        members.extend(members::plain(lint.program).map(|member| member.pos));
    }
    for (class, pos) in asked.iter().filter(|(_, pos)| !members.contains(pos)) {
        for name in class.names() {
            places.entry(name).or_insert((pos, 0)).1 += 1;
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

        let near = match hard_classes::shape(name) {
            Shape::Free => near(lint, name),
            // Perhaps a host that is not managed from here.
            Shape::Domain if !lint.host_classes.is_empty() => match near(lint, name) {
                None => continue,
                near => near,
            },
            _ => continue,
        };

        let whole = lint.whole && !lint.definers.open;
        let severity = match (&near, is_own_word(name)) {
            (Some(_), _) => Severity::Warning,
            _ if lint.is_closed => Severity::Warning,
            (None, _) if !whole || hosts.contains(name) => continue,
            (None, true) => Severity::Warning,
            (None, false) => Severity::Note,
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
    let order: BTreeMap<&Pos, usize> = text
        .assignments
        .iter()
        .enumerate()
        .map(|(at, assignment)| (&assignment.pos, at))
        .collect();
    let mut asked: Vec<(usize, ClassExpr, &Pos)> = Vec::new();
    for (at, assignment) in text.assignments.iter().enumerate() {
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

            let early = definers.iter().any(|definer| {
                definer.when() == When::Reading && order.get(&definer.pos).is_none_or(|defined| *defined < at)
            });
            let own = text
                .assignments
                .get(at)
                .is_some_and(|assignment| assignment.groups && assignment.name == name);
            if early || own || lint.definers.open || !reported.insert((class.text().into(), name.into())) {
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

/// Finds groups that get further members after another group was derived from them.
fn members_too_late(lint: &mut Lint<'_>) {
    let program = lint.program;
    // For each group that is defined so far, the groups that have been derived from it.
    let mut derived: BTreeMap<BString, BTreeMap<&BString, &Pos>> = BTreeMap::new();
    let mut outdated = BTreeMap::new();
    for assignment in program.assignments().filter(|assignment| assignment.groups) {
        for class in assignment
            .values
            .iter()
            .filter_map(uses::member)
            .chain([assignment.class.clone()])
        {
            for name in class.names().into_iter().filter(|name| assignment.name != **name) {
                if let Some(groups) = derived.get_mut(name) {
                    groups.insert(&assignment.name, &assignment.pos);
                    outdated.remove(&(BString::from(name), &assignment.name));
                }
            }
        }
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

fn unused(lint: &mut Lint<'_>, asked: &[(ClassExpr, Pos)]) {
    if !lint.whole || lint.definers.open || uses::looks_at_all(lint.program) {
        return;
    }

    let mut used: BTreeSet<BString> = BTreeSet::new();
    for (class, _) in asked {
        used.extend(class.names().into_iter().map(BString::from));
    }
    used.extend(uses::named_elsewhere(lint.program));

    // The wizard announces the classes of its examples for rules that are yet to be written.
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

        // Classes in the action sequence and persistent classes count as used.
        let first = &definers[0];
        let elsewhere = definers.iter().any(|definer| {
            matches!(
                definer.kind,
                DefinerKind::Sequence | DefinerKind::SetState | DefinerKind::Method
            )
        });

        let is_group = first.kind == DefinerKind::Group;
        // With `classdirs=true` a group may be the name of a directory.
        if !(elsewhere || first.kind == DefinerKind::AutoDefine || (is_group && lint.definers.changed_files)) {
            let message = if is_group {
                format!("the class '{name}' is defined but never used")
            } else {
                format!("unused class '{name}' ({})", first.how)
            };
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

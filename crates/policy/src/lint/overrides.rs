//! Promises that want different states of one object and may be active together.

use std::collections::HashMap;

use bstr::{BString, ByteSlice};

use super::{Lint, Severity};
use crate::classes::satisfy;
use crate::{Body, ClassExpr, Pos, Rule, Section};

/// Limit of objects per rule, because lists may expand to very many.
const MAX_OBJECTS: usize = 1000;
/// Limit of rules compared for one object.
const MAX_RULES: usize = 50;

/// The state that a rule wants of one object, as far as rules can contradict.
struct DesiredState<'a> {
    rule: &'a Rule,
    /// The mode, if the rule sets all bits.
    mode: Option<(u32, &'a Pos)>,
    owner: Option<(BString, &'a Pos)>,
    group: Option<(BString, &'a Pos)>,
    /// The source of a copy.
    copied: Option<BString>,
    /// The target of a link.
    linked: Option<BString>,
    /// The depth and the patterns of the rule, as a text. The modes and owners of two rules are compared only if this is equal.
    reach: BString,
}

pub(super) fn check(lint: &mut Lint<'_>) {
    let program = lint.program;
    let mut states: HashMap<BString, Vec<DesiredState<'_>>> = HashMap::new();
    // Only the values of a host tell whether rules with `when=` are active together.
    for rule in program.rules.iter().filter(|rule| !rule.has_conditions()) {
        for (object, state) in desired_states(lint, rule) {
            let known = states.entry(object).or_default();
            if known.len() < MAX_RULES {
                known.push(state);
            }
        }
    }

    let mut objects: Vec<(&BString, &Vec<DesiredState<'_>>)> =
        states.iter().filter(|(_, states)| states.len() > 1).collect();
    objects.sort_by_key(|(object, _)| *object);
    for (object, states) in objects {
        for (at, second) in states.iter().enumerate() {
            for first in &states[..at] {
                if satisfy::together(&first.rule.class, &second.rule.class) {
                    compare(lint, object, first, second);
                }
            }
        }
    }
}

/// A warning if one predicate implies the other; otherwise only a note, because both may never be true together.
fn severity(a: &ClassExpr, b: &ClassExpr) -> Severity {
    if satisfy::implies(a, b) || satisfy::implies(b, a) {
        Severity::Warning
    } else {
        Severity::Note
    }
}

/// Reports the contradictions between two rules for one object that may both be active. `first` is earlier in the policy.
fn compare(lint: &mut Lint<'_>, object: &BString, first: &DesiredState<'_>, second: &DesiredState<'_>) {
    let a = first.rule;
    let b = second.rule;
    let severity = severity(&a.class, &b.class);
    let both = if a.class == b.class {
        String::new()
    } else {
        format!(", where '{}' and '{}' are both true", a.class.text(), b.class.text())
    };

    // Different modes, owners or groups.
    if first.reach == second.reach {
        let mut differ = |what: &str, mine: Option<(String, &Pos)>, other: Option<(String, &Pos)>| {
            if let (Some((mine, pos)), Some((other, there))) = (mine, other)
                && mine != other
            {
                let message = format!("{object} gets {what}={mine} here and {what}={other} at {there}{both}");
                lint.say(
                    "contradiction",
                    severity,
                    pos,
                    message,
                    Some("each run would change it twice".into()),
                );
            }
        };

        let [second_mode, first_mode] =
            [second, first].map(|state| state.mode.map(|(bits, pos)| (format!("{bits:o}"), pos)));
        differ("mode", second_mode, first_mode);
        differ("owner", as_text(&second.owner), as_text(&first.owner));
        differ("group", as_text(&second.group), as_text(&first.group));
    }

    // Different sources or targets.
    for (one, other, how) in [
        (&second.copied, &first.copied, "is copied from"),
        (&second.linked, &first.linked, "is a link to"),
    ] {
        if let (Some(one), Some(other)) = (one, other)
            && one != other
        {
            let message = format!("{object} {how} {one} here, and {other} at {}{both}", a.pos);
            lint.say(
                "contradiction",
                severity,
                &b.pos,
                message,
                Some("the rule that runs last wins".into()),
            );
        }
    }
    report_undoing(lint, object, first, second, severity);
    report_undoing(lint, object, second, first, severity);
}

fn as_text<'a>(value: &Option<(BString, &'a Pos)>) -> Option<(String, &'a Pos)> {
    value.as_ref().map(|(text, pos)| (text.to_string(), *pos))
}

/// Reports if the rule of `undoing` edits a file that the rule of `made` copies, or removes an object that it creates.
fn report_undoing(
    lint: &mut Lint<'_>,
    object: &BString,
    made: &DesiredState<'_>,
    undoing: &DesiredState<'_>,
    severity: Severity,
) {
    let maker = made.rule;
    let undoer = undoing.rule;
    if undoer.section == Section::EditFiles && made.copied.is_some() && compares_content(maker) {
        let message = format!(
            "{object} is edited here, but the copy rule at {} compares its content",
            maker.pos
        );
        let hint = "each run copies it and edits it again; copy to another name, or edit the original";
        lint.say("edited-copy", severity, &undoer.pos, message, Some(hint.into()));
    }

    let makes = match maker.section {
        Section::Files => maker.attrs.get("action").is_some_and(|attr| {
            attr.value.eq_ignore_ascii_case(b"touch") || attr.value.eq_ignore_ascii_case(b"create")
        }),
        Section::Copy | Section::Links | Section::Directories => true,
        Section::EditFiles => {
            matches!(&maker.body, Body::Edit(commands) if commands.iter().any(|c| c.name == "AutoCreate"))
        }
        _ => false,
    };

    let warns = undoer
        .attrs
        .get("action")
        .is_some_and(|attr| attr.value.eq_ignore_ascii_case(b"warn"));
    let removes = undoer.section == Section::Disable && undoer.attrs.get("rotate").is_none() && !warns;

    // `type=file` ignores links, `type=link` ignores files.
    let makes_link = maker.section == Section::Links;
    let spares_this_kind = undoer.attrs.get("type").is_some_and(|attr| {
        let removes_links = attr.value.to_ascii_lowercase().starts_with(b"link");
        removes_links != makes_link
    });
    // Moving a file to a destination, or out of the way of a link, prepares its replacement on purpose.
    let moved_first = undoer.destination().is_some() || makes_link;
    if makes && removes && !spares_this_kind && !moved_first {
        let message = format!(
            "{object} is removed here, but created by {} at {}",
            maker.section.name(),
            maker.pos
        );
        lint.say(
            "made-and-removed",
            severity,
            &undoer.pos,
            message,
            Some("each run would do both".into()),
        );
    }
}

/// Whether a copy compares the content of the files. Only such a copy overwrites an edited file; one that compares times does not.
fn compares_content(rule: &Rule) -> bool {
    rule.attrs.get("type").is_some_and(|attr| {
        let kind = attr.value.to_ascii_lowercase();
        ["checksum", "sum", "byte", "binary", "any"]
            .iter()
            .any(|name| kind == name.as_bytes())
    })
}

/// The objects of a rule and the wanted state of each.
fn desired_states<'a>(lint: &Lint<'_>, rule: &'a Rule) -> Vec<(BString, DesiredState<'a>)> {
    let context = &lint.program.context;
    let value = |name: &str| {
        rule.attrs
            .get(name)
            .map(|attr| (context.expand(attr.value.as_bstr()), &attr.pos))
    };
    let recurse = value("recurse").is_some_and(|(text, _)| text != "0");
    let state = || DesiredState {
        rule,
        mode: value("mode").and_then(|(text, pos)| Some((whole_mode(&text)?, pos))),
        owner: value("owner"),
        group: value("group"),
        copied: None,
        linked: None,
        reach: reach(rule, lint.program.is_survey),
    };

    // `/etc/.` and `/etc/` are `/etc`.
    let normalized = |object: BString| {
        let object = object.strip_suffix(b"/.").map_or(object.clone(), BString::from);
        let trimmed = if object.len() > 1 {
            object.trim_end_with(|c| c == '/')
        } else {
            &object
        };
        BString::from(trimmed)
    };

    let promiser = rule.promiser.as_bstr();
    let mut found: Vec<(BString, DesiredState<'a>)> = Vec::new();
    match rule.section {
        Section::Files | Section::Directories | Section::Disable => {
            found.extend(
                context
                    .iterate(promiser)
                    .into_iter()
                    .take(MAX_OBJECTS)
                    .map(|object| (normalized(object), state())),
            );
        }
        // With this setting the first copy of a file wins.
        Section::Copy if context.is_set("SingleCopy") => {}
        Section::Copy => {
            let dest = rule.destination();
            let server = value("server").map_or_default(|(text, _)| text);
            for (source, dest) in context
                .iterate_tied(promiser, dest.unwrap_or_default())
                .into_iter()
                .take(MAX_OBJECTS)
            {
                let mut state = state();
                let purges = rule
                    .attrs
                    .get("purge")
                    .is_some_and(|attr| attr.value.eq_ignore_ascii_case(b"true"));
                // Several trees may be copied over each other unless one of them purges.
                if !recurse || purges {
                    state.copied = Some(if server.is_empty() {
                        source
                    } else {
                        format!("{server}:{source}").into()
                    });
                }
                found.push((normalized(dest), state));
            }
        }
        Section::Links => {
            if let Body::Link {
                to, children: false, ..
            } = &rule.body
            {
                let mut state = state();
                state.linked = Some(context.expand(to.as_bstr()));
                found.push((normalized(context.expand(promiser)), state));
            }
        }
        Section::EditFiles => found.push((normalized(context.expand(promiser)), state())),
        _ => {}
    }
    found
}

/// The attributes that select the objects of a rule, as one text. It is only compared with that of another rule: equal texts mean that
/// both rules act on the same objects.
fn reach(rule: &Rule, is_survey: bool) -> BString {
    let mut reach = BString::default();
    let mut recurse = false;
    for attr in &rule.attrs.0 {
        match attr.name {
            "recurse" => recurse = attr.value != "0",
            // Without any `recurse=`, `fixall`, `fixplain` and `fixdirs` count as the same action. This holds only in a survey, which
            // reads the policy of all hosts at once. The lint of one host's policy compares the actions as they are written.
            "action" if is_survey && rule.attrs.get("recurse").is_none() && attr.value.starts_with(b"fix") => {
                reach.extend(b"action=fix ")
            }
            "include" | "exclude" | "ignore" | "filter" | "pattern" | "action" | "links" | "type" => {
                reach.extend_from_slice(format!("{}={} ", attr.name, attr.value).as_bytes());
            }
            _ => {}
        }
    }

    // Rules for a single object can match across sections. The attributes of such a copy select nothing, so its text is empty, as is
    // that of any other rule without selecting attributes. Recursive rules match only within their section.
    match recurse {
        false if rule.section == Section::Copy => BString::default(),
        false => reach,
        true => format!("{} recurse {reach}", rule.section.name()).into(),
    }
}

/// A mode that sets all bits: `644` or `=644`. Relative modes do not contradict reliably.
fn whole_mode(text: &BString) -> Option<u32> {
    let digits = text.trim_prefix(b"=").to_str().ok()?;
    u32::from_str_radix(digits, 8).ok()
}

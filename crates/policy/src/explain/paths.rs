//! The rules that touch an object.

use bstr::{BStr, BString, ByteSlice};

use super::{About, Explained, Mention, sequence_index};
use crate::footprint::{RESOLVER_FILE, Reach, exclusion, matches_by_name, reach, recursion_depth};
use crate::keywords::builtin_variables;
use crate::program::uses;
use crate::{Body, EditCommand, Program, Rule, Section};

/// Limit of objects per rule.
const MAX_OBJECTS: usize = 10_000;
/// Further commands of an edit are only counted.
const MAX_SHOWN_COMMANDS: usize = 3;

/// The effect of a rule on an object.
struct Effect {
    relation: &'static str,
    does: String,
    /// The properties it sets.
    decides: Vec<&'static str>,
}

fn touches(does: String, decides: Vec<&'static str>) -> Option<Effect> {
    Some(Effect {
        relation: "touches",
        does,
        decides,
    })
}

fn reads(does: String) -> Option<Effect> {
    Some(Effect {
        relation: "reads",
        does,
        decides: Vec::new(),
    })
}

pub(super) fn explain(program: &Program, path: &BStr) -> Explained {
    let path = match path.trim_end_with(|c| c == '/') {
        b"" => b"/".as_bstr(),
        trimmed => trimmed.as_bstr(),
    };
    let mut found: Vec<(usize, &Rule, Mention)> = Vec::new();
    for (number, rule) in program.rules.iter().enumerate() {
        let Some(effect) = effect(program, rule, path) else {
            continue;
        };

        let mention = Mention {
            relation: effect.relation,
            pos: rule.pos.clone(),
            section: rule.section.name(),
            class: rule.class.clone(),
            holds: program.context.holds(&rule.class),
            turn: sequence_index(program, rule.section),
            does: effect.does,
            decides: effect.decides,
        };
        found.push((number, rule, mention));
    }

    // Run order: by entry of the action sequence, `+>` links before `->`, then text order.
    let is_single_link = |rule: &Rule| matches!(rule.body, Body::Link { children: false, .. });
    found.sort_by_key(|(number, rule, mention)| (mention.turn.unwrap_or(usize::MAX), is_single_link(rule), *number));
    let mut mentions: Vec<Mention> = found.into_iter().map(|(.., mention)| mention).collect();
    let mut facts = last_words(&mut mentions);
    facts.extend(autodefined(program, path));
    if let Some(text) = access(program, path) {
        facts.push(text);
    }

    Explained {
        about: About::Path,
        word: path.into(),
        known: !mentions.is_empty(),
        facts,
        mentions,
    }
}

/// Keeps in each mention only the properties it has the last word on, and lists the properties that several rules set.
fn last_words(mentions: &mut [Mention]) -> Vec<String> {
    let mut facts = Vec::new();
    for aspect in ["existence", "content", "mode", "owner", "group"] {
        let acting: Vec<usize> = (0..mentions.len())
            .filter(|at| mentions[*at].decides.contains(&aspect))
            .collect();
        let live: Vec<usize> = acting
            .iter()
            .copied()
            .filter(|at| mentions[*at].holds && mentions[*at].turn.is_some())
            .collect();
        for at in &acting {
            if Some(at) != live.last() {
                mentions[*at].decides.retain(|known| *known != aspect);
            }
        }

        if let [.., before, last] = live.as_slice() {
            let before = &mentions[*before];
            let last = &mentions[*last];
            facts.push(format!(
                "{aspect}: {} at {} takes precedence over {} at {}",
                last.section, last.pos, before.section, before.pos
            ));
        }
    }
    facts
}

fn autodefined(program: &Program, path: &BStr) -> Vec<String> {
    let bound = program.context.bound("autodefine");
    bound
        .into_iter()
        .filter(|(_, pattern)| dsau_base::text::wildcard::matches(&program.context.expand(pattern.as_bstr()), path))
        .map(|(class, _)| format!("autodefine: copying to it sets the class {} first", class.text()))
        .collect()
}

/// Names the first `admit` rule that covers the path. Later rules for the same directory apply together with it.
fn access(program: &Program, path: &BStr) -> Option<String> {
    let covers = |rule: &&Rule| {
        let paths = program.context.iterate(rule.promiser.as_bstr());
        program.context.holds(&rule.class)
            && paths
                .iter()
                .any(|above| matches!(reach(above, path), Some(Reach::Named | Reach::Below(_))))
    };
    let rule = program.section(Section::Admit).find(covers)?;
    Some(format!(
        "access: the admit rules for {} apply, starting at {}",
        rule.promiser, rule.pos
    ))
}

/// The expanded attributes of a rule, other than those in `omitted`.
fn attributes(program: &Program, rule: &Rule, omitted: &[&str]) -> String {
    let mut text = String::new();
    for attr in rule.attrs.0.iter().filter(|attr| !omitted.contains(&attr.name)) {
        let value = program.context.expand(attr.value.as_bstr());
        text.push_str(&format!(" {}={value}", attr.name));
    }
    text
}

/// The permission properties that a rule sets.
fn permissions(rule: &Rule) -> Vec<&'static str> {
    ["mode", "owner", "group"]
        .into_iter()
        .filter(|name| rule.attrs.get(name).is_some())
        .collect()
}

/// The properties that a rule of `files:` sets. It sets none if its action only warns.
fn decided_by_files(rule: &Rule) -> Vec<&'static str> {
    let action = rule
        .attrs
        .get("action")
        .map(|attr| attr.value.to_ascii_lowercase())
        .unwrap_or_default();
    let mut decides = permissions(rule);
    if action == b"touch" || action == b"create" {
        decides.push("existence");
    } else if !action.starts_with(b"fix") {
        decides.clear();
    }
    decides
}

/// What a rule does with the path. `None` if it does not concern the path.
fn effect(program: &Program, rule: &Rule, path: &BStr) -> Option<Effect> {
    let context = &program.context;
    let text = crate::validate::list_text(rule, context);
    let objects = || context.iterate(text.as_bstr()).into_iter().take(MAX_OBJECTS);
    match rule.section {
        Section::Copy => copy(program, rule, path),
        Section::Files => {
            let reached =
                objects().find_map(|object| swept(program, rule, &object, path, recursion_depth(program, rule)))?;
            touches(
                format!("checks it{}:{}", reached.description, attributes(program, rule, &[])),
                decided_by_files(rule),
            )
        }
        Section::Tidy => {
            let levels = recursion_depth(program, rule).saturating_add(1);
            let reached = objects().find_map(|object| match reach(&object, path)? {
                Reach::Named => None,
                _ => swept(program, rule, &object, path, levels),
            })?;
            touches(
                format!("removes it{}:{}", reached.description, attributes(program, rule, &[])),
                vec!["existence"],
            )
        }
        Section::Directories => {
            let mut decides = permissions(rule);
            decides.push("existence");
            objects().find_map(|object| match reach(&object, path) {
                Some(Reach::Named) => touches(
                    format!("makes the directory:{}", attributes(program, rule, &[])),
                    decides.clone(),
                ),
                _ if path != "/" && matches!(reach(&path.into(), object.as_bstr()), Some(Reach::Below(_))) => {
                    touches(format!("creates it as a parent of {object}"), Vec::new())
                }
                _ => None,
            })
        }
        Section::Disable => objects().find_map(|object| match reach(&object, path)? {
            Reach::Below(_) => None,
            _ => touches(
                format!("disables it:{}", attributes(program, rule, &[])),
                vec!["existence"],
            ),
        }),
        Section::Links => link(program, rule, path),
        Section::EditFiles => edit(program, rule, path),
        Section::Disks => objects().find_map(|object| match reach(&object, path)? {
            Reach::Named => reads(format!("requires it:{}", attributes(program, rule, &[]))),
            _ => None,
        }),
        Section::Resolve if path == RESOLVER_FILE => touches(
            format!("names the server {}", context.expand(rule.promiser.as_bstr())),
            vec!["content"],
        ),
        Section::ShellCommands => objects()
            .find(|text| names_path(text, path))
            .and_then(|text| reads(format!("runs {}", uses::shown(&text)))),
        Section::Services => {
            let top = rule
                .watched_paths()
                .flat_map(|path| context.iterate(path))
                .find(|top| reach(top, path).is_some())?;
            reads(format!(
                "watches {top} for the service {}",
                context.expand(rule.promiser.as_bstr())
            ))
        }
        Section::Processes => match &rule.body {
            Body::Restart(command) => {
                let text = context.expand(command.as_bstr());
                if !names_path(&text, path) {
                    return None;
                }
                reads(format!("restarts with {}", uses::shown(&text)))
            }
            _ => None,
        },
        Section::Admit | Section::Deny => objects().find_map(|object| match reach(&object, path)? {
            Reach::Matched => None,
            _ => {
                let Body::Members(members) = &rule.body else {
                    return None;
                };
                let hosts: Vec<String> = members
                    .iter()
                    .map(|(word, _)| context.expand(word.as_bstr()).to_string())
                    .collect();
                let verb = if rule.section == Section::Admit {
                    "admits"
                } else {
                    "denies"
                };
                reads(format!("{verb} {}:{}", hosts.join(" "), attributes(program, rule, &[])))
            }
        }),
        _ => None,
    }
}

/// How a rule comes to a path.
struct Sweep {
    /// For the message.
    description: String,
    /// A pattern of the rule leaves the path out.
    is_excluded: bool,
}

/// Whether a sweep of `object` reaches the path within `levels`.
fn swept(program: &Program, rule: &Rule, object: &BString, path: &BStr, levels: usize) -> Option<Sweep> {
    let (description, is_excluded) = match reach(object, path)? {
        Reach::Named => (String::new(), false),
        Reach::Matched => (format!(" by the wildcard {object}"), false),
        Reach::Below(depth) if depth <= levels => match exclusion(program, rule, path, depth) {
            Some(why) => (format!(" in the recursive scan of {object}, but {why}"), true),
            None => (format!(" in the recursive scan of {object}"), false),
        },
        Reach::Below(_) => return None,
    };
    Some(Sweep {
        description,
        is_excluded,
    })
}

fn copy(program: &Program, rule: &Rule, path: &BStr) -> Option<Effect> {
    let dest = rule.destination().unwrap_or_default();
    let server = rule
        .attrs
        .get("server")
        .map(|attr| program.context.expand(attr.value.as_bstr()));
    let from = server
        .filter(|server| server != "localhost")
        .map(|server| format!("{server}:"))
        .unwrap_or_default();

    // Whether such a copy has the file depends on its source, which the caller gets from `class_dirs`.
    if rule.has_class_dirs() {
        return None;
    }

    let levels = recursion_depth(program, rule);
    let pairs = program.context.iterate_tied(rule.promiser.as_bstr(), dest);
    pairs.into_iter().take(MAX_OBJECTS).find_map(|(source, dest)| {
        let rest = attributes(program, rule, &["destination", "server"]);
        if let Some(reached) = swept(program, rule, &dest, path, levels) {
            let mut decides = permissions(rule);
            decides.extend(["existence", "content"]);
            if reached.is_excluded {
                decides.clear();
            }
            return touches(
                format!("copies it from {from}{source}{}:{rest}", reached.description),
                decides,
            );
        }

        // Only a local copy reads a path of this host.
        if !from.is_empty() {
            return None;
        }
        let local = swept(program, rule, &source, path, levels)?;
        reads(format!("copies it to {dest}{}:{rest}", local.description))
    })
}

fn link(program: &Program, rule: &Rule, path: &BStr) -> Option<Effect> {
    let Body::Link { to, children, .. } = &rule.body else {
        return None;
    };

    let from = program.context.expand(rule.promiser.as_bstr());
    let rest = attributes(program, rule, &[]);
    for to in program.context.iterate(to.as_bstr()).into_iter().take(MAX_OBJECTS) {
        match (children, reach(&from, path)) {
            (false, Some(Reach::Named)) => {
                return touches(format!("makes it a link to {to}:{rest}"), vec!["existence", "content"]);
            }
            (true, Some(Reach::Below(depth))) if depth <= recursion_depth(program, rule).saturating_add(1) => {
                return touches(
                    format!("makes it a link to the same name in {to}, if that exists:{rest}"),
                    vec!["existence", "content"],
                );
            }
            _ => {}
        }

        if reach(&to, path) == Some(Reach::Named) {
            return reads(format!("makes {from} a link to it:{rest}"));
        }
    }
    None
}

fn edit(program: &Program, rule: &Rule, path: &BStr) -> Option<Effect> {
    let Body::Edit(commands) = &rule.body else {
        return None;
    };

    let object = program.context.expand(rule.promiser.as_bstr());
    let value = |name: &str| {
        commands
            .iter()
            .find(|command| command.name == name)
            .map(|command| &command.arg)
    };
    let levels = value("Recurse").map_or(1, |text| {
        if text == "inf" {
            usize::MAX
        } else {
            text.to_str().ok().and_then(|t| t.parse().ok()).unwrap_or(1)
        }
    });

    let name = path.rsplit(|byte| *byte == b'/').next().unwrap_or_default();
    let matches_name = |what: &str| {
        commands
            .iter()
            .filter(|command| command.name == what)
            .any(|command| matches_by_name(&command.arg, name))
    };
    match reach(&object, path)? {
        Reach::Below(depth) if depth > levels || matches_name("Exclude") || matches_name("Ignore") => return None,
        Reach::Below(_) if value("Include").is_some() && !matches_name("Include") => return None,
        // A rule for a plain file does not reach below it.
        Reach::Below(_) if value("Include").is_none() && value("Recurse").is_none() => return None,
        _ => {}
    }

    let does = |command: &EditCommand| {
        format!("{} {}", command.name, uses::shown(&command.arg))
            .trim_end()
            .to_string()
    };
    let mut shown: Vec<String> = commands.iter().take(MAX_SHOWN_COMMANDS).map(does).collect();
    if commands.len() > MAX_SHOWN_COMMANDS {
        shown.push(format!("and {} more", commands.len() - MAX_SHOWN_COMMANDS));
    }

    let mut decides = vec!["content"];
    if value("AutoCreate").is_some() {
        decides.push("existence");
    }
    touches(format!("edits it: {}", shown.join(", ")), decides)
}

/// Whether a command line contains the path as a word.
fn names_path(text: &BString, path: &BStr) -> bool {
    let ends = |byte: Option<&u8>| byte.is_none_or(|byte| !byte.is_ascii_alphanumeric() && !b"_-./".contains(byte));
    path.len() > 1
        && text
            .find_iter(path)
            .any(|at| ends(text[..at].last()) && ends(text.get(at + path.len())))
        && builtin_variables::character(path).is_none()
}

//! Explains a path: which rules change or read it, and which of them decides each of its properties, such as its mode.
//!
//! An *object* is a path that a rule names, after its variables and lists are expanded. A rule reaches the explained path if an object is
//! that path, matches it by a wildcard, or is a directory above it that the rule descends into.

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

/// The effect of a rule on the explained path.
struct Effect {
    /// `touches` or `reads`.
    relation: &'static str,
    /// What the rule does, for the message.
    does: String,
    /// The properties of the path that the rule sets: `existence`, `content`, `mode`, `owner` or `group`.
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
            does: if rule.is_switched_off() {
                format!("switched off by {}; otherwise {}", conditions_of(rule), effect.does)
            } else {
                effect.does
            },
            decides: effect.decides,
        };
        found.push((number, rule, mention));
    }

    // Run order: by entry of the action sequence, `+>` links before `->`, then text order.
    let is_single_link = |rule: &Rule| matches!(rule.body, Body::Link { children: false, .. });
    found.sort_by_key(|(number, rule, mention)| (mention.turn.unwrap_or(usize::MAX), is_single_link(rule), *number));
    let mut mentions: Vec<Mention> = found.into_iter().map(|(.., mention)| mention).collect();
    let mut facts = keep_last_deciders(&mut mentions);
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

fn conditions_of(rule: &Rule) -> String {
    let conditions: Vec<_> = rule.conditions().map(|condition| condition.to_string()).collect();
    conditions.join(" ")
}

/// If several rules set a property, the last one that runs decides. Removes the property from the other mentions, and returns a
/// sentence for each property that one rule overrides. The mentions are in run order.
fn keep_last_deciders(mentions: &mut [Mention]) -> Vec<String> {
    let mut facts = Vec::new();
    for property in ["existence", "content", "mode", "owner", "group"] {
        // `setters` and `running` hold indices into `mentions`.
        let setters: Vec<usize> = (0..mentions.len())
            .filter(|at| mentions[*at].decides.contains(&property))
            .collect();
        // A rule runs if its class holds, and the action sequence has its action.
        let running: Vec<usize> = setters
            .iter()
            .copied()
            .filter(|at| mentions[*at].holds && mentions[*at].turn.is_some())
            .collect();
        for at in &setters {
            if Some(at) != running.last() {
                mentions[*at].decides.retain(|known| *known != property);
            }
        }

        if let [.., before, last] = running.as_slice() {
            let before = &mentions[*before];
            let last = &mentions[*last];
            facts.push(format!(
                "{property}: {} at {} takes precedence over {} at {}",
                last.section, last.pos, before.section, before.pos
            ));
        }
    }
    facts
}

/// A sentence for each pattern of `AutoDefine` that matches the path.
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
    for attr in rule
        .attrs
        .0
        .iter()
        .filter(|attr| !omitted.contains(&attr.name) && attr.name != crate::WHEN)
    {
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

/// The properties that a rule of `files:` sets. `touch` and `create` set the permissions and create the file, the `fix…`
/// actions set only the permissions, and all other actions set nothing.
fn decided_by_files(rule: &Rule) -> Vec<&'static str> {
    let action = rule
        .attrs
        .get("action")
        .map_or_default(|attr| attr.value.to_ascii_lowercase());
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
                objects().find_map(|object| sweep_to(program, rule, &object, path, recursion_depth(program, rule)))?;
            touches(
                format!("checks it{}:{}", reached.description, attributes(program, rule, &[])),
                decided_by_files(rule),
            )
        }
        Section::Tidy => {
            // `tidy:` acts on the content of a directory even without recursion, and never on the directory itself.
            let levels = recursion_depth(program, rule).saturating_add(1);
            let reached = objects().find_map(|object| match reach(&object, path)? {
                Reach::Named => None,
                _ => sweep_to(program, rule, &object, path, levels),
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
                // The arguments are reversed: the directory of the rule is below the path.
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
        Section::Releases => objects().find_map(|object| {
            reach(&object, path)?;
            let text = format!(
                "builds {object} beside the running release:{}",
                attributes(program, rule, &[])
            );
            touches(text, Vec::new())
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

/// How a rule reaches a path: directly, by a wildcard or by recursion.
struct Sweep {
    /// A part of the message, such as ` by the wildcard /etc/*`. Empty if the rule names the path directly.
    description: String,
    /// A pattern of the rule leaves the path out.
    is_excluded: bool,
}

/// How a rule comes from its `object` to the path, if it descends at most `levels`. `None` if it does not get there.
fn sweep_to(program: &Program, rule: &Rule, object: &BString, path: &BStr, levels: usize) -> Option<Sweep> {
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
    // `HOST:` for a copy from a server, and empty for a local copy.
    let server_prefix = server
        .filter(|server| server != "localhost")
        .map_or_default(|server| format!("{server}:"));

    // A copy with `classdirs=` touches the path only if its source has a golden file for that path. The policy does not tell that, so
    // such a rule is left out here; the caller finds it through `class_dirs`.
    if rule.has_class_dirs() {
        return None;
    }

    let levels = recursion_depth(program, rule);
    let pairs = program.context.iterate_tied(rule.promiser.as_bstr(), dest);
    pairs.into_iter().take(MAX_OBJECTS).find_map(|(source, dest)| {
        let attrs = attributes(program, rule, &["destination", "server"]);
        // Is the path a destination of the copy? If not, it may still be a source.
        if let Some(reached) = sweep_to(program, rule, &dest, path, levels) {
            let mut decides = permissions(rule);
            decides.extend(["existence", "content"]);
            if reached.is_excluded {
                decides.clear();
            }
            return touches(
                format!("copies it from {server_prefix}{source}{}:{attrs}", reached.description),
                decides,
            );
        }

        // Only a local copy reads a path of this host.
        let is_remote = !server_prefix.is_empty();
        if is_remote {
            return None;
        }
        let local = sweep_to(program, rule, &source, path, levels)?;
        reads(format!("copies it to {dest}{}:{attrs}", local.description))
    })
}

fn link(program: &Program, rule: &Rule, path: &BStr) -> Option<Effect> {
    let Body::Link { to, children, .. } = &rule.body else {
        return None;
    };

    let from = program.context.expand(rule.promiser.as_bstr());
    let attrs = attributes(program, rule, &[]);
    for to in program.context.iterate(to.as_bstr()).into_iter().take(MAX_OBJECTS) {
        // `->` makes one link. `+>` makes a link below `from` for each child of the target.
        match (children, reach(&from, path)) {
            (false, Some(Reach::Named)) => {
                return touches(format!("makes it a link to {to}:{attrs}"), vec!["existence", "content"]);
            }
            (true, Some(Reach::Below(depth))) if depth <= recursion_depth(program, rule).saturating_add(1) => {
                return touches(
                    format!("makes it a link to the same name in {to}, if that exists:{attrs}"),
                    vec!["existence", "content"],
                );
            }
            _ => {}
        }

        if reach(&to, path) == Some(Reach::Named) {
            return reads(format!("makes {from} a link to it:{attrs}"));
        }
    }
    None
}

fn edit(program: &Program, rule: &Rule, path: &BStr) -> Option<Effect> {
    let Body::Edit(commands) = &rule.body else {
        return None;
    };

    let object = program.context.expand(rule.promiser.as_bstr());
    let argument_of = |name: &str| {
        commands
            .iter()
            .find(|command| command.name == name)
            .map(|command| &command.arg)
    };
    let levels = argument_of("Recurse").map_or(1, |text| {
        if text == "inf" {
            usize::MAX
        } else {
            text.to_str().ok().and_then(|t| t.parse().ok()).unwrap_or(1)
        }
    });

    // The patterns of `Include`, `Exclude` and `Ignore` apply to the last name of the path.
    let name = path.rsplit(|byte| *byte == b'/').next().unwrap_or_default();
    let matches_name = |command_name: &str| {
        commands
            .iter()
            .filter(|command| command.name == command_name)
            .any(|command| matches_by_name(&command.arg, name))
    };
    // A path below the object is not edited if it is too deep, is excluded, or is missing from the patterns of `Include`.
    match reach(&object, path)? {
        Reach::Below(depth) if depth > levels || matches_name("Exclude") || matches_name("Ignore") => return None,
        Reach::Below(_) if argument_of("Include").is_some() && !matches_name("Include") => return None,
        // Without `Include` and `Recurse` the rule is for a plain file, and does not reach below it.
        Reach::Below(_) if argument_of("Include").is_none() && argument_of("Recurse").is_none() => return None,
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
    if argument_of("AutoCreate").is_some() {
        decides.push("existence");
    }
    touches(format!("edits it: {}", shown.join(", ")), decides)
}

/// Whether a command line contains the path as a word: `/etc/motd` is in `cat /etc/motd`, but not in `cat /etc/motd.old`.
/// `/` alone never counts.
fn names_path(text: &BString, path: &BStr) -> bool {
    let is_boundary =
        |byte: Option<&u8>| byte.is_none_or(|byte| !byte.is_ascii_alphanumeric() && !b"_-./".contains(byte));
    path.len() > 1
        && text
            .find_iter(path)
            .any(|at| is_boundary(text[..at].last()) && is_boundary(text.get(at + path.len())))
        && builtin_variables::character(path).is_none()
}

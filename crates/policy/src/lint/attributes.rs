//! Invalid values of attributes, and filters that do not exist. The parser accepts them: the agent ignores some of them, as
//! cfengine 2 does, and skips the promise for others.

use bstr::{BStr, BString, ByteSlice};
use nix::sys::signal::Signal;

use super::Lint;
use super::settings::hint_of_words;
use crate::validate::COPY_TYPES;
use crate::{Body, Ere, Pos, Section, signal};
use dsau_base::text::did_you_mean;

/// The attributes that take one of a few words: the section, the name of the attribute, and the valid words.
const WORDS: &[(Section, &str, &[&str])] = &[
    (
        Section::Copy,
        "backup",
        &["true", "false", "timestamp", "on", "off", "yes", "no"],
    ),
    (Section::Copy, "timestamps", &["preserve", "keep"]),
    (Section::Links, "nofile", &["force", "kill"]),
    (Section::Links, "copytype", COPY_TYPES),
    (
        Section::Tidy,
        "rmdirs",
        &["true", "false", "all", "sub", "on", "off", "yes", "no"],
    ),
    (Section::Tidy, "dirlinks", &["keep", "tidy", "delete"]),
];

pub(super) fn check(lint: &mut Lint<'_>) {
    let context = &lint.program.context;
    let filters: Vec<BString> = lint
        .program
        .section(Section::Filters)
        .map(|rule| context.expand(rule.promiser.as_bstr()))
        .collect();
    let mut found = Vec::new();
    for rule in &lint.program.rules {
        for attr in &rule.attrs.0 {
            let value = context.expand(attr.value.as_bstr());
            // The value has a variable that may be set while rules run, so it cannot be judged yet.
            if value.contains(&b'$') {
                continue;
            }

            let words = WORDS
                .iter()
                .find(|(section, name, _)| *section == rule.section && *name == attr.name);
            let finding = match (attr.name, words) {
                ("filter", _) => unknown_filter(&value, &filters),
                ("signal", _) => unknown_signal(value.as_bstr()),
                (name, Some((.., words))) => unknown_word(name, &value, words),
                _ => None,
            };
            if let Some((message, hint)) = finding {
                found.push((attr.pos.clone(), message, hint));
            }
        }
    }

    wrong_patterns(lint, &mut found);
    for (pos, message, hint) in found {
        lint.warn("unknown-value", &pos, message, &hint);
    }
}

/// Regular expressions that the agent would only find wrong when it uses them.
fn wrong_patterns(lint: &Lint<'_>, found: &mut Vec<(Pos, String, String)>) {
    let mut check = |text: &BString, pos: &Pos| {
        let text = lint.program.context.expand(text.as_bstr());
        if !text.contains(&b'$')
            && let Err(error) = Ere::new(&text)
        {
            let hint = "escape special characters with a backslash";
            found.push((pos.clone(), error.to_string(), hint.to_string()));
        }
    };

    for rule in &lint.program.rules {
        match &rule.body {
            Body::Edit(commands) => {
                let takes_pattern = |name: &str| {
                    (name.contains("Matching") && !name.ends_with("FileItems"))
                        || ["ReplaceAll", "ReplaceFirst"].contains(&name)
                };
                for command in commands.iter().filter(|command| takes_pattern(command.name)) {
                    check(&command.arg, &command.pos);
                }
            }
            // The promiser of a rule of `processes:` is a pattern, except for `SetOptionString`, where it is the options of ps.
            Body::SetOptionString => {}
            _ if rule.section == Section::Processes => check(&rule.promiser, &rule.pos),
            _ => {}
        }
    }
}

/// The message and the hint for an invalid value, or `None` for a valid one. The next two functions return the same.
fn unknown_word(name: &str, value: &BString, words: &[&str]) -> Option<(String, String)> {
    let hint = hint_of_words(value.as_bstr(), words)?;
    Some((format!("invalid value '{value}' for {name}="), hint))
}

fn unknown_signal(value: &BStr) -> Option<(String, String)> {
    if value.eq_ignore_ascii_case(b"none") || signal(value).is_some() {
        return None;
    }
    // The names without `SIG`: `hup` for `SIGHUP`.
    let names: Vec<String> = Signal::iterator()
        .map(|signal| signal.as_str()[3..].to_ascii_lowercase())
        .collect();
    let near = did_you_mean(value, names.iter().map(String::as_str));
    Some((
        format!("unknown signal '{value}': nothing is sent"),
        near.unwrap_or_else(|| "kill -l lists them".into()),
    ))
}

fn unknown_filter(value: &BString, filters: &[BString]) -> Option<(String, String)> {
    if filters.contains(value) {
        return None;
    }
    let near = did_you_mean(value, filters.iter().filter_map(|name| name.to_str().ok()));
    Some((
        format!("undefined filter '{value}': nothing is filtered"),
        near.unwrap_or_else(|| "filters: defines them".into()),
    ))
}

//! References that are neither to a variable nor to a value. Such a reference stays as text, which is dangerous in a command: a
//! shell would take `$(dir)` as a call of the command `dir`, and go on with its output.
//!
//! A reference is "foreign" if it is meant for another program than the agent, as `${HOME}` in a shell command is.

use bstr::{BStr, BString, ByteSlice};

use super::reference::top_name;
use crate::program::uses::{self, Reader, Used};
use crate::{Context, Pos, Rule};

/// Commands that often appear as `$(command)` in shell text.
static COMMANDS: &[&str] = &[
    "hostname",
    "pwd",
    "whoami",
    "uname",
    "tty",
    "nproc",
    "id",
    "logname",
    "who",
    "uptime",
    "mktemp",
    "dirname",
    "basename",
    "cat",
    "runlevel",
    "domainname",
    "dnsdomainname",
    "users",
    "groups",
    "locale",
    "getconf",
];

pub struct UnknownReference<'r> {
    pub written: BString,
    /// The first part of its name.
    pub name: String,
    pub pos: &'r Pos,
    /// Another program reads the text after the agent: a shell, or the reader of an edited file.
    pub may_be_foreign: bool,
    /// The reference has a form that is common in a shell, as `$(hostname)` and `${HOME}` have.
    pub looks_foreign: bool,
    /// The reference stands in the text of the rule itself, not in the text of a variable that the rule uses. False for `$( name )`.
    pub is_direct: bool,
}

impl UnknownReference<'_> {
    /// Whether an agent skips the rule with this reference. On a strict site it always does. Elsewhere it does so only if the host has
    /// values, and the reference stands in the rule itself, in a text that no other program reads.
    pub fn is_refused(&self, context: &Context) -> bool {
        context.site_rules().refuses_unknown_names
            || (self.is_direct && !self.may_be_foreign && !context.values().is_empty())
    }

    pub fn message(&self) -> String {
        format!("no value for {}", self.written)
    }

    pub fn hint(&self) -> String {
        if (self.written.contains(&b' ') || !is_name(&self.name)) && !self.looks_foreign {
            return "a reference has only a name between its brackets; $(dollar) is a literal '$'".into();
        }
        format!(
            "set it in values/ or in control:, or write $(dollar){} to keep it as text",
            self.written[1..].as_bstr()
        )
    }
}

pub fn unknown_references<'r>(rule: &'r Rule, context: &Context) -> Vec<UnknownReference<'r>> {
    let mut all = Vec::new();
    uses::rule_texts(rule, &mut |used| all.extend(in_text(&used, context)));
    all
}

pub(crate) fn in_text<'r>(used: &Used<'r>, context: &Context) -> Vec<UnknownReference<'r>> {
    let may_be_foreign = used.reader != Reader::Agent;
    // Whether the first word is a variable or a value that the shell does not know, as `dir` in `$(dir/x)` and `${dir:-x}`.
    let begins_with_policy_name = |inner: &str| {
        let word = inner
            .split(|c: char| !c.is_alphanumeric() && c != '_')
            .next()
            .unwrap_or_default();
        let is_policy_name = context.values().has(word) || (context.is_set(word) && !uses::is_special(word.as_bytes()));
        // There is no written reference for this word, so only the tests of its name apply: is it a command, or does the shell set it?
        is_policy_name && !looks_foreign(b"", word, used.text)
    };
    let unknown = |written: BString| {
        let name = top_name(&written).trim().to_string();
        // Actions set these when they run.
        if matches!(name.as_str(), "this" | "binserver") {
            return None;
        }
        // What is no name at all, such as `${1}`, is left to the other program, unless it begins with a name of the policy.
        if may_be_foreign && !is_name(&name) && !begins_with_policy_name(&name) {
            return None;
        }
        Some(UnknownReference {
            looks_foreign: may_be_foreign && looks_foreign(&written, &name, used.text),
            is_direct: used.text.contains_str(&written) && !written.contains(&b' '),
            pos: used.pos,
            may_be_foreign,
            written,
            name,
        })
    };
    context
        .unresolved(used.text)
        .into_iter()
        .chain(padded(used.text))
        .filter_map(unknown)
        .collect()
}

/// False for what can only be the syntax of a shell: `${1}`, `${x:-y}`, `$((1+2))`, `$(/bin/date)`.
fn is_name(name: &str) -> bool {
    name.chars().all(|c| c.is_alphanumeric() || "_-".contains(c)) && name.contains(char::is_alphabetic)
}

/// Finds `$( name )` and `$(name | filter)` in a text. The blanks keep them from being references, but their author probably meant one.
fn padded(text: &BStr) -> impl Iterator<Item = BString> {
    text.find_iter("$(").filter_map(|at| {
        let closing = text[at..].iter().take(256).position(|byte| *byte == b')')?;
        let written = &text[at..=at + closing];
        let inner = written[2..written.len() - 1].to_str().ok()?;
        let dotted_name = inner.split('|').next()?.trim();
        (inner.contains(' ') && dotted_name.split('.').all(is_name)).then(|| written.into())
    })
}

/// See [`UnknownReference::looks_foreign`].
pub(crate) fn looks_foreign(written: &[u8], name: &str, text: &BStr) -> bool {
    let is_environment = written.starts_with(b"${") && !name.contains(|c: char| c.is_ascii_lowercase());
    is_environment || COMMANDS.contains(&name) || shell_sets(text, name)
}

/// Whether the command line sets the variable: `x=`, `for x in`, `read x`.
pub(crate) fn shell_sets(text: &BStr, name: &str) -> bool {
    let boundary = |byte: Option<&u8>| byte.is_none_or(|byte| !byte.is_ascii_alphanumeric() && *byte != b'_');
    text.find_iter(name.as_bytes()).any(|at| {
        let before = &text[..at];
        let after = &text[at + name.len()..];
        // The name begins a word of its own, and is not within a reference.
        let begins_word = boundary(before.last()) && !before.ends_with(b"${") && !before.ends_with(b"$(");
        begins_word
            && (after.starts_with(b"=")
                || before.ends_with(b"for ")
                || (before.contains_str("read ") && boundary(after.first())))
    })
}

/// For checks: whether the agent may find this name in its environment. The environment differs between a push, cron and a
/// terminal, so a strict site counts only on `PATH`. Other sites accept any name without lower-case letters.
pub fn may_be_in_environment(name: &str, context: &Context) -> bool {
    name == "PATH" || (!context.site_rules().refuses_unknown_names && !name.contains(|c: char| c.is_ascii_lowercase()))
}

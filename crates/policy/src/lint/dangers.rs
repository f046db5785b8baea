//! World-writable files, commands in `/tmp`, rules that clear system directories or give all in them one mode.

use bstr::{BStr, BString, ByteSlice};

use super::Lint;
use crate::syntax::ast::{Call, Value};
use crate::{Body, Pos, Rule, Section};

/// How many paths of one rule are checked, because a list may expand to very many.
const MAX_PATHS: usize = 100;

/// Directories in which every user can create files.
static WORLD_WRITABLE: &[&str] = &["/tmp", "/var/tmp", "/usr/tmp", "/dev/shm"];

/// Directories whose whole content no rule should remove, or give one mode.
static SYSTEM: &[&str] = &[
    "/",
    "/bin",
    "/boot",
    "/dev",
    "/etc",
    "/home",
    "/lib",
    "/lib64",
    "/opt",
    "/root",
    "/sbin",
    "/srv",
    "/stand",
    "/usr",
    "/usr/bin",
    "/usr/lib",
    "/usr/lib64",
    "/usr/local",
    "/usr/sbin",
    "/usr/share",
    "/var",
    "/var/lib",
    "/var/spool",
    "/var/mail",
    "/var/log",
    "/var/opt",
    "/net",
    "/export",
];

pub(super) fn check(lint: &mut Lint<'_>) {
    for rule in &lint.program.rules {
        match rule.section {
            Section::Files => {
                writable(lint, rule);
                one_mode(lint, rule);
            }
            Section::Directories | Section::Copy => writable(lint, rule),
            Section::ShellCommands => command(lint, rule.promiser.as_bstr(), &rule.pos),
            Section::Processes => {
                if let Body::Restart(text) = &rule.body {
                    command(lint, text.as_bstr(), &rule.pos);
                }
            }
            Section::Tidy => tidy(lint, rule),
            _ => {}
        }

        if rule.section == Section::Copy && has_value(rule, "purge", &["true", "on", "yes"]) {
            purge(lint, rule);
        }
    }

    // Commands also run in these functions, and as members of groups.
    let functions = ["execresult", "execshellresult", "returnszero", "returnszeroshell"];
    for assignment in lint.program.assignments() {
        for value in &assignment.values {
            let runs = |call: &&Call| {
                functions
                    .iter()
                    .any(|name| call.name.eq_ignore_ascii_case(name.as_bytes()))
            };
            for call in value.calls().iter().filter(runs) {
                command(lint, call.whole.as_bstr(), &call.pos);
            }

            if let Value::Word(text, pos) | Value::Text(text, pos) = value
                && assignment.groups
                && text.starts_with(b"/")
            {
                command(lint, text.as_bstr(), pos);
            }
        }
    }
}

/// Whether the attribute `name` has one of these values, in any case.
fn has_value(rule: &Rule, name: &str, values: &[&str]) -> bool {
    let value = rule.attrs.get(name).map(|attr| attr.value.to_ascii_lowercase());
    value.is_some_and(|value| values.iter().any(|one| value == one.as_bytes()))
}

/// Finds a mode that lets everybody write. That is normal below `/dev`.
fn writable(lint: &mut Lint<'_>, rule: &Rule) {
    let Some(attr) = rule.attrs.get("mode") else { return };
    let context = &lint.program.context;
    let mode = context.expand(attr.value.as_bstr());
    let object = match rule.section {
        Section::Copy => rule.destination(),
        _ => Some(rule.promiser.as_bstr()),
    };
    let object = object.map_or_default(|text| context.expand(text));
    if !open_to_all(&mode) || object.contains_str("/dev/") || object.ends_with(b"/dev") {
        return;
    }

    let message = format!("mode={mode} makes {object} world-writable");
    let hint = match rule.section {
        Section::Directories => "1777 prevents users from removing each other's files",
        _ => "o-w removes the permission",
    };
    lint.warn("world-writable", &attr.pos, message, hint);
}

/// Whether a mode is world-writable without the sticky bit.
fn open_to_all(mode: &BString) -> bool {
    let mut open = false;
    let mut sticky = false;
    for part in mode.split(|byte| *byte == b',') {
        let (digits, removes) = match part.first() {
            Some(b'-') => (&part[1..], true),
            Some(b'+' | b'=') => (&part[1..], false),
            _ => (part, false),
        };
        // A part is numeric (`777`, `+002`) or symbolic (`o+w`). Parts that remove permissions are not counted.
        if let Some(bits) = digits
            .to_str()
            .ok()
            .and_then(|digits| u32::from_str_radix(digits, 8).ok())
        {
            open |= !removes && bits & 0o002 != 0;
            sticky |= !removes && bits & 0o1000 != 0;
        } else if let Some(at) = part.find_byteset(b"+=") {
            let is_for_others = part[..at].iter().any(|byte| b"oa".contains(byte));
            open |= is_for_others && part[at..].contains(&b'w');
            sticky |= part[at..].contains(&b't');
        }
    }
    open && !sticky
}

/// Finds a command whose program lies in a world-writable directory.
fn command(lint: &mut Lint<'_>, text: &BStr, pos: &Pos) {
    let text = lint.program.context.expand(text);
    let program = text.fields().next().unwrap_or_default();
    let program = program.trim_with(|c| matches!(c, '"' | '\'' | '(' | ';'));
    if let Some(dir) = WORLD_WRITABLE
        .iter()
        .find(|dir| super::access::covers(dir.as_bytes().as_bstr(), program.as_bstr()))
    {
        let message = format!("{} is executed, but {dir} is world-writable", program.as_bstr());
        lint.warn(
            "command-in-tmp",
            pos,
            message,
            "any user could create this file and have it run as root",
        );
    }
}

/// Whether a path is one of [`SYSTEM`]. `/etc/` and `/etc/.` count as `/etc`.
fn is_system(path: &BString) -> bool {
    let path = match path.trim_end_with(|c| c == '/' || c == '.') {
        b"" => b"/",
        path => path,
    };
    SYSTEM.iter().any(|system| path == system.as_bytes())
}

fn is_deep(rule: &Rule) -> bool {
    rule.attrs.get("recurse").is_some_and(|attr| attr.value != "0")
}

/// Whether the rule has one of these attributes, which limit it to some of the files.
fn is_narrowed(rule: &Rule, by: &[&str]) -> bool {
    by.iter().any(|name| rule.attrs.get(name).is_some())
}

/// Finds a rule that acts like `chmod -R 600 /etc`.
fn one_mode(lint: &mut Lint<'_>, rule: &Rule) {
    let Some(mode) = rule.attrs.get("mode") else { return };
    let is_numeric = mode.value.first().is_some_and(u8::is_ascii_digit);
    let fixes = rule
        .attrs
        .get("action")
        .is_some_and(|attr| attr.value.starts_with(b"fix"));
    if !is_numeric || !fixes || !is_deep(rule) || is_narrowed(rule, &["filter", "exclude", "include"]) {
        return;
    }

    let dirs = lint.program.context.iterate(rule.promiser.as_bstr());
    for dir in dirs.into_iter().take(MAX_PATHS).filter(is_system) {
        let message = format!("everything below {dir} gets mode {}", mode.value);
        let hint = "symbolic modes such as o-w change individual permissions";
        lint.warn("recursive-mode", &mode.pos, message, hint);
    }
}

/// Finds a rule that acts like `rm -r /etc/*`.
fn tidy(lint: &mut Lint<'_>, rule: &Rule) {
    let everything = rule
        .attrs
        .all("pattern")
        .chain(rule.attrs.all("include"))
        .any(|attr| attr.value == "*" || attr.value == ".*");
    let narrowed = is_narrowed(rule, &["filter", "exclude", "size"]);
    if !everything || !is_deep(rule) || narrowed || !has_value(rule, "age", &["0"]) {
        return;
    }

    for dir in lint
        .program
        .context
        .iterate(rule.promiser.as_bstr())
        .into_iter()
        .take(MAX_PATHS)
    {
        if is_system(&dir) {
            let message = format!("this removes every file below {dir}, regardless of age");
            lint.warn("clears-system", &rule.pos, message, "age=0 means any age");
        }
    }
}

/// Finds a purging copy to a system directory.
fn purge(lint: &mut Lint<'_>, rule: &Rule) {
    let Some(dest) = rule.attrs.get("destination") else {
        return;
    };

    for dir in lint
        .program
        .context
        .iterate(dest.value.as_bstr())
        .into_iter()
        .take(MAX_PATHS)
    {
        if is_system(&dir) {
            let message = format!("purge=true removes everything in {dir} that is not in the source");
            lint.warn(
                "clears-system",
                &dest.pos,
                message,
                "only ignore= protects existing files",
            );
        }
    }
}

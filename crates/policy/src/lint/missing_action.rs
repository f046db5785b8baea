//! Rules that repair nothing because they lack `action=`, and are not tests either.

use super::Lint;
use crate::{Body, Rule, Section};

pub(super) fn check(lint: &mut Lint<'_>) {
    for rule in &lint.program.rules {
        if let Some((message, hint)) = finding(rule) {
            lint.warn("missing-action", &rule.pos, message, hint);
        }
    }
}

fn finding(rule: &Rule) -> Option<(String, &'static str)> {
    let has_any = |names: &[&str]| names.iter().any(|name| rule.attrs.get(name).is_some());
    if has_any(&["action", "define", "elsedefine", "checksum"]) {
        return None;
    }

    let object = &rule.promiser;
    let tidies_links = rule
        .attrs
        .all("links")
        .any(|attr| attr.value.eq_ignore_ascii_case(b"tidy"));
    match rule.section {
        Section::Files if has_any(&["mode", "owner", "group", "acl"]) => Some((
            format!("without action= the permissions of {object} are only checked"),
            "add action=fixall to repair them, or action=warnall to keep the rule as it is",
        )),
        // A filter may define classes and run commands.
        Section::Files if !tidies_links && !has_any(&["filter"]) => Some((
            format!("without action= the file {object} is not created"),
            "add action=create, or action=warnall to keep the rule as it is",
        )),
        Section::Packages if !has_any(&["hold"]) => Some((
            format!("without action= the package {object} is not installed"),
            "add action=install, or define= to test for the package",
        )),
        Section::Processes if matches!(rule.body, Body::None) && !has_any(&["signal", "matches", "filter"]) => Some((
            format!("without restart, signal= or action= nothing is done about the process {object}"),
            "services: keeps a daemon running, and action=warn lists the processes",
        )),
        _ => None,
    }
}

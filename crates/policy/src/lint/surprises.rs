//! Names and values that mean more than they seem to: a group that is also a host, a URL that is a list.

use bstr::ByteSlice;

use super::Lint;
use crate::syntax::ast::Value;
use crate::{canonify, validate, variables_in};

pub(super) fn check(lint: &mut Lint<'_>, hosts: &[String]) {
    groups_named_as_hosts(lint, hosts);
    split_urls(lint);
}

/// Finds a group with the name of a host that it does not list. That host has the class anyway, by its name.
fn groups_named_as_hosts(lint: &mut Lint<'_>, hosts: &[String]) {
    let assignments = || lint.program.assignments();
    let short = |host: &[u8]| canonify(host.split_str(".").next().unwrap_or_default());
    let mut found = Vec::new();
    for group in assignments().filter(|one| one.groups) {
        let name = canonify(&group.name);
        let Some(host) = hosts.iter().find(|host| short(host.as_bytes()) == name) else {
            continue;
        };
        let mut members = assignments()
            .filter(|one| one.groups && one.name == group.name)
            .flat_map(|one| &one.values);
        if !members.any(|member| matches!(member, Value::Word(word, _) if short(word) == name)) {
            let message =
                format!("group '{name}' has the same name as host {host}, so its rules also apply to that host");
            found.push((&group.pos, message));
        }
    }

    for (pos, message) in found {
        lint.warn("group-is-host", pos, message, "rename the group");
    }
}

/// Finds a promiser with a variable whose value is a URL. By default a colon separates the elements of a list, so the rule would run
/// once for `https` and once for `//example.org`.
fn split_urls(lint: &mut Lint<'_>) {
    let context = &lint.program.context;
    for rule in lint
        .program
        .rules
        .iter()
        .filter(|rule| validate::iterates(rule.section))
    {
        for variable in variables_in(rule.promiser.as_bstr()) {
            let parts = context.iterate(variable);
            if context.split() == b':' && parts.iter().skip(1).any(|part| part.starts_with(b"//")) {
                let message = format!(
                    "{variable} is a URL, but its colons make it a list of {} values",
                    parts.len()
                );
                lint.warn(
                    "split-url",
                    &rule.pos,
                    message,
                    "write \\: in the value, move it to values/, or choose a different Split character",
                );
            }
        }
    }
}

//! Rules that can choose no file.

use bstr::ByteSlice;

use super::Lint;
use crate::{Rule, Section};

pub(super) fn check(lint: &mut Lint<'_>) {
    for rule in &lint.program.rules {
        let found = match rule.section {
            Section::Tidy => without_pattern(rule),
            Section::Disable => with_wildcard(lint, rule),
            _ => None,
        };
        if let Some((message, hint)) = found {
            lint.warn("chooses-nothing", &rule.pos, message, hint);
        }
    }
}

fn without_pattern(rule: &Rule) -> Option<(String, &'static str)> {
    let has = |name: &str| rule.attrs.get(name).is_some();
    let message = || format!("without pattern= nothing in {} is deleted", rule.promiser);
    (!has("pattern") && !has("include")).then(|| (message(), "pattern=* means every file"))
}

fn with_wildcard(lint: &Lint<'_>, rule: &Rule) -> Option<(String, &'static str)> {
    let files = lint.program.context.iterate(rule.promiser.as_bstr());
    let file = files
        .into_iter()
        .find(|file| file.contains(&b'*') || file.contains(&b'?'))?;
    let message = format!("disable does not expand wildcards, so it looks for a file named {file}");
    Some((message, "tidy and files accept wildcards"))
}

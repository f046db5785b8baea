//! References in a syntax that is not expanded where they stand, and other text that was not meant to reach a host.

use bstr::ByteSlice;

use super::{Lint, SiteNames};
use crate::keywords::builtin_variables;
use crate::program::uses::{self, Reader, Used};
use crate::substitution::template::TEMPLATE_SUFFIX;
use crate::substitution::unknown::shell_sets;
use crate::values::layer::top_key;
use crate::{Finding, Pos};
use dsau_base::template::is_helper;

pub(super) fn check(lint: &mut Lint<'_>) {
    if !lint.program.is_survey {
        return;
    }

    let is_name =
        |name: &str| lint.site.has_value(name) || lint.site.sets_variable(name) || ["host", "fqhost"].contains(&name);
    let mut found = Vec::new();
    let mut special = Vec::new();
    uses::texts(lint.program, &mut |used| {
        special.extend(special_variable(&used, &is_name));

        // Tags such as `{{ port }}`. An edited file may have tags of its own. So in the text of an edit, a tag is reported only if it has a
        // name of the site or of Ansible.
        for (_, name) in template_tags(used.text)
            .filter(|(_, name)| used.reader != Reader::Other || is_of_ansible(name) || is_name(top_key(name)))
        {
            found.push((used.pos, format!("{{{{{name}}}}}"), name));
        }

        if used.reader == Reader::Other {
            return;
        }

        // `$port` without brackets, unless it is quoted, or the shell sets it in the same command.
        for at in used.text.find_iter("$") {
            let name = leading_name(&used.text[at + 1..], b"_");
            let before = &used.text[..at];
            let is_quoted = before.find_iter("'").count() % 2 == 1 || before.ends_with(b"\\");
            if is_name(name) && !is_quoted && !shell_sets(used.text, name) {
                found.push((used.pos, format!("${name}"), name));
            }
        }
    });
    lint.findings.extend(special);

    for (pos, written, name) in found {
        lint.warn(
            "unexpanded-reference",
            pos,
            format!("{written} is not expanded in the policy"),
            &format!("write $({name})"),
        );
    }
}

/// Finds a reference that is meant for a shell, but that the agent replaces. Special variables ignore case, so the agent takes `${VERSION}`
/// for its own `version`. `is_name` tells whether the site itself has a name; then the replacement is intended.
fn special_variable(used: &Used<'_>, is_name: &dyn Fn(&str) -> bool) -> Option<Finding> {
    let written = uses::references(used.text).into_iter().find_map(|reference| {
        let name = reference.name;
        let lower_case = builtin_variables::own(reference.name)?;
        // The text is for another program, has the braces of a shell, and does not spell the name in lower case as the agent does.
        let is_foreign = used.reader != Reader::Agent && reference.written.starts_with(b"${") && name != lower_case;
        (is_foreign && builtin_variables::FACTS.contains(&lower_case) && !is_name(&name.to_str_lossy()))
            .then_some(reference.written)
    })?;
    let message = format!("the agent replaces {written}, because its special variables ignore case");
    let hint = format!(
        "write $(dollar){} to keep it as text, or else the name in lower case",
        &written[1..]
    );
    Some(Finding::warning("special-variable", used.pos, message, Some(hint)))
}

fn is_of_ansible(name: &str) -> bool {
    name.split('.').next() == Some("item") || name.starts_with("ansible_") || name.starts_with("inventory_")
}

/// Checks a file that hosts get. Finds the markers of a merge conflict, and `{{ tags }}` in a file that is not a template.
pub fn stray_text(file: &str, text: &[u8], site: &dyn SiteNames) -> Option<Finding> {
    let pos = |at: usize| Pos {
        file: file.into(),
        line: text[..at].find_iter("\n").count() as u32 + 1,
        col: 1,
    };
    let conflict = text
        .find_iter("<<<<<<< ")
        .find(|at| matches!(text[..*at], [] | [.., b'\n']));
    if let Some(at) = conflict.filter(|at| text[*at..].contains_str("\n>>>>>>> ")) {
        return Some(Finding::warning(
            "merge-conflict",
            &pos(at),
            "the file has the markers of a merge conflict".into(),
            None,
        ));
    }

    // Whether the tag at this offset names something of the site. Helpers before the name are skipped, as in `{{#if (eq port 80)}}`.
    let names_value = |at: &usize| {
        let mut rest = &text[at + 2..];
        loop {
            rest = rest.trim_start_with(|c| " #(".contains(c));
            let name = leading_name(rest, b"_-");
            if !is_helper(name) {
                return site.has_value(name)
                    || name == "fqhost"
                    || name == "inventory_hostname"
                    || rest.starts_with(b"members.");
            }
            rest = &rest[name.len()..];
        }
    };
    let at = text.find_iter("{{").find(names_value)?;
    if file.as_bytes().ends_with(TEMPLATE_SUFFIX) {
        return None;
    }

    let message = "this tag is not expanded, because the file is not a template".into();
    Some(Finding::warning(
        "unexpanded-reference",
        &pos(at),
        message,
        Some("end its name in .cftemplate".into()),
    ))
}

/// The letters, digits and bytes of `punctuation` at the start of a text.
fn leading_name<'t>(text: &'t [u8], punctuation: &[u8]) -> &'t str {
    let length = text
        .iter()
        .take_while(|byte| byte.is_ascii_alphanumeric() || punctuation.contains(byte))
        .count();
    text[..length].to_str().unwrap_or_default()
}

/// The offset and the name of each `{{ name }}` and `{{ name | filter }}`.
pub(super) fn template_tags(text: &[u8]) -> impl Iterator<Item = (usize, &str)> {
    text.find_iter("{{").filter_map(|at| {
        let inner = text[at + 2..].trim_ascii_start();
        let name = leading_name(inner, b"_.-");
        let is_closed = matches!(
            inner[name.len()..].trim_ascii_start(),
            [b'}', b'}', ..] | [b'|' | b'[', ..]
        );
        // `{{else}}` and `{{end}}` are keywords of Go templates, not names.
        let is_name = name.starts_with(char::is_alphabetic) && !["else", "end"].contains(&name);
        (is_name && is_closed).then_some((at, name))
    })
}

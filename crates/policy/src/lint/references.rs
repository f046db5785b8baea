//! References to values and variables in the syntax of a template or a shell, which the agent does not expand.

use bstr::ByteSlice;

use super::Lint;
use crate::unknown::shell_sets;
use crate::uses::{self, Reader};

pub(super) fn check(lint: &mut Lint<'_>) {
    if !lint.program.is_survey {
        return;
    }
    let is_name =
        |name: &str| lint.site.has_value(name) || lint.site.sets_variable(name) || ["host", "fqhost"].contains(&name);
    let mut found = Vec::new();
    uses::texts(lint.program, &mut |used| {
        for (_, name) in template_tags(used.text).filter(|(_, name)| name.split('.').take(1).any(is_name)) {
            found.push((used.pos, format!("{{{{{name}}}}}"), name));
        }
        for at in used.text.find_iter("$").filter(|_| used.reader != Reader::Other) {
            let (name, before) = (leading_name(&used.text[at + 1..], b"_"), &used.text[..at]);
            let is_quoted = before.find_iter("'").count() % 2 == 1 || before.ends_with(b"\\");
            if is_name(name) && !is_quoted && !shell_sets(used.text, name) {
                found.push((used.pos, format!("${name}"), name));
            }
        }
    });
    for (pos, written, name) in found {
        lint.warn(
            "unexpanded-reference",
            pos,
            format!("{written} is not expanded in the policy"),
            &format!("write $({name})"),
        );
    }
}

fn leading_name<'t>(text: &'t [u8], punctuation: &[u8]) -> &'t str {
    let length = text
        .iter()
        .take_while(|byte| byte.is_ascii_alphanumeric() || punctuation.contains(byte))
        .count();
    text[..length].to_str().unwrap_or_default()
}

/// The offset and the name of each `{{ name }}` and `{{ name | filter }}`.
pub(crate) fn template_tags(text: &[u8]) -> impl Iterator<Item = (usize, &str)> {
    text.find_iter("{{").filter_map(|at| {
        let inner = text[at + 2..].trim_ascii_start();
        let name = leading_name(inner, b"_.-");
        let is_closed = matches!(
            inner[name.len()..].trim_ascii_start(),
            [b'}', b'}', ..] | [b'|' | b'[', ..]
        );
        // Go templates have these two words.
        let is_name = name.starts_with(char::is_alphabetic) && !["else", "end"].contains(&name);
        (is_name && is_closed).then_some((at, name))
    })
}

//! Variables that must be set before use, and references without a closing bracket.

use bstr::ByteSlice;

use crate::syntax::lexer::Cursor;
use crate::{Body, Context, PolicyError, Pos, Program};

/// Using one of these while it is unset is an error; other unset variables stay as text.
static MUST_BE_SET: &[&str] = &["site", "faculty", "sysadm", "timezone"];

/// The error for the first unset variable of [`MUST_BE_SET`] in a text.
pub(crate) fn undefined(context: &Context, text: &[u8]) -> Option<String> {
    if !text.contains(&b'$') {
        return None;
    }
    MUST_BE_SET
        .iter()
        .filter(|name| !context.is_set(name))
        .find(|name| {
            text.find_iter(name.as_bytes()).any(|at| {
                let is_opened = matches!(text[..at], [.., b'$', b'(' | b'{']);
                let is_closed = matches!(text.get(at + name.len()), Some(b')' | b'}'));
                is_opened && is_closed
            })
        })
        .map(|name| match *name {
            "site" | "faculty" => "faculty/site undefined variable".to_string(),
            name => format!("{name} undefined variable"),
        })
}

/// Checks all rules after the last file is read, because an import may have set the variable.
pub(crate) fn undefined_in_rules(program: &Program) -> Vec<PolicyError> {
    let context = &program.context;
    if MUST_BE_SET.iter().all(|name| context.is_set(name)) {
        return Vec::new();
    }

    let mut errors = Vec::new();
    for rule in program.rules.iter().filter(|rule| context.could_hold(&rule.class)) {
        let mut look = |text: &[u8], pos: &Pos| {
            if let Some(message) = undefined(context, text) {
                errors.push(PolicyError {
                    pos: pos.clone(),
                    message,
                    hint: Some("it is set in control:".into()),
                    excerpt: None,
                    kind: None,
                });
            }
        };
        look(&rule.promiser, &rule.pos);
        for attr in &rule.attrs.0 {
            look(&attr.value, &attr.pos);
        }
        match &rule.body {
            Body::Link { to, .. } | Body::Restart(to) => look(to, &rule.pos),
            Body::Edit(commands) => {
                for command in commands {
                    look(&command.arg, &command.pos);
                }
            }
            _ => {}
        }

        if errors.len() > 100 {
            break;
        }
    }
    errors
}

/// Whether the text has a `$(` or `${` that no closing bracket of the same kind follows.
pub(super) fn unclosed(text: &[u8]) -> bool {
    text.find_iter(b"$").any(|at| {
        let rest = &text[at..];
        let close = match rest.get(1) {
            Some(b'(') => b')',
            Some(b'{') => b'}',
            _ => return false,
        };
        Cursor::reference_len(rest) == 0 && !rest.contains(&close)
    })
}

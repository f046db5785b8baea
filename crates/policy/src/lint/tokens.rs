//! Tokens of a template that were never replaced in a policy, such as `<%POLICYHOST_NAME%>`.

use bstr::{BStr, ByteSlice};

use super::Lint;
use crate::program::uses::{self, Reader};

pub(super) fn check(lint: &mut Lint<'_>) {
    let mut found = Vec::new();
    uses::texts(lint.program, &mut |used| {
        // What goes into an edited file may be a template itself.
        if used.reader != Reader::Other
            && let Some(token) = token(used.text)
        {
            found.push((used.pos.clone(), token.to_string()));
        }
    });

    for (pos, token) in found {
        let message = format!("{token} is a template token that was never replaced");
        lint.warn(
            "unfilled-token",
            &pos,
            message,
            "fill in the value, or generate the file with crender(1)",
        );
    }
}

/// The first token in a text. Templates for web pages write `<% code %>`; ours have one word in capitals.
pub(super) fn token(text: &BStr) -> Option<&BStr> {
    text.find_iter("<%").find_map(|at| {
        let (name, _) = text[at + "<%".len()..].split_once_str("%>")?;
        let is_token = name.first()?.is_ascii_uppercase()
            && name
                .iter()
                .all(|byte| byte.is_ascii_uppercase() || byte.is_ascii_digit() || *byte == b'_');
        is_token.then(|| text[at..at + name.len() + "<%%>".len()].as_bstr())
    })
}

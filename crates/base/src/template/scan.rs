//! Splits a template into text and tokens.

use bstr::ByteSlice;

use super::TemplateError;

#[derive(Debug, PartialEq, Eq)]
pub(super) enum Part<'a> {
    Text(&'a [u8]),
    /// `<%name%>` and the place of its `<`.
    Token {
        name: &'a str,
        line: usize,
        column: usize,
    },
}

/// The longest name of a token. Beyond it the `%>` is considered missing.
const MAX_NAME: usize = 255;

pub(super) fn pieces<'a>(file: &str, template: &'a [u8]) -> Result<Vec<Part<'a>>, TemplateError> {
    let mut pieces = Vec::new();
    let mut at = 0;
    let mut line = 1;
    let mut line_start = 0;
    while let Some(found) = template[at..].find("<%") {
        let open = at + found;
        if open > at {
            pieces.push(Part::Text(&template[at..open]));
        }

        // Keep track of the line, for messages.
        for (n, _) in template[at..open].iter().enumerate().filter(|(_, b)| **b == b'\n') {
            line += 1;
            line_start = at + n + 1;
        }

        let column = open - line_start + 1;
        let bad = |what: String| TemplateError::Bad {
            file: file.to_string(),
            line,
            column,
            what: format!("{what}; write '<%%' for a plain '<%'").into(),
        };
        let inner = open + 2;
        // `<%%` stands for a plain `<%`.
        if template.get(inner) == Some(&b'%') {
            pieces.push(Part::Text(&template[open..inner]));
            at = inner + 1;
            continue;
        }

        let window = &template[inner..template.len().min(inner + MAX_NAME + 2)];
        let Some(length) = window.find("%>") else {
            return Err(bad("this '<%' has no '%>'".to_string()));
        };

        let name = &window[..length];
        let plain = |b: &u8| b.is_ascii_alphanumeric() || b"_-.".contains(b);
        match name.to_str() {
            Ok(name) if !name.is_empty() && name.bytes().all(|b| plain(&b)) => {
                pieces.push(Part::Token { name, line, column });
            }
            _ => return Err(bad(format!("invalid token name '{}'", crate::text::visible(name)))),
        }
        at = inner + length + 2;
    }

    if at < template.len() {
        pieces.push(Part::Text(&template[at..]));
    }
    Ok(pieces)
}

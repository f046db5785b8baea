//! Function calls: where the argument list ends and how it splits. Brackets inside an argument may nest.

use bstr::{BString, ByteSlice};

use super::ast::Call;
use super::lexer::{Cursor, Quoted, is_blank, is_quote};

pub(crate) const MAX_ARGS: usize = 8;

/// Longest argument list in bytes.
pub(crate) const MAX_LEN: usize = 16 << 10;

/// Reads the call at the cursor, if there is one. `Err` describes the missing bracket; the cursor is then after the
/// name.
pub(crate) fn read(cursor: &mut Cursor) -> Option<Result<Call, String>> {
    let (name, negated, len) = cursor.call_name()?;
    let pos = cursor.source.pos(cursor.at);
    let start = cursor.at + len;
    cursor.at = start;
    let Some(inside) = inside_len(cursor) else {
        return Some(Err(format!("missing ')' after {}(", name.as_bstr())));
    };

    let text = &cursor.bytes()[start..start + inside];
    cursor.at = start + inside + 1;
    let args = split(text);
    Some(Ok(Call {
        name: name.into(),
        negated,
        whole: match args.as_slice() {
            [only] => only.clone(),
            _ => text.trim_with(|c| c.is_ascii_whitespace()).into(),
        },
        args,
        pos,
    }))
}

/// The length of the argument list, without its closing bracket. The cursor is after the opening bracket. Brackets within quoted
/// arguments and references, or after a backslash, do not count.
fn inside_len(cursor: &Cursor) -> Option<usize> {
    let text = &cursor.rest()[..cursor.rest().len().min(MAX_LEN)];
    // Skip the quoted arguments at the start. They may span lines, so the line that matters below is the one on which they end.
    let lead = leading_quoted(text);
    let line_end = text[lead..].find_byte(b'\n').map_or(text.len(), |at| lead + at);
    let mut depth = 0usize;
    let mut first_close = None;
    let mut at_argument_start = false;
    let mut at = lead;
    while at < text.len() {
        // A quoted argument after a comma; brackets in it do not count.
        if at_argument_start && !is_blank(text[at]) {
            at_argument_start = false;
            if let Some(end) = quoted_argument(text, at) {
                at = end;
                continue;
            }
        }

        let reference = Cursor::reference_len(&text[at..]);
        if reference > 0 {
            at += reference;
            continue;
        }
        match text[at] {
            b'\\' => at += 1,
            b',' if depth == 0 => at_argument_start = true,
            b'(' => depth += 1,
            b')' => {
                first_close.get_or_insert(at);
                if depth == 0 {
                    return Some(at);
                }
                depth -= 1;
            }
            _ => {}
        }

        // The brackets do not balance on the line: the first closing one ends the call, as in cfengine 2.
        if at >= line_end && first_close.is_some() && depth > 0 {
            return first_close;
        }
        at += 1;
    }
    // No `)` balances the opening bracket. Take the first `)` that the loop has seen, or else one on the line that it has skipped as
    // quoted, escaped or part of a reference.
    first_close.or_else(|| text[lead..line_end].find_byte(b')').map(|at| lead + at))
}

/// Length of the quoted arguments at the start, where brackets do not count.
fn leading_quoted(text: &[u8]) -> usize {
    let mut at = 0;
    loop {
        let start = at + text[at..].iter().take_while(|byte| is_blank(**byte)).count();
        let Some(end) = quoted_end(text, start) else {
            return at;
        };
        let after = end + text[end..].iter().take_while(|byte| is_blank(**byte)).count();
        match text.get(after) {
            Some(b',') => at = after + 1,
            Some(b')') => return end,
            _ => return at,
        }
    }
}

/// Offset after a quoted argument, which a comma or the closing bracket must follow.
fn quoted_argument(text: &[u8], start: usize) -> Option<usize> {
    let end = quoted_end(text, start)?;
    let after = text[end..].iter().find(|byte| !is_blank(**byte))?;
    matches!(after, b',' | b')').then_some(end)
}

/// Offset after the quoted string that starts at `start`.
fn quoted_end(text: &[u8], start: usize) -> Option<usize> {
    let quote = *text.get(start).filter(|byte| is_quote(**byte))?;
    let mut at = start + 1;
    while let Some(&byte) = text.get(at) {
        if byte == b'\\' && quote != b'`' {
            at += 1;
        } else if byte == quote {
            return Some(at + 1);
        }
        at += 1;
    }
    None
}

/// Splits at commas outside quotes and brackets, and removes the quotes around a whole argument.
fn split(text: &[u8]) -> Vec<BString> {
    let mut args = Vec::new();
    let mut start = 0;
    let mut at = 0;
    let mut depth = 0usize;
    let mut at_argument_start = true;
    while at < text.len() {
        let byte = text[at];
        if at_argument_start && !is_blank(byte) {
            at_argument_start = false;
            if let Some(end) = quoted_end(text, at) {
                at = end;
                continue;
            }
        }

        match byte {
            b'(' => depth += 1,
            b')' => depth = depth.saturating_sub(1),
            b',' if depth == 0 => {
                args.push(argument(&text[start..at]));
                start = at + 1;
                at_argument_start = true;
            }
            _ => {}
        }
        at += 1;
    }

    // `f()` has no argument, but `f(a,)` has an empty second one.
    if !args.is_empty() || !text[start..].trim_with(|c| c.is_ascii_whitespace()).is_empty() {
        args.push(argument(&text[start..]));
    }
    args
}

/// One argument without the blanks around it. If it is quoted as a whole, its quotes and escapes are removed.
fn argument(text: &[u8]) -> BString {
    let text = text.trim_with(|c| c.is_ascii_whitespace());
    if quoted_end(text, 0) == Some(text.len()) {
        let source = super::source::Source::new("".into(), text.to_vec());
        if let Quoted::Text(inner) = Cursor::new(&source).quoted() {
            return inner;
        }
    }
    text.into()
}

//! Parses the members of `groups:` that join function calls and classes by operators, such as `linux.!FileExists(/etc/x)`.

use bstr::{BString, ByteSlice};

use crate::ClassExpr;
use crate::syntax::ast::{Expression, Value};
use crate::syntax::call;
use crate::syntax::lexer::Cursor;

enum Term {
    /// A class, an operator or a bracket.
    Text(BString),
    /// The number of a call.
    Call(usize),
}

/// Reads the expression at the cursor, if it has a function call. Returns `None`, without moving the cursor, if the member
/// has no call or is just one call. The error is one sentence.
pub(super) fn expression(cursor: &mut Cursor) -> Option<Result<Value, String>> {
    let start = cursor.at;
    let pos = cursor.source.pos(start);
    let removes = cursor.peek() == Some(b'-');
    if removes {
        cursor.at += 1;
    }

    // Split the member into terms.
    let mut terms = Vec::new();
    let mut calls = Vec::new();
    let mut depth = 0usize;
    while let Some(byte) = cursor.peek() {
        // After an operand, anything but an operator or `)` begins the next member.
        let is_operator = |text: &BString| matches!(text.as_slice(), b"!" | b"." | b"&" | b"|" | b"(");
        let after_operand = terms.last().is_some_and(|term| match term {
            Term::Text(text) => !is_operator(text),
            Term::Call(_) => true,
        });
        if after_operand && !b".&|)!".contains(&byte) {
            break;
        }

        // The length of the next term. It is 0 at a byte that cannot be part of the member, such as the `)` that closes the list.
        let len = match byte {
            b'(' => {
                depth += 1;
                1
            }
            b')' if depth > 0 => {
                depth -= 1;
                1
            }
            b'!' | b'.' | b'&' | b'|' => 1,
            _ if cursor.call_name().is_some() => {
                match call::read(cursor)? {
                    Ok(call) => calls.push(call),
                    Err(message) => return Some(Err(format!("syntax error: {message}"))),
                }
                terms.push(Term::Call(calls.len() - 1));
                continue;
            }
            _ => cursor
                .rest()
                .iter()
                .take_while(|byte| byte.is_ascii_alphanumeric() || **byte == b'_')
                .count(),
        };
        if len == 0 {
            break;
        }
        terms.push(Term::Text(cursor.rest()[..len].into()));
        cursor.at += len;
    }

    // A member without a call, or a single call with at most `!` before it, is left to the caller.
    let is_call_or_negation =
        |term: &Term| matches!(term, Term::Call(_)) || matches!(term, Term::Text(text) if text == "!");
    let is_lone_call = !removes && calls.len() == 1 && terms.iter().all(is_call_or_negation);
    if calls.is_empty() || is_lone_call {
        cursor.at = start;
        return None;
    }

    // Each call becomes a class `call0`, `call1`, … whose name must not occur in the text.
    let written: BString = cursor.bytes()[start..cursor.at].into();
    let mut placeholder = "call".to_string();
    while written.contains_str(&placeholder) {
        placeholder.push('_');
    }

    // `text` is the expression with these placeholders. `asked` has `any` for each call, and so shows what is required of the classes.
    let mut text = BString::default();
    let mut asked = BString::default();
    for term in &terms {
        match term {
            Term::Text(part) => {
                text.extend_from_slice(part);
                asked.extend_from_slice(part);
            }
            Term::Call(number) => {
                text.extend_from_slice(format!("{placeholder}{number}").as_bytes());
                // A negated call may be true too, but `!any` never is. So the `!` before a call is dropped.
                while asked.ends_with(b"!") {
                    asked.pop();
                }
                asked.extend_from_slice(b"any");
            }
        }
    }

    let classes = ClassExpr::parse(&text).and_then(|class| Ok((class, ClassExpr::parse(&asked)?)));
    Some(match classes {
        Ok((class, asked)) => Ok(Value::Expression(Expression {
            written,
            removes,
            class,
            asked,
            calls,
            placeholder,
            pos,
        })),
        Err(_) => Err(format!("syntax error: '{written}' is not a valid class expression")),
    })
}

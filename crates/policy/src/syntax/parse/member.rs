//! Parses the members of `groups:` that join function calls and classes by operators.

use bstr::{BString, ByteSlice};

use crate::ClassExpr;
use crate::syntax::ast::{Expression, Value};
use crate::syntax::call;
use crate::syntax::lexer::Cursor;

enum Term {
    Text(BString),
    Call(usize),
}

/// Reads the expression at the cursor, if it has a function call. `None`: the cursor did not move, and a word or a call by itself
/// begins here. The error is one sentence.
pub(super) fn expression(cursor: &mut Cursor) -> Option<Result<Value, String>> {
    let start = cursor.at;
    let pos = cursor.source.pos(start);
    let removes = cursor.peek() == Some(b'-');
    if removes {
        cursor.at += 1;
    }
    let mut terms = Vec::new();
    let mut calls = Vec::new();
    let mut depth = 0usize;
    while let Some(byte) = cursor.peek() {
        // Without an operator between them the next member begins.
        let is_operator = |text: &BString| matches!(text.as_slice(), b"!" | b"." | b"&" | b"|" | b"(");
        let after_operand = terms.last().is_some_and(|term| match term {
            Term::Text(text) => !is_operator(text),
            Term::Call(_) => true,
        });
        if after_operand && !b".&|)!".contains(&byte) {
            break;
        }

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

    let is_single = |term: &Term| matches!(term, Term::Call(_)) || matches!(term, Term::Text(text) if text == "!");
    if calls.is_empty() || (!removes && terms.iter().all(is_single) && calls.len() == 1) {
        cursor.at = start;
        return None;
    }

    let written: BString = cursor.bytes()[start..cursor.at].into();
    let mut placeholder = "call".to_string();
    while written.contains_str(&placeholder) {
        placeholder.push('_');
    }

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
                // A call may be true or false, so its negation may hold, too.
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

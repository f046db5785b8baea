//! Prints rules as policy text. Parsing the result gives equal rules, other than their positions; tests and fuzz
//! targets check this.

use super::call;
use super::lexer::{Cursor, is_blank, is_quote};
use super::source::Source;
use crate::keywords::{attr, edit};
use crate::{Attr, Body, ClassExpr, Rule, Section};

/// Prints rules as a policy, a section for each change of section. Assignments, imports and the action sequence are not
/// rules: a text with variables parses equal only if they have the same values.
///
/// `None` for a rule that no text can express, such as an attribute value with a newline. The parser never makes one.
pub fn print<'a>(rules: impl IntoIterator<Item = &'a Rule>) -> Option<Vec<u8>> {
    let mut out = Vec::new();
    let mut section: Option<Section> = None;
    let mut class = ClassExpr::any();
    for rule in rules {
        if section != Some(rule.section) {
            section = Some(rule.section);
            class = ClassExpr::any();
            put(&mut out, &[rule.section.name().as_bytes(), b":\n"]);
        }

        // A mount always gets a predicate: otherwise it would be read as the mount point of the rule before it.
        if class != rule.class || rule.section == Section::MiscMounts {
            class = rule.class.clone();
            if class.text().is_empty() {
                return None;
            }
            put(&mut out, &[b" ", class.text(), b"::\n"]);
        }

        if rule.section.braces() {
            braces(rule, &mut out)?
        } else {
            entry(rule, &mut out)?
        }
    }
    Some(out)
}

fn put(out: &mut Vec<u8>, parts: &[&[u8]]) {
    for part in parts {
        out.extend_from_slice(part);
    }
}

/// A rule without braces: the promiser, then one attribute a line.
fn entry(rule: &Rule, out: &mut Vec<u8>) -> Option<()> {
    let takes_members = matches!(rule.section, Section::Admit | Section::Deny | Section::MiscMounts);
    let object = promiser(rule)?;
    match (rule.section, &rule.body) {
        (Section::Links, Body::Link { to, children, force }) => {
            let arrow: &[u8] = if *children { b" +>" } else { b" ->" };
            let bang: &[u8] = if *force { b"! " } else { b" " };
            put(out, &[b"  ", &object, arrow, bang, &word(to), b"\n"]);
        }
        (Section::Processes, Body::SetOptionString) => {
            put(out, &[b"  SetOptionString ", &quoted(&rule.promiser), b"\n"]);
        }
        (Section::Alerts | Section::Methods, Body::Call(args)) => {
            let args = bstr::join(",", args.iter().map(|arg| quoted(arg)));
            if args.len() >= call::MAX_LEN {
                return None;
            }
            put(out, &[b"  ", &rule.promiser, b"(", &args, b")\n"]);
        }
        (_, Body::Members(words)) if takes_members => {
            put(out, &[b"  ", &object, b"\n"]);
            for (member, _) in words {
                put(out, &[b"    ", &word(member), b"\n"]);
            }
        }
        (Section::Processes, Body::Restart(_)) => put(out, &[b"  ", &object, b"\n"]),
        (section, Body::None) if section != Section::Links && !takes_members => put(out, &[b"  ", &object, b"\n"]),
        _ => return None,
    }

    for Attr { name, value, .. } in &rule.attrs.0 {
        // In a section without attributes, no text can express this rule.
        attr::allowed(rule.section)?;
        put(out, &[b"    ", name.as_bytes(), b"=", &attribute(value)?, b"\n"]);
    }
    if let Body::Restart(command) = &rule.body {
        put(out, &[b"    restart ", &quoted(command), b"\n"]);
    }
    Some(())
}

/// A `{ … }` group.
fn braces(rule: &Rule, out: &mut Vec<u8>) -> Option<()> {
    let name = promiser(rule)?;
    put(out, &[b"  { ", &name]);
    let name_end = out.len();
    out.push(b'\n');
    match &rule.body {
        Body::Edit(commands) if rule.section == Section::EditFiles => {
            for Attr { name, value, .. } in &rule.attrs.0 {
                put(out, &[b"    ", name.as_bytes(), b"=", &attribute(value)?, b"\n"]);
            }
            for command in commands {
                put(out, &[b"    ", command.name.as_bytes()]);
                let (_, takes_argument) = edit::find(command.name.as_bytes())?;
                if takes_argument {
                    put(out, &[b" ", &quoted(&command.arg)]);
                }
                out.push(b'\n');
            }
        }
        Body::Words(words) if rule.section == Section::Acl => {
            for (text, _) in words {
                put(out, &[b"    ", &word(text), b"\n"]);
            }
        }
        Body::Pairs(pairs) if matches!(rule.section, Section::Filters | Section::Strategies) => {
            for (key, value, _) in pairs {
                put(out, &[b"    ", key, b": ", &quoted(value), b"\n"]);
            }
        }
        _ => return None,
    }

    // The parser takes an unmatched `}` at the end of a bare name for the end of the group. So the name `a}` can only be written as
    // `{ a}}`, with the real closing brace directly after it, and such a group cannot have a body.
    if !rule.quoted && closes_group(&name) {
        let has_body = out.len() > name_end + "\n".len();
        if has_body {
            return None;
        }
        out.truncate(name_end);
        put(out, &[b"}\n"]);
        return Some(());
    }
    put(out, &[b"  }\n"]);
    Some(())
}

/// Whether the last character of a word would close the group.
fn closes_group(word: &[u8]) -> bool {
    let count = |brace: u8| word.iter().filter(|byte| **byte == brace).count();
    word.ends_with(b"}") && count(b'{') < count(b'}')
}

/// The promiser, quoted or bare as in the source.
fn promiser(rule: &Rule) -> Option<Vec<u8>> {
    let text = &rule.promiser;
    if rule.quoted {
        return Some(quoted(text));
    }
    let first = text.first()?;
    (!is_quote(*first) && *first != b'#' && !text.iter().any(|byte| is_blank(*byte))).then(|| text.to_vec())
}

/// A text whose quotes the parser does not record: bare if that is unambiguous.
fn word(text: &[u8]) -> Vec<u8> {
    let plain = text
        .iter()
        .all(|byte| byte.is_ascii_alphanumeric() || b"/._-".contains(byte));
    if plain && !text.is_empty() {
        text.to_vec()
    } else {
        quoted(text)
    }
}

fn quoted(text: &[u8]) -> Vec<u8> {
    let mut out = vec![b'"'];
    for &byte in text {
        if matches!(byte, b'"' | b'\\') {
            out.push(b'\\');
        }
        out.push(byte);
    }
    out.push(b'"');
    out
}

/// An attribute value. This picks the first form that the scanner reads back unchanged.
fn attribute(value: &[u8]) -> Option<Vec<u8>> {
    if value.is_empty() {
        return None;
    }
    ["", "\"", "'"]
        .iter()
        .map(|quote| [quote.as_bytes(), value, quote.as_bytes()].concat())
        .chain(["\"", "'"].map(|quote| {
            let escaped = bstr::ByteSlice::replace(value, quote, format!("\\{quote}"));
            [quote.as_bytes(), &escaped, quote.as_bytes()].concat()
        }))
        .find(|form| {
            let source = Source::new("".into(), [form.as_slice(), b"\n"].concat());
            let mut cursor = Cursor::new(&source);
            cursor.option_value() == value && cursor.at == form.len()
        })
}

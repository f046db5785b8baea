//! Node sets: lists as ClusterShell reads them. They are stricter than host lists in some things (an operator needs both
//! operands, both ends of a range the same padding) and laxer in others: any text is a name, and `N1` is not `n1`.
//!
//! A [`HostSet`] compares names as DNS does. To keep `N1` and `n1` apart, [`exact`] escapes capitals and final dots before a name is
//! stored, and [`written`] undoes that for output.

use std::borrow::Cow;

use super::error::ListError;
use super::fold::FoldStyle;
use super::host::Host;
use super::list::{MIN_PRODUCT, check_count, expand_with};
use super::range::Pattern;
use super::set::{HostPattern, HostSet};
use super::sources::ListSources;

/// Precedes a character that is stored in another form. It sorts as capitals do: after digits, before small letters.
const MARK: char = '=';

/// Escapes a name, so that two escaped names are the same host only if all their bytes are equal: `N1.` becomes `=n1=.`.
pub fn exact(name: &str) -> Cow<'_, str> {
    let needs_escape = |c: char| c.is_ascii_uppercase() || matches!(c, ':' | '@' | MARK);
    if !name.contains(needs_escape) && !name.ends_with('.') {
        return Cow::Borrowed(name);
    }

    let mut kept = String::with_capacity(name.len() + 4);
    for (at, c) in name.char_indices() {
        match c {
            // With `:` the name would count as an IPv6 address, whose numbers are not folded. `@` would end a user name.
            ':' => kept.extend([MARK, ';']),
            '@' => kept.extend([MARK, '&']),
            '.' if at + 1 == name.len() => kept.extend([MARK, c]),
            c if needs_escape(c) => kept.extend([MARK, c.to_ascii_lowercase()]),
            c => kept.push(c),
        }
    }
    Cow::Owned(kept)
}

/// Undoes [`exact`] for all names in a text.
pub fn written(text: &str) -> Cow<'_, str> {
    if !text.contains(MARK) {
        return Cow::Borrowed(text);
    }

    let mut plain = String::with_capacity(text.len());
    let mut chars = text.chars();
    while let Some(c) = chars.next() {
        let escaped = if c == MARK { chars.next() } else { None };
        match escaped {
            None => plain.push(c),
            Some(';') => plain.push(':'),
            Some('&') => plain.push('@'),
            Some(kept) => plain.push(kept.to_ascii_uppercase()),
        }
    }
    Cow::Owned(plain)
}

/// Expands a node set. `sources` gives groups, and all hosts for wildcards.
pub fn expand_nodeset(text: &str, sources: &mut dyn ListSources) -> Result<HostSet, ListError> {
    let mut set = HostSet::new();
    for (operator, word) in operands(text)? {
        let found = if word.starts_with('@') || has_wildcard(word) {
            expand_with(word, sources).map(exact_set)
        } else {
            nodes(word)
        };
        let other = found.map_err(|e| e.at(text, word))?;
        match operator {
            '!' => set.minus(&other),
            '&' => set.and(&other),
            '^' => set.xor(&other),
            _ => set.add(&other),
        }
        check_count(set.len() as u128)?;
    }
    Ok(set)
}

/// A set of host names in the form of [`exact`].
pub fn exact_set(set: HostSet) -> HostSet {
    // The folded form shows whether any name needs an escape, without expanding large ranges.
    let folded = set.fold_parts(&FoldStyle::default());
    // `exact` returns a name borrowed if it needs no escape.
    if folded.iter().all(|part| matches!(exact(part), Cow::Borrowed(_))) {
        set
    } else {
        set.iter().map(|host| node(&exact(&host.to_string()))).collect()
    }
}

/// Expands numbers without names, such as `1-5,8`, to hosts with these names.
pub fn expand_rangeset(text: &str) -> Result<HostSet, ListError> {
    match text.trim() {
        "" => Ok(HostSet::new()),
        text => nodes(&format!("[{text}]")),
    }
}

fn node(name: &str) -> Host {
    Host {
        name: name.to_string(),
        user: None,
        port: None,
    }
}

/// Splits a text at its operators, outside brackets. Returns each operand with the operator before it; the first gets a comma.
fn operands(text: &str) -> Result<Vec<(char, &str)>, ListError> {
    let mut found = Vec::new();
    if text.trim().is_empty() {
        return Ok(found);
    }

    let mut operator = ',';
    let mut from = 0;
    let mut in_brackets = false;
    // An added comma ends the last word.
    let end = [(text.len(), ',')];
    for (at, c) in text.char_indices().chain(end) {
        match c {
            '[' if in_brackets => return Err(ListError::new("nested brackets").at(text, &text[at..=at])),
            '[' => in_brackets = true,
            ']' if !in_brackets => return Err(ListError::new("']' without '['").at(text, &text[at..=at])),
            ']' => in_brackets = false,
            ',' | '!' | '&' | '^' if !in_brackets || at == text.len() => {
                let word = text[from..at].trim();
                if word.is_empty() {
                    // Name the operator before the empty operand, or at the start of the text the one after it.
                    let near = if found.is_empty() { c } else { operator };
                    return Err(ListError::new(format!("missing operand for '{near}'")).at(text, &text[from..at]));
                }
                found.push((operator, word));
                operator = c;
                from = at + 1;
            }
            _ => {}
        }
    }

    if in_brackets {
        Err(ListError::new("'[' without ']'"))
    } else {
        Ok(found)
    }
}

/// Whether there is a `*` or `?` outside brackets.
fn has_wildcard(word: &str) -> bool {
    let mut in_brackets = false;
    word.chars().any(|c| {
        in_brackets = c == '[' || (in_brackets && c != ']');
        !in_brackets && matches!(c, '*' | '?')
    })
}

/// The nodes of a word that may have ranges.
fn nodes(word: &str) -> Result<HostSet, ListError> {
    if !word.contains('[') {
        return Ok(HostSet::from_iter([node(&exact(word))]));
    }

    let word = without_blanks(word);

    // Check each pair of brackets against the stricter rules of node sets.
    let mut rest = word.as_str();
    while let Some((_, inside)) = rest.split_once('[') {
        let (ranges, after) = inside.split_once(']').unwrap_or((inside, ""));
        ranges.split(',').try_for_each(check_range)?;
        if after.trim_start_matches(|c: char| c.is_ascii_digit()).starts_with('[') {
            return Err(ListError::new(format!(
                "'{word}': adjacent ranges must be separated by text"
            )));
        }
        rest = after;
    }

    let name = exact(&word).into_owned();
    let pattern = Pattern::parse(&name).map_err(|why| ListError::new(format!("'{word}': {why}")))?;
    check_count(pattern.count())?;
    if pattern.count() >= MIN_PRODUCT
        && let Some((texts, numbers)) = pattern.product()
    {
        let mut set = HostSet::new();
        set.insert_word(HostPattern {
            host: node(&name),
            ranged: true,
            texts,
            numbers,
        });
        return Ok(set);
    }
    Ok(pattern.names().iter().map(|name| node(name)).collect())
}

/// Takes away the blanks that may stand around the signs within brackets: `n[1, 3 - 4]`. Between digits they are an error.
fn without_blanks(word: &str) -> String {
    let is_sign = |c: Option<char>| c.is_none_or(|c| matches!(c, '[' | ']' | ',' | '-' | '/'));
    let mut kept = String::with_capacity(word.len());
    let mut in_brackets = false;
    for (at, c) in word.char_indices() {
        in_brackets = c == '[' || (in_brackets && c != ']');
        let before = word[..at].trim_end();
        let after = word[at..].trim_start();
        let beside_sign = is_sign(before.chars().next_back()) || is_sign(after.chars().next());
        if !(in_brackets && c.is_whitespace() && beside_sign) {
            kept.push(c);
        }
    }
    kept
}

/// Refuses the ranges that a host list accepts but a node set does not: a padded start with an end of another length (`01-3`), and a step
/// without an end (`5/2`).
fn check_range(range: &str) -> Result<(), ListError> {
    let (span, step) = range.split_once('/').unwrap_or((range, "1"));
    match span.split_once('-') {
        None if step != "1" => Err(ListError::new(format!("'{range}' has a step but no end"))),
        Some((low, high)) if low.len() != high.len() && (low.starts_with('0') && low.len() > 1) => Err(ListError::new(
            format!("the two ends of '{range}' have different numbers of digits"),
        )),
        _ => Ok(()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::hosts::sources::TextOnly;

    fn of(text: &str) -> Result<String, String> {
        let set = expand_nodeset(text, &mut TextOnly).map_err(|e| e.to_string())?;
        Ok(written(&set.fold_parts(&FoldStyle::default()).join(",")).into_owned())
    }

    #[test]
    fn any_text_is_a_name_and_spelling_counts() {
        for (text, wanted) in [
            ("", ""),
            ("n1 , n2", "n[1-2]"),
            ("N1,n1,n1.", "N1,n1,n1."),
            ("n1 n2,a=b,x:1", "a=b,n1 n2,x:1"),
            ("n[ 1, 3 - 4 ]b c", "n[1,3-4]b c"),
            ("N[1-300]!N2", "N[1,3-300]"),
            ("a[1-3]b ! a2b", "a[1,3]b"),
            ("n[1-3]&n[2-5]^n[3-4]", "n[2,4]"),
        ] {
            assert_eq!(of(text).unwrap(), wanted, "{text}");
        }
    }

    #[test]
    fn incomplete_node_sets_are_errors() {
        for text in [
            ",",
            "n1,,n2",
            "n1,",
            ",n1",
            "!n1",
            "n1!",
            "n1!!n2",
            "n[1",
            "n1]",
            "n[[1]]",
            "n[01-3]",
            "n[5/2]",
            "n[1-2][3-4]",
            "n[1-2]3[4]",
            "n[]",
            "n[1 2]",
            "n[1,]",
            "n[3-1]",
            "n[1-10/0]",
        ] {
            assert!(of(text).is_err(), "{text}");
        }
    }

    #[test]
    fn names_are_written_as_they_came() {
        for name in ["N1.", "a=b", "fe80::1", "a@b", "Web-1.Example.com.", "é.", "x"] {
            assert_eq!(written(&exact(name)), name);
            assert!(!exact(name).contains(|c: char| c.is_ascii_uppercase() || c == ':'));
        }
    }
}

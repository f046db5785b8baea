//! Shell wildcards: `*`, `?`, `[a-z]`, `[!a-z]`, `\x`. Names need not be UTF-8: a byte that belongs to no character counts as one.

use bstr::{BStr, BString, ByteSlice};

/// Whether the whole name matches. `*` matches anything, slashes included, so that one pattern serves names and relative
/// paths alike.
///
/// Pattern and name are read from the left, and a star at first matches nothing. After a mismatch the latest star takes one more
/// character, and matching resumes behind it. Earlier stars are never revisited, so time is bounded by the product of the lengths.
pub fn matches(pattern: &[u8], name: &[u8]) -> bool {
    // A shortcut: if the pattern ends in a literal byte, the name must end in the same byte. This rules out most names without a search.
    if pattern
        .last()
        .is_some_and(|last| !b"*?]\\".contains(last) && name.last() != Some(last))
    {
        return false;
    }

    let mut pattern_at = 0;
    let mut name_at = 0;

    // The offset in the pattern after the latest star, and the offset in the name up to which that star matches.
    let mut retry: Option<(usize, usize)> = None;
    while name_at < name.len() {
        if pattern.get(pattern_at) == Some(&b'*') {
            retry = Some((pattern_at + 1, name_at));
            pattern_at += 1;
            continue;
        }

        let (character, len) = first_character(&name[name_at..]);
        match match_one(&pattern[pattern_at..], character) {
            Some(used) => {
                pattern_at += used;
                name_at += len;
            }
            None => match retry {
                Some((after_star, star_end)) => {
                    let (_, taken) = first_character(&name[star_end..]);
                    pattern_at = after_star;
                    name_at = star_end + taken;
                    retry = Some((after_star, name_at));
                }
                None => return false,
            },
        }
    }
    // The name is used up, so only stars may be left in the pattern.
    pattern[pattern_at..].iter().all(|byte| *byte == b'*')
}

/// Whether any of the patterns matches the last component or the whole relative path.
pub fn any_matches(patterns: &[BString], path: &BStr) -> bool {
    let name = path.rsplit(|byte| *byte == b'/').next().unwrap_or_default();
    patterns
        .iter()
        .any(|pattern| matches(pattern, name) || (name.len() != path.len() && matches(pattern, path)))
}

/// The code of the first character of a text that is not empty, and its length. A byte that is not UTF-8 gets a code above those of all
/// characters.
fn first_character(text: &[u8]) -> (u32, usize) {
    match bstr::decode_utf8(text) {
        (Some(character), len) => (character.into(), len),
        _ => (u32::from(char::MAX) + u32::from(text[0]), 1),
    }
}

/// Matches one character against the beginning of a pattern; gives how much of the pattern was used.
fn match_one(pattern: &[u8], character: u32) -> Option<usize> {
    let literal = |text: &[u8]| {
        let (wanted, len) = first_character(text);
        (wanted == character).then_some(len)
    };
    match pattern {
        [] => None,
        [b'?', ..] => Some(1),
        [b'\\', rest @ ..] if !rest.is_empty() => literal(rest).map(|len| len + 1),
        [b'[', rest @ ..] => match match_set(rest, character) {
            Some((true, used)) => Some(used + 1),
            Some((false, _)) => None,
            // Not closed: a bracket like any other character.
            None => literal(b"["),
        },
        _ => literal(pattern),
    }
}

/// Matches a character against what follows a `[`: whether it is in the set, and how long the set is with its `]`.
fn match_set(pattern: &[u8], character: u32) -> Option<(bool, usize)> {
    let negated = matches!(pattern.first(), Some(b'!' | b'^'));
    let start = if negated { 1 } else { 0 };
    // A `]` that comes first stands for itself.
    let end = pattern.get(start + 1..)?.find_byte(b']')? + start + 1;
    let mut members = &pattern[start..end];
    let mut found = false;
    while !members.is_empty() {
        let (first, len) = first_character(members);
        members = &members[len..];
        let mut last = first;
        if let [b'-', rest @ ..] = members
            && !rest.is_empty()
        {
            let (end, len) = first_character(rest);
            last = end;
            members = &rest[len..];
        }
        found |= (first..=last).contains(&character);
    }
    Some((found != negated, end + 1))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn wildcards_match_as_in_a_shell() {
        for (pattern, name, wanted) in [
            ("*.conf", "a.conf", true),
            ("*.conf", "a.confx", false),
            ("*", "", true),
            ("?", "", false),
            ("a*b*c", "axxbyyc", true),
            ("a*b*c", "axxbyy", false),
            ("[a-c]x", "bx", true),
            ("[!a-c]x", "bx", false),
            ("[]]", "]", true),
            ("[x", "[x", true),
            ("\\*", "*", true),
            ("\\*", "a", false),
            ("**a", "xa", true),
            ("K?se", "Käse", true),
            ("K??se", "Käse", false),
            ("*[!ä]", "ä", false),
            ("[à-ö]", "ä", true),
            ("*ß", "Maß", true),
        ] {
            assert_eq!(matches(pattern.as_bytes(), name.as_bytes()), wanted, "{pattern} {name}");
        }
        assert!(matches(b"\xff?", b"\xff\xfe"));
    }

    #[test]
    fn a_pattern_may_name_the_last_component_or_the_whole_path() {
        let patterns = [BString::from("sub/*.o"), BString::from("core")];
        assert!(any_matches(&patterns, "sub/x.o".into()));
        assert!(any_matches(&patterns, "a/b/core".into()));
        assert!(!any_matches(&patterns, "x.o".into()));
    }
}

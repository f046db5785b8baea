//! The members in one word of a group. The agent and the master both split a word here, so they agree on who is in a group.

use bstr::{BString, ByteSlice};

use dsau_base::hosts::names_in_ranges;

/// The most names that one member may stand for.
pub(crate) const MAX_NAMES: usize = 100_000;

/// Splits a word at the commas outside of brackets, because people write lists with commas.
pub(crate) fn written_members(word: &[u8]) -> impl Iterator<Item = &[u8]> {
    let mut is_in_brackets = false;
    word.split(move |byte| {
        is_in_brackets = (is_in_brackets || *byte == b'[') && *byte != b']';
        *byte == b',' && !is_in_brackets
    })
    .filter(|member| !member.is_empty())
}

/// The names that a member such as `web[1-3]` or `-web[1,5]` stands for, each with the `-` of that member. `None` unless the member is a
/// name with valid ranges.
pub(crate) fn expanded(member: &[u8]) -> Option<Vec<BString>> {
    let (sign, name) = member.split_at(usize::from(member.starts_with(b"-")));
    let is_name_byte = |byte: &u8| byte.is_ascii_alphanumeric() || b"_-.".contains(byte);
    if !name.contains(&b'[') || !name.iter().all(|byte| is_name_byte(byte) || b"[],/".contains(byte)) {
        return None;
    }

    let names = names_in_ranges(name.to_str().ok()?, MAX_NAMES)?;
    let is_name = |name: &String| name.as_bytes().iter().all(is_name_byte);
    let signed = |name: &String| BString::from([sign, name.as_bytes()].concat());
    names.iter().all(is_name).then(|| names.iter().map(signed).collect())
}

/// The single members of a word. A member whose ranges are not expanded is split at each comma, like any other text.
pub(crate) fn members(word: &[u8], expands_ranges: bool) -> Vec<BString> {
    let split = |member: &[u8]| -> Vec<BString> {
        let parts = member.split_str(",").filter(|part| !part.is_empty());
        parts.map(BString::from).collect()
    };
    if !expands_ranges {
        return split(word);
    }
    written_members(word)
        .flat_map(|member| expanded(member).unwrap_or_else(|| split(member)))
        .collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ranges_are_expanded_and_keep_their_sign() {
        for (word, expected) in [
            ("web[1-2],db", "web1 web2 db"),
            ("-web[08-10,12].a.b", "-web08.a.b -web09.a.b -web10.a.b -web12.a.b"),
            ("r[1-2]n[1-3/2]", "r1n1 r1n3 r2n1 r2n3"),
            (
                "web[2-1],+net[1-2],web[1:2],a/b[1]",
                "web[2-1] +net[1-2] web[1:2] a/b[1]",
            ),
            ("web[a,b]", "web[a b]"),
            ("n[1-999999999]", "n[1-999999999]"),
        ] {
            assert_eq!(bstr::join(" ", members(word.as_bytes(), true)).as_bstr(), expected);
        }
        assert_eq!(members(b"web[1,2],db", false), ["web[1", "2]", "db"]);
    }
}

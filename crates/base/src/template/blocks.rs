//! Splits a handlebars template into parts that can be rendered one after the other. This saves time: for each tag the engine counts the
//! lines from the start of its template, so the time for a whole template grows with the square of its size.

use bstr::ByteSlice;

/// The limit for blocks, chained `else`s and brackets within each other. The engine needs stack for each.
pub(super) const MAX_DEPTH: usize = 1000;

/// Parts are at least this long, in bytes.
const MIN_PART: usize = 4096;

/// What [`split`] finds in a template.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Split {
    /// The offsets where parts begin, without 0: starts of lines outside of all blocks.
    Parts(Vec<usize>),
    /// The offset of a tag that is nested deeper than [`MAX_DEPTH`].
    TooDeep(usize),
}

/// Scans a template tag by tag, and keeps track of the open blocks. Parts can begin only between tags, while no block is open.
pub(super) fn split(text: &str) -> Split {
    let bytes = text.as_bytes();
    let mut parts = Vec::new();
    // The depth that each open block adds: 1 for itself, and 1 for each chained `else`.
    let mut open: Vec<usize> = Vec::new();
    let mut depth = 0;
    let mut at = 0;
    let mut part_start = 0;

    // A template with partials or decorators is not split, because what they define must be known in all of it. Neither is one with
    // raw blocks, whose content this scan would misread.
    let stays_whole = ["{{>", "{{#>", "{{*", "{{#*", "{{~>", "{{~#>", "{{{{"]
        .iter()
        .any(|tag| text.contains(tag));
    loop {
        let tag_start = bytes[at..].find("{{").map_or(bytes.len(), |found| at + found);

        // Outside all blocks, the text before the next tag may be cut at the start of a line, once the current part is long enough.
        if open.is_empty() && !stays_whole {
            let mut from = at.max(part_start + MIN_PART);
            while let Some(line) = bytes.get(from..tag_start).and_then(|text| text.find_byte(b'\n')) {
                from += line + 1;
                if is_boundary(bytes, from) {
                    parts.push(from);
                    part_start = from;
                    from += MIN_PART;
                }
            }
        }

        if tag_start == bytes.len() {
            return Split::Parts(parts);
        }

        // Find the end of the tag. A long comment, `{{!-- ... --}}`, may contain `}}`.
        let inner = &bytes[tag_start + 2..];
        let word = inner.trim_start_with(|c| c == '~' || c.is_whitespace());
        let is_long_comment = word.starts_with(b"!--");
        // `length` is that of the text between `{{` and `}}`.
        let length = if is_long_comment {
            inner
                .find("--}}")
                .or_else(|| inner.find("--~}}"))
                .map(|length| length + 2)
        } else {
            inner.find("}}")
        };
        let end = length.map_or(bytes.len(), |length| tag_start + 2 + length + 2);
        at = end;

        // Comments and escaped tags do not change the depth.
        let is_comment = word.starts_with(b"!");
        let is_escaped = bytes[..tag_start].ends_with(b"\\");
        if is_comment || is_escaped {
            continue;
        }

        match word.first() {
            Some(b'#') => {
                open.push(1);
                depth += 1;
            }
            Some(b'/') => depth -= open.pop().unwrap_or(0),
            _ if word.starts_with(b"else ") && !open.is_empty() => {
                if let Some(block) = open.last_mut() {
                    *block += 1;
                }
                depth += 1;
            }
            _ => {}
        }

        if depth + brackets(&bytes[tag_start + 2..end]) > MAX_DEPTH {
            return Split::TooDeep(tag_start);
        }
    }
}

/// How deep the brackets of a tag are nested.
fn brackets(tag: &[u8]) -> usize {
    let mut depth = 0usize;
    let mut most = 0;
    for byte in tag {
        match byte {
            b'(' | b'[' | b'{' => depth += 1,
            b')' | b']' | b'}' => depth = depth.saturating_sub(1),
            _ => {}
        }
        most = most.max(depth);
    }
    most
}

/// Whether a part may begin at `at`, the start of a line. The engine removes white space beside `{{~` and `~}}`, and around a block tag
/// that has a line to itself; it could not do so across two parts. So the line above must not be blank or end in `~}}`, and this line
/// must not begin with white space or `{{~`.
fn is_boundary(bytes: &[u8], at: usize) -> bool {
    let above = bytes[..at].trim_ascii_end();
    let follows_text = bytes[above.len()..at].iter().filter(|b| **b == b'\n').count() == 1;
    let below = &bytes[at..];
    follows_text
        && !above.ends_with(b"~}}")
        && !below.starts_with(b"{{~")
        && below.first().is_some_and(|b| !b.is_ascii_whitespace())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parts_begin_outside_of_blocks() {
        let line = format!("{}\n", "x".repeat(MIN_PART));
        let text = format!("{line}{{{{#if a}}}}\n{line}{line}{{{{/if}}}}\n{line}y");
        let block = line.len();
        let after = text.find("/if}}\n").unwrap() + 6;
        assert_eq!(split(&text), Split::Parts(vec![block, after, text.len() - 1]));
        assert_eq!(split(&format!("{line}{{{{> a}}}}\n")), Split::Parts(Vec::new()));
    }
}

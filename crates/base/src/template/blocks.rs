//! Counts how deep a handlebars template is nested, before the engine overflows the stack with it.

use bstr::ByteSlice;

/// The limit for blocks, chained `else`s and brackets within each other. The engine needs stack for each.
pub(super) const MAX_DEPTH: usize = 1000;

/// The offset of the first tag that is nested deeper than [`MAX_DEPTH`].
pub(super) fn too_deep(bytes: &[u8]) -> Option<usize> {
    // The depth that each open block adds: 1 for itself, and 1 for each chained `else`.
    let mut open: Vec<usize> = Vec::new();
    let mut depth = 0;
    let mut at = 0;
    loop {
        let tag_start = at + bytes[at..].find("{{")?;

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
            _ if word.starts_with(b"else ")
                && let Some(block) = open.last_mut() =>
            {
                *block += 1;
                depth += 1;
            }
            _ => {}
        }

        if depth + brackets(&bytes[tag_start + 2..end]) > MAX_DEPTH {
            return Some(tag_start);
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

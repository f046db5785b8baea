//! Splits a host list into words and operators.

use super::error::ListError;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Token<'a> {
    /// The operator before the word: `,` union, `!` difference, `&` intersection, `^` symmetric difference.
    pub operator: u8,
    /// `-word` or `!word`: removed from the whole list.
    pub excluded: bool,
    /// The word without a leading `-` or `!`.
    pub word: &'a str,
}

/// The limit for the number of words on one line.
const MAX_WORDS: usize = super::HOST_LIMIT;

/// Splits one line into words, each with the operator before it. An operator stands directly after a word (`a!b`), or between two
/// words with blanks around it (`a ! b`). `is_file` says which files exist, see [`file_end`].
pub(super) fn tokens<'a>(text: &'a str, is_file: &dyn Fn(&str) -> bool) -> Result<Vec<Token<'a>>, ListError> {
    let bytes = text.as_bytes();
    let mut found = Vec::new();

    // The offset of an operator that still lacks its right operand.
    let mut pending_operator: Option<usize> = None;
    let mut at = 0;
    while let Some(&c) = bytes.get(at) {
        if c.is_ascii_whitespace() || (c == b',' && pending_operator.is_none()) {
            at += 1;
            continue;
        }

        // `!web1` excludes a host and `^hosts` names a file. So at the start of a word, `!` and `^` are operators only if a blank or the
        // end of the line follows.
        let stands_alone = bytes.get(at + 1).is_none_or(u8::is_ascii_whitespace);
        let is_operator = c == b'&' || (matches!(c, b'!' | b'^') && stands_alone);
        if is_operator && pending_operator.is_none() {
            if found.is_empty() {
                let why = format!("missing operand before '{}'", char::from(c));
                return Err(ListError::new(why).at(text, &text[at..at + 1]));
            }
            pending_operator = Some(at);
            at += 1;
            continue;
        }

        // Two operators in a row: the missing operand is reported below.
        if is_operator || c == b',' {
            break;
        }

        let end = match file_end(text, at, is_file) {
            Some(end) => end,
            None => word_end(text, at)?,
        };
        let token = &text[at..end];
        let (excluded, word) = match token.strip_prefix(['!', '-']) {
            Some(rest) if !rest.is_empty() => (true, rest),
            _ => (false, token),
        };

        // Refuse `a - b`: it looks like a difference, but would add the hosts of standard input.
        let rest = text[end..].trim_start();
        let has_blank_before = text[..at].ends_with(|c: char| c.is_ascii_whitespace());
        let has_blank_after = rest.len() < text[end..].len();
        let between_words = !found.is_empty() && !rest.is_empty() && !rest.starts_with([',', '!', '&', '^']);
        if token == "-" && has_blank_before && has_blank_after && between_words {
            let why = "a '-' by itself means standard input; '-NAME' excludes a host";
            return Err(ListError::new(why).at(text, token));
        }

        if found.len() >= MAX_WORDS {
            return Err(ListError::new(format!("more than {MAX_WORDS} words on one line")));
        }
        found.push(Token {
            operator: pending_operator.take().map_or(b',', |at| bytes[at]),
            excluded,
            word,
        });
        at = end;
        // Directly after a word, as in `a!b`, these characters are always operators.
        if matches!(bytes.get(at), Some(b'!' | b'&' | b'^')) {
            pending_operator = Some(at);
            at += 1;
        }
    }

    match pending_operator {
        Some(at) => {
            let why = format!("missing operand after '{}'", char::from(bytes[at]));
            Err(ListError::new(why).at(text, &text[at..at + 1]))
        }
        None => Ok(found),
    }
}

/// The end of a word `^FILE` that begins at `start`: the shortest text before a blank, comma or operator that names a file.
fn file_end(text: &str, start: usize, is_file: &dyn Fn(&str) -> bool) -> Option<usize> {
    // A file name may itself contain blanks, commas and operators. At most this many possible ends are tried.
    const MAX_PARTS: usize = 32;
    let word = &text[start..];
    let name = word.trim_prefix(['!', '-']).strip_prefix('^')?;
    let length = name
        .match_indices([' ', '\t', '\n', ',', '!', '&', '^'])
        .map(|(at, _)| at)
        .chain([name.len()])
        .take(MAX_PARTS)
        .find(|&at| is_file(&name[..at]))?;
    let name_start = text.len() - name.len();
    Some(name_start + length)
}

/// The end of the word that begins at `start`.
fn word_end(text: &str, start: usize) -> Result<usize, ListError> {
    let bytes = text.as_bytes();
    let mut at = start;
    if matches!(bytes[at], b'!' | b'-') {
        at += 1;
    }
    // A regular expression ends with its closing slash. The `^` before a file name is no operator.
    match bytes.get(at) {
        Some(b'/') => {
            if let Some(end) = closing_slash(bytes, at + 1) {
                return Ok(end + 1);
            }
        }
        Some(b'^') => at += 1,
        _ => {}
    }

    // Any other word ends at a blank or an operator outside brackets. `open` is the offset of a `[` that is not closed yet.
    let mut open = None;
    while let Some(&c) = bytes.get(at) {
        match (c, open) {
            (b'[', None) => open = Some(at),
            (b'[', Some(_)) => {
                return Err(ListError::new("nested brackets").at(text, &text[at..at + 1]));
            }
            (b']', Some(_)) => open = None,
            (b']', None) => return Err(ListError::new("']' without '['").at(text, &text[at..at + 1])),
            (b',' | b'!' | b'&' | b'^', None) => break,
            (c, None) if c.is_ascii_whitespace() => break,
            _ => {}
        }
        at += 1;
    }

    match open {
        Some(open) => Err(ListError::new("'[' without ']'").at(text, &text[open..open + 1])),
        None => Ok(at),
    }
}

/// The unescaped slash that ends a regular expression.
fn closing_slash(bytes: &[u8], mut at: usize) -> Option<usize> {
    while let Some(&c) = bytes.get(at) {
        match c {
            b'/' => return Some(at),
            b'\\' => at += 2,
            _ => at += 1,
        }
    }
    None
}

#[cfg(test)]
mod tests {
    use super::*;

    fn cut(text: &str) -> String {
        let shown = |token: &Token<'_>| {
            let excluded = if token.excluded { "-" } else { "" };
            format!("{}{excluded}{}", char::from(token.operator), token.word)
        };
        match tokens(text, &|name| name == "/my hosts") {
            Ok(tokens) => tokens.iter().map(shown).collect::<Vec<_>>().join(" "),
            Err(error) => error.to_string(),
        }
    }

    #[test]
    fn lists_are_split_into_words_and_operators() {
        for (text, wanted) in [
            ("a,b c", ",a ,b ,c"),
            ("a!b&c^d", ",a !b &c ^d"),
            ("a ! b & c ^ d", ",a !b &c ^d"),
            ("a !b -c ^d", ",a ,-b ,-c ,^d"),
            ("a!^/etc/x!b", ",a !^/etc/x !b"),
            ("a ^/my hosts!b -^/my hosts c", ",a ,^/my hosts !b ,-^/my hosts ,c"),
            ("-,--", ",- ,--"),
            ("/n(1|2),x/,-/a\\/b/!/c d/", ",/n(1|2),x/ ,-/a\\/b/ !/c d/"),
            ("/n.*,m", ",/n.* ,m"),
            ("n[1,3 , 5-7],m", ",n[1,3 , 5-7] ,m"),
            ("@a:b[1-2]&@*", ",@a:b[1-2] &@*"),
            (" , ,, ", ""),
            ("a!", "missing operand after '!'"),
            ("a!,b", "missing operand after '!'"),
            ("&b", "missing operand before '&'"),
            ("a - b", "a '-' by itself means standard input; '-NAME' excludes a host"),
            ("a, -, b", ",a ,- ,b"),
            ("a - !b", ",a ,- ,-b"),
            ("a[[1]]", "nested brackets"),
        ] {
            assert_eq!(cut(text), wanted, "{text}");
        }
    }
}

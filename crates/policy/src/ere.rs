//! POSIX extended regular expressions. They are translated for the `regex` crate, which matches in linear time, so a hostile
//! pattern cannot stall the agent. In a text that is UTF-8, `.` and `[ä]` match a character, in any other text a byte.
//!
//! Differences from the C library: back-references are refused, there are no locales. The GNU escapes `\w \W \s \S \b
//! \B \< \>` work; `\d` is a plain `d`.

use std::fmt;
use std::sync::OnceLock;

use bstr::{BStr, BString, ByteSlice};
use regex::bytes::{Regex, RegexBuilder};

/// Memory limit of one compiled expression.
const SIZE_LIMIT: usize = 4 * 1024 * 1024;

/// The character classes `[:…:]`. Each row has the name, then the syntax of the `regex` crate for bytes, and that for characters.
const CLASSES: &[(&str, &str, &str)] = &[
    ("alnum", "[:alnum:]", r"[\w--_]"),
    ("alpha", "[:alpha:]", r"[\w--[\d_]]"),
    ("blank", "[:blank:]", "[:blank:]"),
    ("cntrl", "[:cntrl:]", r"\x00-\x1f\x7f-\x{9f}"),
    ("digit", "[:digit:]", "[:digit:]"),
    ("graph", "[:graph:]", r"[^\s\x00-\x1f\x7f-\x{9f}]"),
    ("lower", "[:lower:]", "[:lower:]"),
    ("print", "[:print:]", r"[^\x00-\x1f\x7f-\x{9f}]"),
    ("punct", "[:punct:]", "[:punct:]"),
    ("space", "[:space:]", "[:space:]"),
    ("upper", "[:upper:]", "[:upper:]"),
    ("xdigit", "[:xdigit:]", "[:xdigit:]"),
];

/// One sentence that names the refused expression.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct EreError(String);

impl fmt::Display for EreError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

impl std::error::Error for EreError {}

/// A compiled expression. It always has a form that matches bytes, and may have a second form that matches characters.
#[derive(Clone, Debug)]
pub struct Ere {
    bytes: Compiled,
    /// `None` if the form for bytes serves for all texts.
    characters: Option<Characters>,
    /// The pattern has alternatives, so a longer match than that of the `regex` crate has to be tried.
    has_alternatives: bool,
}

#[derive(Clone, Debug)]
struct Compiled {
    /// Matches anywhere in a text.
    part: Regex,
    /// Matches only a whole text.
    whole: Regex,
}

/// The expression for texts in UTF-8. It is compiled for the first text that is not ASCII.
#[derive(Clone, Debug)]
struct Characters {
    pattern: BString,
    /// Holds `None` if the expression cannot be compiled for characters, for example because it is too big.
    compiled: OnceLock<Option<Compiled>>,
}

/// What `.` and the members of a bracket expression stand for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Unit {
    Byte,
    Character,
}

impl Compiled {
    fn new(pattern: &[u8], unit: Unit) -> Result<Compiled, String> {
        let text = translate(pattern, unit)?;
        let build = |text: &str| {
            RegexBuilder::new(text)
                .unicode(unit == Unit::Character)
                .size_limit(SIZE_LIMIT)
                .build()
                .map_err(|error| match error {
                    regex::Error::CompiledTooBig(_) => "it is too large".to_string(),
                    other => last_line(&other.to_string()).to_string(),
                })
        };
        Ok(Compiled {
            part: build(&text)?,
            whole: build(&format!(r"\A(?:{text})\z"))?,
        })
    }
}

impl Ere {
    pub fn new(pattern: impl AsRef<[u8]>) -> Result<Ere, EreError> {
        let pattern = pattern.as_ref();
        // A form for characters is needed if the pattern is not ASCII, or if it may match a part of a character of several bytes:
        // `.`, `[` and `\` may match a single byte, and with `*`, `?`, `{`, `|` or `(` an empty match may fall between two bytes.
        let depends_on_unit =
            pattern.is_utf8() && (!pattern.is_ascii() || pattern.find_byteset(br".[\*?{|(").is_some());
        Ok(Ere {
            characters: depends_on_unit.then(|| Characters {
                pattern: pattern.into(),
                compiled: OnceLock::new(),
            }),
            ..Ere::for_bytes(pattern)?
        })
    }

    /// For binary files: `.` is always a byte.
    pub fn for_bytes(pattern: impl AsRef<[u8]>) -> Result<Ere, EreError> {
        let pattern = pattern.as_ref();
        let refuse = |why: String| EreError(format!("regular expression \"{}\": {why}", BStr::new(pattern)));
        Ok(Ere {
            bytes: Compiled::new(pattern, Unit::Byte).map_err(refuse)?,
            characters: None,
            // To find the longest alternative, `Search::find` matches slices of the text. `$` and escapes such as `\b` would take the
            // end of a slice for the end of the text, so a pattern with `$` or a backslash goes without that search.
            has_alternatives: pattern.contains_str("|") && !pattern.contains_str("$") && !pattern.contains_str(r"\"),
        })
    }

    /// The expression for this text, and whether it matches bytes or characters.
    fn compiled_for(&self, text: &[u8]) -> (&Compiled, Unit) {
        if let Some(characters) = &self.characters
            && !text.is_ascii()
            && text.is_utf8()
        {
            let compile = || Compiled::new(&characters.pattern, Unit::Character).ok();
            if let Some(compiled) = characters.compiled.get_or_init(compile) {
                return (compiled, Unit::Character);
            }
        }
        (&self.bytes, Unit::Byte)
    }

    /// Whether the whole text matches.
    pub fn matches(&self, text: &[u8]) -> bool {
        let (compiled, _) = self.compiled_for(text);
        compiled.whole.is_match(text)
    }

    /// Whether the expression matches anywhere.
    pub fn found_in(&self, text: &[u8]) -> bool {
        let (compiled, _) = self.compiled_for(text);
        compiled.part.is_match(text)
    }

    /// For several searches in one text.
    pub fn searching<'e>(&'e self, text: &'e [u8]) -> Search<'e> {
        let (compiled, unit) = self.compiled_for(text);
        Search {
            text,
            compiled,
            unit,
            has_alternatives: self.has_alternatives,
        }
    }

    /// The first match at or after `from`. Among alternatives the longest match wins, as in POSIX.
    pub fn find(&self, text: &[u8], from: usize) -> Option<(usize, usize)> {
        self.searching(text).find(from)
    }
}

/// An expression and the text in which it is looked for.
pub struct Search<'e> {
    text: &'e [u8],
    compiled: &'e Compiled,
    unit: Unit,
    has_alternatives: bool,
}

impl Search<'_> {
    /// See [`Ere::find`].
    pub fn find(&self, mut from: usize) -> Option<(usize, usize)> {
        let text = self.text;
        let compiled = self.compiled;
        // After an empty match the caller goes on one byte later, which may be within a character: skip its continuation bytes.
        while self.unit == Unit::Character && text.get(from).is_some_and(|byte| (0x80..0xc0).contains(byte)) {
            from += 1;
        }

        let found = compiled.part.find_at(text, from)?;
        let start = found.start();
        let mut end = found.end();
        // The crate takes the first alternative that matches, POSIX the longest. So try the later ends, from the last one.
        if self.has_alternatives {
            let longer = |&longer_end: &usize| compiled.whole.is_match(&text[start..longer_end]);
            end = (end + 1..=text.len()).rev().find(longer).unwrap_or(end);
        }
        Some((start, end))
    }
}

/// The last line of a multi-line error of the crate has the reason.
fn last_line(text: &str) -> &str {
    text.lines().last().unwrap_or(text).trim_start_matches("error: ").trim()
}

/// One level of parentheses. Offsets are those in the translated pattern.
#[derive(Clone, Copy, Default)]
struct Level {
    /// The offset of the opening parenthesis.
    open: usize,
    /// The offset of the last atom, if there is one that can be repeated.
    atom: Option<usize>,
    /// That atom already has a repetition operator.
    repeated: bool,
}

/// Rewrites a pattern in the syntax of the `regex` crate. An atom is what a repetition operator applies to.
fn translate(pattern: &[u8], unit: Unit) -> Result<String, String> {
    let mut out = String::new();
    let mut level = Level::default();
    let mut stack: Vec<Level> = Vec::new();
    let mut at = 0;
    while let Some(&byte) = pattern.get(at) {
        at += 1;
        let start = out.len();
        match byte {
            b'(' => {
                stack.push(level);
                level = Level {
                    open: start,
                    ..Level::default()
                };
                out.push('(');
                continue;
            }
            b')' if !stack.is_empty() => {
                out.push(')');
                let open = level.open;
                level = stack.pop().unwrap_or_default();
                level.atom = Some(open);
                level.repeated = false;
                continue;
            }
            b'|' => {
                out.push('|');
                level.atom = None;
                continue;
            }
            b'*' | b'+' | b'?' => {
                repeat(&mut out, &mut level, (byte as char).encode_utf8(&mut [0; 4]))?;
                continue;
            }
            b'{' => {
                if let Some((count, next)) = interval(pattern, at) {
                    repeat(&mut out, &mut level, &count)?;
                    at = next;
                    continue;
                }
                out.push_str(r"\{");
            }
            b'^' | b'$' => {
                out.push(byte as char);
                level.atom = None;
                continue;
            }
            b'.' => out.push('.'),
            b'[' => at = bracket(pattern, at, unit, &mut out)?,
            b'\\' if at == pattern.len() => return Err("it ends in a backslash".into()),
            b'\\' => at = escape(pattern, at, unit, &mut out)?,
            _ => at = literal(pattern, at - 1, unit, &mut out),
        }
        // The arms that do not `continue` have added an atom.
        level.atom = Some(start);
        level.repeated = false;
    }

    if !stack.is_empty() {
        return Err("a ( is not closed".into());
    }
    Ok(out)
}

/// Adds a repetition operator. A second one needs a group, because the crate reads `a*?` as a lazy match.
fn repeat(out: &mut String, level: &mut Level, sign: &str) -> Result<(), String> {
    let Some(atom) = level.atom else {
        return Err(format!("nothing to repeat before {sign}"));
    };
    if level.repeated {
        out.insert_str(atom, "(?:");
        out.push(')');
    }
    out.push_str(sign);
    level.repeated = true;
    Ok(())
}

/// Parses `{n}`, `{n,}`, `{,m}` or `{n,m}`. Other braces are literal.
fn interval(pattern: &[u8], at: usize) -> Option<(String, usize)> {
    let close = at + pattern[at..].find_byte(b'}')?;
    let inner = pattern[at..close].to_str().ok()?;
    let number = |text: &str| !text.is_empty() && text.len() <= 5 && text.bytes().all(|b| b.is_ascii_digit());
    let count = match inner.split_once(',') {
        None if number(inner) => format!("{{{inner}}}"),
        Some((low, "")) if number(low) => format!("{{{low},}}"),
        Some(("", high)) if number(high) => format!("{{0,{high}}}"),
        Some((low, high)) if number(low) && number(high) => format!("{{{low},{high}}}"),
        _ => return None,
    };
    Some((count, close + 1))
}

/// Translates what follows a backslash. Returns the position after it.
fn escape(pattern: &[u8], at: usize, unit: Unit, out: &mut String) -> Result<usize, String> {
    match pattern[at] {
        byte @ b'1'..=b'9' => {
            return Err(format!("back-references such as \\{} are not supported", byte as char));
        }
        byte @ (b'w' | b'W' | b'b' | b'B' | b'<' | b'>') => {
            out.push('\\');
            out.push(byte as char);
        }
        b's' => out.push_str("[[:space:]]"),
        b'S' => out.push_str("[^[:space:]]"),
        b'`' => out.push_str(r"\A"),
        b'\'' => out.push_str(r"\z"),
        _ => return Ok(literal(pattern, at, unit, out)),
    }
    Ok(at + 1)
}

/// Adds the character or byte at a position. Returns the position after it.
fn literal(pattern: &[u8], at: usize, unit: Unit, out: &mut String) -> usize {
    let byte = pattern[at];
    let (code, len) = match bstr::decode_utf8(&pattern[at..]) {
        (Some(character), len) if unit == Unit::Character => (u32::from(character), len),
        _ => (byte.into(), 1),
    };
    if byte.is_ascii_alphanumeric() || byte == b' ' || byte == b'_' {
        out.push(byte as char);
    } else if unit == Unit::Character {
        out.push_str(&format!(r"\x{{{code:x}}}"));
    } else {
        out.push_str(&format!(r"\x{code:02x}"));
    }
    at + len
}

/// Translates a class such as `[:alpha:]`. The classes of the `regex` crate match only ASCII, so some are spelled out for characters.
fn class(name: &[u8], unit: Unit) -> Option<&'static str> {
    let (_, bytes, characters) = CLASSES.iter().find(|(known, ..)| known.as_bytes() == name)?;
    Some(if unit == Unit::Character { characters } else { bytes })
}

/// Translates a bracket expression, where a backslash is literal. Returns the position after it.
fn bracket(pattern: &[u8], mut at: usize, unit: Unit, out: &mut String) -> Result<usize, String> {
    let unclosed = "a [ is not closed";
    out.push('[');
    if pattern.get(at) == Some(&b'^') {
        out.push('^');
        at += 1;
    }

    let first = at;
    loop {
        let byte = *pattern.get(at).ok_or(unclosed)?;
        match byte {
            // At the first position, `]` is a member.
            b']' if at > first => {
                out.push(']');
                return Ok(at + 1);
            }
            // `[:class:]`, `[.c.]` or `[=c=]`. The last two are supported only for a single character.
            b'[' if matches!(pattern.get(at + 1), Some(b':' | b'.' | b'=')) => {
                let mark = pattern[at + 1];
                let name_start = at + 2;
                let name_len = pattern[name_start..].find([mark, b']']).ok_or(unclosed)?;
                let name = &pattern[name_start..name_start + name_len];
                at = name_start + name_len + 2;
                if mark == b':' {
                    let unknown = || format!("unknown character class [:{}:]", BStr::new(name));
                    out.push_str(class(name, unit).ok_or_else(unknown)?);
                } else if name.chars().count() == 1 && (name.len() == 1 || unit == Unit::Character) {
                    literal(name, 0, unit, out);
                } else {
                    return Err(format!("unknown collating element {}", BStr::new(name)));
                }
            }
            // A range. At the first and last position, `-` is a member.
            b'-' if at > first && pattern.get(at + 1).is_some_and(|&next| next != b']') => {
                out.push('-');
                at += 1;
            }
            _ => at = literal(pattern, at, unit, out),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn whole(pattern: &str, text: &str) -> bool {
        Ere::new(pattern).unwrap().matches(text.as_bytes())
    }

    #[test]
    fn matching_means_the_whole_text() {
        assert!(whole("brav.", "bravo") && !whole("rav", "bravo"));
        assert!(whole("a|ab", "ab") && whole("", ""));
        assert!(Ere::new("rav").unwrap().found_in(b"bravo"));
    }

    #[test]
    fn backslash_in_brackets_is_literal() {
        assert!(whole(r"[\.]", r"\") && whole(r"[\.]", "."));
        assert!(whole("[]a]+", "]a]") && whole("[^]a]", "b") && whole("[a-]+", "a-"));
        assert!(whole("[[:alpha:][:space:]]+", "a b") && whole("[[.-.]x]+", "-x"));
        assert!(whole("[&~^[]+", "&&~~^["));
    }

    #[test]
    fn signs_literal_in_posix_stay_literal() {
        assert!(whole("a{x}", "a{x}") && whole("a)", "a)") && whole("a{2}", "aa"));
        assert!(whole(r"\$\(x\)\/\d", "$(x)/d"));
        assert!(whole("a{,2}", "aa") && !whole("a{,2}", "aaa"));
    }

    #[test]
    fn doubled_repetitions_are_not_lazy_ones() {
        let find = |pattern: &str, text: &str| Ere::new(pattern).unwrap().find(text.as_bytes(), 0);
        assert_eq!(find("a+?", "aaa"), Some((0, 3)));
        assert_eq!(find("(ab)*?", "abab"), Some((0, 4)));
        assert_eq!(find("a**b", "aab"), Some((0, 3)));
    }

    #[test]
    fn the_longest_alternative_counts() {
        assert_eq!(
            Ere::new("yes|yesterday").unwrap().find(b"on yesterday", 0),
            Some((3, 12))
        );
    }

    #[test]
    fn unsupported_expression_is_refused() {
        let why = |pattern: &str| Ere::new(pattern).unwrap_err().to_string();
        assert!(why(r"(a)\1").ends_with(r"back-references such as \1 are not supported"));
        assert!(why("(a").ends_with("a ( is not closed"));
        assert!(why("[a").ends_with("a [ is not closed"));
        assert!(why("(?i)a").ends_with("nothing to repeat before ?"));
        assert!(why("*a").ends_with("nothing to repeat before *"));
        assert!(why("a\\").ends_with("it ends in a backslash"));
        assert!(why("[[:nope:]]").ends_with("unknown character class [:nope:]"));
        assert!(why("((a{999}){999}){999}").ends_with("it is too large"));
    }

    #[test]
    fn non_utf8_bytes_match_themselves() {
        let ere = Ere::new(b"\xff[\xfe]\xc3\xa4.".as_slice()).unwrap();
        assert!(ere.matches(b"\xff\xfe\xc3\xa4\x80"));
    }

    #[test]
    fn letter_is_one_character() {
        assert!(whole("M.ller", "Müller") && whole("[äöü]", "ü") && whole("[^a]", "ß") && !whole("..", "ß"));
        assert!(whole("[à-ö]+ü?", "äöü") && whole(r"\ä*", "ää") && whole("[[:alpha:]]+", "Größe"));
        assert!(!whole("[[:alpha:]]", "_") && !whole("[[:alnum:]]", "€") && whole(r"\w+\W", "Maß€"));
        let found = |pattern: &str, text: &str| Ere::new(pattern).unwrap().find(text.as_bytes(), 1);
        assert_eq!(found("x*", "äb"), Some((2, 2)), "no match within a character");
        // Latin-1
        assert!(Ere::new("M.ller").unwrap().matches(b"M\xfcller"));
        assert!(Ere::for_bytes("M..ller").unwrap().matches("Müller".as_bytes()));
    }

    proptest::proptest! {
        #[test]
        fn no_pattern_panics(pattern in proptest::collection::vec(proptest::num::u8::ANY, 0..20), text in ".*") {
            if let Ok(ere) = Ere::new(&pattern) {
                let _ = ere.matches(text.as_bytes());
                let _ = ere.find(text.as_bytes(), 0);
            }
        }

        #[test]
        fn an_escaped_text_matches_itself_only(text in "[ -~]{1,12}", other in "[ -~]{1,12}") {
            let escaped: String = text.chars().map(|c| if c.is_ascii_alphanumeric() { c.to_string() } else { format!("\\{c}") }).collect();
            // These are anchors, not characters.
            proptest::prop_assume!(!text.contains(['<', '>', '`', '\'']));
            let ere = Ere::new(&escaped).unwrap();
            proptest::prop_assert!(ere.matches(text.as_bytes()));
            proptest::prop_assert_eq!(ere.matches(other.as_bytes()), text == other);
        }
    }
}

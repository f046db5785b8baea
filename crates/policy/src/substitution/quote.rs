//! Puts a value into a text of a rule so that it stays data for whoever reads that text.

use bstr::{BString, ByteSlice};

use dsau_base::sys::process;
use dsau_base::text::visible;

/// Who reads a text after its expansion.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Syntax {
    Plain,
    Path,
    Regex,
    /// A text or pattern that chooses lines or files.
    Selector,
    Shell,
    /// A command that is split at blanks.
    Words,
    /// The argument of a method, which may put it anywhere.
    Argument,
}

/// The value as it must be written between `before` and `after`, the expanded text around it. The error says why it cannot stand there.
pub(super) fn quote(value: &str, syntax: Syntax, before: &[u8], after: &[u8]) -> Result<String, String> {
    let is_command = matches!(syntax, Syntax::Shell | Syntax::Words);
    let is_safe = |c: char| c.is_alphanumeric() || "_./@%+=,:-".contains(c);
    let quoted = match syntax {
        _ if is_command && !value.is_empty() && value.chars().all(is_safe) => Ok(value.into()),
        _ if !is_command && value.contains(['\n', '\r']) => Err("here: it has several lines"),
        Syntax::Regex | Syntax::Selector if value.is_empty() => {
            Err("in a pattern: it is empty; an empty list stands for none")
        }
        Syntax::Plain | Syntax::Selector => Ok(value.into()),
        Syntax::Argument if value.chars().all(is_safe) => {
            // The method may use it as a path. An empty argument is allowed, so an `x` after it keeps it from counting as an empty name.
            path(value, b"", if value.is_empty() { b"x" } else { b"" }).map(|()| value.into())
        }
        Syntax::Argument => Err("as the argument of a method, which would not quote it"),
        Syntax::Path => path(value, before, after).map(|()| value.into()),
        Syntax::Regex => Ok(escape_regex(value)),
        Syntax::Shell => shell(value, before),
        Syntax::Words => word(value, before, after),
    };
    quoted.map_err(|why| format!("'{}' cannot be used {why}", visible(value.as_bytes())))
}

fn escape_regex(value: &str) -> String {
    let mut escaped = String::new();
    for c in value.chars() {
        if r"\.[()*+?{|^$".contains(c) {
            escaped.push('\\');
        }
        escaped.push(c);
    }
    escaped
}

/// Checks that the value cannot lead a path elsewhere, or widen it. The error, like those of the functions below, is the end
/// of a sentence that begins with "'VALUE' cannot be used".
fn path(value: &str, before: &[u8], after: &[u8]) -> Result<(), &'static str> {
    let start = before.rsplit_str("/").next();
    let end = after.split_str("/").next();
    // The components to which the value contributes: `site-VALUE.conf` of `/etc/site-VALUE.conf/x`.
    let names = [start.unwrap_or_default(), value.as_bytes(), end.unwrap_or_default()].concat();
    let is_only_slashes = !value.is_empty() && value.trim_matches('/').is_empty();
    if names.split_str("/").any(|name| name == b"." || name == b"..") {
        Err("in a path: it gives the component '.' or '..'")
    } else if value.contains(['*', '?', '[']) {
        Err("in a path: it has a wildcard")
    } else if names.is_empty() || (is_only_slashes && !before.is_empty()) {
        // With "" or "/" as the value, `/home/$(user)` would be all of `/home`. At the start of a path, "/" is just the root.
        Err("in a path: it leaves a name empty")
    } else {
        Ok(())
    }
}

const CODE: &str = "in the argument of -c, which another program reads as code";
const SHELLS: [&str; 7] = ["sh", "ash", "bash", "dash", "ksh", "mksh", "zsh"];

/// Whether a word is an option like `-c`, `-lc` or `--command`, whose argument is code.
fn introduces_code(word: &[u8]) -> bool {
    matches!(word, [b'-', letters @ .., b'c'] if letters.iter().all(u8::is_ascii_alphabetic))
        || matches!(word, b"--command" | b"--command=")
}

/// Whether the word that comes after `words` is code. In general that is so if the last word is an option like `-c`. If the command has a
/// shell in it, `c` may be anywhere among the final options, as in `sh -ce` and `sh -c -e`.
fn expects_code(words: &[impl AsRef<[u8]>]) -> bool {
    let backwards = words.iter().rev().map(AsRef::as_ref);
    let mut options = backwards.clone().take_while(|word| word.starts_with(b"-"));
    let is_shell = |word: &[u8]| {
        SHELLS
            .iter()
            .any(|name| word.rsplit_str("/").next() == Some(name.as_bytes()))
    };
    if backwards.clone().any(is_shell) {
        options.any(|option| (!option.starts_with(b"--") && option.contains(&b'c')) || introduces_code(option))
    } else {
        options.next().is_some_and(introduces_code)
    }
}

/// Scans a command line as a shell does. Returns the quote that is open at its end, and the index at which its last word begins.
/// Fails where no quoting is safe: within a substitution, after `<<`, and directly after `\` or `$`.
fn open_quote(line: &[u8]) -> Result<(Option<char>, usize), &'static str> {
    const UNSAFE: &str = "at this place of a command: it would have to be quoted within a substitution";
    let mut open = None;
    let mut at = 0;
    let mut substitutions = 0;
    let mut in_backquotes = false;
    let mut word_start = 0;
    while at < line.len() {
        match (open, &line[at..]) {
            // The open quote ends.
            (Some('\''), [b'\'', ..]) | (Some('"'), [b'"', ..]) => open = None,
            // Within single quotes nothing else is special.
            (Some('\''), _) => {}
            // The line ends in `\` or `$`, or a here-document begins.
            (_, [b'\\'] | [b'$']) | (None, [b'<', b'<', ..]) => return Err(UNSAFE),
            // A backslash escapes the next byte.
            (_, [b'\\', ..]) => at += 1,
            (_, [b'`', ..]) => in_backquotes = !in_backquotes,
            _ if in_backquotes => {}
            (_, [b'$', b'(' | b'{', ..]) => substitutions += 1,
            (_, [b')' | b'}', ..]) if substitutions > 0 => substitutions -= 1,
            (None, [quote @ (b'\'' | b'"'), ..]) => open = Some(char::from(*quote)),
            (None, [b' ' | b'\t' | b'\n', ..]) if substitutions == 0 => word_start = at + 1,
            _ => {}
        }
        at += 1;
    }

    if substitutions > 0 || in_backquotes {
        Err(UNSAFE)
    } else {
        Ok((open, word_start))
    }
}

/// Ends an open quote around a word, and opens it again.
fn outside_quotes(word: &str, open: Option<char>) -> String {
    open.map_or_else(|| word.into(), |quote| format!("{quote}{word}{quote}"))
}

/// The quote that is open at the end of a command line. Fails if a value there would become part of code, as after `sh -c 'echo `.
fn data_quote(line: &[u8]) -> Result<Option<char>, &'static str> {
    let (open, start) = open_quote(line)?;
    let (earlier, word) = line.split_at(start);
    // Code of several words needs a quote or a backslash, so a last word without either is not taken for code. A last word with one is
    // code in two cases: it begins with an option, as in `-c'echo `, or it follows an option, as in `-c 'echo `.
    let option = word.find_byteset(b"'\"\\").map(|end| &word[..end]);
    if option.is_some_and(|option| introduces_code(option) || expects_code(&Vec::from_iter(earlier.fields()))) {
        Err(CODE)
    } else {
        Ok(open)
    }
}

fn shell(value: &str, before: &[u8]) -> Result<String, &'static str> {
    let open = data_quote(before)?;
    let word = value.replace('\'', r"'\''");
    // If the value begins the command, its slash stays before the quote, because a command must begin with a slash.
    Ok(match word.strip_prefix('/') {
        Some(rest) if before.is_empty() => format!("/'{rest}'"),
        _ => outside_quotes(&format!("'{word}'"), open),
    })
}

/// The reference to an environment variable, as a part of one word. The shell fails if it is not set.
pub(super) fn environment_variable(name: &str, before: &[u8]) -> Result<String, &'static str> {
    Ok(match data_quote(before)? {
        Some('"') => format!("${{{name}?}}"),
        open => outside_quotes(&format!("\"${{{name}?}}\""), open),
    })
}

/// Quotes a value for a command that is split into words without a shell.
fn word(value: &str, before: &[u8], after: &[u8]) -> Result<String, &'static str> {
    let split = |middle: &str| process::split(&[before, middle.as_bytes(), after].concat());
    // A NUL byte marks the place of the value.
    let words = split("\0");
    // The value is part of code if it follows `--command=`, or is only a part of the word after `-c`.
    let is_code = |(at, word): (usize, &BString)| {
        word.contains(&0) && (word.starts_with(b"--command=") || (word != "\0" && expects_code(&words[..at])))
    };
    if words.iter().enumerate().any(is_code) {
        return Err(CODE);
    }

    // Take the first way of quoting with which the command splits into the same words, with the value in place of the mark.
    let wanted: Vec<BString> = words.iter().map(|word| word.replace("\0", value).into()).collect();
    ["", "\"", "'"]
        .into_iter()
        .map(|quote| format!("{quote}{value}{quote}"))
        .find(|form| split(form) == wanted)
        .ok_or("as one argument with useshell=false; put the reference in quotes")
}

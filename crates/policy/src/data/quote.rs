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
    Shell,
    /// A command that is split at blanks.
    Words,
}

/// `before` and `after` are the expanded text around the value. An error completes "the value cannot be used".
pub(super) fn quote(value: &str, syntax: Syntax, before: &[u8], after: &[u8]) -> Result<String, String> {
    let is_command = matches!(syntax, Syntax::Shell | Syntax::Words);
    let is_safe = |c: char| c.is_alphanumeric() || "_./@%+=,:-".contains(c);
    let quoted = match syntax {
        _ if is_command && !value.is_empty() && value.chars().all(is_safe) => Ok(value.into()),
        _ if !is_command && value.contains(['\n', '\r']) => Err("here: it has several lines"),
        Syntax::Plain => Ok(value.into()),
        Syntax::Path => path(value, before).map(|()| value.into()),
        Syntax::Regex => Ok(value
            .chars()
            .flat_map(|c| r"\.[()*+?{|^$".contains(c).then_some('\\').into_iter().chain([c]))
            .collect()),
        Syntax::Shell => shell(value, before),
        Syntax::Words => word(value, before, after),
    };
    quoted.map_err(|why| format!("'{}' cannot be used {why}", visible(value.as_bytes())))
}

fn path(value: &str, before: &[u8]) -> Result<(), &'static str> {
    let is_whole_name = before.is_empty() || before.ends_with(b"/");
    if value.split('/').any(|name| name == "." || name == "..") {
        Err("in a path: it has the component '.' or '..'")
    } else if value.contains(['*', '?', '[']) {
        Err("in a path: it has a wildcard")
    } else if value.is_empty() && is_whole_name
        || !before.is_empty() && !value.is_empty() && value.trim_matches('/').is_empty()
    {
        Err("in a path: it leaves a name empty")
    } else {
        Ok(())
    }
}

/// The quote that is open at the end of a command line, and the text before that quote.
fn open_quote(line: &[u8]) -> Result<Option<(char, &[u8])>, &'static str> {
    const UNSAFE: &str = "at this place of a command: it would have to be quoted within a substitution";
    let (mut open, mut at, mut substitutions) = (None, 0, 0);
    while at < line.len() {
        match (open.map(|(quote, _)| quote), &line[at..]) {
            (Some('\''), [b'\'', ..]) | (Some('"'), [b'"', ..]) => open = None,
            (Some('\''), _) => {}
            (_, [b'\\'] | [b'$']) | (_, [b'`', ..]) | (None, [b'<', b'<', ..]) => return Err(UNSAFE),
            (_, [b'\\', ..]) => at += 1,
            (_, [b'$', b'(' | b'{', ..]) => substitutions += 1,
            (_, [b')' | b'}', ..]) if substitutions > 0 => substitutions -= 1,
            (None, [quote @ (b'\'' | b'"'), ..]) => open = Some((char::from(*quote), &line[..at])),
            _ => {}
        }
        at += 1;
    }
    if substitutions > 0 { Err(UNSAFE) } else { Ok(open) }
}

/// Ends an open quote around a word, and opens it again.
fn outside_quotes(word: &str, open: Option<(char, &[u8])>) -> String {
    open.map_or_else(|| word.into(), |(quote, _)| format!("{quote}{word}{quote}"))
}

fn shell(value: &str, before: &[u8]) -> Result<String, &'static str> {
    let open = open_quote(before)?;
    let option = open.and_then(|(_, before)| before.fields().last());
    if option.is_some_and(|option| option.starts_with(b"-") && option.ends_with(b"c")) {
        return Err("in the argument of -c, which another program reads as code");
    }
    Ok(outside_quotes(&format!("'{}'", value.replace('\'', r"'\''")), open))
}

/// The reference to an environment variable, as a part of one word. The shell fails if it is not set.
pub(super) fn environment_variable(name: &str, before: &[u8]) -> Result<String, &'static str> {
    Ok(match open_quote(before)? {
        Some(('"', _)) => format!("${{{name}?}}"),
        open => outside_quotes(&format!("\"${{{name}?}}\""), open),
    })
}

fn word(value: &str, before: &[u8], after: &[u8]) -> Result<String, &'static str> {
    let split = |middle: &str| process::split(&[before, middle.as_bytes(), after].concat());
    let wanted: Vec<BString> = split("\0")
        .iter()
        .map(|word| word.replace("\0", value).into())
        .collect();
    let mut forms = ["", "\"", "'"]
        .into_iter()
        .map(|quote| format!("{quote}{value}{quote}"));
    let form = forms.find(|form| split(form) == wanted);
    form.ok_or("as one argument with useshell=false; put the reference in quotes")
}

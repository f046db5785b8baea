//! Reads the files of `environment=` as systemd reads an `EnvironmentFile=`, so that a build and its service can share one. See
//! systemd.exec(5). No error quotes the file, which usually has secrets.

use std::ffi::OsString;
use std::io::{self, Read};
use std::iter::Peekable;
use std::path::Path;
use std::str::Chars;

use super::directories::follow_links;

pub(super) const MAX_BYTES: u64 = 1 << 20;

pub(super) fn read(path: &Path) -> io::Result<Vec<(OsString, OsString)>> {
    // A link of another user could lead to a file that only root may read.
    let place = follow_links(path)?;
    let file = place.dir.read(place.name())?;
    let mut text = String::new();
    if file.take(MAX_BYTES + 1).read_to_string(&mut text)? as u64 > MAX_BYTES {
        return Err(io::Error::other("it is larger than 1 MiB"));
    }

    let variables = parse(&text).map_err(|line| io::Error::other(format!("line {line} is not NAME=VALUE")))?;
    Ok(variables
        .into_iter()
        .map(|(name, value)| (name.into(), value.into()))
        .collect())
}

/// The error is the number of an invalid line. systemd would skip it, and the build would then run with a setting missing.
pub(super) fn parse(text: &str) -> Result<Vec<(String, String)>, usize> {
    let text = text.replace("\r\n", "\n");
    let mut rest = text.chars().peekable();
    let mut variables = Vec::new();
    loop {
        while rest.next_if(|c| c.is_whitespace()).is_some() {}
        let start = rest.clone();
        let line = || text.matches('\n').count() - start.clone().filter(|c| *c == '\n').count() + 1;
        match rest.peek() {
            None => return Ok(variables),
            Some('#' | ';') => {
                rest.find(|c| *c == '\n');
                continue;
            }
            Some(_) => {}
        }

        let name = String::from_iter(std::iter::from_fn(|| {
            rest.next_if(|c| c.is_ascii_alphanumeric() || *c == '_')
        }));
        skip_blanks(&mut rest);
        if name.is_empty() || name.starts_with(|c: char| c.is_ascii_digit()) || rest.next() != Some('=') {
            return Err(line());
        }
        variables.push((name, value(&mut rest).ok_or_else(line)?));
    }
}

fn skip_blanks(rest: &mut Peekable<Chars<'_>>) {
    while rest.next_if(|c| matches!(c, ' ' | '\t')).is_some() {}
}

/// Reads a value and the end of its line. `None` if a quote is not closed.
fn value(rest: &mut Peekable<Chars<'_>>) -> Option<String> {
    // Quotes count only at the start, and after other quotes.
    let mut value = String::new();
    skip_blanks(rest);
    while let Some(quote) = rest.next_if(|c| matches!(c, '"' | '\'')) {
        loop {
            match rest.next()? {
                c if c == quote => break,
                '\\' if quote == '"' => match rest.next()? {
                    '\n' => {}
                    c @ ('"' | '\\' | '`' | '$') => value.push(c),
                    c => value.extend(['\\', c]),
                },
                c => value.push(c),
            }
        }
        skip_blanks(rest);
    }

    // Blanks at the end of the line are dropped, unless they are escaped.
    let mut length = value.len();
    while let Some(c) = rest.next().filter(|c| *c != '\n') {
        if c == '\\' {
            value.extend(rest.next().filter(|c| *c != '\n'));
        } else {
            value.push(c);
        }
        if !matches!(c, ' ' | '\t') {
            length = value.len();
        }
    }
    value.truncate(length);
    Some(value)
}

#[cfg(test)]
mod tests {
    use super::parse;

    #[test]
    fn values_are_read_as_by_systemd() {
        for (text, value) in [
            ("A=b", "b"),
            ("# c\n; d\n\n A = b c \r\n", "b c"),
            ("A=", ""),
            ("A=b\"c\" #d", "b\"c\" #d"),
            ("A='b\\n\n$c '", "b\\n\n$c "),
            ("A=\"b\\\"\\$\\n\\\nc\" 'd'", "b\"$\\ncd"),
            ("A=b\\\nc\\ ", "bc "),
        ] {
            assert_eq!(parse(text), Ok(vec![("A".into(), value.into())]), "{text:?}");
        }
    }

    #[test]
    fn invalid_lines_are_named() {
        for text in [
            "A=b\nexport B=c\n",
            "\n1A=b",
            "A=b\nB\nC=d",
            "\nA='b\n",
            "\n\u{feff}A=b",
        ] {
            assert_eq!(parse(text), Err(2), "{text:?}");
        }
    }
}

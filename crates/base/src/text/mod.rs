//! Text as people save it. Every reader of a text file that a user wrote goes through this module, so that a file from
//! Windows, a spreadsheet, a wiki or a PDF manual means the same as one from vi.
//!
//! * A reader of configuration calls [`read`]: UTF-8 or an 8-bit code page without byte-order mark, lines that end in `\n`.
//!   Lines and, in UTF-8, columns stay those of the file. [`read_lines`] is for formats of which each line stands alone.
//!   Only a mark makes a file UTF-16. NUL bytes, and lines that end in CR alone, are errors.
//! * A program that edits a file calls [`TextFormat::read`] and, for the result, [`TextFormat::write`]: encoding, mark and
//!   line ends stay. A line that it adds ends in [`TextFormat::line_end`].
//! * A parser asks [`look_alike`] at each character outside quoted text. [`Kind::Blank`] counts as a blank, and
//!   [`Kind::Invisible`] as nothing. For [`Kind::Quote`] and [`Kind::Dash`] it says in the message which character stands
//!   there: `LookAlike` prints as `a typographic quote (U+201C)`. [`plain`] does this for a line without quoted text, and
//!   [`blanks`] handles only blanks and invisible characters.
//! * [`read_file`] reads a file that may not be larger than [`FILE_LIMIT`]; its [`FileError`] names file and line. A parser
//!   with columns and hints returns a [`Diagnostic`], which [`format_error`] renders.
//! * [`hint`] finds the character that may have caused an error elsewhere; [`visible`] quotes text that may have some.
//! * Host names are compared with [`same_host`]: DNS ignores case, and a final dot only says that the name is complete.
//!
//! | file | owns |
//! |---|---|
//! | `format` | encodings, byte-order marks and line ends |
//! | `characters` | characters that look like others, or like nothing |
//! | `file` | reading a file with a limit for its size; errors with file and line |
//! | `diagnostic` | errors and warnings with file, line, column, hint and excerpt |
//! | `duration` | durations with units |
//! | `similar` | "did you mean" |
//! | `shell` | quoting for the shell |
//! | `columns` | tables |
//! | `unit_properties` | the output of `systemctl show` |
//! | `versions` | the order of versions |
//! | `wildcard` | shell wildcards |

mod characters;
mod columns;
mod diagnostic;
mod duration;
mod file;
mod format;
pub mod shell;
mod similar;
mod unit_properties;
pub mod versions;
pub mod wildcard;

pub use characters::{Kind, LookAlike, blanks, hint, look_alike, plain, visible, whole_chars};
pub use columns::{Align, columns};
pub use diagnostic::{Diagnostic, DiagnosticKind, Pos, format_error};
pub use duration::{duration_text, parse_duration};
pub use file::{FILE_LIMIT, FileError, error_text, read_file, read_to_limit};
pub use format::{TextError, TextFormat, line_break, read, read_lines};
pub use similar::{did_you_mean, distance, is_typo};
pub use unit_properties::UnitProperties;

use std::borrow::Cow;

/// A number with a noun whose plural ends in "s": `1 host`, `2 hosts`.
pub fn counted(number: impl ToString, noun: &str) -> String {
    let number = number.to_string();
    format!("{number} {noun}{}", if number == "1" { "" } else { "s" })
}

/// Seconds since the epoch as `2027-01-31T12:00:00Z`.
pub fn iso_time(seconds: i64) -> String {
    jiff::Timestamp::from_second(seconds).unwrap_or_default().to_string()
}

/// The first three clauses of a list, and the number of the others.
pub fn abridged(clauses: &[String]) -> String {
    match clauses.split_at_checked(3) {
        Some((first, others @ [_, ..])) => format!("{}; and {} more", first.join("; "), others.len()),
        _ => clauses.join("; "),
    }
}

/// The words of a message that stay the same from run to run, without the blanks: paths, and words without digits.
pub fn stable_words(message: &str) -> String {
    let is_stable = |word: &&str| word.contains('/') || !word.contains(|c: char| c.is_ascii_digit());
    message.split_whitespace().filter(is_stable).collect()
}

/// Splits a list at commas, semicolons and blanks.
pub fn words(list: &str) -> impl Iterator<Item = &str> {
    list.split(|c: char| matches!(c, ',' | ';') || c.is_whitespace())
        .filter(|word| !word.is_empty())
}

/// A host name in the form in which names are compared: lower case, without a final dot.
pub fn normalized_host_name(name: &str) -> Cow<'_, str> {
    let name = without_final_dot(name);
    if name.bytes().any(|b| b.is_ascii_uppercase()) {
        Cow::Owned(name.to_ascii_lowercase())
    } else {
        Cow::Borrowed(name)
    }
}

/// Whether two names are the same host name.
pub fn same_host(one: &str, other: &str) -> bool {
    without_final_dot(one).eq_ignore_ascii_case(without_final_dot(other))
}

fn without_final_dot(name: &str) -> &str {
    name.strip_suffix('.').filter(|name| !name.is_empty()).unwrap_or(name)
}

/// Replaces every character that a class name cannot hold by `_`.
pub fn canonify(name: impl AsRef<[u8]>) -> bstr::BString {
    name.as_ref()
        .iter()
        .map(|byte| if byte.is_ascii_alphanumeric() { *byte } else { b'_' })
        .collect::<Vec<u8>>()
        .into()
}

#[cfg(test)]
mod tests;

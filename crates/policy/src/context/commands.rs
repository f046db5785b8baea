//! How a command line is read: which lines are commands, and which of their colons separate a list.

use bstr::{BStr, BString, ByteSlice};

use super::strict_site::switch;
use crate::Context;
use crate::syntax::lexer::Cursor;

/// The names of directories that hold programs.
const PROGRAM_DIRECTORIES: [&str; 4] = ["bin", "sbin", "libexec", "init.d"];

/// The offsets of the colons that are written in a text without a backslash, and outside of its references.
fn colons(text: &[u8]) -> Vec<usize> {
    let mut found = Vec::new();
    let mut at = 0;
    while at < text.len() {
        let rest = &text[at..];
        if rest.starts_with(b":") {
            found.push(at);
        }
        at += match rest {
            [b'$', ..] => Cursor::reference_len(rest).max(1),
            [b'\\', b':', ..] => 2,
            _ => 1,
        };
    }
    found
}

fn with_escaped_colons(text: &[u8]) -> BString {
    let mut escaped = text.to_vec();
    for at in colons(text).into_iter().rev() {
        escaped.insert(at, b'\\');
    }
    escaped.into()
}

fn end_of_program(command: &[u8]) -> usize {
    command.find_byteset(b" \t\n").unwrap_or(command.len())
}

fn looks_like_program(line: &[u8]) -> bool {
    let directory = line[..end_of_program(line)].rsplit_str("/").nth(1).unwrap_or_default();
    line.starts_with(b"/") && PROGRAM_DIRECTORIES.iter().any(|name| name.as_bytes() == directory)
}

impl Context {
    /// Whether an expanded line may be run.
    pub fn is_command(&self, line: &[u8]) -> bool {
        line.starts_with(b"/") || (self.rules_for_reading().has_shell_commands && !line.trim().is_empty())
    }

    /// As [`Context::is_command`] for an attribute. A word such as `yes` is refused, because its writer took the attribute for a switch.
    pub fn is_command_attribute(&self, line: &[u8]) -> bool {
        self.is_command(line) && switch(line).is_none()
    }

    /// The text of a command for [`Context::iterate`], in which the colons that are text have a backslash. Its variables may still be
    /// lists. On a strict site, the colons in arguments are text, unless each part begins with the path of a program.
    pub fn command_text(&self, command: &BStr) -> BString {
        if self.split() != b':' || !self.rules_for_reading().has_shell_commands {
            return self.command_list_text(command);
        }

        let colons = colons(command);
        let Some(first) = colons.first() else {
            return command.into();
        };
        let begins_program = |colon: &usize| looks_like_program(&self.expand(command[colon + 1..].as_bstr()));
        let is_list = *first < end_of_program(command) || colons.iter().all(begins_program);
        if is_list && self.expand(command).starts_with(b"/") {
            self.command_list_text(command)
        } else {
            with_escaped_colons(command)
        }
    }

    /// As [`Context::command_text`] on a site that is not strict: the colons are text only if an argument is a URL.
    pub fn command_list_text(&self, command: &BStr) -> BString {
        let is_in_url = |colon: &usize| *colon > end_of_program(command) && command[*colon..].starts_with(b"://");
        if self.split() == b':' && colons(command).iter().any(is_in_url) {
            with_escaped_colons(command)
        } else {
            command.into()
        }
    }
}

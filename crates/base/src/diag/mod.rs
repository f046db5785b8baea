//! Exit statuses, error messages for users, and standard output.

mod out;

pub use out::{Out, harmless, lost_output, relay_line, stderr_line};

use std::fmt;

/// The exit statuses of all tools: dsau(7), "EXIT STATUS". A tool with other statuses uses [`Exit::Code`], and its man page
/// lists them.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Exit {
    /// 0: success.
    Done,
    /// 1: some targets or promises failed.
    Failed,
    /// 2: wrong usage.
    Usage,
    /// 3: invalid policy or configuration.
    Policy,
    /// 4: connection or authentication failed.
    Unreachable,
    /// 5: internal error.
    Internal,
    /// Another status, such as that of a remote command.
    Code(u8),
}

impl Exit {
    /// The number.
    pub fn code(self) -> u8 {
        match self {
            Exit::Done => 0,
            Exit::Failed => 1,
            Exit::Usage => 2,
            Exit::Policy => 3,
            Exit::Unreachable => 4,
            Exit::Internal => 5,
            Exit::Code(n) => n,
        }
    }
}

/// An error message for the user: a sentence, its cause, and hints. Only `tools` creates it, from the typed errors of modules.
#[derive(Debug)]
pub struct Fail {
    exit: Exit,
    what: String,
    cause: Option<String>,
    /// Lines that are printed indented below the sentence.
    shown: Vec<String>,
    hints: Vec<String>,
}

impl Fail {
    /// `what`: one sentence without a full stop.
    pub fn new(exit: Exit, what: impl fmt::Display) -> Self {
        Fail {
            exit,
            what: plain(&what.to_string()),
            cause: None,
            shown: Vec::new(),
            hints: Vec::new(),
        }
    }

    /// Wrong usage (exit 2).
    pub fn usage(what: impl fmt::Display) -> Self {
        Fail::new(Exit::Usage, what)
    }

    /// Adds the cause, printed after a colon.
    #[must_use]
    pub fn because(mut self, cause: impl fmt::Display) -> Self {
        self.cause = Some(plain(&cause.to_string()));
        self
    }

    /// Adds indented lines below the sentence, such as a pointer into the input.
    #[must_use]
    pub fn show(mut self, text: &str) -> Self {
        self.shown.extend(text.lines().map(str::to_string));
        self
    }

    /// Adds a hint on its own line.
    #[must_use]
    pub fn hint(mut self, hint: impl fmt::Display) -> Self {
        self.hints.push(hint.to_string());
        self
    }

    /// Sets only the exit status; the messages have been printed.
    pub fn silent(exit: Exit) -> Self {
        Fail::new(exit, "")
    }

    /// The exit status.
    pub fn exit(&self) -> Exit {
        self.exit
    }

    /// Prints `prog: what: cause` and the hints on standard error.
    pub fn report(&self, prog: &str) {
        if self.what.is_empty() {
            return;
        }
        stderr_line(&format!("{prog}: {self}"));
        for line in &self.shown {
            stderr_line(&format!("    {line}"));
        }
        for hint in &self.hints {
            stderr_line(&format!("  hint: {hint}"));
        }
    }
}

/// Removes Rust's `(os error N)`.
pub fn plain(text: &str) -> String {
    // Each part after the first should begin with `N)`. If it does not, the text at which it was split off is put back.
    let mut parts = text.split(" (os error ");
    let mut plain = parts.next().unwrap_or_default().to_string();
    for part in parts {
        let after_number = part.trim_start_matches(|c: char| c.is_ascii_digit());
        match after_number.strip_prefix(')') {
            Some(rest) if after_number.len() < part.len() => plain.push_str(rest),
            _ => plain.push_str(&format!(" (os error {part}")),
        }
    }
    plain
}

impl fmt::Display for Fail {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.what)?;
        match &self.cause {
            Some(cause) => write!(f, ": {cause}"),
            None => Ok(()),
        }
    }
}

impl std::error::Error for Fail {}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn message_has_sentence_and_cause() {
        let fail = Fail::new(Exit::Unreachable, "cannot reach m.example.com")
            .because("connection refused")
            .hint("is cfservd up?");
        assert_eq!(fail.to_string(), "cannot reach m.example.com: connection refused");
        assert_eq!(fail.exit().code(), 4);
    }

    #[test]
    fn os_error_numbers_are_removed() {
        let missing = std::io::Error::from_raw_os_error(2);
        let fail = Fail::new(Exit::Failed, format!("cannot read a: {missing}; b")).because(&missing);
        assert_eq!(
            fail.to_string(),
            "cannot read a: No such file or directory; b: No such file or directory"
        );
        for kept in ["x (os error )", "x (os error 2", "x (os error y)"] {
            assert_eq!(plain(kept), kept);
        }
    }
}

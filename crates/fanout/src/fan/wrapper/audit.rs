//! Logs on the host what runs below sudo. sudo itself sees only a shell that reads a file descriptor.

use std::ffi::{OsStr, OsString};

use crate::ssh::quote;
use dsau_base::hosts::kernel_host_name;
use dsau_base::log::clean;
use dsau_base::sys::accounts::caller;

/// Not every logger has `--size`, and a host without one still runs the command.
const LOGGER: &str = "{ logger --size 8000 -t dsau -p authpriv.notice || logger -t dsau -p authpriv.notice; }";

/// How the log names what is run. The log never contains a password, the value of a variable, a script's text or standard input.
#[derive(Clone, Debug, Default)]
pub enum Audit {
    #[default]
    Nothing,
    /// By its words.
    Command,
    /// By this name of its script, and its arguments.
    Script(String),
    /// By this text alone.
    Task(String),
}

impl Audit {
    pub(crate) fn command(&self, words: &[OsString]) -> Option<String> {
        let words = words.join(OsStr::new(" "));
        Some(match self {
            Audit::Nothing => return None,
            Audit::Command => words.display().to_string(),
            Audit::Script(name) => format!("script {name} {}", words.display()),
            Audit::Task(text) => text.clone(),
        })
    }

    /// The fields of the message, named as in sudoers(5).
    pub(super) fn fields(&self, words: &[OsString], user: Option<&OsStr>, dir: Option<&OsStr>) -> Option<String> {
        let command = self.command(words)?;
        let dir = dir.map_or_default(|dir| format!("PWD={} ; ", dir.display()));
        let user = user.unwrap_or(OsStr::new("root")).display();
        let origin = format!("{}@{}", caller(), kernel_host_name());
        Some(clean(&format!(
            "FROM={origin} ; {dir}USER={user} ; COMMAND={}",
            command.trim_end()
        )))
    }
}

/// The line for root's shell. printf is built in, so no process list shows the text.
pub(super) fn shell_line(fields: &str) -> Vec<u8> {
    let start = br#"{ printf '%s : %s\n' "$SUDO_USER" "#;
    let end = format!(" | {LOGGER}; }} >/dev/null 2>&1\n");
    [start, &quote(fields.as_bytes())[..], end.as_bytes()].concat()
}

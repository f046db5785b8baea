//! Runs a program whose output matters only if it fails: a validator, a health check, the service manager.

use std::fmt;
use std::time::Duration;

use bstr::{BString, ByteSlice};
use serde::{Deserialize, Serialize};

use dsau_base::diag::plain;
use dsau_base::sys::process::{self, Argv, Command};

/// The last lines of output that are kept, and their length in bytes.
const MAX_LINES: usize = 40;
pub const MAX_LINE: usize = 500;
/// The last lines that a message quotes.
const QUOTED_LINES: usize = 5;

/// The status of a shell that did not find the program.
pub const NOT_FOUND: i32 = 127;

/// How a program failed.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Exit {
    Status(i32),
    /// After this many seconds.
    Timeout(u64),
    NotStarted(String),
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Failed {
    pub exit: Exit,
    /// The end of standard output and standard error.
    pub output: Vec<String>,
}

impl fmt::Display for Exit {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Exit::Status(status) => write!(f, "exit status {status}"),
            Exit::Timeout(seconds) => write!(f, "timed out after {seconds} s"),
            Exit::NotStarted(why) => write!(f, "cannot execute: {why}"),
        }
    }
}

impl fmt::Display for Failed {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "({}){}", self.exit, quote(&self.output))
    }
}

/// The last lines of some output for the end of a message, as in `: line; line`. Empty if there are none.
pub fn quote(output: &[String]) -> String {
    match &output[output.len().saturating_sub(QUOTED_LINES)..] {
        [] => String::new(),
        lines => format!(": {}", lines.join("; ")),
    }
}

/// Adds a line to the end of some output.
pub fn push_line(output: &mut Vec<String>, line: &[u8]) {
    let line = line.trim();
    if line.is_empty() {
        return;
    }
    if output.len() == MAX_LINES {
        output.remove(0);
    }
    output.push(line[..line.len().min(MAX_LINE)].to_str_lossy().into_owned());
}

/// Runs a command line of the policy.
pub fn shell(line: impl Into<BString>, timeout: Duration) -> Result<Vec<String>, Failed> {
    limited(Command::from_line(line.into().as_bstr(), true), timeout)
}

/// Runs a program, which is looked up in `PATH`.
pub fn program(words: &[impl AsRef<[u8]>], timeout: Duration) -> Result<Vec<String>, Failed> {
    let words = words.iter().map(|word| word.as_ref().into());
    limited(Command::new(Argv::Direct(words.collect())), timeout)
}

fn limited(command: Command, timeout: Duration) -> Result<Vec<String>, Failed> {
    run(&Command {
        timeout: Some(timeout),
        search_path: true,
        umask: Some(0o022),
        chdir: Some("/".into()),
        ..command
    })
}

/// Explains why a command did not start. The error alone does not tell a missing directory from a missing program.
pub fn why_not_started(command: &Command, error: &impl fmt::Display) -> String {
    let error = plain(&error.to_string());
    match command.chroot.as_ref().or(command.chdir.as_ref()) {
        Some(dir) if !dir.is_dir() => format!("cannot enter {}: {error}", dir.display()),
        _ => error,
    }
}

/// Runs a command, and returns the last lines of its output.
pub fn run(command: &Command) -> Result<Vec<String>, Failed> {
    let mut output = Vec::new();
    let exit = match process::run(command, &mut |line| push_line(&mut output, line)) {
        Ok(outcome) if outcome.success() => return Ok(output),
        Ok(outcome) if outcome.timed_out => Exit::Timeout(command.timeout.unwrap_or_default().as_secs()),
        Ok(outcome) => Exit::Status(outcome.status),
        Err(error) => Exit::NotStarted(why_not_started(command, &error)),
    };
    crate::reporting::redaction::remove_secret_files(&mut output, MAX_LINE);
    Err(Failed { exit, output })
}

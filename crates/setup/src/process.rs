//! Runs local programs with input, bounded output and a time-out.

use std::io;
use std::process::Command;
use std::time::{Duration, SystemTime};

use dsau_base::sys::{self, child};

/// Bytes of one output stream that are kept.
pub(crate) const MAX_OUTPUT: usize = 1 << 20;
/// The time-out of one step. The longest step is a first run of cfagent.
pub const STEP_TIMEOUT: Duration = Duration::from_secs(900);

/// Runs a command with input and returns its output. The command leads its own process group, so that signals from the terminal do not
/// reach it. After [`STEP_TIMEOUT`] that group is killed, and the result is an error.
pub fn run_with_input(command: &mut Command, stdin: &[u8]) -> io::Result<ScriptOutput> {
    let first_output = Some(SystemTime::now());
    let started = sys::spawn_group(child::piped(command))?;
    let output = child::communicate(started, stdin, STEP_TIMEOUT, MAX_OUTPUT)?;
    Ok(ScriptOutput {
        status: child::code(output.status),
        stdout: output.stdout,
        stderr: output.stderr,
        first_output,
    })
}

/// The result of a script.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ScriptOutput {
    /// Exit status; 128 + n after signal n.
    pub status: i32,
    /// Standard output, at most 1 MiB.
    pub stdout: Vec<u8>,
    /// Standard error, at most 1 MiB.
    pub stderr: Vec<u8>,
    /// When the first output arrived; for a local program, when it was started.
    pub first_output: Option<SystemTime>,
}

impl ScriptOutput {
    /// The last line of standard error, or else of standard output, for error messages.
    pub fn last_line(&self) -> String {
        [&self.stderr, &self.stdout]
            .into_iter()
            .find_map(|stream| {
                let text = String::from_utf8_lossy(stream);
                let line = text.lines().map(str::trim).rfind(|line| !line.is_empty())?;
                Some(line.chars().take(300).collect())
            })
            .unwrap_or_else(|| format!("exit status {}", self.status))
    }
}

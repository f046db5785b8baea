//! Runs a program of the system with a time limit.

use std::time::Duration;

use bstr::{BString, ByteSlice};

use dsau_base::sys::process::{self, Argv, Command};

/// Enough for every tool that does not wait for a device or another node.
const TIMEOUT: Duration = Duration::from_secs(15);

/// A program that failed: the first line of its output, or how it ended.
#[derive(Debug, thiserror::Error)]
#[error("{}", .0[0])]
pub struct ToolError(Vec<String>);

impl ToolError {
    /// The end of its output, for a program that may report successes first.
    pub(super) fn last_lines(&self) -> String {
        self.0[self.0.len().saturating_sub(3)..].join("; ")
    }
}

/// Runs a program from `PATH` and returns its output.
pub(super) fn run(args: &[&str]) -> Result<String, ToolError> {
    run_within(TIMEOUT, args)
}

/// As [`run`], with another time limit.
pub(super) fn run_within(timeout: Duration, args: &[&str]) -> Result<String, ToolError> {
    let argv = Argv::Direct(args.iter().map(|arg| BString::from(*arg)).collect());
    let mut command = Command::new(argv);
    command.search_path = true;
    command.timeout = Some(timeout);
    let mut lines = Vec::new();
    let outcome = process::run(&command, &mut |line| lines.push(line.to_str_lossy().into_owned()));

    let why = match outcome {
        Ok(outcome) if outcome.success() => return Ok(lines.join("\n")),
        Ok(outcome) if outcome.timed_out => vec!["timed out".to_string()],
        Ok(outcome) if lines.is_empty() => vec![format!("exit status {}", outcome.status)],
        Ok(_) => lines.iter().map(|line| line.trim().to_string()).collect(),
        Err(error) => vec![dsau_base::diag::plain(&error.to_string())],
    };
    Err(ToolError(why))
}

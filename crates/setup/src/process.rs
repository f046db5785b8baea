//! Runs local programs with input, bounded output and a time-out.

use std::io;
use std::process::Command;
use std::time::{Duration, SystemTime};

use super::remote::ScriptOutput;
use dsau_base::sys::{self, child};

/// Bytes of one output stream that are kept.
pub(crate) const MAX_OUTPUT: usize = 1 << 20;
/// The time-out of one step. The longest step is a first run of cfagent.
pub const STEP_TIMEOUT: Duration = Duration::from_secs(900);

/// Runs a command with input and returns its output. It leads a process group: signals from the terminal do not reach it. After
/// [`STEP_TIMEOUT`] it is killed with that group, and the result is an error.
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

//! Runs local programs with input, bounded output and a time-out.

use std::io::{self, Read, Write};
use std::os::unix::process::ExitStatusExt;
use std::process::{Child, Command, Stdio};
use std::thread;
use std::time::{Duration, Instant, SystemTime};

use nix::sys::signal::{Signal, killpg};
use nix::unistd::Pid;

use super::remote::ScriptOutput;
use dsau_base::sys;

/// Bytes of one output stream that are kept.
pub(super) const MAX_OUTPUT: usize = 1 << 20;
/// The time-out of one step. The longest step is a first run of cfagent.
pub(super) const STEP_TIMEOUT: Duration = Duration::from_secs(900);

/// Runs a command with input and returns its output. It leads a process group: signals from the terminal do not reach it. After
/// [`STEP_TIMEOUT`] it is killed with that group, and the result is an error.
pub fn run_with_input(command: &mut Command, stdin: &[u8]) -> io::Result<ScriptOutput> {
    command
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .stderr(Stdio::piped());
    let started = SystemTime::now();
    let mut child = sys::spawn_group(command)?;
    let (input, stdout, stderr) = (child.stdin.take(), child.stdout.take(), child.stderr.take());
    thread::scope(|scope| {
        let out = scope.spawn(|| drain(stdout));
        let err = scope.spawn(|| drain(stderr));
        scope.spawn(|| {
            if let Some(mut input) = input {
                // A script may exit before it has read everything; its status counts.
                let _ = input.write_all(stdin);
            }
        });
        let status = wait_with_timeout(&mut child, STEP_TIMEOUT);
        Ok(ScriptOutput {
            stdout: out.join().unwrap_or_default(),
            stderr: err.join().unwrap_or_default(),
            status: status?,
            first_output: Some(started),
        })
    })
}

/// Waits for a program and returns its status, 128 + n after signal n. After `patience` it is killed, and the error is
/// [`io::ErrorKind::TimedOut`].
pub(super) fn wait_with_timeout(child: &mut Child, patience: Duration) -> io::Result<i32> {
    let deadline = Instant::now() + patience;
    let mut pause = Duration::from_millis(2);
    loop {
        if let Some(status) = child.try_wait()? {
            return Ok(status
                .code()
                .unwrap_or_else(|| 128 + status.signal().unwrap_or_default()));
        }
        if Instant::now() >= deadline {
            break;
        }
        thread::sleep(pause);
        pause = (pause * 2).min(Duration::from_millis(50));
    }
    // This fails for a program that leads no group; it is then killed alone.
    let group = i32::try_from(child.id()).map(Pid::from_raw);
    if let Ok(group) = group {
        let _ = killpg(group, Signal::SIGKILL);
    }
    child.kill()?;
    child.wait()?;
    Err(io::Error::new(
        io::ErrorKind::TimedOut,
        format!("timed out after {} seconds", patience.as_secs()),
    ))
}

/// Keeps the first [`MAX_OUTPUT`] bytes and discards the rest, so that the writer never blocks.
fn drain(stream: Option<impl Read>) -> Vec<u8> {
    let mut kept = Vec::new();
    if let Some(mut stream) = stream {
        let _ = stream.by_ref().take(MAX_OUTPUT as u64).read_to_end(&mut kept);
        let _ = io::copy(&mut stream, &mut io::sink());
    }
    kept
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::os::unix::process::CommandExt;

    #[test]
    fn time_out_kills_the_process_group() {
        let start = Instant::now();
        let mut child = Command::new("/bin/sh")
            .args(["-c", "sleep 60 & wait"])
            .stdout(Stdio::piped())
            .process_group(0)
            .spawn()
            .unwrap();
        let error = wait_with_timeout(&mut child, Duration::from_millis(200)).unwrap_err();
        assert_eq!(error.kind(), io::ErrorKind::TimedOut);
        // Only ends if the sleep was killed, which had the pipe open too.
        drain(child.stdout.take());
        assert!(start.elapsed() < Duration::from_secs(10));
    }

    #[test]
    fn excess_output_does_not_block() {
        let out = run_with_input(
            Command::new("/bin/sh").args(["-c", "head -c 3000000 /dev/zero; cat >/dev/null; echo end >&2; exit 3"]),
            &vec![b'x'; 2_000_000],
        )
        .unwrap();
        assert_eq!((out.status, out.stdout.len()), (3, MAX_OUTPUT));
        assert_eq!(out.last_line(), "end");
    }
}

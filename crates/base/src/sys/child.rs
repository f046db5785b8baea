//! Waits for child processes, with a time limit. The error for a limit that has passed is [`io::ErrorKind::TimedOut`].
//! [`super::process`] builds on it for the commands of a policy.

#![expect(clippy::disallowed_methods, reason = "this is the one implementation")]

use std::fs::File;
use std::io::{self, ErrorKind, Read, Write};
use std::os::fd::{AsFd, OwnedFd};
use std::os::unix::process::ExitStatusExt;
use std::process::{Child, Command, ExitStatus, Output, Stdio};
use std::time::{Duration, Instant};

use nix::errno::Errno;
use nix::fcntl::{FcntlArg, OFlag, fcntl};
use nix::poll::{PollFd, PollFlags, PollTimeout, poll};
use nix::sys::signal::{Signal, killpg};
use nix::unistd::Pid;

/// The limit for a program that only looks something up.
pub const QUERY_TIMEOUT: Duration = Duration::from_secs(60);

/// The exit status as a shell shows it: 128 + n after signal n.
pub fn code(status: ExitStatus) -> i32 {
    let after_signal = || 128 + status.signal().unwrap_or_default();
    status.code().unwrap_or_else(after_signal)
}

/// Waits for a child to end. Returns `None` if it still runs after the limit.
pub fn wait(child: &mut Child, limit: Duration) -> io::Result<Option<ExitStatus>> {
    wait_while(child, limit, || true)
}

/// As [`wait`]; it also ends when the condition no longer holds.
pub fn wait_while(child: &mut Child, limit: Duration, holds: impl Fn() -> bool) -> io::Result<Option<ExitStatus>> {
    let start = Instant::now();
    loop {
        let status = child.try_wait()?;
        if status.is_some() || start.elapsed() >= limit || !holds() {
            return Ok(status);
        }
        // Most programs end within milliseconds, so the pauses start short and grow with the time that has passed.
        std::thread::sleep((start.elapsed() / 8).clamp(Duration::from_micros(200), Duration::from_millis(50)));
    }
}

/// Waits, and calls [`kill`] after the limit.
pub fn wait_or_kill(child: &mut Child, limit: Duration) -> io::Result<ExitStatus> {
    finish(child, limit, Duration::ZERO)
}

/// As [`wait_or_kill`], when the time `used` of the limit has passed already.
fn finish(child: &mut Child, limit: Duration, used: Duration) -> io::Result<ExitStatus> {
    if let Some(status) = wait(child, limit.saturating_sub(used))? {
        return Ok(status);
    }
    kill(child)?;
    let text = format!("timed out after {} seconds", limit.as_secs());
    Err(io::Error::new(ErrorKind::TimedOut, text))
}

/// Sends SIGKILL to a child that still runs, and to its process group if it leads one, and reaps it.
pub fn kill(child: &mut Child) -> io::Result<ExitStatus> {
    if let Some(status) = child.try_wait()? {
        return Ok(status);
    }
    if let Ok(pid) = i32::try_from(child.id()) {
        let _ = killpg(Pid::from_raw(pid), Signal::SIGKILL);
    }
    child.kill()?;
    child.wait()
}

/// As [`Command::status`].
pub fn status(command: &mut Command, limit: Duration) -> io::Result<ExitStatus> {
    wait_or_kill(&mut command.spawn()?, limit)
}

/// As [`Command::output`], with an empty standard input.
pub fn output(command: &mut Command, limit: Duration) -> io::Result<Output> {
    communicate(piped(command).spawn()?, b"", limit, usize::MAX)
}

/// Gives a command pipes for all three streams.
pub fn piped(command: &mut Command) -> &mut Command {
    command.stdin(Stdio::piped()).stdout(Stdio::piped());
    command.stderr(Stdio::piped())
}

/// Writes the input to a child and reads its output, as far as these are pipes; then as [`wait_or_kill`]. Of each stream it keeps
/// `max_output` bytes and discards the rest. A child may exit without reading its input.
pub fn communicate(mut child: Child, input: &[u8], limit: Duration, max_output: usize) -> io::Result<Output> {
    let start = Instant::now();
    let [stdout, stderr] = exchange(&mut child, input, limit, max_output).inspect_err(|_| drop(kill(&mut child)))?;
    let status = finish(&mut child, limit, start.elapsed())?;
    Ok(Output { status, stdout, stderr })
}

/// Writes the input and collects standard output and error, until all pipes have ended or the limit has passed. No pipe blocks, so that
/// a child that writes before it has read its input causes no deadlock.
fn exchange(child: &mut Child, mut input: &[u8], limit: Duration, max_output: usize) -> io::Result<[Vec<u8>; 2]> {
    let open = |pipe: OwnedFd| fcntl(&pipe, FcntlArg::F_SETFL(OFlag::O_NONBLOCK)).map(|_| File::from(pipe));
    let mut writer = child.stdin.take().map(|pipe| open(pipe.into())).transpose()?;
    let mut readers = [
        child.stdout.take().map(|pipe| open(pipe.into())).transpose()?,
        child.stderr.take().map(|pipe| open(pipe.into())).transpose()?,
    ];
    let is_temporary = |error: &io::Error| matches!(error.kind(), ErrorKind::WouldBlock | ErrorKind::Interrupted);
    let start = Instant::now();
    let mut output = [Vec::new(), Vec::new()];
    let mut buffer = vec![0; 1 << 16];

    loop {
        // The input is closed as soon as it is written completely, or refused.
        match &mut writer {
            Some(pipe) if !input.is_empty() => match pipe.write(input) {
                Ok(length) => input = &input[length..],
                Err(error) if is_temporary(&error) => {}
                Err(_) => writer = None,
            },
            _ => writer = None,
        }

        // Read what has arrived on each stream. A stream that has ended becomes `None`.
        for (reader, kept) in readers.iter_mut().zip(&mut output) {
            match reader.as_mut().map(|pipe| pipe.read(&mut buffer)) {
                None | Some(Ok(0)) => *reader = None,
                Some(Ok(length)) => kept.extend_from_slice(&buffer[..length.min(max_output - kept.len())]),
                Some(Err(error)) if is_temporary(&error) => {}
                Some(Err(error)) => return Err(error),
            }
        }

        if input.is_empty() {
            writer = None;
        }
        // Wait until one of the pipes that are still open is ready.
        let mut pipes: Vec<PollFd<'_>> = writer
            .iter()
            .map(|pipe| (pipe, PollFlags::POLLOUT))
            .chain(readers.iter().flatten().map(|pipe| (pipe, PollFlags::POLLIN)))
            .map(|(pipe, event)| PollFd::new(pipe.as_fd(), event))
            .collect();
        let left = limit.saturating_sub(start.elapsed());
        if pipes.is_empty() {
            return Ok(output);
        }
        if left.is_zero() {
            // The child is killed while the pipes are still open, so that a SIGPIPE cannot pass for an exit in time.
            return finish(child, limit, limit).map(|_| output);
        }

        match poll(&mut pipes, PollTimeout::try_from(left).unwrap_or(PollTimeout::MAX)) {
            Ok(_) | Err(Errno::EINTR) => {}
            Err(error) => return Err(error.into()),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::os::unix::process::CommandExt;

    fn shell(line: &str) -> Child {
        piped(Command::new("/bin/sh").args(["-c", line]).process_group(0))
            .spawn()
            .unwrap()
    }

    #[test]
    fn time_limit_kills_the_process_group() {
        let mut child = shell("sleep 600 & wait");
        let error = wait_or_kill(&mut child, Duration::from_millis(200)).unwrap_err();
        assert_eq!(error.kind(), ErrorKind::TimedOut);
        // This ends only if the sleep was killed, which had the pipe open too.
        io::read_to_string(child.stdout.take().unwrap()).unwrap();
    }

    #[test]
    fn time_limit_holds_whatever_the_child_does_with_its_pipes() {
        for line in ["sleep 600", "yes", "exec >&- 2>&-; sleep 600"] {
            let result = communicate(shell(line), &vec![0; 1 << 20], Duration::from_millis(100), 10);
            assert_eq!(result.unwrap_err().kind(), ErrorKind::TimedOut, "{line}");
        }
    }

    #[test]
    fn excess_output_does_not_block() {
        let child = shell("head -c 3000000 /dev/zero; wc -c >&2; exit 3");
        let output = communicate(child, &vec![b'x'; 2_000_000], QUERY_TIMEOUT, 1000).unwrap();
        assert_eq!((code(output.status), output.stdout.len()), (3, 1000));
        assert_eq!(output.stderr, b"2000000\n");
    }

    #[test]
    fn unread_input_is_not_an_error() {
        let output = communicate(shell("kill $$"), &vec![0; 1 << 20], QUERY_TIMEOUT, 0).unwrap();
        assert_eq!(code(output.status), 143);
    }
}

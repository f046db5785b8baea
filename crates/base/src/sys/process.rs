//! Runs other programs: standard output and error share one pipe, which keeps their lines in order, standard input is
//! `/dev/null`, and a time limit ends the whole process group.
//!
//! A command inherits no other descriptor: all of ours are close-on-exec. What its lines mean is for the callers to know.

#![allow(unsafe_code)] // one `pre_exec` below

use std::ffi::{CString, OsStr, OsString};
use std::io::{self, PipeReader, Read};
use std::ops::ControlFlow;
use std::os::fd::AsFd;
use std::os::unix::ffi::OsStrExt;
use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};
use std::process::{Child, Output, Stdio};
use std::time::{Duration, Instant};

use super::{child, environment};
use bstr::{BStr, BString, ByteSlice};
use nix::poll::{PollFd, PollFlags, PollTimeout, poll};
use nix::sys::signal::{Signal, killpg};
use nix::sys::stat::{Mode, umask};
use nix::unistd::{Gid, Pid, Uid};

/// Bytes of one line that are kept; the rest of a longer line is dropped.
pub const LINE_LIMIT: usize = 64 * 1024;

/// The environment variable that is set for an agent that cfrun started, and for no other process. If its value is not `1`, the agent
/// prints the report of its run before it ends, with that value at the beginning of each line.
pub const PUSHED: &str = "DSAU_PUSHED";

/// Bytes of one environment variable. execve(2) allows 128 KiB for name, value and end.
pub const VALUE_LIMIT: usize = 128 * 1024 - 64;

/// How long the pipe is read after a command has ended: a daemon that it started may hold it open.
const DRAIN_TIMEOUT: Duration = Duration::from_secs(1);

/// How often a silent command is polled for its end.
const POLL_INTERVAL: Duration = Duration::from_millis(50);

/// How long a process group has between SIGTERM and SIGKILL.
const GRACE: Duration = Duration::from_secs(2);

/// What is started.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Argv {
    /// A line for `/bin/sh -c`.
    Shell(BString),
    /// A program and its arguments, no shell.
    Direct(Vec<BString>),
}

impl Argv {
    /// A command line of a policy: for the shell, or split at blanks ([`split`]).
    pub fn from_line(line: &BStr, shell: bool) -> Argv {
        if shell {
            Argv::Shell(line.to_owned())
        } else {
            Argv::Direct(split(line))
        }
    }
}

/// Splits a command line at blanks. A word in `"`, `'` or `` ` `` extends to the same quote, or to the end of the line. A
/// quote inside a word is an ordinary character.
pub fn split(line: &[u8]) -> Vec<BString> {
    let mut words = Vec::new();
    let mut rest = line.trim_start();
    while let Some(&first) = rest.first() {
        let end = if matches!(first, b'"' | b'\'' | b'`') {
            rest = &rest[1..];
            rest.find_byte(first).unwrap_or(rest.len())
        } else {
            rest.iter().position(u8::is_ascii_whitespace).unwrap_or(rest.len())
        };
        words.push(BString::from(&rest[..end]));
        rest = rest.get(end + 1..).unwrap_or_default().trim_start();
    }
    words
}

/// A command and the environment it runs in.
#[derive(Clone, Debug)]
pub struct Command {
    /// What is started.
    pub argv: Argv,
    /// Time limit of the whole process group.
    pub timeout: Option<Duration>,
    /// The file mode mask.
    pub umask: Option<u32>,
    /// The user to run as. This needs root, unless it is the effective user.
    pub uid: Option<u32>,
    /// Root also drops the supplementary groups if `uid` or `gid` is given.
    pub gid: Option<u32>,
    /// The supplementary groups that root then sets, besides `gid`.
    pub groups: Vec<u32>,
    /// Working directory, inside `chroot` when that is given too.
    pub chdir: Option<PathBuf>,
    /// New root directory; the program is looked up inside.
    pub chroot: Option<PathBuf>,
    /// Do not wait, and drop the output.
    pub background: bool,
    /// Additions to the environment.
    pub env: Vec<(OsString, OsString)>,
    /// Variables that are not inherited.
    pub unset: Vec<OsString>,
    /// Search `PATH` for a program without a slash; otherwise its path must be absolute.
    pub search_path: bool,
    /// Programs are found in [`environment::PATH`], whatever `PATH` this process has.
    pub has_fixed_path: bool,
    /// Bytes of one line that are kept.
    pub line_limit: usize,
    /// Pass standard error through instead of joining it with standard output.
    pub errors_apart: bool,
}

impl Command {
    /// A command with nothing special about it.
    pub fn new(argv: Argv) -> Command {
        Command {
            argv,
            timeout: None,
            umask: None,
            uid: None,
            gid: None,
            groups: Vec::new(),
            chdir: None,
            chroot: None,
            background: false,
            env: Vec::new(),
            unset: Vec::new(),
            search_path: false,
            has_fixed_path: false,
            line_limit: LINE_LIMIT,
            errors_apart: false,
        }
    }

    /// A command line of a policy. Unless it begins with an absolute path, its programs are found by the fixed `PATH`.
    pub fn from_line(line: &BStr, shell: bool) -> Command {
        Command {
            has_fixed_path: !has_absolute_program(line),
            ..Command::new(Argv::from_line(line, shell))
        }
    }
}

/// Whether a command line begins with an absolute path, or with the `!` of the shell and such a path.
pub fn has_absolute_program(line: &[u8]) -> bool {
    line.starts_with(b"/") || line.starts_with(b"! /")
}

/// How a command ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Outcome {
    /// Exit status; 128 + n when signal n ended it; 0 for a command in the background.
    pub status: i32,
    /// The time limit ended it.
    pub timed_out: bool,
    /// The number its process had.
    pub pid: u32,
}

impl Outcome {
    /// Ended by itself with status 0.
    pub fn success(&self) -> bool {
        self.status == 0 && !self.timed_out
    }
}

/// Runs a command, and calls `line` for each line of its output. The error means that it could not be started.
pub fn run(command: &Command, line: &mut dyn FnMut(&[u8])) -> io::Result<Outcome> {
    run_until(command, &mut |text| {
        line(text);
        ControlFlow::Continue(())
    })
}

/// As [`run`]. When the callback breaks, the pipe is closed, and the command is awaited.
pub fn run_until(command: &Command, line: &mut dyn FnMut(&[u8]) -> ControlFlow<()>) -> io::Result<Outcome> {
    let mut builder = build(command)?;
    let pipe = if command.background {
        builder.stdout(Stdio::null()).stderr(Stdio::null());
        None
    } else {
        let (reader, writer) = io::pipe()?;
        if command.errors_apart {
            builder.stderr(Stdio::inherit());
        } else {
            builder.stderr(writer.try_clone()?);
        }
        builder.stdout(writer);
        Some(reader)
    };

    let mut child = builder.spawn()?;
    let pid = child.id();
    // The builder holds a copy of the writing end. It is dropped, because the pipe would otherwise never end.
    drop(builder);
    let Some(pipe) = pipe else {
        // The command runs in the background. A thread waits for it, so that no zombie stays.
        #[expect(clippy::disallowed_methods, reason = "nobody waits for this thread")]
        std::thread::spawn(move || child.wait());
        return Ok(Outcome {
            status: 0,
            timed_out: false,
            pid,
        });
    };

    let deadline = command.timeout.map(|limit| Instant::now() + limit);
    let mut lines = Lines::new(command.line_limit, line);
    let timed_out = !read_output(&mut child, pipe, deadline, &mut lines)?;
    if timed_out {
        end_group(&mut child);
    }
    lines.finish();

    // A command may close its output before it ends, so the time limit can also pass during this wait.
    let left = deadline.map_or(Duration::MAX, |end| end.saturating_duration_since(Instant::now()));
    let ended = child::wait(&mut child, left)?;
    if ended.is_none() && !timed_out {
        end_group(&mut child);
    }

    // For a child that has ended, `kill` only returns the status.
    let status = child::kill(&mut child)?;
    Ok(Outcome {
        status: child::code(status),
        timed_out: timed_out || ended.is_none(),
        pid,
    })
}

/// Runs a command with this input, and returns its two streams apart and whole. A time limit that has passed is an error.
pub fn output(command: &Command, input: &[u8]) -> io::Result<Output> {
    let running = child::piped(&mut build(command)?).spawn()?;
    child::communicate(running, input, command.timeout.unwrap_or(Duration::MAX), usize::MAX)
}

/// Prepares a command for a caller that handles the streams itself. That caller must wait for the child, and enforce the time limit.
pub fn build(command: &Command) -> io::Result<std::process::Command> {
    let invalid = |text: &str| io::Error::new(io::ErrorKind::InvalidInput, text.to_string());
    let mut builder = match &command.argv {
        Argv::Shell(line) => {
            let mut builder = std::process::Command::new("/bin/sh");
            builder.arg("-c").arg(OsStr::from_bytes(line));
            builder
        }
        Argv::Direct(words) => {
            let program = words.first().ok_or_else(|| invalid("the command is empty"))?;
            if !program.starts_with(b"/") && !command.search_path && !command.has_fixed_path {
                return Err(invalid(&format!("{program} is not an absolute path")));
            }
            let mut builder = std::process::Command::new(OsStr::from_bytes(program));
            builder.args(words[1..].iter().map(|word| OsStr::from_bytes(word)));
            builder
        }
    };
    builder.stdin(Stdio::null());

    // Programs that the agent starts must not inherit this variable: a daemon would keep it for ever.
    builder.env_remove(PUSHED);
    for name in &command.unset {
        builder.env_remove(name);
    }
    if command.has_fixed_path {
        builder.env("PATH", environment::PATH.join(":"));
    }
    builder.envs(command.env.iter().map(|(name, value)| (name, value)));
    if command.timeout.is_some() || command.background {
        // In a process group of its own, the command can be ended together with its children. Any other command stays in our group, so that
        // Ctrl-C reaches it.
        builder.process_group(0);
    }
    set_up_child(&mut builder, command)?;
    Ok(builder)
}

/// Has the child set its umask, root directory, groups, user and working directory, in this order. The methods of `std` would change the
/// user first, and chroot(2) would then be denied.
fn set_up_child(builder: &mut std::process::Command, command: &Command) -> io::Result<()> {
    let mask = command.umask.map(|bits| Mode::from_bits_truncate(bits & 0o777));
    let root = command.chroot.as_deref().map(c_path).transpose()?;
    let dir = match (&command.chdir, &root) {
        (Some(dir), _) => Some(c_path(dir)?),
        (None, Some(_)) => Some(c_path(Path::new("/"))?),
        (None, None) => None,
    };
    let uid = command.uid.map(Uid::from_raw);
    let gid = command.gid.map(Gid::from_raw);
    let groups: Vec<_> = command
        .gid
        .iter()
        .chain(&command.groups)
        .copied()
        .map(Gid::from_raw)
        .collect();

    let privileged = Uid::effective().is_root();
    if mask.is_none() && root.is_none() && dir.is_none() && uid.is_none() && gid.is_none() {
        return Ok(());
    }

    // SAFETY: between fork and exec only system calls are made (umask, chroot, chdir, setgroups, setgid, setuid), on data
    // prepared before the fork; nothing allocates or locks.
    unsafe {
        builder.pre_exec(move || {
            if let Some(mask) = mask {
                umask(mask);
            }
            if let Some(root) = &root {
                nix::unistd::chroot(root.as_c_str())?;
            }
            if privileged && (uid.is_some() || gid.is_some()) {
                nix::unistd::setgroups(&groups)?;
            }
            if let Some(gid) = gid {
                nix::unistd::setgid(gid)?;
            }
            if let Some(uid) = uid {
                nix::unistd::setuid(uid)?;
            }
            if let Some(dir) = &dir {
                nix::unistd::chdir(dir.as_c_str())?;
            }
            Ok(())
        });
    }
    Ok(())
}

fn c_path(path: &Path) -> io::Result<CString> {
    CString::new(path.as_os_str().as_bytes())
        .map_err(|_| io::Error::new(io::ErrorKind::InvalidInput, "a path contains a NUL byte"))
}

/// Reads until the pipe ends or the callback breaks, and returns true then. Returns false if the time limit is reached first.
fn read_output(
    child: &mut Child,
    mut pipe: PipeReader,
    deadline: Option<Instant>,
    lines: &mut Lines,
) -> io::Result<bool> {
    // A daemon that the child has started may keep the pipe open. So once the child has exited, the pipe is read only until it has been
    // silent for `DRAIN_TIMEOUT`. `silent_since` is `None` before that exit.
    let mut silent_since: Option<Instant> = None;
    let mut buffer = [0; 8192];
    loop {
        let now = Instant::now();
        if deadline.is_some_and(|deadline| now >= deadline) {
            return Ok(false);
        }
        if readable(&pipe, POLL_INTERVAL)? {
            match pipe.read(&mut buffer) {
                Ok(0) => return Ok(true),
                Ok(n) => {
                    if lines.take(&buffer[..n]).is_break() {
                        return Ok(true);
                    }
                    if silent_since.is_some() {
                        silent_since = Some(now);
                    }
                }
                Err(e) if e.kind() == io::ErrorKind::Interrupted => {}
                Err(e) => return Err(e),
            }
        } else if let Some(since) = silent_since {
            if now.duration_since(since) > DRAIN_TIMEOUT {
                return Ok(true);
            }
        } else if child.try_wait()?.is_some() {
            silent_since = Some(now);
        }
    }
}

fn readable(pipe: &PipeReader, wait: Duration) -> io::Result<bool> {
    let mut fds = [PollFd::new(pipe.as_fd(), PollFlags::POLLIN)];
    let millis = u16::try_from(wait.as_millis()).unwrap_or(u16::MAX);
    match poll(&mut fds, PollTimeout::from(millis)) {
        Ok(n) => Ok(n > 0),
        Err(nix::errno::Errno::EINTR) => Ok(false),
        Err(e) => Err(e.into()),
    }
}

/// SIGTERM to the process group, then SIGKILL.
fn end_group(child: &mut Child) {
    let Ok(pid) = i32::try_from(child.id()) else { return };
    let group = Pid::from_raw(pid);
    // The child is not reaped yet, so its number is still its own.
    if killpg(group, Signal::SIGTERM).is_err() {
        return;
    }
    let _ = child::wait(child, GRACE);
    // The command may have ended and left children behind, so the group is killed in any case.
    let _ = killpg(group, Signal::SIGKILL);
}

/// Splits a stream into lines.
struct Lines<'a> {
    /// The beginning of a line whose end has not arrived yet.
    part: Vec<u8>,
    limit: usize,
    line: &'a mut dyn FnMut(&[u8]) -> ControlFlow<()>,
    stopped: bool,
}

impl<'a> Lines<'a> {
    fn new(limit: usize, line: &'a mut dyn FnMut(&[u8]) -> ControlFlow<()>) -> Self {
        Lines {
            part: Vec::new(),
            limit,
            line,
            stopped: false,
        }
    }

    fn take(&mut self, mut bytes: &[u8]) -> ControlFlow<()> {
        while let Some(end) = bytes.find_byte(b'\n') {
            self.keep(&bytes[..end]);
            bytes = &bytes[end + 1..];
            let line = std::mem::take(&mut self.part);
            if (self.line)(&line).is_break() {
                self.stopped = true;
                return ControlFlow::Break(());
            }
        }
        self.keep(bytes);
        ControlFlow::Continue(())
    }

    fn keep(&mut self, bytes: &[u8]) {
        let room = self.limit.saturating_sub(self.part.len());
        self.part.extend_from_slice(&bytes[..bytes.len().min(room)]);
    }

    /// The last line may have no line feed.
    fn finish(&mut self) {
        if !self.stopped && !self.part.is_empty() {
            let line = std::mem::take(&mut self.part);
            let _ = (self.line)(&line);
        }
    }
}

#[cfg(test)]
mod tests;

//! One host being served: a local process or a session on a shared connection, with its pipes, deadline and end.
//!
//! A *control master* is an ssh in the background that holds a shared connection. The *end marker* is a random text that a command writes
//! after its last output; see [`crate::ssh::EndMarker`].

mod connect;
mod ending;

use std::ffi::OsString;
use std::fs::File;
use std::io::{self, Read};
use std::net::TcpStream;
use std::os::fd::{AsFd, AsRawFd, BorrowedFd, OwnedFd};
use std::os::unix::process::CommandExt;
use std::path::PathBuf;
use std::process::{Child as Process, Command, ExitStatus, Stdio};
use std::sync::Arc;
use std::time::{Duration, Instant};

use nix::fcntl::OFlag;
use nix::sys::signal::Signal;
use nix::unistd::pipe2;

use super::job::{Input, Job};
use super::pipes::{OutputPipe, StdinWriter};
use super::protocol::HostProtocol;
use super::sink::Stream;
use crate::ssh::multiplex::master::{ControlMaster, PendingConnection, acknowledge};
use crate::ssh::multiplex::session::{Session, SessionEnd};
use crate::ssh::{Launch, MuxTarget};
use dsau_base::sys::{self, child, parent_exit};

/// How many bytes are kept of the end of ssh's own messages.
const SSH_LOG_LIMIT: usize = 8 * 1024;

/// How many reads one descriptor gets before the event loop turns to the next one.
const READS_PER_TURN: usize = 4;

/// How often received data is acknowledged while a session is being opened.
const ACKNOWLEDGE_INTERVAL: Duration = Duration::from_millis(4);

/// A descriptor that the event loop polls for a child.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum ChildFd {
    Stdout,
    Stderr,
    /// ssh's own messages.
    SshLog,
    /// The standard input of the command, polled for room.
    Stdin,
    /// The socket of a session, or the end of a connection attempt.
    Connection,
}

/// One attempt to serve a host.
pub(super) struct Child {
    /// The index of the job.
    pub job: usize,
    pub attempt: u32,
    pub started: Instant,
    step: Step,
    /// Whether the command runs over ssh, and not on this machine.
    pub ssh: bool,
    /// The socket of the control master that this ssh leaves behind.
    master_socket: Option<PathBuf>,
    stdout: Option<OutputPipe>,
    stderr: Option<OutputPipe>,
    ssh_log: Option<OutputPipe>,
    stdin: Option<StdinWriter>,
    protocol: Option<Box<dyn HostProtocol>>,
    /// What has been read from `ssh_log`, up to [`SSH_LOG_LIMIT`].
    log: Vec<u8>,
    /// ssh has said on standard error that the host closed the connection; that message does not go to its log.
    closed_by_host: bool,
    /// The write end of `ssh_log`, which ssh opens through /proc. It is held open so that the read end does not see end of file before ssh
    /// has done so.
    log_end: Option<OwnedFd>,
    /// What to start once the connection is made.
    launch: Option<Arc<Launch>>,
    /// The connection, until the session on it is open.
    connection: Option<TcpStream>,
    /// Whether standard output and standard error have reached the end marker.
    marker_seen: [bool; 2],
    /// Once the end marker has been seen on both outputs: the exit status of the command, and when the second marker came.
    command_ended: Option<(u8, Instant)>,
    /// The `own_group` of [`Child::start`], kept for the processes that start once the connection is made.
    own_group: bool,
    /// Why and since when the child is being stopped.
    stopping: Option<(StopReason, Instant)>,
    /// SIGKILL has been sent.
    killed: bool,
}

enum Step {
    /// A connection is being made for a new control master.
    Connecting(PendingConnection),
    /// ssh logs in on it and becomes the master.
    LoggingIn(ControlMaster),
    /// The command runs below a local process: ssh, or the command itself.
    Process(Process),
    /// The command runs in a session of a control master.
    Session(Box<Session>),
}

/// Why a child is being stopped.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum StopReason {
    TimedOut,
    Cancelled,
    /// The command has ended with this status, but its connection has not.
    CommandEnded(u8),
}

/// How a process or session ended, before it is known what that means for the host.
#[derive(Clone, Copy)]
pub(super) enum Exit {
    Process(ExitStatus),
    Session(SessionEnd),
}

/// Whether a host may be served over a shared connection.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum ConnectionMode {
    /// Over the control master of the host, or a new one.
    Shared,
    /// Over a connection of its own: the master has refused a session.
    Dedicated,
}

fn start_protocol(index: usize, job: &Job) -> Option<Box<dyn HostProtocol>> {
    match &job.input {
        Input::Protocol(factory) => Some(Arc::clone(factory).begin(index)),
        _ => None,
    }
}

impl Child {
    /// Starts a job. `own_group`: its processes are in a process group of their own.
    pub fn start(index: usize, job: &Job, attempt: u32, mode: ConnectionMode, own_group: bool) -> io::Result<Self> {
        let launch = job.launch();
        let target = match &launch.mux {
            Some(target) if mode == ConnectionMode::Shared => target,
            _ => return Self::process(index, job, attempt, &launch, own_group),
        };
        // Try an existing control master first. If there is none, start one. After any other error, run an ordinary ssh.
        let no_master = [io::ErrorKind::NotFound, io::ErrorKind::ConnectionRefused];
        match Self::session(index, job, attempt, target) {
            Ok(child) => Ok(child),
            Err(error) if no_master.contains(&error.kind()) => match &target.master {
                // With a setup, this program makes the connection for the master. Without one, ssh does.
                Some(setup) => Self::connecting(index, attempt, &launch, setup, own_group),
                None => Self::with_master(index, job, attempt, &launch, own_group),
            },
            Err(_) => Self::process(index, job, attempt, &launch, own_group),
        }
    }

    fn new(index: usize, attempt: u32, step: Step, ssh: bool) -> Self {
        Child {
            job: index,
            attempt,
            started: Instant::now(),
            step,
            ssh,
            master_socket: None,
            stdout: None,
            stderr: None,
            ssh_log: None,
            stdin: None,
            protocol: None,
            log: Vec::new(),
            closed_by_host: false,
            log_end: None,
            launch: None,
            connection: None,
            marker_seen: [false; 2],
            command_ended: None,
            own_group: false,
            stopping: None,
            killed: false,
        }
    }

    /// An ssh that makes the connection itself and leaves a master behind. It also removes the socket of a dead master.
    fn with_master(index: usize, job: &Job, attempt: u32, launch: &Launch, own_group: bool) -> io::Result<Self> {
        let mut child = Self::process(index, job, attempt, &launch.with_master(), own_group)?;
        child.master_socket = launch.mux.as_ref().map(|target| target.socket.clone());
        Ok(child)
    }

    /// Requests a session from the master. When this fails, nothing was started on the host.
    fn session(index: usize, job: &Job, attempt: u32, target: &MuxTarget) -> io::Result<Self> {
        let (out, their_out) = pipe2(OFlag::O_CLOEXEC)?;
        let (err, their_err) = pipe2(OFlag::O_CLOEXEC)?;
        // `input` is what the command reads. If that is a pipe, `held` is its write end.
        let (input, held): (OwnedFd, _) = match &job.input {
            Input::Spool(spool) => (spool.reader()?.into(), None),
            Input::Nothing => (File::open("/dev/null")?.into(), None),
            Input::Held | Input::SpoolHeld(_) | Input::Protocol(_) => {
                let (theirs, held) = pipe2(OFlag::O_CLOEXEC)?;
                (theirs, Some(held))
            }
        };

        let mut protocol = start_protocol(index, job);
        // If there is something to send, the write end goes to a writer. Otherwise the session only holds it open.
        let (stdin, held) = match (&job.input, held) {
            (Input::SpoolHeld(_) | Input::Protocol(_), Some(ours)) => {
                (Some(StdinWriter::new(ours, &job.input, protocol.as_mut())?), None)
            }
            (_, held) => (None, held),
        };

        let standard = [input.as_fd(), their_out.as_fd(), their_err.as_fd()];
        let stdout = OutputPipe::new(out)?;
        let stderr = OutputPipe::new(err)?;
        let session = Session::start(target, standard, held)?;
        let over_ssh = true;
        let mut child = Self::new(index, attempt, Step::Session(Box::new(session)), over_ssh);
        child.stdout = Some(stdout);
        child.stderr = Some(stderr);
        child.stdin = stdin;
        child.protocol = protocol;
        Ok(child)
    }

    /// Starts the ssh or the local command that `launch` describes.
    fn process(index: usize, job: &Job, attempt: u32, launch: &Launch, own_group: bool) -> io::Result<Self> {
        let (ssh_log, log_end, argv) = if launch.ssh {
            let (pipe, end, path) = log_pipe()?;
            (Some(pipe), Some(end), launch.log_to(&path))
        } else {
            (None, None, launch.argv.clone())
        };
        let (program, arguments) = argv.split_first().ok_or_else(|| io::Error::other("empty command"))?;
        let mut command = Command::new(program);
        command.args(arguments).envs(launch.env.iter().cloned());
        command.stdout(Stdio::piped()).stderr(Stdio::piped());
        command.stdin(match &job.input {
            Input::Spool(spool) => Stdio::from(spool.reader()?),
            Input::Nothing => Stdio::null(),
            Input::Held | Input::SpoolHeld(_) | Input::Protocol(_) => Stdio::piped(),
        });
        if !launch.ssh {
            // A local command may have children of its own, which must end with it.
            command.process_group(0);
        }
        if own_group {
            parent_exit::kill_on_parent_exit(&mut command);
        }

        let mut process = if own_group {
            sys::spawn_group(&mut command)?
        } else {
            command.spawn()?
        };
        let pipe = |fd: Option<OwnedFd>| fd.map(OutputPipe::new).transpose();
        let stdout = pipe(process.stdout.take().map(OwnedFd::from))?;
        let stderr = pipe(process.stderr.take().map(OwnedFd::from))?;
        let mut protocol = start_protocol(index, job);
        let stdin = match (&job.input, process.stdin.take()) {
            (Input::SpoolHeld(_) | Input::Protocol(_), Some(stdin)) => {
                Some(StdinWriter::new(stdin.into(), &job.input, protocol.as_mut())?)
            }
            // A held input stays open until the process is dropped: try_wait() does not close it.
            (_, stdin) => {
                process.stdin = stdin;
                None
            }
        };

        let mut child = Self::new(index, attempt, Step::Process(process), launch.ssh);
        child.stdout = stdout;
        child.stderr = stderr;
        child.ssh_log = ssh_log;
        child.stdin = stdin;
        child.protocol = protocol;
        child.log_end = log_end;
        Ok(child)
    }

    /// What to poll for input.
    pub fn readable_fds(&self) -> impl Iterator<Item = (ChildFd, BorrowedFd<'_>)> {
        let pipes = [
            (ChildFd::Stdout, &self.stdout),
            (ChildFd::Stderr, &self.stderr),
            (ChildFd::SshLog, &self.ssh_log),
        ];
        let connection = match &self.step {
            Step::Session(session) => session.fd(),
            Step::Connecting(connection) => Some(connection.fd()),
            Step::Process(_) | Step::LoggingIn(_) => None,
        };
        pipes
            .into_iter()
            .filter_map(|(which, pipe)| pipe.as_ref().map(|pipe| (which, pipe.file.as_fd())))
            .chain(connection.map(|fd| (ChildFd::Connection, fd)))
    }

    /// What to poll for room ([`ChildFd::Stdin`]), while there is something to write.
    pub fn writable_fd(&self) -> Option<BorrowedFd<'_>> {
        self.stdin
            .as_ref()
            .filter(|stdin| stdin.has_data())
            .map(StdinWriter::fd)
    }

    /// Writes as much of the input as there is room for.
    pub fn write_stdin(&mut self, buffer: &mut [u8]) {
        let Some(stdin) = &mut self.stdin else { return };
        let stays_open = stdin.write(buffer);
        if !stays_open {
            self.stdin = None;
        }
    }

    /// Ends the protocol, if the job has one, and returns messages about what went wrong on this machine.
    pub fn end_protocol(&mut self, succeeded: bool) -> Vec<String> {
        match self.protocol.take() {
            Some(mut protocol) => protocol.end(succeeded),
            None => Vec::new(),
        }
    }

    fn pipe(&mut self, which: ChildFd) -> Option<&mut Option<OutputPipe>> {
        match which {
            ChildFd::Stdout => Some(&mut self.stdout),
            ChildFd::Stderr => Some(&mut self.stderr),
            ChildFd::SshLog => Some(&mut self.ssh_log),
            ChildFd::Stdin | ChildFd::Connection => None,
        }
    }

    /// Reads from a descriptor that poll reported, at most a few buffers: one host that floods must not starve the others. Returns
    /// whether there may be more. `marker` is the text that ends the output of the command, if it writes one. `line` gets each line, and
    /// whether a newline has ended it.
    pub fn read(
        &mut self,
        which: ChildFd,
        marker: Option<&[u8]>,
        buffer: &mut [u8],
        line: &mut dyn FnMut(Stream, &[u8], bool),
    ) -> bool {
        let stream = match which {
            ChildFd::Stdout => Stream::Out,
            ChildFd::Stderr => Stream::Err,
            ChildFd::SshLog => return self.read_ssh_log(buffer),
            ChildFd::Connection => {
                if let Step::Session(session) = &mut self.step {
                    session.read(buffer);
                }
                return false;
            }
            ChildFd::Stdin => return false,
        };

        for _ in 0..READS_PER_TURN {
            // Not `self.pipe`, which would borrow all of `self`.
            let slot = if stream == Stream::Out {
                &mut self.stdout
            } else {
                &mut self.stderr
            };
            let Some(pipe) = slot else {
                return false;
            };

            match pipe.file.read(buffer) {
                Ok(count @ 1..) => match &mut self.protocol {
                    // Standard output belongs to the protocol, which decides what the user sees of it.
                    Some(protocol) if stream == Stream::Out => {
                        for text in StdinWriter::reply(&mut self.stdin, protocol.as_mut(), &buffer[..count]) {
                            line(stream, &text, true);
                        }
                    }
                    _ => {
                        let marker_status = pipe.feed(&buffer[..count], marker, &mut |text, whole| {
                            self.closed_by_host |= stream == Stream::Err && is_closed_message(text);
                            line(stream, text, whole);
                        });
                        if let Some(status) = marker_status {
                            *slot = None;
                            self.end_marker_seen(stream, status);
                            return false;
                        }
                    }
                },
                Err(error) if error.kind() == io::ErrorKind::WouldBlock => return false,
                Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
                Ok(_) | Err(_) => {
                    pipe.finish(&mut |text, whole| line(stream, text, whole));
                    *slot = None;
                    return false;
                }
            }
        }
        true
    }

    /// Adds ssh's own messages to `log`. Returns whether there may be more to read.
    fn read_ssh_log(&mut self, buffer: &mut [u8]) -> bool {
        for _ in 0..READS_PER_TURN {
            let Some(pipe) = &mut self.ssh_log else {
                return false;
            };

            match pipe.file.read(buffer) {
                Ok(count @ 1..) => {
                    self.log.extend_from_slice(&buffer[..count]);
                    let excess = self.log.len().saturating_sub(SSH_LOG_LIMIT);
                    self.log.drain(..excess);
                }
                Err(error) if error.kind() == io::ErrorKind::WouldBlock => return false,
                Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
                Ok(_) | Err(_) => {
                    self.ssh_log = None;
                    return false;
                }
            }
        }
        true
    }

    /// While a session is being opened: acknowledges received data, and gives up a master that does not answer in time.
    pub fn check_session(&mut self, now: Instant, buffer: &mut [u8]) {
        let Step::Session(session) = &mut self.step else {
            return;
        };
        match session.answer_due() {
            Some(due) if due <= now => session.time_out(buffer),
            Some(_) => {
                if let Some(connection) = &self.connection {
                    acknowledge(connection);
                }
            }
            // No answer is awaited any more, so nothing is left to acknowledge.
            None => self.connection = None,
        }
    }

    /// Reads what is left in the pipes after the end. Does not wait for background processes that hold them open.
    pub fn drain(&mut self, marker: Option<&[u8]>, buffer: &mut [u8], line: &mut dyn FnMut(Stream, &[u8], bool)) {
        self.log_end = None;
        for which in [ChildFd::SshLog, ChildFd::Stdout, ChildFd::Stderr] {
            // A pipe holds at most 1 MiB; what comes after that is from a background process that writes without end.
            let mut left = 1 << 20;
            while left > 0 && self.read(which, marker, buffer, line) {
                left -= buffer.len().min(left);
            }
            if let Some(mut pipe) = self.pipe(which).and_then(Option::take) {
                let stream = if which == ChildFd::Stdout {
                    Stream::Out
                } else {
                    Stream::Err
                };
                pipe.finish(&mut |text, whole| line(stream, text, whole));
            }
        }
    }
}

/// `Connection to n1 closed by remote host.`
fn is_closed_message(line: &[u8]) -> bool {
    line.starts_with(b"Connection to ") && line.trim_ascii_end().ends_with(b" closed by remote host.")
}

/// A pipe for ssh's own messages: the read end, the write end, and the path under which ssh can open that.
fn log_pipe() -> io::Result<(OutputPipe, OwnedFd, OsString)> {
    let (read, write) = pipe2(OFlag::O_CLOEXEC)?;
    let path = format!("/proc/{}/fd/{}", std::process::id(), write.as_raw_fd());
    Ok((OutputPipe::new(read)?, write, path.into()))
}

impl Drop for Child {
    /// Leaves no process behind when the event loop fails.
    fn drop(&mut self) {
        // Ask the system whether the process has exited, also if no SIGCHLD has been seen.
        let any_exited = true;
        if self.exit(any_exited).is_none() {
            self.signal(Signal::SIGKILL);
            let _ = match &mut self.step {
                Step::Process(process) => child::kill(process),
                Step::LoggingIn(master) => child::kill(&mut master.process),
                Step::Connecting(_) | Step::Session(_) => return,
            };
        }
    }
}

//! `cfrun --server`: starts the job, and stands between it and the connection, which is the standard input and output of this process.
//!
//! The main thread reads whatever the job writes, at once. Two other threads write to the connection and read from it, so only they can
//! block on it.

use std::ffi::OsString;
use std::fs::File;
use std::io::{self, Read, Write};
use std::net::Shutdown;
use std::os::fd::{AsFd, OwnedFd};
use std::os::unix::net::UnixStream;
use std::os::unix::process::{CommandExt, ExitStatusExt};
use std::process::{Child, Command, ExitStatus};
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::sync::{Arc, Mutex, PoisonError, mpsc};
use std::time::{Duration, Instant};

use nix::fcntl::{FcntlArg, FdFlag, fcntl};
use nix::poll::{PollFd, PollFlags, poll};
use nix::sys::signal::{Signal, kill};
use nix::sys::termios::{SetArg, cfmakeraw, tcgetattr, tcsetattr};
use nix::unistd::Pid;

use super::job;
use super::message::{Message, Streams};
use super::transcript::Transcript;
use dsau_base::diag::{Exit, Fail};
use dsau_base::hosts::kernel_host_name;
use dsau_base::sys::{Paths, child, session, wait};

/// A client that has sent nothing for this long counts as gone. A question is then answered with no, which frees the push lock.
const SILENCE: Duration = Duration::from_secs(60);
/// The most bytes that wait for the connection. Further output is dropped.
const MAX_QUEUED: usize = 256 << 20;
/// How often the end of the job is looked for while other processes keep its outputs open.
const POLL_MILLIS: u8 = 50;

/// Serves one call. `arguments` are those of the job.
pub fn serve(arguments: &[OsString]) -> Result<Exit, Fail> {
    run(arguments).map_err(|error| Fail::new(Exit::Failed, "cannot serve the call").because(error))?;
    Ok(Exit::Done)
}

fn run(arguments: &[OsString]) -> io::Result<()> {
    // Unlike an ignored signal, a handler is not passed on to the job.
    signal_hook::flag::register(signal_hook::consts::SIGHUP, Arc::default())?;
    let outbox = Outbox::open();
    outbox.send(&Message::Ready);
    let Message::Start {
        streams,
        keeps_transcript,
    } = Message::read(&mut io::stdin())?
    else {
        return Err(io::Error::other("only cfrun --master can use --server"));
    };

    // A job can do without a transcript.
    let mut transcript = keeps_transcript
        .then(|| Transcript::create(&Paths::from_env()).ok())
        .flatten();
    let mut job = Job::start(arguments, streams)?;
    outbox.send(&Message::Started {
        host: kernel_host_name(),
        pid: job.process.id(),
        transcript: transcript.as_ref().map(|kept| kept.path().display().to_string()),
    });

    let inbox = Inbox::open(job.socket.try_clone()?, Pid::from_raw(job.process.id().cast_signed()));
    let status = job.follow(&inbox, &mut |message| {
        if let (Message::Stdout(output) | Message::Stderr(output), Some(transcript)) = (&message, &mut transcript) {
            transcript.add(output);
        }
        outbox.send(&message);
    })?;
    inbox.has_job.store(false, Ordering::Relaxed);
    outbox.send(&Message::Exited {
        status: u8::try_from(child::code(status)).unwrap_or(Exit::Failed.code()),
        signal: status.signal(),
    });

    // The client may need long to print everything, as when its output goes to a pager.
    while !wait::until(SILENCE, Duration::from_millis(5), || inbox.is_closed()) {}
    if let Some(transcript) = transcript
        && inbox.is_done.load(Ordering::Relaxed)
    {
        transcript.remove();
    }
    Ok(())
}

/// The messages that wait for the connection.
struct Outbox {
    queue: mpsc::Sender<Vec<u8>>,
    queued: Arc<AtomicUsize>,
}

impl Outbox {
    fn open() -> Outbox {
        let (queue, waiting) = mpsc::channel::<Vec<u8>>();
        let queued = Arc::new(AtomicUsize::new(0));
        let remaining = Arc::clone(&queued);
        std::thread::spawn(move || -> io::Result<()> {
            // The buffer of `Stdout` would be flushed at the exit, which a stalled connection would then block.
            let mut connection = File::from(io::stdout().as_fd().try_clone_to_owned()?);
            for bytes in waiting {
                connection.write_all(&bytes)?;
                remaining.fetch_sub(bytes.len(), Ordering::Relaxed);
            }
            Ok(())
        });
        Outbox { queue, queued }
    }

    fn send(&self, message: &Message) {
        let is_output = matches!(message, Message::Stdout(_) | Message::Stderr(_));
        if is_output && self.queued.load(Ordering::Relaxed) > MAX_QUEUED {
            return;
        }
        if let Ok(bytes) = message.encode() {
            self.queued.fetch_add(bytes.len(), Ordering::Relaxed);
            let _ = self.queue.send(bytes);
        }
    }
}

/// What has come from the connection.
struct Inbox {
    /// `None` once the connection has ended.
    last_heard: Mutex<Option<Instant>>,
    is_done: AtomicBool,
    /// False once the job has been reaped, after which its process ID may be that of another process.
    has_job: AtomicBool,
}

impl Inbox {
    fn open(socket: UnixStream, job: Pid) -> Arc<Inbox> {
        let inbox = Arc::new(Inbox {
            last_heard: Mutex::new(Some(Instant::now())),
            is_done: AtomicBool::new(false),
            has_job: AtomicBool::new(true),
        });
        let shared = Arc::clone(&inbox);
        std::thread::spawn(move || shared.receive(socket, job));
        inbox
    }

    fn receive(&self, mut socket: UnixStream, job: Pid) {
        while let Ok(message) = Message::read(&mut io::stdin()) {
            self.set_last_heard(Some(Instant::now()));
            match message {
                Message::Signal(number) if self.has_job.load(Ordering::Relaxed) => {
                    let _ = kill(job, Signal::try_from(number).unwrap_or(Signal::SIGTERM));
                }
                Message::Done => {
                    self.is_done.store(true, Ordering::Relaxed);
                    break;
                }
                Message::Offer(_) | Message::Content(_) | Message::Unavailable(_) | Message::Answer(_) => {
                    // A job that has ended needs no reply.
                    let _ = message.encode().and_then(|bytes| socket.write_all(&bytes));
                }
                // The job may be waiting for this very message.
                Message::Unknown => drop(socket.shutdown(Shutdown::Write)),
                _ => {}
            }
        }
        self.set_last_heard(None);
    }

    fn set_last_heard(&self, time: Option<Instant>) {
        *self.last_heard.lock().unwrap_or_else(PoisonError::into_inner) = time;
    }

    fn is_closed(&self) -> bool {
        let last_heard = self.last_heard.lock().unwrap_or_else(PoisonError::into_inner);
        last_heard.is_none_or(|time| time.elapsed() > SILENCE)
    }
}

/// One output of the job, and the message that carries it.
struct Output {
    reader: File,
    message: fn(Vec<u8>) -> Message,
}

struct Job {
    process: Child,
    /// The outputs that have not ended.
    outputs: Vec<Output>,
    /// The other end is the standard input of the job.
    socket: UnixStream,
}

/// The two ends of a stream. It is a terminal if the client has one there, because the job chooses its output by that.
fn open_stream(is_terminal: bool) -> io::Result<(File, OwnedFd)> {
    if !is_terminal {
        let (reader, writer) = io::pipe()?;
        return Ok((OwnedFd::from(reader).into(), writer.into()));
    }

    let terminal = nix::pty::openpty(None, None)?;
    let mut settings = tcgetattr(&terminal.slave)?;
    cfmakeraw(&mut settings);
    tcsetattr(&terminal.slave, SetArg::TCSANOW, &settings)?;
    for end in [&terminal.master, &terminal.slave] {
        fcntl(end, FcntlArg::F_SETFD(FdFlag::FD_CLOEXEC))?;
    }
    Ok((terminal.master.into(), terminal.slave))
}

impl Job {
    fn start(arguments: &[OsString], streams: Streams) -> io::Result<Job> {
        let (socket, input) = UnixStream::pair()?;
        let (reader, stdout) = open_stream(streams.is_stdout_terminal)?;
        let mut outputs = vec![Output {
            reader,
            message: Message::Stdout,
        }];
        let stderr = if streams.are_joined {
            stdout.try_clone()?
        } else {
            let (reader, stderr) = open_stream(streams.is_stderr_terminal)?;
            outputs.push(Output {
                reader,
                message: Message::Stderr,
            });
            stderr
        };

        let mut command = Command::new(std::env::current_exe()?);
        command
            .arg0("cfrun")
            .args(arguments)
            .env(job::VARIABLE, if streams.can_ask { job::ASKING } else { "yes" })
            .current_dir("/")
            .stdin(OwnedFd::from(input))
            .stdout(stdout)
            .stderr(stderr);
        session::new_session(&mut command);
        session::unblock_signals(&mut command);
        Ok(Job {
            process: command.spawn()?,
            outputs,
            socket,
        })
    }

    /// Passes on what the job writes, until it has ended.
    fn follow(&mut self, inbox: &Inbox, pass: &mut dyn FnMut(Message)) -> io::Result<ExitStatus> {
        let mut has_socket = true;
        loop {
            if inbox.is_closed() {
                let _ = self.socket.shutdown(Shutdown::Write);
            }

            // The status is taken before the outputs are read, so that nothing can arrive after the last reading.
            let status = self.process.try_wait()?;
            let is_open = has_socket || !self.outputs.is_empty();
            let mut sources: Vec<_> = self.outputs.iter().map(|output| output.reader.as_fd()).collect();
            if has_socket {
                sources.push(self.socket.as_fd());
            }
            let mut sources: Vec<_> = sources
                .into_iter()
                .map(|fd| PollFd::new(fd, PollFlags::POLLIN))
                .collect();
            if poll(&mut sources, if is_open { POLL_MILLIS } else { 1 }).is_err() {
                continue;
            }

            // The outputs come first, so that a question follows the warnings that explain it.
            let ready = sources.iter().position(|source| source.any().unwrap_or(true));
            match (ready, status) {
                (Some(index), _) if index < self.outputs.len() => self.read_output(index, pass),
                (Some(_), _) => match Message::read(&mut self.socket) {
                    Ok(message) => pass(message),
                    Err(_) => has_socket = false,
                },
                (None, Some(status)) => return Ok(status),
                (None, None) => {}
            }
        }
    }

    fn read_output(&mut self, index: usize, pass: &mut dyn FnMut(Message)) {
        let output = &mut self.outputs[index];
        let mut buffer = vec![0; 64 * 1024];
        match output.reader.read(&mut buffer) {
            Ok(length @ 1..) => pass((output.message)(buffer[..length].to_vec())),
            Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
            // A terminal ends with an error.
            _ => drop(self.outputs.remove(index)),
        }
    }
}

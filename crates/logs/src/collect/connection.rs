//! The thread of one host: runs ssh, stores what arrives, and reconnects.

use std::io::{self, Read, Write};
use std::os::fd::AsFd;
use std::process::{Child, Command, Stdio};
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use bstr::ByteSlice;
use jiff::Timestamp;
use nix::poll::{PollFd, PollFlags, poll};

use super::ingest::Ingest;
use super::{Shared, sleep};
use crate::export::Parser;
use crate::store::{HostEntry, REFUSAL_HINT, State, Writer};
use crate::{Error, cursor};
use dsau_base::diag::plain;
use dsau_base::log::clean;
use dsau_base::sys::child;
use dsau_fanout::ssh::{self, SshFailure};

/// The user on each host whose only command is `clog_source`.
const LOGIN: &str = "clog";
/// The shortest time between two commits, each of which syncs two files.
const COMMIT_INTERVAL: Duration = Duration::from_millis(200);
/// How often an idle connection confirms its state.
const HEARTBEAT: Duration = Duration::from_secs(2);
/// The time for a login and the greeting.
const LOGIN_TIMEOUT: Duration = Duration::from_secs(120);
/// A host may exceed its rate by this much traffic at once.
const BURST: Duration = Duration::from_secs(10);
const MAX_RETRY_DELAY: Duration = Duration::from_secs(15);
/// ssh keeps the memory in which it has buffered a backlog, up to 3 MiB. So the connection is renewed once a backlog of at least
/// `BACKLOG_BYTES` has been over for `BACKLOG_SETTLE_TIME`.
const BACKLOG_BYTES: usize = 256 << 10;
const BACKLOG_SETTLE_TIME: Duration = Duration::from_secs(10);
/// Bytes of ssh's standard error that are kept.
const MAX_MESSAGES: usize = 4096;

/// Why a host is not being collected.
#[derive(Debug, thiserror::Error)]
enum Interruption {
    #[error("{0}")]
    Ssh(SshFailure),
    #[error("{0} ({REFUSAL_HINT})")]
    Refused(SshFailure),
    #[error("the connection ended: {0}")]
    Ended(String),
    #[error("no response after login")]
    Silent,
    #[error("cannot run ssh: {0}")]
    Spawn(#[from] io::Error),
    #[error("paused: the log directory's file system is full")]
    DiskFull,
    #[error("paused: the host has exceeded its share of the log directory")]
    OverShare,
    #[error(transparent)]
    Store(#[from] Error),
}

/// Kills ssh when it is dropped.
struct Ssh(Child);

impl Drop for Ssh {
    fn drop(&mut self) {
        let _ = child::kill(&mut self.0);
    }
}

pub(super) struct Connection<'a> {
    shared: &'a Shared,
    host: &'a HostEntry,
    stop: &'a AtomicBool,
    /// The last logged failure, which is not logged again.
    failure: Option<String>,
    /// The time at which the bytes stored so far would have arrived if the host had sent exactly at its rate limit. The further this time
    /// lies in the future, the more the host has exceeded the limit.
    within_rate: Instant,
    /// The collector ended the last connection itself, so the host still counts as connected.
    is_renewal: bool,
}

impl<'a> Connection<'a> {
    pub fn new(shared: &'a Shared, host: &'a HostEntry, stop: &'a AtomicBool) -> Self {
        Connection {
            shared,
            host,
            stop,
            failure: None,
            within_rate: Instant::now(),
            is_renewal: false,
        }
    }

    pub fn run(mut self) {
        let _directory = self.shared.store.hold_host(&self.host.name);
        let mut delay = Duration::ZERO;
        while !self.stop.load(Ordering::Relaxed) {
            let start = Instant::now();
            let result = self.fetch();
            self.is_renewal = result.is_ok();
            // The delay doubles with each quick failure. It starts over after a connection that lasted, or that the collector has ended.
            if start.elapsed() > MAX_RETRY_DELAY || result.is_ok() {
                delay = Duration::ZERO;
            }
            delay = (delay * 2).clamp(Duration::from_millis(250), MAX_RETRY_DELAY);
            if let Err(interruption) = result {
                self.report(&interruption);
            }
            sleep(delay, self.stop);
        }
    }

    /// Records an interruption in the log and in the last committed state.
    fn report(&mut self, interruption: &Interruption) {
        let message = Some(clean(&plain(&interruption.to_string())));
        if message != self.failure {
            log::warn!("{}: {interruption}", self.host.name);
        }
        if let Ok(mut writer) = Writer::open(&self.shared.store.host_dir(&self.host.name))
            && writer.state.error != message
        {
            writer.state.connected = false;
            writer.state.error = message.clone();
            // On a full disk this commit fails too. That does no harm, because readers also check the free space and the heartbeat.
            let _ = writer.commit();
        }
        self.failure = message;
    }

    fn check_room(&self) -> Result<(), Interruption> {
        if self.shared.store.space()?.is_full() {
            Err(Interruption::DiskFull)
        } else if self.shared.control().paused.contains(&self.host.name) {
            Err(Interruption::OverShare)
        } else {
            Ok(())
        }
    }

    /// Connects once, and stores what arrives. Returns `Ok` if the collector itself has ended the connection.
    fn fetch(&mut self) -> Result<(), Interruption> {
        self.check_room()?;
        let dir = self.shared.store.host_dir(&self.host.name);

        // Prepare the host's state for the new connection.
        let mut writer = Writer::open(&dir)?;
        writer.state.cursor.take_if(|cursor| !cursor::is_valid(cursor));
        if self.shared.store.is_reinstalled(&self.host.name, &writer.state) {
            writer.state.start_over();
        }
        writer.state.endpoint = Some(self.host.endpoint());
        let was_connected = std::mem::take(&mut writer.state.connected);
        // Readers must see that the host is disconnected, unless the collector is only renewing the connection.
        if was_connected && !self.is_renewal {
            writer.commit()?;
        }

        let request = request(&writer.state)?;
        let mut ssh = Ssh(self.command(writer.state.cursor.as_deref()).stdin(request).spawn()?);
        let mut stderr = ssh.0.stderr.take();
        let mut stdout = ssh.0.stdout.take().ok_or(Interruption::Silent)?;

        let mut ingest = Ingest::new(self.host, writer);
        let mut parser = Parser::default();
        let mut buffer = vec![0; 32 << 10];
        let mut messages = Vec::new();
        let start = Instant::now();
        let mut next_commit = Instant::now();
        // Whether there is something to commit.
        let mut is_dirty = false;
        // A read that fills the buffer shows that the host has a backlog. `backlog` sums the bytes of such reads, and `last_backlog` is
        // the time of the last one.
        let mut backlog = 0usize;
        let mut last_backlog = start;
        let mut last_beat = start;

        while !self.stop.load(Ordering::Relaxed) {
            // Commit what has arrived, or show that the idle connection is alive.
            if is_dirty && Instant::now() >= next_commit {
                ingest.writer.commit()?;
                next_commit = Instant::now() + COMMIT_INTERVAL;
                is_dirty = false;
                if ingest.writer.state.connected && self.failure.take().is_some() {
                    log::info!("{}: collecting again", self.host.name);
                }
                self.check_room()?;
            }

            if !is_dirty && ingest.writer.state.connected && last_beat.elapsed() >= HEARTBEAT {
                // If the state file cannot be touched, a commit either restores it or reports why it cannot.
                is_dirty = State::touch(&dir).is_err();
                last_beat = Instant::now();
            }

            // End a login that hangs, and a connection that is due for renewal.
            if !ingest.writer.state.connected && start.elapsed() > LOGIN_TIMEOUT {
                return Err(Interruption::Silent);
            }

            if backlog >= BACKLOG_BYTES && last_backlog.elapsed() > BACKLOG_SETTLE_TIME {
                ingest.summarize_gaps()?;
                return Ok(ingest.writer.commit()?);
            }

            // Wait for ssh, and keep the end of its standard error.
            let until_commit = next_commit.saturating_duration_since(Instant::now());
            let timeout = if is_dirty {
                until_commit.as_millis() as u16 + 1
            } else {
                1000
            };
            let (has_output, has_messages) = wait(&stdout, stderr.as_ref(), timeout);
            if let Some(pipe) = stderr.as_mut()
                && has_messages
            {
                match pipe.read(&mut buffer)? {
                    0 => stderr = None,
                    length => messages.extend_from_slice(&buffer[..length]),
                }
                messages.drain(..messages.len().saturating_sub(MAX_MESSAGES));
            }

            if !has_output {
                // The host has nothing to send, so collection has caught up.
                if !is_dirty {
                    is_dirty = ingest.summarize_gaps()?;
                }
                if !is_dirty && ingest.writer.state.delay > 1 {
                    ingest.writer.state.delay = 0;
                    is_dirty = true;
                }
                continue;
            }

            // Read the output. Its end is the end of the connection.
            let length = stdout.read(&mut buffer)?;
            if length == 0 {
                if is_dirty {
                    ingest.writer.commit()?;
                }
                // ssh prints its reason after it has closed the output.
                if let Some(mut pipe) = stderr {
                    let (has_reason, _) = wait(&pipe, None::<&io::Stdin>, 1000);
                    if has_reason {
                        let length = pipe.read(&mut buffer)?;
                        messages.extend_from_slice(&buffer[..length]);
                    }
                }
                return Err(explain(&messages));
            }

            // Store the entries that are complete.
            is_dirty = true;
            let mut input = &buffer[..length];
            let now = Timestamp::now();
            let control = self.shared.control();
            while let Some(entry) = parser.next(&mut input) {
                if ingest.add(entry, now, &control.collected)?.is_break() {
                    return Ok(ingest.writer.commit()?);
                }
            }

            // Keep to the rate limit, which counts stored bytes. A flood of input that yields no lines must be slowed down too, so at
            // least an eighth of the input is counted. That does not affect ordinary input, of which about a quarter is stored.
            let stored = std::mem::take(&mut ingest.written);
            let pause = self.pause_after(stored.max(length as u64 / 8));
            if pause > COMMIT_INTERVAL {
                ingest.writer.commit()?;
            }
            sleep(pause, self.stop);
            if length == buffer.len() {
                backlog = backlog.saturating_add(length);
                last_backlog = Instant::now();
            }
        }
        ingest.writer.state.connected = false;
        Ok(ingest.writer.commit()?)
    }

    /// Counts `bytes` against the rate limit, and returns how long to pause. The host's entries stay in its journal meanwhile.
    fn pause_after(&mut self, bytes: u64) -> Duration {
        let Some(rate) = self.shared.settings.max_rate else {
            return Duration::ZERO;
        };
        let now = Instant::now();
        self.within_rate = self.within_rate.max(now) + Duration::from_secs_f64(bytes as f64 / rate as f64);
        self.within_rate.saturating_duration_since(now + BURST)
    }

    fn command(&self, cursor: Option<&str>) -> Command {
        let store = &self.shared.store;
        let host = self.host;
        let mut command = Command::new(ssh::program("DSAU_SSH", "ssh"));
        // Relative paths need no quoting in ssh's options.
        command.current_dir(store.config(""));

        let has_config = store.config("ssh_config").exists();
        command.args(["-F", if has_config { "ssh_config" } else { "/dev/null" }]);
        command.args(["-T", "-a", "-x", "-l", LOGIN, "-p", &host.port.to_string()]);
        for name in store.key_names() {
            command.args(["-i", &name]);
        }
        for option in [
            &format!("HostKeyAlias={}", host.name),
            "UserKnownHostsFile=hosts",
            "GlobalKnownHostsFile=/dev/null",
            "StrictHostKeyChecking=yes",
            "CheckHostIP=no",
            "IdentitiesOnly=yes",
            "BatchMode=yes",
            "ConnectTimeout=15",
            "ServerAliveInterval=5",
            "ServerAliveCountMax=3",
        ] {
            command.args(["-o", option]);
        }

        if let Some(proxy) = store.proxy_option(host) {
            // ssh starts the proxy with this shell, and the collector's account has none.
            command.args(["-o", &proxy]).env("SHELL", "/bin/sh");
        }
        command.args(["--", &host.address, cursor.unwrap_or("start")]);
        command.stdout(Stdio::piped()).stderr(Stdio::piped());
        dsau_base::sys::parent_exit::kill_on_parent_exit(&mut command);
        command
    }
}

/// The standard input of ssh: the cursors of the namespaces.
fn request(state: &State) -> io::Result<io::PipeReader> {
    let (reader, mut writer) = io::pipe()?;
    // If the pipe is too small, the connection must fail and not wait.
    nix::fcntl::fcntl(&writer, nix::fcntl::F_SETFL(nix::fcntl::OFlag::O_NONBLOCK))?;
    writer.write_all(&serde_json::to_vec(&state.namespaces)?)?;
    Ok(reader)
}

/// Whether each pipe can be read, after at most `timeout` milliseconds.
fn wait(first: &impl AsFd, second: Option<&impl AsFd>, timeout: u16) -> (bool, bool) {
    let mut fds: Vec<PollFd> = [Some(first.as_fd()), second.map(AsFd::as_fd)]
        .into_iter()
        .flatten()
        .map(|fd| PollFd::new(fd, PollFlags::POLLIN))
        .collect();
    let polled = poll(&mut fds, timeout).is_ok();
    let is_ready = |index: usize| polled && fds.get(index).and_then(PollFd::any) == Some(true);
    (is_ready(0), is_ready(1))
}

/// Why the connection has ended, judged by ssh's standard error.
fn explain(messages: &[u8]) -> Interruption {
    let last = messages.lines().map(<[u8]>::trim).rfind(|line| !line.is_empty());
    match (ssh::explain(messages), last) {
        (_, None) => Interruption::Ssh(SshFailure::silent(ssh::Cause::Lost)),
        (Some(failure), _) if failure.cause == ssh::Cause::Auth => Interruption::Refused(failure),
        (Some(failure), _) if failure.cause != ssh::Cause::Setup => Interruption::Ssh(failure),
        (_, Some(line)) => Interruption::Ended(line.chars().take(300).collect()),
    }
}

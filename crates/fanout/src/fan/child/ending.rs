//! How a host's attempt ends: by itself, at the end marker, at its deadline, or because the user stops it.

use std::os::unix::process::ExitStatusExt;
use std::process::ExitStatus;
use std::time::{Duration, Instant};

use nix::sys::signal::{Signal, kill, killpg};
use nix::unistd::Pid;

use super::{ACKNOWLEDGE_INTERVAL, Child, Exit, Step, StopReason};
use crate::fan::result::State;
use crate::fan::sink::Stream;
use crate::ssh::multiplex::is_alive;
use crate::ssh::multiplex::session::SessionEnd;
use crate::ssh::{Cause, SshFailure, explain};

/// The exit status of ssh when it has failed itself. A remote command may exit with it too.
const SSH_ERROR: i32 = 255;

/// The time between SIGTERM and SIGKILL.
const TERM_TIMEOUT: Duration = Duration::from_secs(2);

/// How long a connection may stay open after the end marker. Then a background process holds it, and it is closed.
const CLOSE_TIMEOUT: Duration = Duration::from_millis(250);

impl Child {
    pub(super) fn end_marker_seen(&mut self, stream: Stream, status: u8) {
        self.marker_seen[stream as usize] = true;
        if self.marker_seen == [true; 2] {
            self.command_ended = Some((status, Instant::now()));
        }
    }

    /// How the child has ended, if it has. `any_exited` says that SIGCHLD has come since the last call; waitpid() is only called then.
    pub fn exit(&mut self, any_exited: bool) -> Option<Exit> {
        match &mut self.step {
            Step::Process(process) if any_exited => process.try_wait().unwrap_or(None).map(Exit::Process),
            Step::LoggingIn(master) if any_exited => master.exit_status().map(Exit::Process),
            Step::Process(_) | Step::LoggingIn(_) => None,
            Step::Connecting(_) if self.stopping.is_some() => Some(Exit::Session(SessionEnd::Abandoned)),
            Step::Connecting(_) => None,
            Step::Session(session) => session.end().map(Exit::Session),
        }
    }

    /// What the end means for the host. `None` says that the command was not started, so the caller may try a dedicated connection.
    /// `limit` is how long the command may take. `writes_marker` tells whether the command writes an end marker.
    pub fn state(&self, exit: Exit, limit: Option<Duration>, writes_marker: &dyn Fn() -> bool) -> Option<State> {
        Some(match (self.stopped(limit), exit) {
            (Some(state), _) => state,
            (None, Exit::Process(status)) if matches!(self.step, Step::LoggingIn(_)) => match status.code() {
                // The login has failed. If ssh has left no message, `?` returns `None`: a dedicated connection may still work.
                Some(SSH_ERROR) => State::Unreachable(explain(&self.log)?),
                // The master has exited with another status, before any command was started.
                Some(_) => return None,
                // A signal has killed the master.
                None => self.process_state(status, writes_marker),
            },
            (None, Exit::Process(status)) => self.process_state(status, writes_marker),
            (None, Exit::Session(SessionEnd::Exited(code))) => State::Exited(code),
            (None, Exit::Session(SessionEnd::Lost | SessionEnd::Abandoned)) => connection_lost(),
            (None, Exit::Session(SessionEnd::Refused)) => return None,
        })
    }

    /// The state of a child that this side has stopped.
    fn stopped(&self, limit: Option<Duration>) -> Option<State> {
        match (self.stopping, limit) {
            (Some((StopReason::Cancelled, _)), _) => Some(State::Cancelled),
            (Some((StopReason::TimedOut, _)), Some(limit)) => Some(State::TimedOut(limit)),
            (Some((StopReason::CommandEnded(status), _)), _) => Some(State::Exited(status)),
            _ => None,
        }
    }

    fn process_state(&self, status: ExitStatus, writes_marker: &dyn Fn() -> bool) -> State {
        // Status 255 without a message is either that of the command, or a lost connection: at LogLevel=ERROR ssh prints nothing about a
        // server that stopped answering. An end marker proves that the command has finished. Without one, three things point to a lost
        // connection: ssh has said that the host closed it; the command is one of our protocol scripts, which never exit with 255; or the
        // command would have written a marker.
        let unfinished =
            || self.marker_seen == [false; 2] && (self.closed_by_host || self.protocol.is_some() || writes_marker());
        // ssh prints nothing when its control master is killed. The socket of the master stays behind then.
        let master_died = || {
            self.master_socket
                .as_ref()
                .is_some_and(|path| path.exists() && !is_alive(path))
        };
        match (status.code(), status.signal()) {
            (Some(SSH_ERROR), _) if self.ssh => match explain(&self.log) {
                Some(trouble) => State::Unreachable(trouble),
                None if unfinished() || (self.log.is_empty() && master_died()) => connection_lost(),
                None => State::Exited(255),
            },
            (Some(code), _) => State::Exited(u8::try_from(code).unwrap_or(255)),
            (None, signal) => State::Killed(signal.unwrap_or_default()),
        }
    }

    /// Stops a child whose [`Child::deadline`] has passed.
    pub fn time_out(&mut self) {
        self.stop(match self.command_ended {
            Some((status, _)) => StopReason::CommandEnded(status),
            None => StopReason::TimedOut,
        });
    }

    /// Sends SIGTERM; when called again after [`TERM_TIMEOUT`], SIGKILL.
    pub fn stop(&mut self, reason: StopReason) {
        match self.stopping {
            None => {
                self.stopping = Some((reason, Instant::now()));
                self.signal(Signal::SIGTERM);
            }
            Some((_, since)) if !self.killed && since.elapsed() >= TERM_TIMEOUT => {
                self.killed = true;
                self.signal(Signal::SIGKILL);
            }
            Some(_) => {}
        }
    }

    /// After Ctrl-C: an ssh that has exited without a status of the command counts as cancelled. The terminal sends the
    /// signal to ssh too, so ssh may exit before [`Child::stop`] is called.
    pub fn cancelled_by_terminal(&mut self, exit: Exit) {
        if let Exit::Process(status) = exit
            && self.ssh
            && matches!(status.code(), None | Some(SSH_ERROR))
        {
            self.stopping.get_or_insert((StopReason::Cancelled, Instant::now()));
        }
    }

    pub fn stopping(&self) -> bool {
        self.stopping.is_some()
    }

    /// When the event loop must look at this child although no descriptor is ready.
    pub fn next_wake(&self, limit: Option<Duration>) -> Option<Instant> {
        let step_due = match &self.step {
            // The child has ended, and no event will announce that. `started` lies in the past, so the loop wakes at once and reaps it.
            Step::Session(session) if session.end().is_some() => Some(self.started),
            Step::Connecting(_) if self.stopping() => Some(self.started),
            Step::Connecting(connection) => Some(connection.deadline()),
            // A session is being opened; see `check_session`.
            _ if self.connection.is_some() => Some(Instant::now() + ACKNOWLEDGE_INTERVAL),
            _ => None,
        };
        step_due.into_iter().chain(self.deadline(limit)).min()
    }

    /// When [`Child::time_out`] is to be called. `limit`: how long the command may take.
    pub fn deadline(&self, limit: Option<Duration>) -> Option<Instant> {
        match self.stopping {
            // SIGTERM has been sent, so SIGKILL is due next. After SIGKILL there is no deadline.
            Some((_, since)) => (!self.killed).then(|| since + TERM_TIMEOUT),
            None => {
                let answer = match &self.step {
                    Step::Session(session) => session.answer_due(),
                    _ => None,
                };
                let limit = limit.map(|limit| self.started + limit);
                let close = self.command_ended.map(|(_, since)| since + CLOSE_TIMEOUT);
                limit.into_iter().chain(answer).chain(close).min()
            }
        }
    }

    pub(super) fn signal(&mut self, signal: Signal) {
        let process = match &mut self.step {
            Step::Process(process) => process,
            Step::LoggingIn(master) => &master.process,
            Step::Connecting(_) => return,
            Step::Session(session) => {
                self.stdin = None;
                return session.abandon();
            }
        };
        let Ok(pid) = i32::try_from(process.id()) else {
            return;
        };

        // An error means that it has exited already.
        // ssh is signalled alone. A local command is signalled with its whole process group.
        let _ = if self.ssh {
            kill(Pid::from_raw(pid), signal)
        } else {
            killpg(Pid::from_raw(pid), signal)
        };
    }
}

fn connection_lost() -> State {
    State::Unreachable(SshFailure::silent(Cause::Lost))
}

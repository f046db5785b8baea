//! The monitor's side of the control socket: starts the network process, handles its messages, and starts it again when
//! it has ended.

use std::io::{self, ErrorKind};
use std::net::{IpAddr, TcpListener, TcpStream};
use std::os::fd::{AsFd, BorrowedFd, OwnedFd};
use std::os::unix::net::UnixStream;
use std::os::unix::process::CommandExt;
use std::process::{Child, Command, Stdio};
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use nix::sys::epoll::{Epoll, EpollCreateFlags, EpollEvent, EpollFlags};
use nix::sys::socket::{setsockopt, sockopt};
use nix::sys::time::{TimeVal, TimeValLike};

use super::message::{
    ControlMessage, DONT_WAIT, MAX_CONTROL, NETWORK_PROCESS_ARG, StartParameters, WAIT, decode_level, encode_count,
};
use dsau_base::sys::{child, fd_passing};
use dsau_transfer::keys::PublicKey;

/// Messages handled in one call, so that signals and the policy are looked at during a flood too.
const MAX_MESSAGES: usize = 256;
/// Log lines accepted in one second; further ones are dropped, so that the network process cannot fill the disk.
const MAX_LOG_LINES: u32 = 200;
/// How long the network process may take to start, in seconds.
const START_TIMEOUT: i64 = 10;
/// How long the monitor waits for the exit status of a process that it has killed.
const EXIT_TIMEOUT: Duration = Duration::from_millis(200);
/// A process that served this long is restarted after the shortest delay again.
const STABLE_AFTER: Duration = Duration::from_secs(60);
/// The delay before the first restart. It doubles each time.
const MIN_RESTART_DELAY: Duration = Duration::from_millis(250);
const MAX_RESTART_DELAY: Duration = Duration::from_secs(30);

/// The user that the network process runs as.
#[derive(Clone, Debug)]
pub struct UnprivilegedUser {
    pub name: String,
    pub uid: u32,
    pub gid: u32,
}

impl UnprivilegedUser {
    /// The first of these users that exists and has neither user id 0 nor group id 0.
    pub fn first_of(names: &[&str]) -> Option<UnprivilegedUser> {
        names.iter().find_map(|name| {
            let user = nix::unistd::User::from_name(name).ok().flatten()?;
            let uid = user.uid.as_raw();
            let gid = user.gid.as_raw();
            (uid != 0 && gid != 0).then_some(UnprivilegedUser {
                name: user.name,
                uid,
                gid,
            })
        })
    }
}

/// Takes a new connection: the client's address and the stream for its messages.
pub type OnConnection<'a> = &'a dyn Fn(IpAddr, UnixStream);

/// The network process as the monitor sees it.
pub struct NetworkProcess {
    user: UnprivilegedUser,
    key: PublicKey,
    listener: Option<TcpListener>,
    epoll: Epoll,
    state: Mutex<Supervision>,
}

struct Supervision {
    running: Option<RunningProcess>,
    /// A process that was killed or has failed, until it can be reaped.
    ending: Option<Child>,
    next_start: Instant,
    restart_delay: Duration,
    max_connections: usize,
    /// The start of the second in which log lines are being counted.
    log_second: Instant,
    log_lines: u32,
}

struct RunningProcess {
    child: Child,
    control: OwnedFd,
    since: Instant,
}

impl NetworkProcess {
    /// Starts the process and waits until it serves. Also returns what its sandbox lacks on this kernel.
    pub fn start(
        user: UnprivilegedUser,
        key: PublicKey,
        listener: Option<TcpListener>,
        max_connections: usize,
    ) -> io::Result<(Self, String)> {
        let process = NetworkProcess {
            user,
            key,
            listener,
            epoll: Epoll::new(EpollCreateFlags::EPOLL_CLOEXEC)?,
            state: Mutex::new(Supervision::new(max_connections)),
        };
        let missing = process.spawn(&mut process.state())?;
        Ok((process, missing))
    }

    fn state(&self) -> MutexGuard<'_, Supervision> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub fn listener(&self) -> Option<&TcpListener> {
        self.listener.as_ref()
    }

    /// Has the process speak TLS on a connection of a link. Returns the stream for its messages.
    pub fn hand_over(&self, connection: UnixStream) -> io::Result<UnixStream> {
        let (ours, theirs) = UnixStream::pair()?;
        let state = self.state();
        let running = state.running.as_ref().ok_or(ErrorKind::NotConnected)?;
        let packet = ControlMessage::LinkConnection.packet(&[]);
        fd_passing::send(
            running.control.as_fd(),
            &packet,
            &[connection.as_fd(), theirs.as_fd()],
            DONT_WAIT,
        )?;
        Ok(ours)
    }

    /// Readable when [`NetworkProcess::handle_messages`] has work.
    pub fn readiness_fd(&self) -> BorrowedFd<'_> {
        self.epoll.0.as_fd()
    }

    pub fn set_max_connections(&self, max_connections: usize) {
        let mut state = self.state();
        state.max_connections = max_connections;
        if let Some(running) = &state.running {
            let packet = ControlMessage::SetMaxConnections.packet(&encode_count(max_connections));
            if let Err(error) = fd_passing::send(running.control.as_fd(), &packet, &[], DONT_WAIT) {
                ::log::warn!("cannot pass the new MaxConnections to the network process: {error}");
            }
        }
    }

    /// Starts the process and waits until it is ready. Returns its text about what the sandbox lacks.
    fn spawn(&self, state: &mut Supervision) -> io::Result<String> {
        let (control, theirs) = fd_passing::messages()?;
        setsockopt(&control, sockopt::ReceiveTimeout, &TimeVal::seconds(START_TIMEOUT))?;
        let child = Command::new("/proc/self/exe")
            .arg0("cfservd")
            .arg(NETWORK_PROCESS_ARG)
            .env_clear()
            .current_dir("/")
            .stdin(theirs)
            .stdout(Stdio::null())
            .stderr(Stdio::null())
            .spawn()?;

        let parameters = StartParameters {
            uid: self.user.uid,
            gid: self.user.gid,
            max_connections: state.max_connections,
            log_level: ::log::max_level(),
            key: self.key,
        };
        let start = ControlMessage::Start.packet(&parameters.encode());
        let mut buffer = [0; MAX_CONTROL];
        let listener = Vec::from_iter(self.listener().map(AsFd::as_fd));
        let answer = fd_passing::send(control.as_fd(), &start, &listener, WAIT)
            .and_then(|_| fd_passing::receive(control.as_fd(), &mut buffer, WAIT));
        let answer = match answer {
            Ok((count, _)) => buffer.get(..count).unwrap_or_default(),
            Err(error) => {
                state.ending = Some(child);
                return Err(match error.kind() {
                    ErrorKind::WouldBlock => io::Error::new(ErrorKind::TimedOut, "it did not become ready"),
                    _ => error,
                });
            }
        };

        match ControlMessage::parse(answer) {
            Some((ControlMessage::Ready, text)) => {
                self.epoll.add(&control, EpollEvent::new(EpollFlags::EPOLLIN, 0))?;
                ::log::debug!("network process {} is running as {}", child.id(), self.user.name);
                state.running = Some(RunningProcess {
                    child,
                    control,
                    since: Instant::now(),
                });
                Ok(String::from_utf8_lossy(text).into_owned())
            }
            other => {
                state.ending = Some(child);
                Err(io::Error::other(match other {
                    Some((ControlMessage::StartFailed, text)) => String::from_utf8_lossy(text).into_owned(),
                    _ => "it exited before it was ready".to_string(),
                }))
            }
        }
    }

    /// Handles the messages of the network process, and restarts it when that is due. Returns the time after which this
    /// must be called again even if the descriptor is not readable.
    pub fn handle_messages(&self, on_connection: OnConnection<'_>) -> Option<Duration> {
        let mut state = self.state();
        // Forget an earlier process once it has been reaped, or cannot be.
        if let Some(ending) = &mut state.ending
            && !matches!(ending.try_wait(), Ok(None))
        {
            state.ending = None;
        }

        if state.running.is_none() {
            let wait = state.next_start.saturating_duration_since(Instant::now());
            if !wait.is_zero() {
                return Some(wait);
            }
            match self.spawn(&mut state) {
                Ok(_) => ::log::info!("the network process was restarted"),
                Err(error) => {
                    let delay = state.schedule_restart();
                    ::log::error!("cannot start the network process, retrying in {delay:?}: {error}");
                    return Some(delay);
                }
            }
        }

        for _ in 0..MAX_MESSAGES {
            let Some(running) = &state.running else {
                break;
            };

            let mut buffer = [0; MAX_CONTROL];
            // The arms that give a value mean that the process is gone: the end of its socket, or an error on it.
            let error = match fd_passing::receive(running.control.as_fd(), &mut buffer, DONT_WAIT) {
                Ok((0, _)) => None,
                Ok((count, fds)) => {
                    state.handle(buffer.get(..count).unwrap_or_default(), fds, on_connection);
                    continue;
                }
                Err(error) if error.kind() == ErrorKind::WouldBlock => return None,
                Err(error) => Some(error),
            };
            return Some(self.stop(&mut state, error.as_ref()));
        }
        // There may be more messages.
        Some(Duration::ZERO)
    }

    /// Cleans up after a process that has ended or whose socket has failed. Returns the delay until its restart.
    fn stop(&self, state: &mut Supervision, error: Option<&io::Error>) -> Duration {
        let Some(mut running) = state.running.take() else {
            return Duration::ZERO;
        };

        let _ = self.epoll.delete(&running.control);
        // The process ends when its control socket is closed. kill(2) only makes it faster, and may be forbidden.
        drop(running.control);
        let _ = running.child.kill();
        let status = child::wait(&mut running.child, EXIT_TIMEOUT);
        let how = match (error, &status) {
            (Some(error), _) => error.to_string(),
            (None, Ok(Some(status))) => status.to_string(),
            (None, _) => "it closed the connection".to_string(),
        };

        if matches!(status, Ok(None)) {
            state.ending = Some(running.child);
        }
        if running.since.elapsed() >= STABLE_AFTER {
            state.restart_delay = MIN_RESTART_DELAY;
        }

        let delay = state.schedule_restart();
        ::log::error!("the network process exited ({how}); restarting it in {delay:?}");
        delay
    }
}

impl Supervision {
    fn new(max_connections: usize) -> Self {
        let now = Instant::now();
        Supervision {
            running: None,
            ending: None,
            next_start: now,
            restart_delay: MIN_RESTART_DELAY,
            max_connections,
            log_second: now,
            log_lines: 0,
        }
    }

    /// Sets the time of the next start, and doubles the delay for the one after it.
    fn schedule_restart(&mut self) -> Duration {
        let delay = self.restart_delay;
        self.next_start = Instant::now() + delay;
        self.restart_delay = (delay * 2).min(MAX_RESTART_DELAY);
        delay
    }

    fn handle(&mut self, packet: &[u8], fds: Vec<OwnedFd>, on_connection: OnConnection<'_>) {
        match (ControlMessage::parse(packet), <[OwnedFd; 2]>::try_from(fds)) {
            (Some((ControlMessage::NewConnection, [])), Ok([tcp, stream])) => {
                // The address comes from the kernel, not from the network process.
                if let Ok(from) = TcpStream::from(tcp).peer_addr() {
                    on_connection(from.ip().to_canonical(), UnixStream::from(stream));
                }
            }
            (Some((ControlMessage::Log, [level, text @ ..])), Err(fds)) if fds.is_empty() => {
                if self.log_second.elapsed() >= Duration::from_secs(1) {
                    self.log_second = Instant::now();
                    self.log_lines = 0;
                }
                self.log_lines = self.log_lines.saturating_add(1);
                if self.log_lines <= MAX_LOG_LINES {
                    ::log::log!(decode_level(*level), "net: {}", String::from_utf8_lossy(text));
                }
            }
            _ => ::log::warn!("unexpected message from the network process"),
        }
    }
}

/// Receives and handles one message that must not be a connection.
#[cfg(test)]
pub(super) fn handle_one(control: BorrowedFd<'_>) {
    let mut buffer = [0; MAX_CONTROL];
    let (count, fds) = fd_passing::receive(control, &mut buffer, WAIT).unwrap();
    Supervision::new(1).handle(&buffer[..count], fds, &|_, _| panic!("unexpected connection"));
}

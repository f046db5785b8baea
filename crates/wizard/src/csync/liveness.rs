//! Probes whether the cfservd of this node is alive. Any answer shows that it is, and an overloaded server gets more time to answer.

use std::fs;
use std::net::{IpAddr, SocketAddr, TcpStream};
use std::sync::mpsc::{self, TryRecvError};
use std::thread;
use std::time::{Duration, Instant};

use dsau_base::sys::{Paths, procfs};
use dsau_transfer::fsx::SourceError;
use dsau_transfer::sync::{self, Options};
use dsau_transfer::wire;

use crate::site::local;

/// The first wait for the result of a probe. It doubles up to [`POLL`].
const FIRST_POLL: Duration = Duration::from_millis(10);
const POLL: Duration = Duration::from_millis(500);
const CONNECT_TIMEOUT: Duration = Duration::from_secs(3);

/// How long a server may go without an answer.
#[derive(Clone, Copy, Debug)]
pub(super) struct Patience {
    /// The limit if the server cannot be working on an answer: nothing listens, it has another key, or it is stopped by a signal.
    pub absent: Duration,
    /// The limit if the server accepts connections, but is silent or drops them. That is also what overload looks like.
    pub silent: Duration,
}

/// The result of [`Probe::await_answer`].
#[derive(Debug)]
pub(super) enum Liveness {
    Alive,
    /// The patience has ended. The text is the last reason why there was no answer.
    Dead(String),
    /// The caller has ended the wait.
    Cancelled,
}

/// One attempt that has not been answered.
struct Failure {
    error: SourceError,
    may_be_overloaded: bool,
}

/// Connects to the cfservd of this node as a client does.
#[derive(Clone)]
pub(super) struct Probe {
    paths: Paths,
    address: SocketAddr,
}

impl Probe {
    pub fn new(paths: &Paths, address: IpAddr) -> Probe {
        Probe {
            paths: paths.clone(),
            address: SocketAddr::new(address, sync::port()),
        }
    }

    /// Tries until the server answers, or the patience ends. `pause` waits for the given time, and returns true to cancel.
    pub fn await_answer(&self, patience: Patience, mut pause: impl FnMut(Duration) -> bool) -> Liveness {
        let began = Instant::now();
        let mut absent_since = None;
        let mut attempt = self.start(patience.silent);
        let mut delay = FIRST_POLL;
        let mut why = "it is silent".to_string();

        loop {
            if pause(delay) {
                return Liveness::Cancelled;
            }
            delay = (delay * 2).min(POLL);

            // Look at the current attempt, and start another if it has failed. `is_absent`: the server cannot be working on an answer.
            let is_absent = match attempt.try_recv() {
                Ok(Ok(())) => return Liveness::Alive,
                // The attempt is still waiting. Once the delay has reached its maximum, /proc is searched for a stopped server.
                Err(TryRecvError::Empty) if delay == POLL && is_server_stopped(&self.paths) => {
                    why = "it is stopped by a signal".into();
                    true
                }
                Err(TryRecvError::Empty) => false,
                Ok(Err(failure)) => {
                    why = failure.error.to_string();
                    attempt = self.start(patience.silent);
                    // A server that may be overloaded is listening, so an earlier absence is over.
                    if failure.may_be_overloaded {
                        absent_since = None;
                    }
                    !failure.may_be_overloaded
                }
                // No thread could be started, which says nothing about the server.
                Err(TryRecvError::Disconnected) => {
                    attempt = self.start(patience.silent);
                    false
                }
            };

            // Absence is timed from when it was first seen, and silence from the start of the wait.
            if is_absent {
                let since = absent_since.get_or_insert_with(Instant::now);
                if since.elapsed() >= patience.absent {
                    return Liveness::Dead(why);
                }
            } else if began.elapsed() >= patience.silent {
                return Liveness::Dead(why);
            }
        }
    }

    /// Connects in a thread, so that the halt of the package need not wait for a slow server.
    fn start(&self, timeout: Duration) -> mpsc::Receiver<Result<(), Failure>> {
        let (sender, receiver) = mpsc::channel();
        let probe = self.clone();
        let _ = thread::Builder::new().spawn(move || drop(sender.send(probe.connect(timeout))));
        receiver
    }

    fn connect(&self, timeout: Duration) -> Result<(), Failure> {
        let options = Options {
            paths: self.paths.clone(),
            port: self.address.port(),
            connect: CONNECT_TIMEOUT,
            timeout,
            program: wire::MONITOR.to_string(),
            ..Options::default()
        };
        sync::ping(&self.address.ip().to_string(), &options).map_err(|error| Failure {
            may_be_overloaded: matches!(error, SourceError::Unreachable(_)) && self.may_be_listening(),
            error,
        })
    }

    /// Whether a server may be listening. A time-out counts as yes, because connections time out while the listener's queue is full.
    fn may_be_listening(&self) -> bool {
        match TcpStream::connect_timeout(&self.address, CONNECT_TIMEOUT) {
            Ok(_) => true,
            Err(error) => error.kind() == std::io::ErrorKind::TimedOut,
        }
    }
}

/// Whether cfservd or its network process has the state that SIGSTOP causes.
pub fn is_server_stopped(paths: &Paths) -> bool {
    let Some(daemon) = local::daemon_pid(paths, "cfservd").and_then(|pid| i32::try_from(pid).ok()) else {
        return false;
    };
    let program = |pid: i32| fs::read_link(format!("/proc/{pid}/exe")).ok();

    // The network process is a child of the daemon that runs the same program. Other children are ignored.
    procfs::processes()
        .filter(|process| process.pid == daemon || process.parent == daemon)
        .filter(|process| program(process.pid) == program(daemon))
        .filter_map(|process| fs::read_to_string(format!("/proc/{}/status", process.pid)).ok())
        .any(|status| status.lines().any(|line| line.starts_with("State:\tT")))
}

#[cfg(test)]
mod tests {
    use std::net::TcpListener;
    use std::process::Command;

    use dsau_transfer::keys::KeyStore;
    use dsau_transfer::tls::refuse;
    use nix::sys::signal::{Signal, kill};
    use nix::unistd::Pid;

    use super::*;

    const LONG: Duration = Duration::from_secs(600);
    const PATIENT: Patience = Patience {
        absent: Duration::ZERO,
        silent: LONG,
    };

    fn server() -> (tempfile::TempDir, TcpListener, Probe) {
        let top = tempfile::tempdir().unwrap();
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let probe = Probe {
            paths: Paths::under(top.path()),
            address: listener.local_addr().unwrap(),
        };
        local::ensure_own_key(&KeyStore::at(probe.paths.ppkeys()), &[probe.address.ip()]).unwrap();
        (top, listener, probe)
    }

    fn judge(probe: &Probe, patience: Patience) -> Liveness {
        probe.await_answer(patience, |time| {
            thread::sleep(time);
            false
        })
    }

    #[test]
    fn server_that_drops_connections_and_then_refuses_is_alive() {
        for is_busy in [false, true] {
            let (_top, listener, probe) = server();
            thread::spawn(move || {
                for tcp in listener.incoming().skip(6) {
                    refuse(tcp.unwrap(), is_busy, LONG);
                }
            });
            assert!(matches!(judge(&probe, PATIENT), Liveness::Alive));
        }
    }

    #[test]
    fn closed_port_is_dead_without_the_long_wait() {
        let (_top, listener, probe) = server();
        drop(listener);
        assert!(matches!(judge(&probe, PATIENT), Liveness::Dead(why) if why.contains("refused")));
    }

    #[test]
    fn silence_ends_with_the_patience_or_the_halt() {
        let (_top, _listener, probe) = server();
        let patience = Patience {
            absent: LONG,
            silent: Duration::from_millis(100),
        };
        assert!(matches!(judge(&probe, patience), Liveness::Dead(_)));
        assert!(matches!(probe.await_answer(PATIENT, |_| true), Liveness::Cancelled));
    }

    #[test]
    fn stopped_process_is_dead_without_the_long_wait() {
        let (top, _listener, probe) = server();
        let program = top.path().join("cfservd");
        std::os::unix::fs::symlink("/bin/sh", &program).unwrap();
        let mut daemon = Command::new(program)
            .stdin(std::process::Stdio::piped())
            .spawn()
            .unwrap();
        let pid = daemon.id().to_string();
        local::write(&probe.paths.pid_file("cfservd"), pid.as_bytes(), 0o644).unwrap();
        assert!(!is_server_stopped(&probe.paths));

        kill(Pid::from_raw(pid.parse().unwrap()), Signal::SIGSTOP).unwrap();
        let liveness = judge(&probe, PATIENT);
        dsau_base::sys::child::kill(&mut daemon).unwrap();
        assert!(matches!(liveness, Liveness::Dead(why) if why.contains("stopped")));
    }
}

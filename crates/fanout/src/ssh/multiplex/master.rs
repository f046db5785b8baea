//! Starts a control master: connects to the host, then has ssh log in on that connection and go into the background.
//! [`MasterSetup`] says why the connection is not ssh's own.

use std::io;
use std::net::{TcpStream, ToSocketAddrs};
use std::os::fd::{AsFd, BorrowedFd, OwnedFd};
use std::os::linux::net::TcpStreamExt;
use std::path::{Path, PathBuf};
use std::process::{Child as Process, ExitStatus};
use std::sync::atomic::{AtomicU32, Ordering};
use std::sync::mpsc::{self, Receiver, TryRecvError};
use std::thread::Builder;
use std::time::Instant;

use nix::fcntl::{AT_FDCWD, OFlag, RenameFlags, renameat2};
use nix::sys::socket::{setsockopt, sockopt};
use nix::unistd::pipe2;

use super::control::is_alive;
use super::options::MasterSetup;

/// The stack of a thread that looks up a name and connects, in bytes.
const STACK: usize = 256 * 1024;

/// A connection that is being made, in a thread: getaddrinfo(3) blocks.
pub struct PendingConnection {
    outcome: Receiver<io::Result<TcpStream>>,
    /// The read end of a pipe that the thread closes when it is done.
    done: OwnedFd,
    deadline: Instant,
}

impl PendingConnection {
    pub fn start(setup: &MasterSetup) -> io::Result<Self> {
        let (done, end) = pipe2(OFlag::O_CLOEXEC)?;
        let name = setup.name.clone();
        let port = setup.port;
        let deadline = Instant::now() + setup.timeout;
        let (sender, outcome) = mpsc::channel();
        Builder::new().stack_size(STACK).spawn(move || {
            // The outcome must be there before the pipe wakes the caller, which would otherwise poll in a busy loop.
            let _ = sender.send(connect(&name, port, deadline));
            drop(end);
        })?;
        Ok(PendingConnection {
            outcome,
            done,
            deadline,
        })
    }

    /// What to poll: readable when the thread is done.
    pub fn fd(&self) -> BorrowedFd<'_> {
        self.done.as_fd()
    }

    pub fn deadline(&self) -> Instant {
        self.deadline
    }

    /// `None` while the thread is still connecting. `Some(None)` if connecting has failed or taken too long; the thread is not waited
    /// for.
    pub fn result(&mut self, now: Instant) -> Option<Option<TcpStream>> {
        match self.outcome.try_recv() {
            Ok(connection) => Some(connection.ok()),
            Err(TryRecvError::Empty) if now < self.deadline => None,
            Err(_) => Some(None),
        }
    }
}

fn connect(name: &str, port: u16, deadline: Instant) -> io::Result<TcpStream> {
    let mut last = io::Error::from(io::ErrorKind::AddrNotAvailable);
    for address in (name, port).to_socket_addrs()? {
        let left = deadline.saturating_duration_since(Instant::now());
        if left.is_zero() {
            break;
        }
        match TcpStream::connect_timeout(&address, left) {
            Ok(stream) => {
                stream.set_nodelay(true)?;
                // ssh does the same with its own connections (TCPKeepAlive).
                setsockopt(&stream, sockopt::KeepAlive, &true)?;
                return Ok(stream);
            }
            Err(error) => last = error,
        }
    }
    Err(last)
}

/// Acknowledges received data at once (`TCP_QUICKACK`, which the kernel resets by itself). Until the command runs, sshd
/// waits for the acknowledgement before it sends more; the kernel would delay it by 40 ms.
pub fn acknowledge(connection: &TcpStream) {
    // Only speed is at stake.
    let _ = connection.set_quickack(true);
}

/// An ssh that logs in and becomes a control master. It forks into the background then, so this process sees it exit.
pub struct ControlMaster {
    pub process: Process,
    connection: TcpStream,
    /// The path at which ssh makes its socket.
    temporary: PathBuf,
    /// The path at which other commands look for that socket.
    socket: PathBuf,
}

impl ControlMaster {
    /// An unused path for the socket of the next master, beside the one where commands look for it.
    pub fn temporary_socket(socket: &Path) -> PathBuf {
        static COUNT: AtomicU32 = AtomicU32::new(0);
        let name = format!("new.{}.{}", std::process::id(), COUNT.fetch_add(1, Ordering::Relaxed));
        let path = socket.with_file_name(name);
        let _ = std::fs::remove_file(&path);
        path
    }

    pub fn new(process: Process, connection: TcpStream, temporary: PathBuf, socket: &Path) -> Self {
        ControlMaster {
            process,
            connection,
            temporary,
            socket: socket.to_path_buf(),
        }
    }

    /// The exit status, once ssh has exited: 0 when it went into the background.
    pub fn exit_status(&mut self) -> Option<ExitStatus> {
        let status = self.process.try_wait().unwrap_or(None);
        if status.is_some_and(|status| !status.success()) {
            // An ssh that a signal killed leaves its socket behind.
            let _ = std::fs::remove_file(&self.temporary);
        }
        status
    }

    /// Once ssh is in the background, publishes its socket. Returns the path of the socket, and the connection.
    pub fn ready(&mut self) -> Option<(PathBuf, TcpStream)> {
        if !self.exit_status()?.success() {
            return None;
        }
        acknowledge(&self.connection);
        let connection = self.connection.try_clone().ok()?;
        Some((publish_socket(&self.temporary, &self.socket, is_alive), connection))
    }
}

/// Renames the socket of a new master to the path where commands look for it. Where another master is alive there, it
/// keeps its temporary path; ssh removes that when the master exits. Gives the path that it has now.
///
/// The socket of a dead master is replaced by an exchange and not by a plain rename: of two masters that do this at
/// the same time, one would lose the only name under which `--mux-exit` finds it.
fn publish_socket(temporary: &Path, socket: &Path, is_alive: impl Fn(&Path) -> bool) -> PathBuf {
    let rename = |from: &Path, to: &Path, how| renameat2(AT_FDCWD, from, AT_FDCWD, to, how);
    if rename(temporary, socket, RenameFlags::RENAME_NOREPLACE).is_ok() {
        return socket.to_path_buf();
    }
    if is_alive(socket) || rename(temporary, socket, RenameFlags::RENAME_EXCHANGE).is_err() {
        return temporary.to_path_buf();
    }
    if is_alive(temporary) {
        // Another master has taken `socket` in between, and the exchange has moved its socket to `temporary`. Our ssh removes that path
        // when it exits, so the other socket needs a new one.
        let _ = rename(
            temporary,
            &ControlMaster::temporary_socket(socket),
            RenameFlags::RENAME_NOREPLACE,
        );
    } else {
        let _ = std::fs::remove_file(temporary);
    }
    socket.to_path_buf()
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::os::unix::net::{UnixListener, UnixStream};

    fn accepts(path: &Path) -> bool {
        UnixStream::connect(path).is_ok()
    }

    #[test]
    fn concurrent_masters_keep_a_name_each() {
        for _ in 0..50 {
            let dir = tempfile::tempdir().unwrap();
            let wanted = dir.path().join("wanted");
            drop(UnixListener::bind(&wanted).unwrap());
            // A process that another test starts has the descriptor until it executes its program.
            while accepts(&wanted) {
                std::thread::yield_now();
            }

            let made: Vec<(UnixListener, PathBuf)> = (0..8)
                .map(|n| dir.path().join(format!("made.{n}")))
                .map(|path| (UnixListener::bind(&path).unwrap(), path))
                .collect();
            let gate = std::sync::Barrier::new(made.len());
            std::thread::scope(|scope| {
                for (_, path) in &made {
                    scope.spawn(|| {
                        gate.wait();
                        assert!(accepts(&publish_socket(path, &wanted, accepts)));
                    });
                }
            });

            let names = std::fs::read_dir(dir.path()).unwrap();
            let living = names.filter(|entry| accepts(&entry.as_ref().unwrap().path())).count();
            assert!(accepts(&wanted));
            assert_eq!(living, made.len());
        }
    }

    #[test]
    fn living_master_keeps_its_name() {
        let dir = tempfile::tempdir().unwrap();
        let [wanted, made] = ["wanted", "made"].map(|name| dir.path().join(name));
        let _both = [&wanted, &made].map(|path| UnixListener::bind(path).unwrap());
        assert_eq!(publish_socket(&made, &wanted, accepts), made);
        assert!(accepts(&wanted) && accepts(&made));
    }
}

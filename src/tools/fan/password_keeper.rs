//! Lets the commands of one script share the passwords of sudo, so that each is typed once: see `--sudo` in cexec(1).
//!
//! The commands of a script have its process group. The first that is given a password starts a *keeper* in that group, which has the
//! password only in its memory, and tells it only to that user's processes in or below that group. A command that is typed at a shell leads its
//! own group, and keeps nothing.

use std::collections::HashMap;
use std::io::{self, Read, Write};
use std::net::Shutdown;
use std::os::fd::{AsFd, OwnedFd};
use std::os::linux::net::SocketAddrExt;
use std::os::unix::net::{SocketAddr, UnixListener, UnixStream};
use std::os::unix::process::CommandExt;
use std::process::{Command, Stdio};
use std::time::{Duration, Instant};

use bstr::ByteSlice;
use nix::poll::{PollFd, PollFlags, poll};
use nix::sys::prctl::set_dumpable;
use nix::sys::socket::{getsockopt, sockopt::PeerCredentials};
use nix::unistd::{Pid, geteuid, getpgrp, getpid, tcgetpgrp};

use super::password_prompt;
use dsau_base::sys::confine;
use dsau_base::sys::procfs::Stat;
use dsau_base::sys::session::{self, ProcessId};

/// The name under which `dsau` is the keeper. Its standard input is the listening socket.
const NAME: &str = "dsau-password-keeper";
/// How long a password outlasts the last command that has used it, as by default in sudo(8).
const IDLE_LIMIT: Duration = Duration::from_mins(15);
const POLL_MILLIS: u16 = 500;
const TIMEOUT: Duration = Duration::from_secs(5);
const MAX_MESSAGE: u64 = 4096;

/// The first process of the script; `None` if this command is in no script.
fn script() -> Option<ProcessId> {
    if getpgrp() == getpid() {
        return None;
    }
    session::identify(getpgrp().as_raw().try_into().ok()?)
}

fn address(script: ProcessId) -> io::Result<SocketAddr> {
    SocketAddr::from_abstract_name(format!("{NAME}.{}.{}.{}", geteuid(), script.pid, script.start))
}

/// The process at the other end. Any user can use an abstract address, so it must be one of this user.
fn peer(stream: &UnixStream) -> io::Result<Pid> {
    let peer = getsockopt(stream, PeerCredentials)?;
    if peer.uid() != geteuid().as_raw() {
        return Err(io::ErrorKind::PermissionDenied.into());
    }
    stream.set_read_timeout(Some(TIMEOUT))?;
    Ok(Pid::from_raw(peer.pid()))
}

fn read_message(stream: &UnixStream) -> io::Result<Vec<u8>> {
    let mut message = Vec::new();
    stream.take(MAX_MESSAGE).read_to_end(&mut message)?;
    Ok(message)
}

/// A request is `PLACE`, which is answered with its password, or `PLACE\nPASSWORD`, which sets it.
fn ask_keeper(script: ProcessId, request: &[u8]) -> io::Result<Vec<u8>> {
    let mut stream = UnixStream::connect_addr(&address(script)?)?;
    peer(&stream)?;
    stream.write_all(request)?;
    stream.shutdown(Shutdown::Write)?;
    read_message(&stream)
}

/// The password that an earlier command of this script was given for a place, such as a master. Empty if there is none.
pub fn recall(place: &str) -> Vec<u8> {
    // timeout(1) gives its command a process group of its own, while the script keeps the terminal.
    let foreground = password_prompt::terminal().ok().and_then(|tty| tcgetpgrp(tty).ok());
    let scripts = [
        script(),
        foreground.and_then(|group| session::identify(group.as_raw().unsigned_abs())),
    ];
    let known = scripts
        .into_iter()
        .flatten()
        .find_map(|script| ask_keeper(script, place.as_bytes()).ok());
    known.unwrap_or_default()
}

/// After an error, the next command only asks again.
pub fn remember(place: &str, password: &[u8]) {
    let Some(script) = script() else { return };
    // The address is taken if the script has a keeper already.
    if let Ok(listener) = address(script).and_then(|address| UnixListener::bind_addr(&address)) {
        let mut keeper = Command::new("/proc/self/exe");
        keeper.arg0(NAME).current_dir("/").stdin(OwnedFd::from(listener));
        drop(keeper.stdout(Stdio::null()).stderr(Stdio::null()).spawn());
    }
    let _ = ask_keeper(script, &[place.as_bytes(), b"\n", password].concat());
}

/// Whether a program that was called by this name is the keeper.
pub fn is_keeper(name: &std::ffi::OsStr) -> bool {
    name == NAME
}

/// Serves the commands of the script until that has ended.
pub fn serve() -> io::Result<()> {
    set_dumpable(false)?;
    // The script may wait for the end of a pipe that this process has inherited.
    confine::close_others()?;
    let listener = UnixListener::from(io::stdin().as_fd().try_clone_to_owned()?);
    let script = script().ok_or(io::ErrorKind::NotFound)?;
    let mut passwords = HashMap::new();
    let mut users = Vec::new();
    let mut last_use = Instant::now();
    while session::is_alive(script) && last_use.elapsed() < IDLE_LIMIT {
        if poll(&mut [PollFd::new(listener.as_fd(), PollFlags::POLLIN)], POLL_MILLIS) == Ok(1) {
            users.extend(answer(&listener.accept()?.0, &mut passwords).ok().flatten());
        }
        if !users.is_empty() {
            last_use = Instant::now();
        }
        users.retain(|user| session::is_alive(*user));
    }
    Ok(())
}

/// Answers one request, and returns the process that has made it.
fn answer(mut stream: &UnixStream, passwords: &mut HashMap<Vec<u8>, Vec<u8>>) -> io::Result<Option<ProcessId>> {
    let pid = peer(stream)?;
    let mut ancestors = std::iter::successors(Stat::of(pid.as_raw()), |process| Stat::of(process.parent));
    if !ancestors.any(|process| process.group == getpgrp().as_raw()) {
        return Err(io::ErrorKind::PermissionDenied.into());
    }

    let user = session::identify(pid.as_raw().unsigned_abs());
    let request = read_message(stream)?;
    match request.split_once_str("\n") {
        Some((place, password)) => drop(passwords.insert(place.to_vec(), password.to_vec())),
        None => stream.write_all(passwords.get(&request).map_or(&[], Vec::as_slice))?,
    }
    Ok(user)
}

//! Opens connections over a link, and asks for a new login.

use std::io::{self, ErrorKind, Write};
use std::os::unix::net::UnixStream;
use std::path::Path;
use std::thread;
use std::time::{Duration, Instant};

use super::sockets::{self, Answer, LinkError, Request, read_line};
use dsau_base::sys::{Paths, fd_passing, wait};

/// The keeper answers within this time, even if it has to give up a link and log in again.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(75);

/// The time between two attempts to reach a socket.
const POLL: Duration = Duration::from_millis(50);

/// The pauses after failed logins. The first is for a restart of sshd. The second outlasts the 30 seconds for which `ufw limit`
/// remembers a connection.
const LOGIN_PAUSES: [Duration; 3] = [Duration::from_secs(2), Duration::from_secs(31), Duration::from_secs(10)];

/// Why a host has got no new login.
#[derive(Debug, thiserror::Error)]
pub enum LoginError {
    #[error("{0}")]
    Failed(String),
    #[error("the link was lost, and the master has not logged in again")]
    NoLink,
}

/// Sends a request to a socket. It may take up to `patience` until somebody listens there.
fn send(socket: &Path, request: &Request, patience: Duration) -> io::Result<UnixStream> {
    let is_final = |result: &io::Result<UnixStream>| {
        let passing = [ErrorKind::NotFound, ErrorKind::ConnectionRefused, ErrorKind::WouldBlock];
        !result.as_ref().is_err_and(|error| passing.contains(&error.kind()))
    };
    let mut stream = wait::poll(patience, POLL, || fd_passing::connect_now(socket), is_final)?;
    stream.set_nonblocking(false)?;
    stream.set_read_timeout(Some(ANSWER_TIMEOUT))?;
    stream.write_all(request.line().as_bytes())?;
    Ok(stream)
}

fn send_to_keeper(paths: &Paths, request: &Request, patience: Duration) -> Result<UnixStream, LinkError> {
    send(&sockets::keeper(paths), request, patience).map_err(|error| {
        LinkError(match error.kind() {
            ErrorKind::PermissionDenied => "only root can use the links".into(),
            _ => "cflink is not running on this machine; cfservd starts it on the master".into(),
        })
    })
}

fn keeper_lost(error: io::Error) -> LinkError {
    LinkError(match error.kind() {
        ErrorKind::WouldBlock => "cflink on this machine does not answer".into(),
        _ => "cflink on this machine has closed the connection".into(),
    })
}

/// On the master: connects to the `cfservd` of a host. The keeper logs in if there is no link.
pub fn call(paths: &Paths, host: &str, patience: Duration) -> Result<UnixStream, LinkError> {
    let mut stream = send_to_keeper(paths, &Request::Call(host.into()), patience)?;
    Answer::parse(&read_line(&mut stream).map_err(keeper_lost)?).into_result()?;
    Ok(stream)
}

/// On the master: each host on the route ssh, and the state of its link.
pub fn link_states(paths: &Paths, patience: Duration) -> Result<Vec<(String, Answer)>, LinkError> {
    let mut stream = io::BufReader::new(send_to_keeper(paths, &Request::List, patience)?);
    let mut states = Vec::new();
    loop {
        let host = read_line(&mut stream).map_err(keeper_lost)?;
        if host.is_empty() {
            return Ok(states);
        }
        let answer = Answer::parse(&read_line(&mut stream).map_err(keeper_lost)?);
        states.push((host, answer));
    }
}

/// On a host: connects to the `cfservd` of the master.
pub fn connect_to_master(paths: &Paths, patience: Duration) -> Result<UnixStream, LinkError> {
    send(&sockets::relay(paths), &Request::Connect, patience).map_err(|error| {
        LinkError(match error.kind() {
            ErrorKind::NotFound | ErrorKind::ConnectionRefused => {
                "the master is not logged in; 'cflink' on the master says why".into()
            }
            _ => format!("cannot reach the relay: {error}"),
        })
    })
}

/// On a host: has the master replace the link by a login that begins after this call. Tries again until `limit` has passed.
pub fn request_login(paths: &Paths, limit: Duration) -> Result<(), LoginError> {
    let end = Instant::now() + limit;
    let left = || end.saturating_duration_since(Instant::now());
    let mut pauses = LOGIN_PAUSES.into_iter();
    let mut failure = LoginError::NoLink;
    while !left().is_zero() {
        let answer = send(&sockets::relay(paths), &Request::Login, left()).and_then(|mut stream| {
            stream.set_read_timeout(Some(left().max(POLL)))?;
            read_line(&mut stream)
        });
        match answer.map(|line| Answer::parse(&line)) {
            Ok(Answer::Done) => return Ok(()),
            Ok(Answer::Refused(why)) => return Err(LoginError::Failed(why)),
            Ok(Answer::Failed(why)) => {
                failure = LoginError::Failed(why);
                match pauses.next() {
                    Some(pause) if pause < left() => thread::sleep(pause),
                    _ => break,
                }
            }
            // The link has ended. The master may come back, also from another node.
            Err(_) => thread::sleep(POLL),
        }
    }
    Err(failure)
}

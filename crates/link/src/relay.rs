//! The relay: the only command that the key of a link can start. It has the rights of an account that owns nothing else.
//!
//! A new relay takes the socket of an earlier one, so a login that has died unnoticed never keeps the host from its master.

use std::fs;
use std::io::{self, Write};
use std::net::IpAddr;
use std::os::fd::{AsFd, OwnedFd};
use std::os::unix::fs::MetadataExt;
use std::path::Path;
use std::rc::Rc;
use std::time::Duration;

use nix::fcntl::{FcntlArg, OFlag, fcntl};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::unix::pipe;
use tokio::net::{UnixListener, UnixStream};
use tokio::sync::{Notify, Semaphore};
use tokio::task::spawn_local;
use tokio::time::{sleep, timeout};
use yamux::Mode;

use crate::login::{GREETING, Purpose};
use crate::mux::{self, MAX_CONNECTIONS, Mux, Stream};
use dsau_base::sys::{self, Paths};
use dsau_transfer::route::sockets::{self, Answer, Request};

/// How often the keeper asks for an echo.
pub(crate) const ECHO_INTERVAL: Duration = Duration::from_secs(20);

/// After this time without an echo, each side ends the login. An echo may have to wait behind megabytes on a slow line.
pub(crate) const ECHO_TIMEOUT: Duration = Duration::from_secs(120);

/// How often the relay checks that it still has the socket.
const SOCKET_INTERVAL: Duration = Duration::from_secs(2);

/// The most nodes whose addresses are recorded. A cluster has at most 32.
const MAX_SOURCES: usize = 64;

/// Serves one login on standard input and output. `request` and `connection` are `SSH_ORIGINAL_COMMAND` and `SSH_CONNECTION`.
pub fn run(paths: &Paths, request: &str, connection: &str) -> io::Result<()> {
    let (word, node) = request.split_once(' ').unwrap_or_default();
    let purpose = [Purpose::Link, Purpose::Check]
        .into_iter()
        .find(|purpose| purpose.word() == word)
        .ok_or_else(|| io::Error::other("this key can only start the relay"))?;

    let socket = sockets::relay(paths);
    // Without the record, the role nftables only lacks an address, and the trial of its push notices that.
    let _ = record_source(&socket.with_file_name("sources"), node, connection);
    let listener = match purpose {
        Purpose::Link => Some(sockets::listen(&socket)),
        Purpose::Check => None,
    };
    let listener = listener
        .transpose()
        .map_err(|error| io::Error::other(format!("cannot listen at {}: {error}", socket.display())))?;
    let inode = inode(&socket);

    let mut output = io::stdout();
    writeln!(output, "\n{GREETING}")?;
    output.flush()?;
    let Some(listener) = listener else { return Ok(()) };

    mux::block_on(async {
        let input = pipe::Receiver::from_owned_fd_unchecked(nonblocking(io::stdin())?)?;
        let output = pipe::Sender::from_owned_fd_unchecked(nonblocking(io::stdout())?)?;
        let (mux, driver) = Mux::new();
        spawn_local(accept_agents(UnixListener::from_std(listener)?, mux, socket, inode));

        let echoed = Rc::new(Notify::new());
        let accept = |mux, stream| {
            drop(spawn_local(serve_master(
                paths.clone(),
                mux,
                stream,
                Rc::clone(&echoed),
            )))
        };
        let silence = async { while timeout(ECHO_TIMEOUT, echoed.notified()).await.is_ok() {} };
        tokio::select! {
            () = driver.run(tokio::io::join(input, output), Mode::Server, accept) => {}
            () = silence => {}
        }
        Ok(())
    })
}

fn nonblocking(stream: impl AsFd) -> io::Result<OwnedFd> {
    let fd = stream.as_fd().try_clone_to_owned()?;
    fcntl(&fd, FcntlArg::F_SETFL(OFlag::O_NONBLOCK))?;
    Ok(fd)
}

fn inode(path: &Path) -> Option<u64> {
    fs::symlink_metadata(path).ok().map(|meta| meta.ino())
}

/// Notes the address from which a node of the master has logged in, in a file with the name of that node.
fn record_source(dir: &Path, node: &str, connection: &str) -> io::Result<()> {
    let address: IpAddr = connection
        .split(' ')
        .next()
        .unwrap_or_default()
        .parse()
        .map_err(io::Error::other)?;
    let is_plain = |byte: u8| byte.is_ascii_alphanumeric() || b"-_.".contains(&byte);
    if node.is_empty() || node.starts_with('.') || !node.bytes().all(is_plain) {
        return Err(io::ErrorKind::InvalidInput.into());
    }

    let file = dir.join(node);
    let line = format!("{}\n", address.to_canonical());
    fs::create_dir_all(dir)?;
    let has_room = file.exists() || fs::read_dir(dir)?.count() < MAX_SOURCES;
    if has_room && !fs::read_to_string(&file).is_ok_and(|old| old == line) {
        sys::replace(&file, line.as_bytes(), 0o644)?;
    }
    Ok(())
}

/// Passes the connections of this host to the master, until another relay has taken the socket. The login then ends with its last
/// connection, so that a master which still relies on it logs in again.
async fn accept_agents(listener: UnixListener, mux: Mux, socket: std::path::PathBuf, own_inode: Option<u64>) {
    let places = Rc::new(Semaphore::new(MAX_CONNECTIONS / 2));
    loop {
        match timeout(SOCKET_INTERVAL, listener.accept()).await {
            Ok(Ok((agent, _))) => drop(spawn_local(serve_agent(mux.clone(), agent, Rc::clone(&places)))),
            Ok(Err(_)) => sleep(SOCKET_INTERVAL).await,
            Err(_) if inode(&socket) != own_inode => return,
            Err(_) => {}
        }
    }
}

/// An error ends only this connection.
async fn serve_agent(mux: Mux, mut agent: UnixStream, places: Rc<Semaphore>) -> io::Result<()> {
    let request = mux::read_request(&mut agent).await?;
    let _place = places.acquire().await;
    mux::splice(agent, mux.open(&request).await?).await;
    Ok(())
}

/// An error ends only this stream.
async fn serve_master(paths: Paths, mux: Mux, mut stream: Stream, echoed: Rc<Notify>) -> io::Result<()> {
    match mux::read_request(&mut stream).await? {
        Request::Connect => match UnixStream::connect(sockets::host_server(&paths)).await {
            Ok(server) => {
                stream.write_all(Answer::Done.line().as_bytes()).await?;
                mux::splice(server, stream).await;
            }
            Err(error) => {
                let why = match error.kind() {
                    io::ErrorKind::NotFound | io::ErrorKind::ConnectionRefused => "it is not running".into(),
                    _ => error.to_string(),
                };
                let answer = Answer::Failed(format!("the relay cannot reach cfservd there: {why}"));
                stream.write_all(answer.line().as_bytes()).await?;
                stream.shutdown().await?;
            }
        },
        Request::Echo => {
            // The echo alone must not keep a replaced login open.
            drop(mux);
            loop {
                let byte = stream.read_u8().await?;
                echoed.notify_one();
                stream.write_u8(byte).await?;
            }
        }
        _ => {}
    }
    Ok(())
}

//! What cmrunserv, cmhaltserv and the agent ask of the process that supervises a package's services: one JSON line each
//! way on a Unix socket.

use std::collections::BTreeMap;
use std::io::{self, BufRead, BufReader, Read, Write};
use std::os::unix::net::UnixStream;
use std::path::{Path, PathBuf};
use std::time::Duration;

use serde::{Deserialize, Serialize};

use super::limits::Limits;

/// Bytes of one line. The longest is that of [`Request::SaveLogPositions`].
const MAX_LINE: u64 = 32 * 1024 * 1024;

/// A request.
#[derive(Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(tag = "request", rename_all = "snake_case")]
pub enum Request {
    /// Start a service (cmrunserv).
    Run {
        /// SERVICE_NAME
        name: String,
        /// A line for the shell.
        command: String,
        /// How often it is started again; none: always.
        restarts: Option<u32>,
        /// The limits of the caller, which the service inherits.
        #[serde(default)]
        limits: Limits,
    },
    /// Set the restart counter of a service to zero.
    ResetRestarts {
        /// SERVICE_NAME
        name: String,
    },
    /// End a service (cmhaltserv).
    Halt {
        /// SERVICE_NAME
        name: String,
    },
    /// List the services.
    Status,
    /// The run script has ended well: from now on a service that fails is a failure of the package.
    Started,
    /// The halt script begins: a service that ends is no failure any more.
    Halting,
    /// Change halt timeouts and restart limits.
    Configure {
        /// Seconds by name.
        halt_timeouts: BTreeMap<String, u64>,
        /// New restart limits by name; none: unlimited.
        #[serde(default)]
        restarts: BTreeMap<String, Option<u32>>,
    },
    /// Services are added and removed: until [`Request::Started`], one that fails is not reported.
    Changing,
    /// Remove a service that is not running from the list.
    Forget {
        /// SERVICE_NAME
        name: String,
    },
    /// Report the package as failed if it is up.
    Fail {
        /// The reason.
        why: String,
    },
    /// Replace the positions of clog_tail(8) on a file system of the package.
    SaveLogPositions {
        /// The mount point.
        point: PathBuf,
        /// The content of the file.
        text: String,
    },
    /// Kill what is left and end.
    End,
}

/// An answer.
#[derive(Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(tag = "reply", rename_all = "snake_case")]
pub enum Reply {
    /// It is done.
    Done,
    /// It was not done.
    Refused {
        /// Why.
        why: String,
    },
    /// The services, by name.
    Services {
        /// All that were started since the package began to start.
        services: Vec<ServiceState>,
    },
}

impl Reply {
    pub fn refused(why: String) -> Reply {
        Reply::Refused { why }
    }
}

/// A service.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ServiceState {
    /// SERVICE_NAME
    pub name: String,
    /// Whether it runs.
    pub status: ServiceStatus,
    /// How often it was started again.
    pub restarts: u32,
    /// How often it may be started again; `None` means no limit.
    pub max_restarts: Option<u32>,
}

/// Whether a service runs.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum ServiceStatus {
    /// It runs, or is about to be started again.
    Up,
    /// It was halted.
    Halted,
    /// It ended, and has no restart left.
    Failed,
}

/// Sends a request, and waits for the answer. Without `timeout` there is no limit, because a service may have minutes to end.
pub fn ask(socket: &Path, request: &Request, timeout: Option<Duration>) -> io::Result<Reply> {
    let mut stream = UnixStream::connect(socket)?;
    stream.set_read_timeout(timeout)?;
    stream.set_write_timeout(timeout)?;
    write_line(&mut stream, request)?;
    read_line(&stream)
}

/// Sends a request or an answer.
pub(super) fn write_line(stream: &mut UnixStream, message: &impl Serialize) -> io::Result<()> {
    let mut line = serde_json::to_vec(message)?;
    line.push(b'\n');
    stream.write_all(&line)
}

/// Receives a request or an answer.
pub(super) fn read_line<T: for<'a> Deserialize<'a>>(stream: &UnixStream) -> io::Result<T> {
    let mut line = Vec::new();
    BufReader::new(stream.take(MAX_LINE)).read_until(b'\n', &mut line)?;
    match line.last() {
        Some(b'\n') => Ok(serde_json::from_slice(&line)?),
        _ => Err(io::ErrorKind::UnexpectedEof.into()),
    }
}

//! One login of a link, as the keeper sees it: the ssh process, the greeting, and the watch for a relay that hangs.

use std::io;
use std::os::fd::OwnedFd;
use std::path::Path;
use std::process::Child;
use std::time::Duration;

use nix::sys::signal::{Signal, killpg};
use nix::unistd::Pid;
use tokio::io::{AsyncBufReadExt, AsyncReadExt, AsyncWriteExt, BufReader};
use tokio::net::UnixStream;
use tokio::time::{sleep, timeout};
use yamux::Mode;

use crate::login::{self, GREETING, Purpose};
use crate::mux::{Driver, Mux, Stream};
use crate::relay::{ECHO_INTERVAL, ECHO_TIMEOUT};
use dsau_base::sys::child;
use dsau_transfer::route::LinkRecord;
use dsau_transfer::route::sockets::{Answer, Request};

/// The most bytes before the greeting.
const MAX_PREAMBLE: u64 = 64 * 1024;

/// Bytes at the end of ssh's standard error that are kept.
const MAX_MESSAGES: usize = 4096;

/// How long ssh may take to exit after its output has ended.
const EXIT_TIMEOUT: Duration = Duration::from_secs(2);

/// Ends ssh and its proxies when it is dropped.
struct Ssh {
    child: Child,
    errors: UnixStream,
    messages: Vec<u8>,
}

impl Drop for Ssh {
    fn drop(&mut self) {
        self.kill();
    }
}

impl Ssh {
    /// Also returns its standard input and output.
    fn spawn(dir: &Path, record: &LinkRecord) -> io::Result<(Ssh, UnixStream)> {
        let (data, their_data) = socket_pair()?;
        let (errors, their_errors) = socket_pair()?;
        let child = login::command(dir, record, Purpose::Link)?
            .stdin(their_data.try_clone()?)
            .stdout(their_data)
            .stderr(their_errors)
            .spawn()?;
        let messages = Vec::new();
        Ok((
            Ssh {
                child,
                errors,
                messages,
            },
            data,
        ))
    }

    /// Returns the exit status, unless ssh was still running.
    fn kill(&mut self) -> Option<i32> {
        // The ID of a process that has been waited for may belong to another one.
        if let Ok(Some(status)) = self.child.try_wait() {
            return status.code();
        }
        if let Ok(pid) = i32::try_from(self.child.id()) {
            let _ = killpg(Pid::from_raw(pid), Signal::SIGKILL);
        }
        child::kill(&mut self.child).ok()?.code()
    }

    /// Keeps the end of standard error, and returns when that is closed.
    async fn read_messages(&mut self) {
        let mut buffer = [0; 512];
        while let Ok(length @ 1..) = self.errors.read(&mut buffer).await {
            self.messages.extend(&buffer[..length]);
            self.messages.drain(..self.messages.len().saturating_sub(MAX_MESSAGES));
        }
    }

    /// Awaits `work`, and reads standard error meanwhile, so that ssh never waits for that.
    async fn during<T>(&mut self, work: impl Future<Output = T>) -> T {
        let mut work = std::pin::pin!(work);
        tokio::select! {
            result = &mut work => result,
            () = self.read_messages() => work.await,
        }
    }

    /// Lets ssh exit by itself, and returns its status.
    async fn finish(&mut self) -> Option<i32> {
        let exit = async {
            self.read_messages().await;
            while matches!(self.child.try_wait(), Ok(None)) {
                sleep(Duration::from_millis(5)).await;
            }
        };
        let _ = timeout(EXIT_TIMEOUT, exit).await;
        self.kill()
    }
}

/// Our end, and that for a child.
fn socket_pair() -> io::Result<(UnixStream, OwnedFd)> {
    let (ours, theirs) = std::os::unix::net::UnixStream::pair()?;
    ours.set_nonblocking(true)?;
    Ok((UnixStream::from_std(ours)?, theirs.into()))
}

/// A login whose relay has greeted.
pub(crate) struct Session {
    ssh: Ssh,
    data: BufReader<UnixStream>,
}

impl Session {
    /// `dir` is for the files that ssh reads.
    pub async fn open(dir: &Path, record: &LinkRecord) -> Result<Session, Answer> {
        let (mut ssh, data) = Ssh::spawn(dir, record).map_err(|error| login::cannot_run(&error))?;
        let mut data = BufReader::new(data);
        match timeout(login::TIMEOUT, ssh.during(has_greeting(&mut data))).await {
            Ok(true) => Ok(Session { ssh, data }),
            Ok(false) => {
                let status = ssh.finish().await;
                Err(login::failure(record, status, &ssh.messages))
            }
            Err(elapsed) => Err(login::cannot_run(&elapsed.into())),
        }
    }

    /// Carries the streams of `mux` until the login ends. Returns the reason.
    pub async fn run(mut self, mux: Mux, driver: Driver, accept: impl FnMut(Mux, Stream)) -> String {
        let carried = async {
            tokio::select! {
                () = driver.run(self.data, Mode::Client, accept) => false,
                () = await_silence(mux) => true,
            }
        };
        let is_silent = self.ssh.during(carried).await;
        if is_silent {
            return "the relay does not answer".into();
        }

        self.ssh.finish().await;
        let messages = String::from_utf8_lossy(&self.ssh.messages);
        let last = messages.lines().map(str::trim).rfind(|line| !line.is_empty());
        dsau_base::log::clean(last.unwrap_or("the relay has ended"))
    }
}

async fn has_greeting(data: &mut BufReader<UnixStream>) -> bool {
    let mut lines = data.take(MAX_PREAMBLE).split(b'\n');
    while let Ok(Some(line)) = lines.next_segment().await {
        if line == GREETING.as_bytes() {
            return true;
        }
    }
    false
}

/// Returns only if the relay no longer echoes. ssh notices a dead network much sooner, but not a process that hangs.
async fn await_silence(mux: Mux) {
    let echo = mux.open(&Request::Echo).await;
    // The echo alone must not keep a replaced login open.
    drop(mux);

    if let Ok(mut stream) = echo {
        while stream.write_u8(0).await.is_ok() {
            match timeout(ECHO_TIMEOUT, stream.read_u8()).await {
                Ok(Ok(_)) => sleep(ECHO_INTERVAL).await,
                Ok(Err(_)) => break,
                Err(_) => return,
            }
        }
    }
    // The login is ending, and the driver reports that, unless the relay has only closed this stream.
    sleep(ECHO_TIMEOUT).await;
}

//! An ssh connection to an agent, with one line for each request and each reply.

use std::ffi::OsString;
use std::io::{BufRead, BufReader, Read, Write};
use std::net::IpAddr;
use std::process::{Child, Command, Stdio};
use std::sync::mpsc::{Receiver, RecvTimeoutError, Sender, channel};
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

use bstr::ByteSlice;

use super::protocol::{MAX_LINE, Reply, Request};
use dsau_base::hosts::Host;
use dsau_base::sys::child;
use dsau_fanout::ssh::{Cause, Ssh, SshFailure, explain};

/// The agent on another node.
const AGENT: &str = "/opt/dsau/sbin/cmclconfd";

/// How every reply begins.
const REPLY: &[u8] = b"{\"reply\":";

/// How long ssh may take to exit after the end of its input, while the agent rolls back.
const FAREWELL: Duration = Duration::from_secs(10);

/// Why there is no reply.
#[derive(Debug)]
pub(super) enum ConnectionError {
    /// ssh did not reach the host, or was not let in.
    Ssh(SshFailure),
    /// No answer within this time.
    Silent(Duration),
    /// What arrived instead.
    Broken(String),
}

/// The process, and threads for its pipes: a host that hangs must not hang the command.
pub(super) struct Connection {
    child: Child,
    requests: Option<Sender<Vec<u8>>>,
    lines: Receiver<Vec<u8>>,
    /// Collects what ssh and the agent write to standard error.
    said: Option<JoinHandle<Vec<u8>>>,
}

impl Connection {
    /// Starts ssh. `address`: where the host is, when its name does not lead there; its key is still that of the name.
    pub fn open(ssh: &Ssh, host: &Host, address: Option<IpAddr>) -> std::io::Result<Connection> {
        let mut ssh = ssh.clone();
        if let Some(address) = address {
            ssh.options
                .extend([format!("HostName={address}"), format!("HostKeyAlias={}", host.name)]);
        }

        let launch = ssh.launch(host, &[OsString::from(AGENT)]);
        let mut words = launch.argv.iter();
        let program = words.next().cloned().unwrap_or_default();
        let mut child = Command::new(program)
            .args(words)
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .stderr(Stdio::piped())
            .spawn()?;
        let input = child.stdin.take();
        let output = child.stdout.take();
        let errors = child.stderr.take();
        let (requests, outgoing) = channel::<Vec<u8>>();
        std::thread::spawn(move || {
            let Some(mut input) = input else { return };
            while let Ok(line) = outgoing.recv()
                && input.write_all(&line).is_ok()
            {}
        });

        let (incoming, lines) = channel();
        std::thread::spawn(move || {
            let mut output = output.map(BufReader::new);
            while let Some(output) = &mut output {
                let mut line = Vec::new();
                let read = output.take(MAX_LINE).read_until(b'\n', &mut line);
                if !read.is_ok_and(|bytes| bytes > 0) || incoming.send(line).is_err() {
                    return;
                }
            }
        });

        let said = std::thread::spawn(move || {
            let mut said = Vec::new();
            if let Some(errors) = errors {
                // The output is not trusted, so only its beginning is kept.
                let _ = errors.take(1 << 20).read_to_end(&mut said);
            }
            said
        });
        Ok(Connection {
            child,
            requests: Some(requests),
            lines,
            said: Some(said),
        })
    }

    /// Sends a request and waits for its reply. What a login script prints is passed over.
    pub fn ask(&mut self, request: &Request) -> Result<Reply, ConnectionError> {
        let broken = |why: &str| ConnectionError::Broken(why.to_string());
        let mut line = serde_json::to_vec(request).map_err(|error| broken(&error.to_string()))?;
        line.push(b'\n');
        let requests = self.requests.as_ref().ok_or_else(|| broken("connection closed"))?;
        let limit = request.time_limit();
        let deadline = Instant::now() + limit;

        // An ssh that has ended shows below.
        let _ = requests.send(line);
        let mut heard = None;
        loop {
            match self
                .lines
                .recv_timeout(deadline.saturating_duration_since(Instant::now()))
            {
                Ok(line) => match reply(&line) {
                    Some(reply) => return Ok(reply),
                    None => heard = Some(line),
                },
                Err(RecvTimeoutError::Timeout) => {
                    self.requests = None;
                    let _ = self.child.kill();
                    return Err(ConnectionError::Silent(limit));
                }
                Err(RecvTimeoutError::Disconnected) => return Err(self.explain(heard)),
            }
        }
    }

    /// The cause behind a connection that broke.
    fn explain(&mut self, heard: Option<Vec<u8>>) -> ConnectionError {
        self.requests = None;
        let status = child::wait_or_kill(&mut self.child, child::QUERY_TIMEOUT)
            .ok()
            .and_then(|status| status.code());
        let said = self
            .said
            .take()
            .and_then(|thread| thread.join().ok())
            .unwrap_or_default();

        match status {
            Some(255) => ConnectionError::Ssh(explain(&said).unwrap_or(SshFailure::silent(Cause::Lost))),
            Some(127) => ConnectionError::Broken(format!("{AGENT} is not installed there")),
            _ => {
                let last = |text: &[u8]| {
                    let text = String::from_utf8_lossy(text).into_owned();
                    let last = text.lines().map(str::trim).rfind(|line| !line.is_empty())?;
                    Some(last.chars().take(300).collect::<String>())
                };
                let heard = heard
                    .and_then(|heard| last(&heard))
                    .map(|heard| format!("it says '{heard}'"));
                let why = last(&said).or(heard);
                ConnectionError::Broken(why.unwrap_or_else(|| "the agent exited without a reply".to_string()))
            }
        }
    }
}

/// The reply in a line, which may begin with words that a login script has left without a line end.
fn reply(line: &[u8]) -> Option<Reply> {
    let at = line.find(REPLY)?;
    serde_json::from_slice(&line[at..]).ok()
}

impl Drop for Connection {
    fn drop(&mut self) {
        // The end of its input tells the agent to finish; it releases its lock then.
        self.requests = None;
        let _ = child::wait_or_kill(&mut self.child, FAREWELL);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A connection with a script in the place of ssh.
    fn connect(script: &str) -> (tempfile::TempDir, Connection) {
        let top = tempfile::tempdir().unwrap();
        let program = top.path().join("ssh");
        dsau_base::sys::samples::write_program(&program, format!("#!/bin/sh\n{script}\n"));
        let ssh = Ssh {
            program,
            ..Ssh::default()
        };
        let connection = Connection::open(&ssh, &Host::named("n1").unwrap(), None).unwrap();
        (top, connection)
    }

    #[test]
    fn text_of_a_login_is_passed_over() {
        let done = r#"{"reply":"done"}"#;
        let script = format!(
            "echo Welcome; echo '{{}}'; printf 'no end'; while read -r line; do echo '{done}'; echo late; done"
        );
        let (_top, mut connection) = connect(&script);
        for _ in 0..2 {
            assert_eq!(connection.ask(&Request::Lock).unwrap(), Reply::Done);
        }
    }

    #[test]
    fn broken_connection_tells_the_cause() {
        let failure = |script: &str| match connect(script).1.ask(&Request::Lock) {
            Err(ConnectionError::Ssh(failure)) => failure.cause.text().to_string(),
            Err(ConnectionError::Broken(why)) => why,
            other => panic!("{other:?}"),
        };
        let refused = "echo 'ssh: connect to host n1 port 22: Connection refused' >&2; exit 255";
        assert_eq!(failure(refused), "cannot connect");
        assert_eq!(failure("exit 127"), format!("{AGENT} is not installed there"));
        assert_eq!(
            failure("echo 'This account is closed.'; exit 1"),
            "it says 'This account is closed.'"
        );
        assert_eq!(failure("exit 0"), "the agent exited without a reply");
    }
}

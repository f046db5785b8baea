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

/// The exit status of ssh for an error of its own.
const SSH_FAILED: i32 = 255;
/// The exit status of the remote shell if the agent is not installed.
const COMMAND_NOT_FOUND: i32 = 127;

/// Why there is no reply.
#[derive(Debug)]
pub(super) enum ConnectionError {
    /// ssh did not reach the host, or was not let in.
    Ssh(SshFailure),
    /// No answer within this time.
    Silent(Duration),
    /// The connection has ended for another reason, which the text gives.
    Broken(String),
}

/// The process, and threads for its pipes: a host that hangs must not hang the command.
pub(super) struct Connection {
    child: Child,
    requests: Option<Sender<Vec<u8>>>,
    lines: Receiver<Vec<u8>>,
    /// Collects what ssh and the agent write to standard error.
    stderr_reader: Option<JoinHandle<Vec<u8>>>,
}

impl Connection {
    /// Starts ssh. `address` is used if the name of the host does not lead to it; the host key is still looked up by the name.
    pub fn open(ssh: &Ssh, host: &Host, address: Option<IpAddr>) -> std::io::Result<Connection> {
        let mut ssh = ssh.clone();
        if let Some(address) = address {
            ssh.options
                .extend([format!("HostName={address}"), format!("HostKeyAlias={}", host.name)]);
        }

        let launch = ssh.launch(host, &[OsString::from(AGENT)]);
        let program = launch.argv.first().cloned().unwrap_or_default();
        let mut child = Command::new(program)
            .args(launch.argv.iter().skip(1))
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .stderr(Stdio::piped())
            .spawn()?;
        let input = child.stdin.take();
        let output = child.stdout.take();
        let errors = child.stderr.take();

        // One thread writes the requests to ssh. When `requests` is dropped, the thread ends and closes the input of ssh.
        let (requests, outgoing) = channel::<Vec<u8>>();
        std::thread::spawn(move || {
            let Some(mut input) = input else { return };
            while let Ok(line) = outgoing.recv() {
                if input.write_all(&line).is_err() {
                    return;
                }
            }
        });

        // A second thread passes on the output line by line, so that `ask` can wait for it with a time limit.
        let (incoming, lines) = channel();
        std::thread::spawn(move || {
            let Some(mut output) = output.map(BufReader::new) else {
                return;
            };
            loop {
                let mut line = Vec::new();
                let read = (&mut output).take(MAX_LINE).read_until(b'\n', &mut line);
                if !read.is_ok_and(|bytes| bytes > 0) || incoming.send(line).is_err() {
                    return;
                }
            }
        });

        let stderr_reader = std::thread::spawn(move || {
            let mut stderr_text = Vec::new();
            if let Some(errors) = errors {
                // The output is not trusted, so only its beginning is kept.
                let _ = errors.take(1 << 20).read_to_end(&mut stderr_text);
            }
            stderr_text
        });
        Ok(Connection {
            child,
            requests: Some(requests),
            lines,
            stderr_reader: Some(stderr_reader),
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

        // If ssh has ended, the loop below finds the channel disconnected.
        let _ = requests.send(line);
        let mut stray_line = None;
        loop {
            match self
                .lines
                .recv_timeout(deadline.saturating_duration_since(Instant::now()))
            {
                Ok(line) => match reply(&line) {
                    Some(reply) => return Ok(reply),
                    None => stray_line = Some(line),
                },
                Err(RecvTimeoutError::Timeout) => {
                    self.requests = None;
                    let _ = self.child.kill();
                    return Err(ConnectionError::Silent(limit));
                }
                Err(RecvTimeoutError::Disconnected) => return Err(self.explain(stray_line)),
            }
        }
    }

    /// Finds out why the connection has ended. `stray_line` is the last line of output that was not a reply.
    fn explain(&mut self, stray_line: Option<Vec<u8>>) -> ConnectionError {
        self.requests = None;
        let status = child::wait_or_kill(&mut self.child, child::QUERY_TIMEOUT)
            .ok()
            .and_then(|status| status.code());
        let stderr_text = self
            .stderr_reader
            .take()
            .and_then(|thread| thread.join().ok())
            .unwrap_or_default();

        match status {
            Some(SSH_FAILED) => ConnectionError::Ssh(explain(&stderr_text).unwrap_or(SshFailure::silent(Cause::Lost))),
            Some(COMMAND_NOT_FOUND) => ConnectionError::Broken(format!("{AGENT} is not installed there")),
            _ => {
                let last_line = |text: &[u8]| {
                    let text = String::from_utf8_lossy(text).into_owned();
                    let last = text.lines().map(str::trim).rfind(|line| !line.is_empty())?;
                    Some(last.chars().take(300).collect::<String>())
                };
                let quoted = stray_line
                    .and_then(|line| last_line(&line))
                    .map(|line| format!("it says '{line}'"));
                let why = last_line(&stderr_text).or(quoted);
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

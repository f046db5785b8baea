//! What the error messages of ssh mean.

use std::fmt;

use bstr::ByteSlice;
use serde::{Deserialize, Serialize};

/// Why ssh failed. Gateways send it as JSON, so the names of the variants stay.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, PartialOrd, Ord, Serialize, Deserialize)]
pub enum Cause {
    /// The name has no address.
    Resolve,
    /// Refused, no route, network unreachable.
    Connect,
    /// No answer in time.
    TimeOut,
    /// No host key is pinned.
    HostKeyUnknown,
    /// Another host key is pinned.
    HostKeyChanged,
    /// The server refused key and password.
    Auth,
    /// The server closed the connection before the login: too many connections (`MaxStartups`), or it is shutting down.
    Busy,
    /// The connection broke while the command ran.
    Lost,
    /// ssh did not start: a wrong option, an unreadable configuration.
    Setup,
}

/// A failure of ssh itself.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct SshFailure {
    /// The kind of failure.
    pub cause: Cause,
    /// The message of ssh, in one line.
    pub said: String,
}

impl Cause {
    /// The cause in words.
    pub fn text(self) -> &'static str {
        match self {
            Cause::Resolve => "cannot resolve the name",
            Cause::Connect => "cannot connect",
            Cause::TimeOut => "no answer in time",
            Cause::HostKeyUnknown => "the host key is not known",
            Cause::HostKeyChanged => "the host key has changed",
            Cause::Auth => "login refused",
            Cause::Busy => "the connection was closed before login",
            Cause::Lost => "the connection was lost",
            Cause::Setup => "ssh could not start the connection",
        }
    }

    /// What an administrator can do about it.
    pub fn hint(self) -> Option<&'static str> {
        match self {
            Cause::HostKeyUnknown | Cause::Auth => Some("set up ssh trust with 'csshsetup HOST'"),
            Cause::HostKeyChanged => Some(
                "find out why; replace the old key with 'csshsetup --new-host-key HOST' only if the host was reinstalled",
            ),
            _ => None,
        }
    }

    /// Whether a second attempt a moment later may succeed.
    pub fn passing(self) -> bool {
        self == Cause::Busy
    }
}

impl SshFailure {
    /// The failure of an ssh that ended without a message.
    pub fn silent(cause: Cause) -> Self {
        SshFailure {
            cause,
            said: String::new(),
        }
    }

    /// What an administrator can do about it.
    pub fn hint(&self) -> Option<&'static str> {
        if self.cause == Cause::HostKeyChanged && self.said.contains("revoked") {
            return Some(
                "the key is marked @revoked in known_hosts, so somebody else may have it: give the host a new key",
            );
        }
        if self.cause == Cause::Auth && super::locked_key::has_locked_key() {
            return Some(
                "your key has a passphrase, and no agent holds it: run 'eval $(ssh-agent); ssh-add'; \
                 if the host lacks that key, run 'csshsetup HOST'",
            );
        }
        self.cause.hint()
    }
}

impl fmt::Display for SshFailure {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if self.said.is_empty() {
            f.write_str(self.cause.text())
        } else {
            write!(f, "{}: {}", self.cause.text(), self.said)
        }
    }
}

/// Reads the messages of an ssh that exited with 255. None: there are none, so 255 is the status of the remote command.
pub fn explain(log: &[u8]) -> Option<SshFailure> {
    // The first row with a match on any line wins: later rows have general messages ("Connection closed") that follow a
    // specific one. The line that matched is shown.
    const SIGNS: &[(Cause, &[&str])] = &[
        (
            Cause::HostKeyChanged,
            &[
                "REMOTE HOST IDENTIFICATION HAS CHANGED",
                "has changed and you have requested strict checking",
                "is marked as revoked",
                "REVOKED HOST KEY",
            ],
        ),
        (
            Cause::HostKeyUnknown,
            &["host key is known for", "Host key verification failed"],
        ),
        (
            Cause::Resolve,
            &["Could not resolve hostname", "hostname contains invalid characters"],
        ),
        (
            Cause::TimeOut,
            &[
                "Connection timed out",
                "Operation timed out",
                "timed out during banner exchange",
            ],
        ),
        (
            Cause::Auth,
            &[
                "Permission denied (",
                "Too many authentication failures",
                "No more authentication methods",
                "No supported authentication methods",
            ],
        ),
        (
            Cause::Connect,
            &[
                "Connection refused",
                "No route to host",
                "Network is unreachable",
                "ssh: connect to host",
                "Unable to negotiate",
            ],
        ),
        (
            Cause::Lost,
            &[
                "client_loop:",
                "Control master terminated",
                "Timeout, server",
                "closed by remote host.",
                "Broken pipe",
            ],
        ),
        (
            Cause::Busy,
            &[
                "kex_exchange_identification",
                "ssh_exchange_identification",
                "Connection closed by",
                "Connection reset by",
                "Exceeded MaxStartups",
            ],
        ),
    ];

    // A failure to share a connection is not fatal to ssh.
    let noise = |line: &&[u8]| line.starts_with(b"ControlSocket ") || line.starts_with(b"mux_client_");
    let all_lines: Vec<String> = log
        .lines()
        .filter(|line| !noise(line))
        .map(|line| line.to_str_lossy().trim().to_string())
        .collect();
    // ssh frames its warnings about host keys with `@`. Those lines can decide the cause, but are not shown.
    let lines: Vec<&String> = all_lines
        .iter()
        .filter(|line| !line.is_empty() && !line.starts_with('@'))
        .collect();

    for (cause, signs) in SIGNS {
        let matches = |line: &str| signs.iter().any(|sign| line.contains(sign));
        if all_lines.iter().any(|line| matches(line)) {
            let said = lines
                .iter()
                .find(|line| matches(line))
                .or(lines.last())
                .map(|line| line.trim_start_matches("ssh: ").to_string());
            return Some(SshFailure {
                cause: *cause,
                said: said.unwrap_or_default(),
            });
        }
    }

    lines.last().map(|line| SshFailure {
        cause: Cause::Setup,
        said: line.to_string(),
    })
}

//! The Unix sockets at both ends of a link, and the lines that are said on them.
//!
//! | machine | socket | who listens | the client begins with |
//! |---|---|---|---|
//! | master | [`keeper`] | `cflink --keep` | a [`Request`], which gets an [`Answer`] |
//! | master | [`master_server`] | `cfservd` | the name of the host whose link has carried the connection |
//! | host | [`relay`] | `cflink --relay` | a [`Request`]; only `Login` gets an [`Answer`] |
//! | host | [`host_server`] | `cfservd` | TLS |
//!
//! The directories of the sockets are closed to other users.

use std::fs;
use std::io::{self, Read};
use std::os::unix::fs::PermissionsExt;
use std::os::unix::net::UnixListener;
use std::path::{Path, PathBuf};

use dsau_base::sys::Paths;

/// The most bytes of a line, without its end.
pub const MAX_LINE: usize = 2048;

pub fn keeper(paths: &Paths) -> PathBuf {
    paths.links().join("keeper")
}

pub fn master_server(paths: &Paths) -> PathBuf {
    paths.links().join("cfservd")
}

/// Its directory belongs to the account of the link.
pub fn relay(paths: &Paths) -> PathBuf {
    paths.link().join("relay/socket")
}

pub fn host_server(paths: &Paths) -> PathBuf {
    paths.link().join("cfservd")
}

/// Listens at `path`, and replaces an earlier socket there in one step. The mode of its directory alone decides who may connect.
pub fn listen(path: &Path) -> io::Result<UnixListener> {
    let new = path.with_file_name(format!(".{}", std::process::id()));
    let _ = fs::remove_file(&new);
    let listener = UnixListener::bind(&new)?;
    fs::set_permissions(&new, fs::Permissions::from_mode(0o666))?;
    fs::rename(&new, path)?;
    listener.set_nonblocking(true)?;
    Ok(listener)
}

/// Reads a line, and nothing of what follows it.
pub fn read_line(from: &mut impl Read) -> io::Result<String> {
    let mut line = Vec::new();
    while line.len() <= MAX_LINE {
        let mut byte = [0];
        from.read_exact(&mut byte)?;
        if byte == *b"\n" {
            return Ok(String::from_utf8_lossy_owned(line));
        }
        line.extend(byte);
    }
    Err(io::Error::new(io::ErrorKind::InvalidData, "line too long"))
}

/// The first line on a socket of `cflink`, and on each stream of a link.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Request {
    /// To the keeper: connect to the `cfservd` of this host.
    Call(String),
    /// To the keeper: list the links. Each has a line with its name, and one with an [`Answer`].
    List,
    /// Connect to the `cfservd` at the other end of the link.
    Connect,
    /// From a host: replace the link by a new login.
    Login,
    /// From the master: send back each byte.
    Echo,
}

impl Request {
    pub fn line(&self) -> String {
        match self {
            Request::Call(host) => format!("call {host}\n"),
            Request::List => "list\n".into(),
            Request::Connect => "connect\n".into(),
            Request::Login => "login\n".into(),
            Request::Echo => "echo\n".into(),
        }
    }

    pub fn parse(line: &str) -> Option<Request> {
        match line {
            "list" => Some(Request::List),
            "connect" => Some(Request::Connect),
            "login" => Some(Request::Login),
            "echo" => Some(Request::Echo),
            _ => line.strip_prefix("call ").map(|host| Request::Call(host.into())),
        }
    }
}

/// A failure of a link. Its text names the step and the cause, and may come from another process.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{0}")]
pub struct LinkError(pub(super) String);

/// The answer to a [`Request`]. The text of a failure is that of a [`LinkError`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Answer {
    Done,
    /// The failure may pass.
    Failed(String),
    /// Another attempt would fail alike, and tools such as fail2ban would count it.
    Refused(String),
}

impl Answer {
    pub fn line(&self) -> String {
        let (word, text) = match self {
            Answer::Done => return "done\n".into(),
            Answer::Failed(text) => ("failed", text),
            Answer::Refused(text) => ("refused", text),
        };
        // A character has at most four bytes.
        let text: String = dsau_base::log::clean(text).chars().take(MAX_LINE / 4 - 4).collect();
        format!("{word} {text}\n")
    }

    pub fn parse(line: &str) -> Answer {
        match line.split_once(' ') {
            None if line == "done" => Answer::Done,
            Some(("failed", text)) => Answer::Failed(dsau_base::log::clean(text)),
            Some(("refused", text)) => Answer::Refused(dsau_base::log::clean(text)),
            _ => Answer::Failed("invalid answer on the link".into()),
        }
    }

    pub fn into_result(self) -> Result<(), LinkError> {
        match self {
            Answer::Done => Ok(()),
            Answer::Failed(text) | Answer::Refused(text) => Err(LinkError(text)),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn any_failure_fits_one_line() {
        for text in ["a\ndone", &"\u{10348}".repeat(2000), &"\x1b".repeat(2000)] {
            let sent = Answer::Failed(text.into()).line() + "rest";
            let mut stream = sent.as_bytes();
            assert!(matches!(
                Answer::parse(&read_line(&mut stream).unwrap()),
                Answer::Failed(_)
            ));
            assert_eq!(stream, b"rest");
        }
    }

    #[test]
    fn endless_line_is_refused() {
        let error = read_line(&mut io::repeat(b'x')).unwrap_err();
        assert_eq!(error.kind(), io::ErrorKind::InvalidData);
    }
}

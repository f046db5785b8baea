//! Errors of the settings and the log directory.

use std::io;
use std::path::{Path, PathBuf};

use dsau_base::diag::Exit;
use dsau_base::rcconf::RcError;

#[derive(Debug, thiserror::Error)]
pub enum Error {
    #[error("cannot {action} {}: {source}", path.display())]
    Io {
        action: &'static str,
        path: PathBuf,
        source: io::Error,
    },
    #[error(transparent)]
    Settings(#[from] RcError),
    #[error("{}:{line}: {problem}", path.display())]
    HostList {
        path: PathBuf,
        line: usize,
        problem: &'static str,
    },
    #[error("{}: invalid state file: {source}", path.display())]
    State { path: PathBuf, source: serde_json::Error },
    #[error("{}: damaged lines of {day} could not be searched", dir.display())]
    Damaged { dir: PathBuf, day: jiff::civil::Date },
    #[error("{} is not a clog directory", .0.display())]
    NoStore(PathBuf),
    #[error("another clogd is already collecting into {}", .0.display())]
    Locked(PathBuf),
    #[error("user {0} does not exist")]
    NoUser(&'static str),
    #[error("{} is not one of the text logs in {file}", log.display())]
    UnknownTextLog { log: PathBuf, file: &'static str },
}

impl Error {
    /// For `map_err`: "cannot ACTION PATH".
    pub(crate) fn io<E: Into<io::Error>>(action: &'static str, path: &Path) -> impl FnOnce(E) -> Error {
        move |source| Error::Io {
            action,
            path: path.to_path_buf(),
            source: source.into(),
        }
    }

    pub fn exit(&self) -> Exit {
        match self {
            Error::Io { .. } | Error::State { .. } | Error::Damaged { .. } | Error::Locked(_) => Exit::Failed,
            _ => Exit::Policy,
        }
    }

    pub fn hint(&self) -> Option<&'static str> {
        match self {
            Error::Io { source, .. } if source.kind() == io::ErrorKind::PermissionDenied => {
                Some("only root and members of the group adm can read the collected logs")
            }
            Error::State { .. } => Some("remove the file; collection then resumes after the newest stored entry"),
            Error::NoStore(_) => Some(
                "run this on the log server (in a cluster: where the package clog or csync runs), or set one up with 'clog_wizard -w HOSTS'",
            ),
            Error::NoUser(_) => Some("create it with 'useradd --system --user-group --shell /usr/sbin/nologin clogd'"),
            _ => None,
        }
    }
}

/// Turns "not found" into `None`.
pub(crate) fn optional<T>(result: io::Result<T>) -> io::Result<Option<T>> {
    match result {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
        other => other.map(Some),
    }
}

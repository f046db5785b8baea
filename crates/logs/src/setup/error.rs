//! Why the wizard, or its step on one host, failed.

use std::path::PathBuf;

use dsau_base::diag::Exit;
use dsau_fanout::ssh::Cause;
use dsau_setup::dialog::DialogError;
use dsau_setup::remote::RemoteError;

use crate::Error;

#[derive(Debug, thiserror::Error)]
pub enum SetupError {
    #[error(transparent)]
    Store(#[from] Error),
    #[error(transparent)]
    Dialog(#[from] DialogError),
    #[error("invalid {what} '{value}': {expected}")]
    Invalid {
        what: &'static str,
        value: String,
        expected: &'static str,
    },
    #[error("{} is not empty and is not a clog directory", .0.display())]
    NotEmpty(PathBuf),
    #[error("this system already collects logs into {}", .0.display())]
    AlreadyServer(PathBuf),
    #[error("this system is not a log server")]
    NotServer,
    #[error("this system is not a member of a cluster")]
    NotMember,
    #[error("cannot read the cluster configuration: {0}")]
    Cluster(Box<dyn std::error::Error + Send + Sync>),
    #[error("{0} is not one of the hosts that logs are collected from")]
    UnknownHost(String),
    #[error("host name '{name}' is ambiguous: {}", hosts.join(", "))]
    AmbiguousHost { name: String, hosts: Vec<String> },
    #[error("{0} is a member of this cluster, and logs are always collected from members")]
    Member(String),
    #[error("{program} failed: {message}")]
    Program { program: String, message: String },
    #[error("{host}: {source}")]
    Host { host: String, source: HostError },
    #[error("{cause}; the rollback failed too: {rollback}")]
    Rollback {
        cause: Box<SetupError>,
        rollback: Box<SetupError>,
    },
}

#[derive(Debug, thiserror::Error)]
pub enum HostError {
    #[error(transparent)]
    Remote(#[from] RemoteError),
    #[error("dsau is not installed")]
    NotInstalled,
    /// The last message of `clog_host`.
    #[error("{0}")]
    Script(String),
    /// The message of `clog_host` about a key whose type sshd refuses.
    #[error("{0}")]
    KeyType(String),
    #[error("invalid ssh key in the response")]
    InvalidKey,
    #[error(
        "it has the address of the client {0}, which is collected; if they are one machine, remove one with 'csync_wizard --remove'"
    )]
    SameAddress(String),
}

impl HostError {
    pub fn hint(&self, host: &str) -> Option<String> {
        match self {
            HostError::Remote(RemoteError::Unreachable(failure)) => match failure.cause {
                Cause::HostKeyUnknown | Cause::Auth => Some(format!(
                    "set up the ssh login with 'csshsetup {host}', or 'csshsetup USER@{host}' for a user with sudo"
                )),
                _ => failure.hint().map(|hint| hint.replace("HOST", host)),
            },
            _ => None,
        }
    }
}

impl SetupError {
    pub fn exit(&self) -> Exit {
        match self {
            SetupError::Store(error) => error.exit(),
            SetupError::Invalid { .. }
            | SetupError::UnknownHost(_)
            | SetupError::AmbiguousHost { .. }
            | SetupError::Member(_) => Exit::Usage,
            _ => Exit::Failed,
        }
    }

    pub fn hint(&self) -> Option<String> {
        let hint = match self {
            SetupError::Store(error) => error.hint()?,
            SetupError::Host { host, source } => return source.hint(host),
            SetupError::NotEmpty(_) => "choose an empty directory with --directory",
            SetupError::AlreadyServer(_) => "add hosts with --add, or run 'clog_wizard --disable' first",
            SetupError::NotServer => "set one up with 'clog_wizard -w HOSTS'",
            SetupError::UnknownHost(_) => "'clog --check' lists the hosts that logs are collected from",
            SetupError::AmbiguousHost { .. } => "use the full name",
            SetupError::Rollback { .. } => "run clog_wizard again to retry the rollback",
            _ => return None,
        };
        Some(hint.to_string())
    }
}

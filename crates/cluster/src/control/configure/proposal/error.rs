//! Why a change of the configuration is refused.

use std::path::PathBuf;

use crate::applied::AppliedError;
use crate::control::disks::DiskConflict;
use crate::control::error::ControlError;
use crate::files::Problem;
use crate::model::Pos;
use crate::node::MemberError;
use dsau_base::text::{FileError, counted};

/// Why a change is refused. Nothing was changed.
#[derive(Debug, thiserror::Error)]
pub enum ProposalError {
    /// Errors in the files, each with its place.
    #[error("{}; nothing was changed", counted(.0.len(), "error"))]
    Files(Vec<Problem>),
    /// A file cannot be read.
    #[error(transparent)]
    Unreadable(#[from] FileError),
    /// What was applied cannot be read.
    #[error(transparent)]
    Applied(#[from] AppliedError),
    /// Packages without a cluster.
    #[error("this node is not configured in a cluster")]
    NotConfigured,
    /// There is nothing to delete.
    #[error("{0} is not a configured package name")]
    UnknownPackage(String),
    /// What the nodes have does not fit; at least one sentence.
    #[error("{}", .0.join("\n"))]
    Nodes(Vec<String>),
    /// The change could destroy the data on a disk; at least one conflict.
    #[error("{}", .0.iter().map(ToString::to_string).collect::<Vec<_>>().join("\n"))]
    Disks(Vec<DiskConflict>),
    /// What a node says about a place in a file.
    #[error("{}{error}", pos.as_ref().map_or_default(|pos| format!("{pos}: ")))]
    Node {
        /// The place, where the file names it.
        pos: Option<Pos>,
        /// The node's words.
        error: MemberError,
    },
    /// Another command has changed the same thing since the files were checked.
    #[error("{0} was changed concurrently by another command; this command made no changes")]
    ChangedMeanwhile(String),
    /// A running package could not be changed.
    #[error("cannot change package {package}: {error}; its previous file is in effect again")]
    Online {
        /// The package.
        package: String,
        /// Its log.
        log: PathBuf,
        /// The node's words.
        error: MemberError,
    },
    /// The system gives no random numbers.
    #[error("cannot obtain random numbers from the system")]
    Random,
    /// The cluster refuses it.
    #[error(transparent)]
    Control(#[from] ControlError),
}

impl ProposalError {
    /// What an administrator can do about it.
    pub fn hint(&self) -> Option<String> {
        match self {
            ProposalError::NotConfigured => Some("apply a cluster file first: 'cmapplyconf -C FILE'".to_string()),
            ProposalError::Node { error, .. } => error.hint(),
            ProposalError::Disks(conflicts) => conflicts.first().map(|conflict| conflict.hint.clone()),
            ProposalError::ChangedMeanwhile(_) => {
                Some("check the current configuration with 'cmgetconf', and try again".to_string())
            }
            ProposalError::Online { log, error, .. } => Some(format!("see {} on {}", log.display(), error.node())),
            ProposalError::Control(error) => error.hint(),
            _ => None,
        }
    }
}

impl From<MemberError> for ProposalError {
    fn from(error: MemberError) -> Self {
        ProposalError::Control(error.into())
    }
}

/// Packages would run on these nodes, which have no fence device.
#[derive(Debug, thiserror::Error)]
#[error("{0} cannot be fenced: a node that resumes after a hang could write to a disk that another node is using")]
pub struct Unfenced(pub(super) String);

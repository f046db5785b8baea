//! Why a promise has failed.

use std::io;

use crate::BadAttr;
use crate::quiet_command::{Exit, Failed};
use crate::releases::command::Step;

/// Why the master no longer wants a release on this host.
#[derive(Debug, thiserror::Error)]
pub(super) enum Recall {
    #[error("the master has withdrawn revision {0}")]
    Withdrawn(u64),
    #[error("revision {0} has another release")]
    Replaced(u64),
}

/// Why the link does not lead to the wanted release.
#[derive(Debug, thiserror::Error)]
pub(super) enum ReleaseError {
    #[error("the {} failed ({}){}", .0.name(), .1.exit, remark_on(.1))]
    Command(Step, Failed),
    #[error("not deployed, because {0}")]
    Recalled(#[from] Recall),
    #[error("{0}")]
    Offer(&'static str),
    #[error("{}", .0.0)]
    Rule(BadAttr),
    #[error(transparent)]
    Io(#[from] io::Error),
}

/// The status of a shell whose command has ended by SIGKILL.
const KILLED: i32 = 137;

fn remark_on(failed: &Failed) -> &'static str {
    match failed.exit {
        Exit::Status(KILLED) => "; it was killed, perhaps for lack of memory",
        _ => "",
    }
}

impl ReleaseError {
    /// Whether it tells of a full disk. A program may have freed the room again before it has ended.
    pub fn is_full_disk(&self) -> bool {
        const MESSAGES: [&str; 3] = ["no space left on device", "enospc", "disk quota exceeded"];
        let tells = |line: &String| MESSAGES.iter().any(|message| line.to_lowercase().contains(message));
        match self {
            ReleaseError::Io(error) => {
                matches!(error.kind(), io::ErrorKind::StorageFull | io::ErrorKind::QuotaExceeded)
            }
            ReleaseError::Command(_, failed) => failed.output.iter().any(tells),
            _ => false,
        }
    }
}

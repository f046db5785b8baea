//! cfexecd(8): runs the agent, stores its output, and mails it if it has changed.
//!
//! | file | owns |
//! |---|---|
//! | `settings` | schedule and mail settings in the policy |
//! | `run_lock` | the lock: one run at a time, at most every five minutes |
//! | `outputs` | the directory `outputs`, and whether output has changed |
//! | `run` | one run of the agent |
//! | `mail` | composing and sending the message |
//! | `smtp` | the SMTP client |
//! | `unsent` | mail that waits for another attempt |
//!
//! Arguments and the loop of the daemon are in `tools/cf/cfexecd`.

mod mail;
mod outputs;
mod run;
mod run_lock;
mod settings;
mod smtp;
mod unsent;

pub use mail::{compose, message, send};
pub use outputs::{Outputs, RunOutput};
pub use run::{AgentRun, agent};
pub use run_lock::{RunLock, RunLockError};
pub use settings::Settings;
pub use smtp::Mail;
pub use unsent::Unsent;

use std::io;
use std::path::PathBuf;

/// Why a run failed.
#[derive(Debug, thiserror::Error)]
pub enum SchedError {
    /// Another run is active, or the last one was too recent.
    #[error(transparent)]
    Busy(#[from] RunLockError),
    /// No agent was found.
    #[error("cannot find the agent: neither {} nor {} is executable", .0.display(), .1.display())]
    NoAgent(PathBuf, PathBuf),
    /// Other users could have replaced the agent.
    #[error("{} is not run: {why}", .path.display())]
    Untrusted {
        /// Its path.
        path: PathBuf,
        /// One clause.
        why: String,
    },
    /// A file could not be read or written.
    #[error("{}: {source}", .path.display())]
    File {
        /// Its path.
        path: PathBuf,
        /// The cause.
        source: io::Error,
    },
    /// The mail could not be sent.
    #[error("cannot mail to {to}: {why}")]
    Mail {
        /// The recipients.
        to: String,
        /// One clause.
        why: String,
        /// The recipients for whom another attempt may succeed, separated by commas.
        again: Option<String>,
    },
}

impl SchedError {
    fn file(path: impl Into<PathBuf>) -> impl FnOnce(io::Error) -> SchedError {
        let path = path.into();
        move |source| SchedError::File { path, source }
    }
}

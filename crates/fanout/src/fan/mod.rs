//! Commands on many hosts at once, over [`crate::ssh`]. [`run`] takes a [`Job`] for each host and a [`Sink`] that gets output and
//! results as they come; [`collect()`] keeps them in memory instead.
//!
//! `run` starts a child for each job that fits into the window. If the host has a control master, the command gets a session there;
//! otherwise a new master or a plain ssh is started. One thread polls the pipes of all hosts and passes whole lines to the sink.
//!
//! The command writes a random end marker after its last output, so a background process that holds the connection open delays nothing. A
//! host whose server was too busy for a login is tried again.
//!
//! | module | job |
//! |---|---|
//! | `job`, `result`, `sink` | what a run is given, what it gives back, and where output goes meanwhile |
//! | `collect` | runs whose output the caller needs in memory |
//! | `run` | the event loop |
//! | `child` | one host being served |
//! | [`protocol`] | a dialogue with the command on a host |
//! | `wrapper` | a command with a script, a directory, variables or sudo around it |
//! | [`logins`] | chooses between the default login of a host and the recorded one |
//! | [`relay`] | runs through gateways |
//! | [`upload`], [`download`] | copies to and from hosts |
//! | [`trust`] | ssh keys and host keys: checks, and sets up |
//! | [`reboot`] | a command and a reboot on each host in turn |
//! | [`history`] | reports of earlier runs |

mod child;
mod child_exit;
mod collect;
pub mod download;
pub mod history;
mod job;
mod lines;
pub mod logins;
mod pipes;
pub mod protocol;
pub mod reboot;
pub mod relay;
mod result;
mod run;
mod sha256sum;
mod sink;
mod spool;
mod stop_signals;
mod tar;
mod transcripts;
pub mod trust;
pub mod upload;
mod window;
mod wrapper;

pub use collect::{HostOutput, collect, collect_with_progress};
pub use job::{Input, Job, Options, Start};
pub use result::{Report, State, worst};
pub use run::run;
pub use sink::{LINE_LIMIT, Sink, Stream};
pub use spool::Spool;
pub use stop_signals::{Activity, StopSignals};
pub use transcripts::{OutputGroup, Transcripts};
pub use window::{default_window, widest_window};
pub use wrapper::{Audit, CommandWrapper, OnDisconnect, PayloadSizes, SCRIPT_LIMIT, Sudo};

#[cfg(test)]
mod copy_fixtures;
#[cfg(test)]
mod session_tests;
#[cfg(test)]
mod tests;

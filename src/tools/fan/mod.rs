//! Fan-out tools: the same work on many hosts at once.

pub mod ccollate;
pub mod ccp;
pub mod cexec;
pub mod chosts;
pub mod ckill;
mod compat;
mod confirm;
pub mod cps;
pub mod csshsetup;
pub mod cuptime;
pub mod cwall;
mod exit_status;
mod groups;
mod list_sources;
pub(super) mod master;
pub(in crate::tools) mod output;
pub(super) mod password_keeper;
pub(super) mod password_prompt;
mod processes;
mod reports;
pub mod spellings;
mod split_list;
mod sudo_password;
mod survey;
pub(super) mod table;
mod target_options;
pub(in crate::tools) mod targets;

use crate::tools::Tool;
use dsau_base::diag::{Exit, Fail};

pub static TOOLS: &[&Tool] = &[
    &ccollate::TOOL,
    &ccp::TOOL,
    &cexec::TOOL,
    &chosts::TOOL,
    &ckill::TOOL,
    &cps::TOOL,
    &csshsetup::TOOL,
    &cuptime::TOOL,
    &cwall::TOOL,
];

/// The exit status after Control-C at a prompt: 128 + SIGINT, as in a shell.
const INTERRUPTED: Exit = Exit::Code(130);

/// The fan-out could not start: no descriptors, no signal handlers.
fn cannot_run(error: std::io::Error) -> Fail {
    Fail::new(Exit::Internal, "cannot start the run").because(error)
}

fn cannot_write(error: std::io::Error) -> Fail {
    Fail::new(Exit::Failed, "cannot write the output").because(error)
}

//! `cexec --reboot` and `--upgrade`: runs a command on hosts and reboots them in turn. See REBOOTING in cexec(1).
//!
//! A run surveys all hosts and divides them into batches. Each host of a batch then goes through its phases in a thread of its own. A phase
//! is written to the report before its first action and begins by looking at the host, so it can be repeated after an interruption. The
//! hosts need only a shell; the state of a cluster is read from the output of its own commands.
//!
//! | file | job |
//! |---|---|
//! | `record` | the phase of each host, as the report stores it |
//! | `condition` | what a host says about itself |
//! | `cluster` | whether a cluster can spare a node, and whether it is ready again |
//! | `plan` | the batches |
//! | `turn` | the steps of one host, behind the trait `Machine` |
//! | `remote`, `host.sh` | that machine over ssh |
//! | `packages.sh`, `needed.sh`, `scripts` | its package manager; whether it needs a reboot; the scripts made of these files |
//! | `workers` | the turns of a batch, side by side |
//! | `idle` | the waits of a turn for this machine |

mod cluster;
mod condition;
mod idle;
mod plan;
mod record;
mod remote;
mod scripts;
mod turn;
mod workers;

pub use condition::Condition;
pub use idle::wait_until_idle;
pub use plan::{Controller, Entry, Plan};
pub use record::{Phase, Progress, Settings, When};
pub use remote::{Access, Event};
pub use scripts::{local_upgrade_script, upgrade_script};
pub use turn::Ending;
pub use workers::run_batch;

/// What a host logs, with the tag `dsau`, before it reboots. A master that finds it in the collected log delays its alert.
pub const ANNOUNCEMENT: &str = "cexec --reboot: rebooting";

#[cfg(test)]
mod tests;

//! `cexec --reboot`: runs a command on hosts and reboots them in turn. See REBOOTING in cexec(1).
//!
//! | file | job |
//! |---|---|
//! | `record` | the phase of each host, as the report stores it |
//! | `condition` | what a host says about itself |
//! | `cluster` | whether a cluster can spare a node, and whether it is ready again |
//! | `plan` | the batches |
//! | `turn` | the steps of one host, behind the trait `Machine` |
//! | `remote`, `host.sh` | that machine over ssh |
//! | `workers` | the turns of a batch, side by side |

mod cluster;
mod condition;
mod plan;
mod record;
mod remote;
mod turn;
mod workers;

pub use condition::Condition;
pub use plan::{Entry, Plan, ThisMachine};
pub use record::{Phase, Progress, Settings, When};
pub use remote::{Access, Event};
pub use turn::Ending;
pub use workers::run_batch;

#[cfg(test)]
mod tests;

//! Whether the cluster could fail over. Each node checks itself and publishes a report; any node can compare the reports.
//!
//! The [check](crate::node::readiness) runs in a process of its own. The report is a private node attribute of Pacemaker, so it causes no
//! transition and ends with the membership of the node. The vote of a quorum server counts only while the node is connected to it.
//!
//! A node whose daemons do not work says so through another node.
//!
//! The summary of `cmviewcl` is `ok` only if there is no warning. The reports do not say which files of the node that runs a package
//! are missing on a standby node: `cmviewcl` asks the nodes for that.
//!
//! | file | owns |
//! |---|---|
//! | `report` | what a node publishes, and what it has to check |
//! | `assess` | the warnings that follow from the reports; pure |

mod assess;
mod report;
#[cfg(test)]
mod tests;

pub use assess::{Readiness, package_problems};
pub(crate) use report::{ATTRIBUTE, Scope};
pub use report::{Check, Report, Reports, published};

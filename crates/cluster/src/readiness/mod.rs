//! Whether the cluster could fail over. Each node checks itself and publishes a report; any node can compare the reports.
//!
//! | file | owns |
//! |---|---|
//! | `report` | what a node publishes, and what it has to check |
//! | `check` | the check on this node, and when it is due |
//! | `assess` | the warnings that follow from the reports; pure |

mod assess;
mod check;
mod report;
#[cfg(test)]
mod tests;

pub use assess::{Readiness, package_problems};
pub(crate) use check::keep;
pub use check::{CHECK, check, check_files};
pub use report::{Check, Report, Reports, published};

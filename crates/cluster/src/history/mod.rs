//! What has happened to packages and nodes, and why.
//!
//! Each node records its own events, and sends them to the system log and to SNMP managers. It also keeps a copy of the events of the
//! other nodes, so that the history survives the loss of a node.
//!
//! | file | owns |
//! |---|---|
//! | `event` | the events and their wording |
//! | `store` | the file on this node |
//! | `recorder` | recording events and exchanging them with the other nodes |
//! | `commands`, `claim` | the begin and the end of commands, and which events they can have caused |
//! | `cause` | why a package started or halted; pure |
//! | `membership` | why a node joined or left, and changes of its readiness; pure |
//! | `planned` | which halts are maintenance, and raise no alert yet; pure |
//! | `trap` | SNMP notifications |

mod cause;
mod claim;
mod commands;
mod event;
mod membership;
mod planned;
mod recorder;
mod store;
#[cfg(test)]
mod tests;
mod trap;

pub use claim::Command;
pub use event::{Event, EventKind, Reason};
pub use planned::PlannedHalts;
pub use recorder::{Fetch, Observation, Recorder};
pub use store::History;

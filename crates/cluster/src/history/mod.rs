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
//! | `cause` | why a package started or halted; pure |
//! | `trap` | SNMP notifications |
//! | `view` | the table of `cmviewcl --history` |

mod cause;
mod event;
mod recorder;
mod store;
#[cfg(test)]
mod tests;
mod trap;
mod view;

pub use event::{Command, Event, EventKind};
pub use recorder::{Observation, Recorder};
pub use store::History;
pub use view::{entries, table};

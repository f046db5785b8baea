//! The configuration master as the package `csync` of a cluster: csync_mon(8), csync_dispatcher(1).
//!
//! Every member runs `cfservd`. The one that runs the package also serves the master's files, which are on the package's file
//! system: there `/var/opt/dsau/cfengine_master` is a link to them.

mod collector;
mod completion;
pub mod equipment;
mod gate;
mod liveness;
mod locations;
mod members;
mod room;
mod service;
mod trusted_keys;

pub use collector::with_collector;
pub use gate::{GateError, open_gate};
pub use liveness::is_server_stopped;
pub use members::{MemberError, Members};
pub use service::{MasterService, ServiceError};
pub(crate) use trusted_keys::TrustedKeys;

//! Draining: the commands of a service's rule take the host out of its load balancer before the service is interrupted, and bring it
//! back when the service is healthy. See DRAINING in cfservices(5).
//!
//! The rule: **while the host may be out of service, the record says so.** Whatever interrupts a service drains it, and none of
//! these places undrains it. Only the end of a run and `cfagent --undrain` do that, from the record alone. So a good change, a revert,
//! a withdrawal and a killed run all end in the same way.
//!
//! | file | owns |
//! |---|---|
//! | `record` | the drained services, and the rules of the last run |
//! | `drainer` | when and how a service is drained |
//! | `undrain` | when it comes back |
//! | `commands` | `cfagent --drain`, `--undrain`, `--undo` and `--dismiss`, which read no policy |

mod commands;
mod drainer;
mod record;
mod undrain;

pub use commands::{before_undo, dismiss, hold, release};
pub(crate) use drainer::{Drainer, Drains, needs_drain};
pub(crate) use record::Record;
pub use record::{DrainState, states};
pub use undrain::DrainError;
pub(crate) use undrain::undrain_all;

//! A call of a method between two runs of the agent: the files in `rpc_in` and `rpc_out`, and the side that is called.
//!
//! | file | owns |
//! |---|---|
//! | `bundle` | the file format of calls and answers |
//! | `spool` | `rpc_in` and `rpc_out`, the directories of these files |
//! | `called` | the call that a run carries out: `cfagent -Z DIGEST` |
//! | `agent_id` | which policy and which calls have led to an agent |
//! | `watched` | the journals of the caller's services, which record the changes of a method too |

mod agent_id;
pub mod bundle;
mod called;
pub mod spool;
mod watched;

pub use agent_id::AgentId;
pub use called::{Called, is_return};
pub use watched::Watched;

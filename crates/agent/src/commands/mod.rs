//! The commands that a policy starts.
//!
//! | file | owns |
//! |---|---|
//! | `launch` | what all actions that start commands share |
//! | `owed` | keeping the record of triggered commands during a run |
//! | `module` | `module:NAME` in `actionsequence` |

pub mod launch;
pub mod module;
pub mod owed;

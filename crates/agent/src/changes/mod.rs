//! Changes of files. An action describes one as an [`Operation`], and `Effects::change` records and applies it, or plans it.
//!
//! | file | owns |
//! |---|---|
//! | `operation` | what can be done to a file |
//! | `apply`, `rotation` | recording an operation, and carrying it out |
//! | `plan` | an operation in a dry run |
//! | `planned` | the file system as a dry run would leave it |
//! | `undo` | the undo log, and the journals that a revert depends on |

mod apply;
mod operation;
mod plan;
pub(crate) mod planned;
mod rotation;
pub mod undo;

pub use operation::{At, Operation, Owner};

//! Changes of files: a dry run plans them, and a real run records them so that they can be undone. Actions reach both through
//! `run/effects`.
//!
//! | file | owns |
//! |---|---|
//! | `planned` | the file system as a dry run would leave it |
//! | `undo` | the undo log, and the journals that a revert depends on |

pub(crate) mod planned;
pub mod undo;

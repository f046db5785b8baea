//! What a master has pushed: who, when, and the tree of policy and golden files as it was, so that an earlier one can be
//! restored.
//!
//! | file | owns |
//! |---|---|
//! | `log` | the list of pushes, [`PushLog`] |
//! | `tree` | the tree as it was at one moment, [`TreeState`], and what differs between two |
//! | `content` | the contents of files, each kept once |
//! | `restore` | making the tree what it was |

mod content;
mod log;
mod restore;
mod tree;

pub use log::{Push, PushLog};
pub use tree::{Change, TreeState};

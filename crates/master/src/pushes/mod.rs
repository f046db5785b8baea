//! What a master has pushed: who, when, and the tree of policy and golden files as it was, so that an earlier one can be
//! restored or served.
//!
//! | file | owns |
//! |---|---|
//! | `log` | the list of pushes, [`PushLog`] |
//! | `tree` | the tree as it was at one moment, [`TreeState`], and what differs between two |
//! | `recent` | the trees that were read last |
//! | `content` | the contents of files, each kept once |
//! | `diff` | the changes of a push as text |
//! | `restore` | making the tree what it was |
//! | `paths`, `influences` | the pushes that changed a path; what a path of the hosts depends on |
//! | `snapshot` | a private copy of a tree, which a push checks and stores |
//! | `import` | the history of earlier versions |

mod content;
mod diff;
mod import;
mod influences;
mod log;
mod paths;
mod recent;
mod restore;
mod snapshot;
#[cfg(test)]
mod tests;
mod tree;

pub(crate) use content::Contents;
pub(crate) use log::{AMENDED, DRAFT, MAX_PATHS, PLACEHOLDER, file_of};
pub(crate) use recent::{FileStamp, RecentTrees, stamp_of};
pub(crate) use tree::{
    CLIENTS, MASTER_ONLY, MAX_POLICY, MEMBERS, ObjectKind, RECIPIENTS, TreeObject, path_of, place_of,
};

pub use content::Retention;
pub use log::{HostMove, Push, PushLog};
pub use paths::PathChange;
pub(crate) use snapshot::Snapshot;
pub use tree::{Change, TreeState, is_work_file};

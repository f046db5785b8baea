//! What a master has pushed: who, when, and the tree of policy and golden files as it was, so that an earlier one can be
//! restored or served.
//!
//! | file | owns |
//! |---|---|
//! | `log`, `outcome` | the list of pushes, [`PushLog`], and what became of each |
//! | `tree` | the tree as it was at one moment, [`TreeState`], and what differs between two |
//! | `scan` | reading such a tree from a directory |
//! | `working_tree` | reading, storing and restoring the master's own directory |
//! | `inputs`, `outline_cache` | the policy in a tree |
//! | `classes` | its directories and values of classes |
//! | `recent`, `stamp` | the trees that were read last; whether a file has been replaced |
//! | `content` | the contents of files, each kept once |
//! | `harmless` | the contents that the check need not read |
//! | `diff` | the changes of a push as text |
//! | `restore` | making the tree what it was |
//! | `paths`, `influences` | the pushes that changed a path; what a path of the hosts depends on |
//! | `snapshot` | a private copy of a tree, which a push checks and stores |
//! | `import` | the history of releases up to 0.2, for the migration |

mod classes;
mod content;
mod diff;
mod harmless;
mod import;
mod influences;
mod inputs;
mod log;
mod outcome;
mod outline_cache;
mod paths;
mod recent;
mod restore;
mod scan;
mod snapshot;
mod stamp;
#[cfg(test)]
mod tests;
mod tree;
mod working_tree;

pub(crate) use classes::{GOLDEN, VALUES, class_name, class_of, private_files, top_names, value_classes};
pub(crate) use content::{Contents, Mark, remove_all};
pub(crate) use inputs::{Inputs, outline_in};
pub(crate) use log::{MAX_PATHS, file_of};
pub(crate) use recent::RecentTrees;
pub(crate) use stamp::{FileStamp, stamp_of};
pub(crate) use tree::{
    CLIENTS, MASTER_ONLY, MAX_POLICY, MEMBERS, ObjectKind, RECIPIENTS, Rebuild, SECRET_SUFFIX, TreeObject, WORLD_READ,
    WORLD_SEARCH, path_of, place_of,
};

pub use content::Retention;
pub use log::{HostMove, Push, PushLog, Rerun};
pub use outcome::Outcome;
pub use paths::PathChange;
pub(crate) use snapshot::Snapshot;
pub use tree::{TreeChange, TreeState};
pub use working_tree::WorkingTree;

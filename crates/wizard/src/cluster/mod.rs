//! The configuration master as a highly available package of the cluster that this system is a member of: choice 1 of the
//! menu, where the administrator wants it so.
//!
//! The wizard puts the policy on the package's file system, gives all members the same keys and package files, applies and
//! starts the package here, and goes on as on any master. What runs with the package is in [`crate::csync`].
//!
//! | file | owns |
//! |---|---|
//! | `settings` | storage and address of the package, their form in the answer file and in the control script |
//! | `question`, `ask` | the questions about them |
//! | `membership` | the cluster, its members and networks |
//! | `storage` | the package's file system before the package runs |
//! | `host` | what is asked of this node, and done there beside its files |
//! | `node_step` | what is done on the members |
//! | `plan` | what is known before the first change |
//! | `steps` | the steps that make the package, and their rollbacks |
//! | `policy_place` | the policy files where the package runs |
//! | `journal_copy` | the journal on all members, and runs that were interrupted on another one |

mod ask;
mod error;
mod host;
mod journal_copy;
mod membership;
mod node_step;
mod plan;
mod policy_place;
mod question;
mod settings;
mod steps;
mod storage;
mod text;

pub use error::ClusterError;
pub(super) use host::ThisNode;
pub use host::{ClusterHost, SystemClusterHost};
pub(super) use membership::master_with_nodes;
pub use membership::package_master;
pub(super) use node_step::all_done;
pub(super) use policy_place::{PolicyPlace, parse_read};
pub(super) use settings::PACKAGE_DIR;
pub use settings::PackageSettings;
pub use steps::member_files;
pub(super) use steps::{
    bring_edits_back, delete_package, fill_file_system, prepare_members, restore_members, start_package,
};

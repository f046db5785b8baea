//! The cluster that this system is a member of, where the master can be a highly available package.
//!
//! The wizard puts the policy on the package's file system, gives all members the same keys and package files, applies and
//! starts the package here, and goes on as on any master. What runs with the package is in [`crate::csync`].

pub mod lookup;
pub mod membership;
pub mod node_step;
pub mod requirements;
pub mod shared_files;
pub mod storage;

//! The agent's view of the mount table.

pub use dsau_base::sys::mount_table::{Mount, Mounts};

//! What the cm commands do to a cluster: start and halt it, its nodes and its packages.
//!
//! For each operation, a command collects one `survey` of the nodes and of Pacemaker. `permit` then allows or refuses the operation from
//! that survey alone.
//!
//! Each module uses only those above it in this table.
//!
//! | module | owns |
//! |---|---|
//! | `error` | why a command fails, and the hint for it |
//! | `survey` | what a command knows of the cluster; no I/O |
//! | `change` | a change of the configuration, and the nodes that it concerns; no I/O |
//! | `permit` | whether an operation is allowed; no I/O |
//! | `probe` | collecting a survey |
//! | `distribution` | the same applied files on all nodes |
//! | `disks` | refusing a disk that belongs to another package |
//! | `packages` | running, halting and switching packages |
//! | `membership` | starting, halting and detaching nodes |
//! | `configure` | checking and applying a configuration |
//! | `scenario` | assumed changes, for cmeval(8) |
//! | `logins` | root's ssh logins with nodes that have come or gone meanwhile |
//! | `halted_versions` | upgrades of halted nodes |
//! | `upkeep` | the periodic work of each running node |

pub mod change;
pub mod configure;
mod disks;
pub mod distribution;
mod error;
pub mod halted_versions;
pub mod logins;
mod membership;
mod packages;
mod permit;
pub mod probe;
pub mod scenario;
mod survey;
mod upkeep;

pub use configure::check::{check_interfaces, check_reach};
pub use configure::proposal::{ChangeRequest, Proposal, ProposalError, Unfenced};
pub(crate) use disks::taken_elsewhere;
pub use disks::{DiskConflict, StartCheck, check_new_storage, check_start};
pub(crate) use distribution::current::ensure_current;
pub use distribution::node_list::renew_node_list;
pub use error::ControlError;
pub use membership::absent::{Absent, can_be_fenced};
pub use membership::detach::{detach_cluster, detach_node};
pub(crate) use membership::formation::ensure_accounted;
pub use membership::halt::{
    LostRedundancy, blame_daemons, confirm_halted, confirm_left, empty_node, halt_cluster, halt_node, halt_packages,
};
pub use membership::start::{preview_start, run_cluster, run_node, waiting};
pub use packages::Packages;
pub use packages::caller::{Caller, CallerDependency};
pub use packages::outcome::{Outcome, outcome};
pub use permit::{Operation, permit};
pub use probe::presence;
pub use survey::{Presence, Running, Survey, detached_packages, unrecorded};
pub use upkeep::keep_votes;

/// Receives a message about each step, for `-v`, or a warning.
pub type Progress<'a> = &'a dyn Fn(&str);

//! What the cm commands do to a cluster: start and halt it, its nodes and its packages.

mod absent;
mod apply;
mod caller;
pub mod change;
mod check;
mod current;
mod detach;
pub mod discovery;
mod disks;
pub mod distribute;
mod error;
mod formation;
mod halt;
mod maintenance;
mod node_list;
mod nodes;
mod obstacle;
mod outcome;
mod packages;
mod permit;
mod proposal;
mod quorum_server;
pub mod scenario;
mod start;
mod survey;
mod votes;

pub use absent::{Absent, Presence, can_be_fenced, presence};
pub use caller::{Caller, CallerDependency};
pub use check::{check_interfaces, check_reach};
pub(crate) use current::ensure_current;
pub use detach::{detach_cluster, detach_node, detached_packages};
pub(crate) use disks::taken_elsewhere;
pub use disks::{DiskConflict, StartCheck, check_new_storage, check_start};
pub use error::ControlError;
pub(crate) use formation::ensure_accounted;
pub use formation::unrecorded;
pub use halt::{LostRedundancy, confirm_halted, empty_node, halt_cluster, halt_node, halt_packages};
pub use node_list::renew_node_list;
pub use nodes::ClusterNodes;
pub(crate) use obstacle::ClusterView;
pub use outcome::{Outcome, outcome};
pub use packages::{Packages, running_on};
pub use permit::{Operation, PackageAction, permit};
pub use proposal::{ChangeRequest, Proposal, ProposalError, Unfenced};
pub use start::{preview_start, run_cluster, run_node, waiting};
pub use survey::{Running, Survey};
pub use votes::keep_votes;

/// Told what is being done, for `-v`.
pub type Progress<'a> = &'a dyn Fn(&str);

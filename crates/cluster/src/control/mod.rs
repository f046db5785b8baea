//! What the cm commands do to a cluster: start and halt it, its nodes and its packages.
//!
//! For each operation, a command collects one `survey` of the nodes and of Pacemaker. `permit` then allows or refuses the operation from
//! that survey alone.
//!
//! A change of the configuration, such as `cmapplyconf -P csync.conf`, has these steps:
//!
//! 1. `proposal` reads the files, connects to the agent of each node, and checks the files against what the nodes have.
//! 2. The agents take a lock that ends with their connection. If another command has changed the configuration in the meantime, the
//!    proposal is made again on top of that change.
//! 3. Every agent stages the new files and then commits them (`distribute`). If one agent fails, all roll back. A node also rolls back if
//!    its connection ends before the change is confirmed.
//! 4. `apply` gives the difference to the running cluster, and then confirms the change. It keeps the package switching that an
//!    administrator has set, and everything that other tools have configured.
//!
//! A node that was down or has rolled back gets the newest configuration when it starts. A node that rejoins without a command compares its
//! generation with those of the CIB and the other nodes, and fetches newer files before it starts a package. If its own files are newer,
//! the DC updates the CIB (`current`).
//!
//! Three other parts protect the rule that a package has one owner. `absent` decides whether a missing node is down, `formation` holds back
//! all packages until every node is accounted for, and `disks` refuses a disk that belongs to another package.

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

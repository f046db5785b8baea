//! The nodes of a cluster as a cm command reaches them: over ssh, with one agent process for each node and command.
//!
//! The agent (`cmclconfd`) lives as long as the command's connection. It holds the node's lock, so that one change is made at a time, and undoes
//! what was not kept when the connection ends. Nothing listens on a port.
//!
//! The command starts an agent on its own node too, and only the agents touch a machine: its files, its devices, and the start and end of
//! Corosync and Pacemaker. Every request has a time limit. If a node cannot be reached by its name, its addresses are tried.

mod agent;
mod boot_units;
mod certificate;
mod config;
mod connection;
mod daemon_health;
mod daemons;
mod error;
mod fencing;
mod halted;
mod history;
pub(crate) mod loaded_conf;
mod lock_device;
pub(crate) mod lock_file;
mod member;
mod members;
mod programs;
pub mod protocol;
mod quorum_device;
pub mod readiness;
mod remote;
mod roles;
pub(crate) mod root_keys;

pub use agent::NodeAgent;
pub use boot_units::unguard;
pub use daemons::missing;
pub(crate) use daemons::once_per_membership;
pub use error::MemberError;
pub(crate) use fencing::{Power, power_state};
pub use halted::HaltedNodes;
pub use history::fetch_history;
pub use member::{Member, connect};
pub use members::ClusterNodes;
pub(crate) use quorum_device::follow_quorum_server;
pub use remote::root_ssh;

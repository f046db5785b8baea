//! Serviceguard's files and commands on Corosync and Pacemaker, and, for all other tools, the members of this machine's cluster.
//!
//! dsau has no cluster daemon. A cm command runs where it is typed and reaches the other nodes over ssh. Corosync and Pacemaker provide
//! membership, quorum, fencing and placement. The applied files are authoritative, not Pacemaker's copy of them: a cluster that starts
//! begins with what was applied.
//!
//! The modules are layers: none uses one in a later row.
//!
//! | module | owns |
//! |---|---|
//! | `files`, `model` | the cluster file and the package files, as text and as types |
//! | `config_files`, `applied`, `configuration` | the configuration that is in force: its files, its texts and its types |
//! | `local_node` | the name and the interfaces of this node |
//! | `plan` | the configuration of Corosync and Pacemaker that follows from the files; no I/O |
//! | `engine` | the running cluster, and its simulation for previews |
//! | `upgrade` | the version of dsau on each node |
//! | `obstacle`, `troubles` | why a package cannot run on a node, and what is wrong in the cluster; no I/O |
//! | `package`, `unit` | running a package on this node |
//! | `readiness`, `history` | warnings about the next failover, and past events |
//! | `alerted` | which failovers and outages of the master the nodes have reported |
//! | `node` | the agent `cmclconfd`, through which a command reaches each node |
//! | `status` | what `cmviewcl` shows |
//! | `control` | the steps of the cm commands |
//! | `action` | what the cluster adds to the actions of the package agent |

#![forbid(unsafe_code)]
#![cfg_attr(test, allow(clippy::disallowed_methods))]

pub mod action;
pub mod alerted;
pub mod applied;
pub mod config_files;
pub mod configuration;
pub mod control;
mod corosync;
pub mod engine;
pub mod files;
pub mod history;
pub mod local_node;
pub mod model;
pub mod node;
mod obstacle;
pub mod package;
pub mod plan;
pub mod readiness;
pub mod status;
pub mod troubles;
mod unit;
pub mod upgrade;

use dsau_base::sys::Paths;
use dsau_base::text::FileError;

/// A cluster as the tools see it.
pub trait Cluster {
    /// Its name, when it has one.
    fn name(&self) -> Option<&str>;
    /// The names of its members, in the order of its configuration. Empty: this machine is in no cluster.
    fn members(&self) -> &[String];
    /// The members that are up now, in the same order; none when that cannot be told from here.
    fn up(&self) -> Option<Vec<String>> {
        None
    }
}

/// No cluster.
pub struct Standalone;

impl Cluster for Standalone {
    fn name(&self) -> Option<&str> {
        None
    }
    fn members(&self) -> &[String] {
        &[]
    }
}

/// The cluster this machine is configured in: the nodelist of corosync.conf, else none. A configuration that is there
/// but cannot be read is an error: silently acting on one machine instead of all would be worse.
pub fn here(paths: &Paths) -> Result<Box<dyn Cluster>, FileError> {
    Ok(match corosync::read(&paths.at("/etc/corosync/corosync.conf"))? {
        Some(nodes) => Box::new(nodes),
        None => Box::new(Standalone),
    })
}

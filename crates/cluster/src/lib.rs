//! Serviceguard's files and commands on Corosync and Pacemaker, and, for all other tools, the members of this machine's cluster.
//!
//! dsau has no cluster daemon. A cm command runs where it is typed and reaches the other nodes over ssh. Corosync and Pacemaker provide
//! membership, quorum, fencing and placement. The applied files are authoritative, not Pacemaker's copy of them: a cluster that starts
//! begins with what was applied.
//!
//! | module | owns |
//! |---|---|
//! | `files`, `model` | the cluster file and the package files, as text and as types |
//! | `applied` | the configuration that is in force |
//! | `plan` | the configuration of Corosync and Pacemaker that follows from the files; no I/O |
//! | `node` | the agent `cmclconfd`, through which a command reaches each node |
//! | `control` | the steps of the cm commands |
//! | `engine` | the running cluster, and its simulation for previews |
//! | `package`, `action`, `unit` | running a package on this node |
//! | `status`, `readiness`, `history` | what `cmviewcl` shows: the state, warnings about the next failover, and past events |

#![forbid(unsafe_code)]
#![cfg_attr(test, allow(clippy::disallowed_methods))]

pub mod action;
pub mod applied;
pub mod configuration;
pub mod control;
mod corosync;
pub mod engine;
pub mod files;
pub mod history;
pub mod model;
pub mod node;
pub mod package;
pub mod plan;
pub mod readiness;
pub mod status;
mod unit;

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

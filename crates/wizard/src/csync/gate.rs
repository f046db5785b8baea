//! The records of a highly available master are migrated only when every node runs this release. Until then they are *gated*: see
//! csync_mon(8). Whoever needs them asks the cluster itself, so that a command works as soon as the last node has joined.

use std::io;

use dsau_base::version::Release;
use dsau_cluster::applied::AppliedError;
use dsau_cluster::upgrade::other_releases;
use dsau_master::Master;

/// Why the records of the master cannot be used.
#[derive(Debug, thiserror::Error)]
pub enum GateError {
    #[error(
        "the master serves no files and changes no records until these nodes run dsau {}: {}",
        Release::ours(),
        .0.join(" ")
    )]
    OtherReleases(Vec<String>),
    #[error("cannot tell which releases the nodes run: {0}")]
    Cluster(#[from] AppliedError),
    #[error("cannot open the master's records: {0}")]
    Records(#[from] io::Error),
}

impl GateError {
    /// A remedy for the administrator.
    pub fn hint(&self) -> Option<&'static str> {
        matches!(self, GateError::OtherReleases(_))
            .then_some("upgrade them and run 'cmrunnode' there, or remove them from the cluster with cmapplyconf")
    }
}

/// Migrates gated records if the nodes allow it. Fails if they stay gated, and for the records of a later release.
pub fn open_gate(master: &Master) -> Result<(), GateError> {
    if !master.is_gated()? {
        return Ok(());
    }
    let nodes = other_releases(master.paths())?;
    if !nodes.is_empty() {
        return Err(GateError::OtherReleases(nodes));
    }
    Ok(master.migrate()?)
}

//! Brings the state of a host from an earlier release into the formats of this one, once. Each step can be repeated, and the mark comes
//! last, so the next migration completes one that was killed.
//!
//! The ledger of 0.4 is not converted here, because a rollback brings its files back. The records of services and releases only lack
//! fields, and are read as they are.

use std::io;
use std::path::Path;

use crate::revisions::trial;
use dsau_transfer::fsx::Sync;
use dsau_transfer::state::{AgentLock, Store, is_migrated, mark_migrated};

/// Migrates the state directory if it needs that. Fails for the state of a later release.
pub fn migrate(state: &Path) -> io::Result<()> {
    // An agent that is running now is of the earlier release, and may still write its formats.
    if is_migrated(state)? || AgentLock::holder(state).is_ok_and(|holder| holder.is_some()) {
        return Ok(());
    }
    trial::import(state)?;

    // The agent must run on a full disk too. Without the mark, the next run only looks again.
    let _ = Store::open(state).and_then(|_| mark_migrated(state, Sync::Off));
    Ok(())
}

//! Brings the records of an earlier release into the formats of this one, once, under the [`PushLock`]. Each step can be repeated, and
//! the mark comes last, so the next migration completes one that was killed.
//!
//! A single master migrates when it first serves or writes. The records of a package are *gated* until every node runs this release:
//! they are neither served nor written, because a node of the earlier release may become the master again.
//!
//! Releases up to 0.2 kept a history in the state directory of each machine. A node adds its own when it first runs the package.

use std::collections::BTreeSet;
use std::io;
use std::path::Path;
use std::time::Duration;

use serde::Deserialize;

use crate::attempts;
use crate::history::{Outcome, Push, Retention, remove_all};
use crate::staging::{self, Staging, Targets};
use crate::{Master, PushLock};
use dsau_base::sys::wait;
use dsau_transfer::fsx::Sync;
use dsau_transfer::state::{Store, is_migrated, mark_migrated};

/// In the state directory: the history of a machine, and the hosts that its last push has missed.
const OWN_HISTORY: &str = "pushes";
const OWN_FAILURES: &str = "cfrun";
/// The wait for the lock is limited, because a push of the earlier release may hold it, and wait for this server.
const LOCK_TIMEOUT: Duration = Duration::from_secs(10);

#[derive(Default, Deserialize)]
struct OwnFailures {
    failed: BTreeSet<String>,
}

impl Master {
    /// Whether there are records, and they are of an earlier release. Fails for those of a later one.
    fn has_older_records(&self) -> io::Result<bool> {
        Ok(!is_migrated(self.records())? && self.records().exists())
    }

    /// Whether the records wait for the other nodes of the cluster. Fails for records of a later release.
    pub fn is_gated(&self) -> io::Result<bool> {
        Ok(self.has_older_records()? && self.is_package())
    }

    fn needs_migration(&self) -> io::Result<bool> {
        let state = self.paths().state();
        Ok(self.has_older_records()? || state.join(OWN_HISTORY).exists() || state.join(OWN_FAILURES).exists())
    }

    /// Creates the directory of the records with its mark, unless it exists. A new package is therefore never gated.
    pub fn create_records(&self) -> io::Result<()> {
        if self.records().exists() {
            return Ok(());
        }
        Store::open(self.records())?;
        mark_migrated(self.records(), Sync::Rename)
    }

    /// Migrates the records if they need it. For a package, the caller has made sure that all nodes run this release.
    pub fn migrate(&self) -> io::Result<()> {
        // A push that has the lock migrates too, and then keeps the lock.
        let is_done = || {
            if !self.needs_migration()? {
                return Ok(true);
            }
            match PushLock::acquire_ungated(self, "migration of the records", &mut |_| false) {
                Err(error) if error.kind() == io::ErrorKind::WouldBlock => Ok(false),
                lock => self.migrate_under(&lock?).map(|()| true),
            }
        };
        if wait::try_until(LOCK_TIMEOUT, Duration::from_millis(50), is_done)? {
            Ok(())
        } else {
            Err(io::Error::new(io::ErrorKind::WouldBlock, "a push is running"))
        }
    }

    /// As [`Master::migrate`], for the holder of the lock.
    pub(crate) fn migrate_under(&self, lock: &PushLock) -> io::Result<()> {
        if !self.needs_migration()? {
            return Ok(());
        }
        self.import_own_history(lock)?;
        import_failures(&self.paths().state(), self.records())?;

        // Opening the targets completes those of 0.3, and saving them sets the mark of staging, which 0.4 lacks. Damaged targets must not
        // stop the migration, because their repair needs the lock.
        if Targets::read_stored(self).is_ok()
            && let Some(mut staging) = Staging::open(self, lock).map_err(io::Error::other)?
        {
            staging.save().map_err(io::Error::other)?;
        }
        mark_migrated(self.records(), Sync::Full)
    }

    fn import_own_history(&self, lock: &PushLock) -> io::Result<()> {
        let state = self.paths().state();
        if !state.join(OWN_HISTORY).exists() {
            return Ok(());
        }
        let log = self.push_log()?;
        log.import(&state)?;

        // A package had no trees in that history, which the number 0 says. The tree that clients have now is recorded, so that the next
        // push can be rolled back.
        if !staging::is_enabled(self) && log.pushes()?.last().is_some_and(|last| last.tree == 0) {
            let entry = Push {
                outcome: Outcome::Finished("recorded at the upgrade".into()),
                ..lock.entry()
            };
            log.record(entry, &log.freeze(Retention::History)?)?;
        }
        remove_all(&state.join(OWN_HISTORY))
    }
}

/// Moves the failed hosts of releases up to 0.2 from a state directory into the attempts in `records`. `cfrun` calls this itself on a
/// machine that is no master, and so has no records to migrate.
pub fn import_failures(state: &Path, records: &Path) -> io::Result<()> {
    if !state.join(OWN_FAILURES).exists() {
        return Ok(());
    }
    let old: OwnFailures = Store::load(&state.join(OWN_FAILURES));
    attempts::update(records, |known| {
        for key in old.failed {
            known.entry(key).or_default();
        }
    })?;
    Store::open(state)?.remove(OWN_FAILURES)
}

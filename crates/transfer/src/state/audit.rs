//! The audit log of `Auditing = ( on )`.

use std::collections::VecDeque;

use super::files;
use serde::{Deserialize, Serialize};

/// The file keeps at most this many entries.
const MAX_ENTRIES: usize = 5_000;

/// The file `audit`: repairs and failures, the oldest first.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Audit {
    /// One for each promise that was repaired or failed.
    pub entries: VecDeque<AuditEntry>,
}

/// The outcome of one promise.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct AuditEntry {
    /// The start of the run, in seconds since the epoch.
    pub at: i64,
    /// `cfinputs_version`; may be empty.
    pub version: String,
    /// `FILE:LINE`
    pub place: String,
    /// Type and object: `files./etc/motd`.
    pub promise: String,
    /// `repaired` or `failed`.
    pub outcome: String,
}

impl Audit {
    /// The name of the file in the store.
    pub const FILE: &'static str = files::AUDIT;

    /// Adds the entries of a run and drops the oldest if there are too many.
    pub fn add(&mut self, entries: impl IntoIterator<Item = AuditEntry>) {
        self.entries.extend(entries);
        let surplus = self.entries.len().saturating_sub(MAX_ENTRIES);
        self.entries.drain(..surplus);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn newest_entries_are_kept() {
        let entry = |at| AuditEntry {
            at,
            ..AuditEntry::default()
        };
        let mut audit = Audit::default();
        audit.add((0..MAX_ENTRIES as i64 + 10).map(entry));
        assert_eq!(audit.entries.len(), MAX_ENTRIES);
        assert_eq!(audit.entries[0].at, 10);
    }
}

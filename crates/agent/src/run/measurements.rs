//! What a run collects for cfshow(8) and the averages; [`super::statistics`] writes it at the end.

use std::collections::HashSet;

use dsau_policy::facts::MEASURES;
use dsau_transfer::state::{AuditEntry, Durability};

/// The default of `LastSeenExpireAfter`, in days.
pub const FRIEND_DAYS: i64 = 60;

/// What the run has collected.
#[derive(Debug)]
pub struct RunRecord {
    /// Promises with a recorded duration.
    pub timed: HashSet<String>,
    pub times: Vec<(String, f64)>,
    pub classes: Vec<String>,
    pub audit: Vec<AuditEntry>,
    pub audits: bool,
    pub measures: Option<[f64; MEASURES.len()]>,
    /// Days for which hosts are kept; `None`: they are not recorded.
    pub friends: Option<i64>,
    pub hosts_durability: Durability,
}

impl Default for RunRecord {
    fn default() -> Self {
        RunRecord {
            timed: HashSet::new(),
            times: Vec::new(),
            classes: Vec::new(),
            audit: Vec::new(),
            audits: false,
            measures: None,
            friends: Some(FRIEND_DAYS),
            hosts_durability: Durability::Unsynced,
        }
    }
}

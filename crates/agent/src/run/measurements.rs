//! What a run collects for cfshow(8) and the averages; [`super::statistics`] writes it at the end.

use std::collections::HashSet;

use dsau_policy::facts::MEASURES;
use dsau_transfer::state::{AuditEntry, Durability};

/// The default of `LastSeenExpireAfter`, in days.
pub const FRIEND_DAYS: i64 = 60;

/// What the run has collected.
#[derive(Debug)]
pub struct RunRecord {
    /// The promises for which earlier runs have recorded a duration.
    pub timed: HashSet<String>,
    /// The promises of this run with their durations, in seconds.
    pub times: Vec<(String, f64)>,
    pub classes: Vec<String>,
    pub audit: Vec<AuditEntry>,
    /// `Auditing`: the default of `audit=`.
    pub audits: bool,
    pub measures: Option<[f64; MEASURES.len()]>,
    /// Days for which contacts with other hosts are kept; `None` if they are not recorded.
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

//! The last attempt of `cfrun` to reach each host, for `--retry` and the overview.

use std::collections::BTreeMap;
use std::io;
use std::path::Path;

use serde::{Deserialize, Serialize};

use dsau_base::hosts::CfrunHost;
use dsau_transfer::state::Store;

const FILE: &str = "attempts";

/// How a call ended.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum AttemptResult {
    Done,
    /// The host refused the call, or its agent failed.
    #[default]
    Failed,
    Unreachable,
}

/// One call of a host.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Attempt {
    /// In seconds since the epoch; 0 if it is not known.
    pub at: i64,
    /// Milliseconds to add to `at`, which is the end of the call.
    pub at_millis: u16,
    pub result: AttemptResult,
    /// Why the call failed; empty if it succeeded, or only promises failed.
    pub reason: String,
    /// The number of the push; 0 if it is not in the history.
    pub push: u64,
    /// Orders this call among other calls and reports; see [`crate::fleet::Archive::next_sequence`]. With 0, the call is ordered by `at`.
    pub sequence: i64,
}

impl Attempt {
    /// The end of the call, in milliseconds since the epoch.
    pub fn ended(&self) -> i64 {
        self.at.saturating_mul(1000).saturating_add(self.at_millis.into())
    }
}

/// The last attempts, by [`key`].
pub type Attempts = BTreeMap<String, Attempt>;

/// The name of a host in the records.
pub fn key(host: &CfrunHost) -> String {
    match host.port {
        Some(port) => format!("{} {port}", host.name),
        None => host.name.clone(),
    }
}

/// Reads the attempts in a directory of records.
pub fn read(records: &Path) -> io::Result<Attempts> {
    Ok(Store::peek(&records.join(FILE))?.unwrap_or_default())
}

/// Records new attempts. Other hosts keep theirs.
pub fn record(records: &Path, new: Attempts) -> io::Result<()> {
    update(records, |known| known.extend(new))
}

/// Removes the attempts of a host that is no longer managed, on any port.
pub fn forget(records: &Path, name: &str) -> io::Result<()> {
    let is_host = |key: &str| dsau_base::text::same_host(key.split(' ').next().unwrap_or(key), name);
    if !read(records)?.keys().any(|key| is_host(key)) {
        return Ok(());
    }
    update(records, |known| known.retain(|key, _| !is_host(key)))
}

pub(crate) fn update(records: &Path, change: impl FnOnce(&mut Attempts)) -> io::Result<()> {
    Store::open(records)?.update(FILE, change)
}

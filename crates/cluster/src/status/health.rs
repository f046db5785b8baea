//! The health of this machine's cluster, for tools that must not hang with it.

use std::process::Command;
use std::time::Duration;

use serde::{Deserialize, Serialize};

use crate::config_files::ConfigKind;
use crate::history::PlannedHalts;
use dsau_base::sys::{Paths, child};

/// A part of the document of `cmviewcl --json`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Health {
    pub name: String,
    /// The cluster has no warnings. This is the value of the metric `dsau_cluster_ok`.
    pub ok: bool,
    #[serde(rename = "warnings")]
    pub reasons: Vec<Reason>,
    #[serde(default)]
    pub planned: Planned,
}

/// The maintenance that is under way; see [`PlannedHalts`].
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Planned {
    #[serde(flatten)]
    pub halts: PlannedHalts,
    /// The warnings that this maintenance explains.
    #[serde(rename = "warnings")]
    pub reasons: Vec<Reason>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Reason {
    pub message: String,
    pub hint: String,
}

#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum HealthError {
    #[error("only root can query the cluster")]
    NotRoot,
    #[error("cannot query the cluster: {0}")]
    Failed(String),
}

/// Runs cmviewcl(8) for at most `limit`. `None`: this machine is in no cluster.
pub fn health(paths: &Paths, limit: Duration) -> Result<Option<Health>, HealthError> {
    match std::fs::File::open(ConfigKind::Applied.path(paths)).map_err(|error| error.kind()) {
        Err(std::io::ErrorKind::NotFound) => return Ok(None),
        Err(std::io::ErrorKind::PermissionDenied) => return Err(HealthError::NotRoot),
        _ => {}
    }
    let output = child::output(Command::new(paths.opt().join("sbin/cmviewcl")).arg("--json"), limit)
        .map_err(|error| HealthError::Failed(format!("cmviewcl: {error}")))?;
    serde_json::from_slice(&output.stdout).map(Some).map_err(|_| {
        let errors = String::from_utf8_lossy(&output.stderr);
        HealthError::Failed(errors.lines().next().unwrap_or("cmviewcl printed no state").to_string())
    })
}

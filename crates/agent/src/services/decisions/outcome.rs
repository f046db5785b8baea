//! How an attempt to load files has ended, on this host or on the node that runs a cluster package.

use std::path::PathBuf;

use serde::{Deserialize, Serialize};

use super::failure::Failure;
use super::status::Step;

#[derive(Clone, Debug, Default, PartialEq)]
pub struct Activated {
    /// The steps that have succeeded, also those before a failure.
    pub steps: Vec<Step>,
    pub failure: Option<Failure>,
    /// The health checks have run.
    pub is_healthy: bool,
    /// The service is running now, but has ended by itself since the last run.
    pub warning: Option<String>,
    /// If the service belongs to a cluster package that does not run on this node: the path of the permit that it lacks.
    pub standby: Option<PathBuf>,
}

/// The checks that a successful promise has run.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Passed {
    pub validate: bool,
    pub health: bool,
}

/// What the node that runs a cluster package (its owner) has done with a change. The texts are for the user.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Verdict {
    /// Also if no node runs the package, or if the owner has no agent that could say.
    Accepted,
    Rejected(String),
    Untried(String),
}

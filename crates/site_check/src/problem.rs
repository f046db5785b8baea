//! One finding with its hosts, and the findings for certain and possible errors.

use dsau_policy::{Finding, PolicyError, Severity};

/// A finding, and the hosts that it concerns. Without hosts, it concerns the site as a whole.
#[derive(Debug)]
pub struct SiteFinding {
    pub finding: Finding,
    pub hosts: Vec<String>,
}

impl SiteFinding {
    /// False for an error that an agent or the master would report too.
    pub fn can_be_allowed(&self) -> bool {
        self.finding.check != "site-error"
    }
}

pub(super) fn site_error(error: PolicyError) -> Finding {
    Finding::new("site-error", Severity::Error, error)
}

pub(super) fn possible_error(error: PolicyError) -> Finding {
    Finding::new("possible-error", Severity::Warning, error)
}

//! What the agent that has sent a report is able to do.

use dsau_base::text::versions;

use super::RunReport;

/// An ability that older agents lack.
#[derive(Debug)]
pub(crate) struct Feature {
    /// The first release that has it.
    since: &'static str,
    /// Its field in a report.
    is_reported: fn(&RunReport) -> bool,
}

impl Feature {
    pub const ROLES: Feature = Feature::new("0.6.0", |report| report.knows_roles);
    pub const DERIVED_VALUES: Feature = Feature::new("0.7.0", |report| report.knows_derived_values);
    pub const ROLE_DESCRIPTIONS: Feature = Feature::new("0.7.0", |report| report.knows_role_descriptions);
    pub const RELEASES: Feature = Feature::new("0.7.0", |report| report.knows_releases);
    pub const DATABASES: Feature = Feature::new("0.8.0", |report| report.knows_databases);
    pub const WHEN: Feature = Feature::new("0.8.0", |report| report.knows_when);
    pub const ADOPTION: Feature = Feature::new("0.8.0", |report| report.knows_adoption);

    const fn new(since: &'static str, is_reported: fn(&RunReport) -> bool) -> Feature {
        Feature { since, is_reported }
    }

    /// Whether the sender of `report` has it. The field alone does not tell, because a cfservd or csync_mon of an earlier release drops
    /// it from the reports that it files. Nor does the version, which a build between two releases shares with the earlier one.
    pub fn is_in(&self, report: &RunReport) -> bool {
        (self.is_reported)(report) || versions::compare(&report.version, self.since).is_some_and(|order| order.is_ge())
    }
}

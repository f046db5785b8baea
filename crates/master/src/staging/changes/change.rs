//! One difference between two revisions, as it concerns a host.

use bstr::BString;

use dsau_policy::Rule;
use dsau_policy::role_paths::short_policy_name;

/// How the report of a host shows that a change has had an effect there.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(crate) enum Evidence {
    /// The report has a change of an object whose path ends like this.
    Object(BString),
    /// The report has a change by the rule at `FILE:LINE`.
    Rule(String),
    /// The report has any effect of the revision.
    Effect,
}

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(crate) struct SiteChange {
    /// What messages call the change.
    pub name: String,
    pub evidence: Evidence,
    /// False if only the hosts can tell whether the change concerns them.
    pub is_certain: bool,
    /// The revision that has the change.
    pub(super) revision: u64,
    /// The groups of the host, if the change is indirect: it may then do other things for other groups. Otherwise empty.
    pub(super) groups: String,
}

impl SiteChange {
    /// Whether this is a change of something that rules and templates use: a value, a secret, a variable or the members of a group.
    pub fn is_indirect(&self) -> bool {
        !self.groups.is_empty()
    }
}

/// The `FILE:LINE` of [`Evidence::Rule`].
pub(super) fn place_of_rule(rule: &Rule) -> String {
    format!("{}:{}", short_policy_name(&rule.pos.file), rule.pos.line)
}

/// The [`SiteChange::name`] of a rule that is new, or that uses a changed file.
pub(crate) fn name_of_rule(rule: &Rule) -> String {
    format!("the rule at {}", place_of_rule(rule))
}

//! Questions about the rules of an outline. An outline has the rules of all files, even of files that only some hosts import.
//!
//! Each rule comes with its *guards*: the conditions of the imports that lead to its file, followed by the class of the rule itself.

use std::collections::BTreeSet;

use bstr::{BStr, BString, ByteSlice};

use super::imports::Guard;
use super::{HostClasses, Membership, Outline};
use crate::{Rule, Section, variables_in};

/// Variables that refer to each other are followed this far.
const MAX_DEPTH: usize = 8;

impl Outline {
    /// The rules of `copy:`, `services:`, `packages:` and `users:` that a host has (`Yes`) or may have (`Unknown`) by its classes.
    pub fn rules_of<'a>(&'a self, host: &'a HostClasses<'_>) -> impl Iterator<Item = (&'a Rule, Membership)> {
        self.all_rules
            .iter()
            .filter(|(rule, _)| {
                matches!(
                    rule.section,
                    Section::Copy | Section::Services | Section::Packages | Section::Users
                )
            })
            .map(|(rule, guards)| (rule, host.passes_all(guards)))
            .filter(|(_, applies)| *applies != Membership::No)
    }

    /// The rules of all sections.
    pub fn all_rules(&self) -> impl Iterator<Item = &Rule> {
        self.all_rules.iter().map(|(rule, _)| rule)
    }

    /// Whether a host has each of [`Outline::all_rules`].
    pub fn memberships_of_rules<'a>(&'a self, host: &'a HostClasses<'_>) -> impl Iterator<Item = Membership> {
        self.all_rules.iter().map(|(rule, guards)| host.has_rule(rule, guards))
    }

    pub fn has_section(&self, section: Section) -> bool {
        self.all_rules().any(|rule| rule.section == section)
    }

    /// Whether any rule has this attribute.
    pub fn has_attribute(&self, name: &str) -> bool {
        self.all_rules().any(|rule| rule.attrs.get(name).is_some())
    }

    /// The variables that another policy assigns differently. The results of functions count as equal.
    pub fn changed_variables<'a>(&'a self, other: &'a Outline) -> BTreeSet<&'a BString> {
        self.texts
            .keys()
            .chain(other.texts.keys())
            .filter(|name| self.texts.get(*name) != other.texts.get(*name))
            .collect()
    }

    /// Whether the source of some copy has the name of the host in it.
    pub fn has_source_by_host(&self) -> bool {
        self.all_rules()
            .filter(|rule| rule.section == Section::Copy)
            .any(|rule| {
                crate::program::uses::references(&rule.promiser)
                    .iter()
                    .any(|used| used.name == "host" || used.name == "fqhost")
            })
    }

    /// Expands those variables in a text that have the same value on all hosts.
    pub fn expand(&self, text: &BStr) -> BString {
        self.constants.expand(text)
    }

    /// Whether a text expands to the same in each run of a host.
    /// For a variable that the policy does not assign, `is_fixed` says whether its value stays the same.
    pub fn is_stable(&self, text: &BStr, host: &HostClasses<'_>, is_fixed: &dyn Fn(&BStr) -> bool) -> bool {
        self.is_stable_within(MAX_DEPTH, text, host, is_fixed)
    }

    fn is_stable_within(
        &self,
        depth: usize,
        text: &BStr,
        host: &HostClasses<'_>,
        is_fixed: &dyn Fn(&BStr) -> bool,
    ) -> bool {
        let Some(depth) = depth.checked_sub(1) else {
            return false;
        };

        let is_stable = |text: &BStr| self.is_stable_within(depth, text, host, is_fixed);
        variables_in(text).into_iter().all(|reference| {
            // For `$(ports[$(x)])`, `inner` is `ports[$(x)]` and `name` is `ports`.
            let inner = reference.get(2..reference.len() - 1).unwrap_or_default().as_bstr();
            let name = inner
                .split(|byte| b"[.".contains(byte))
                .next()
                .unwrap_or_default()
                .as_bstr();
            let is_name_stable = match (self.variables.get(name), self.texts.get(name)) {
                // It must be certain which assignments the host reads, and each must assign a stable text, not the result of a function.
                (Some(assignments), Some(texts)) => {
                    assignments
                        .iter()
                        .all(|guards| host.passes_all(guards) != Membership::Unknown)
                        && texts
                            .iter()
                            .all(|text| text.as_ref().is_some_and(|text| is_stable(text.as_bstr())))
                }
                _ => is_fixed(name),
            };
            // The references within this one, such as `$(x)` above, must be stable too.
            is_name_stable && is_stable(inner)
        })
    }
}

impl HostClasses<'_> {
    /// An outline has no values, so it cannot decide `when=`.
    fn has_rule(&self, rule: &Rule, guards: &[Guard]) -> Membership {
        match self.passes_all(guards) {
            Membership::Yes if rule.has_conditions() => Membership::Unknown,
            membership => membership,
        }
    }

    /// Whether the host meets all these conditions: `No` if it fails any, or else `Unknown` if any is unknown, or else `Yes`.
    pub(super) fn passes_all(&self, guards: &[Guard]) -> Membership {
        guards
            .iter()
            .map(|guard| self.passes(guard))
            .min()
            .unwrap_or(Membership::Yes)
    }
}

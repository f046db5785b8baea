//! Whether the values of a host fit what its roles declare in `role.toml`.

use bstr::ByteSlice;

use super::{Assumed, Host, Prepared};
use dsau_policy::{Finding, Membership, PolicyError, Severity};

impl Host<'_> {
    /// The values that a role accepts, but of which it warns.
    pub(super) fn doubtful_values(&self, prepared: &Prepared) -> Vec<Finding> {
        self.site
            .tree
            .descriptions
            .iter()
            .filter(|(role, _)| self.has(role.as_str().into()) != Membership::No)
            .flat_map(|(role, description)| description.doubtful_values(role, prepared.context.values()))
            .map(|what| Finding::new("doubtful-value", Severity::Warning, what))
            .collect()
    }

    /// The values that are wrong on any system that a role accepts, and the required ones that are missing on all.
    pub(super) fn declared_value_errors(&self, prepared: &Prepared) -> Vec<PolicyError> {
        let mut roles = Vec::from_iter(&self.site.tree.descriptions);
        roles.retain(|(role, _)| self.has(role.as_str().into()) != Membership::No);
        if roles.is_empty() {
            return Vec::new();
        }

        // A formula may need the values of a class that is not assumed here. It then stays open.
        let values_with = |assumed| self.evaluated_values(assumed).or_else(|_| self.values(assumed));
        let certain = values_with(Assumed::None).unwrap_or_default();
        let possible = self.possible_value_classes();
        let by_class: Vec<_> = possible
            .iter()
            .filter_map(|class| Some((class, values_with(Assumed::Class(class.as_bstr())).ok()?)))
            .collect();

        let mut errors = Vec::new();
        for (role, description) in roles {
            errors.extend(description.wrong_values(role, &certain));
            for (class, values) in &by_class {
                if !description.refuses_class(role, &class.to_str_lossy(), values) {
                    errors.extend(description.wrong_values(role, values));
                }
            }

            if self.has(role.as_str().into()) == Membership::Yes {
                let missing_everywhere = description.missing_values(role, prepared.context.values());
                let is_missing_everywhere =
                    |error: &PolicyError| missing_everywhere.iter().any(|other| other.message == error.message);
                let missing = description.missing_values(role, &certain);
                errors.extend(missing.into_iter().filter(is_missing_everywhere));
            }
        }
        errors
    }
}

//! The rank that a class has on a host. It decides which class wins where several have the same value or golden file.

use bstr::{BStr, ByteSlice};

use super::{HostFacts, initial_context, now};
use crate::canonify;
use crate::role_paths::RolePath;
use crate::values::precedence::Rank;
use dsau_base::hosts::HostName;

impl Rank {
    /// The rank of `name`, which is a class, or the path of the defaults or files of a role. `has` tells whether the host has a class.
    /// Returns `None` if the host does not have the class or the role.
    pub fn of(name: &BStr, has: impl Fn(&BStr) -> bool, host: &HostFacts) -> Option<Rank> {
        if name == "all" {
            return Some(Rank::All);
        }
        if let Some(RolePath { role, variant, .. }) = RolePath::of(name) {
            return (has(role.into()) && variant.is_none_or(|class| has(class.into()))).then_some(Rank::Role);
        }

        let class = canonify(name);
        if !has(class.as_bstr()) {
            return None;
        }

        // A class that is a name of the host itself has the rank `Host`.
        let is_name = |name: &str| class.eq_ignore_ascii_case(&canonify(name));
        let is_alias = |alias: &String| is_name(alias) || is_name(HostName::new(alias).short());
        let identity = host.identity.as_ref();
        if host.policy_names().into_iter().any(is_name) || identity.is_some_and(|identity| is_name(&identity.name)) {
            return Some(Rank::Host);
        }

        // A class that the host does not have at the start of a run comes from the policy.
        if !initial_context(host, &now()).has(&class) {
            return Some(Rank::Group);
        }

        // The host has the class from the start, so it comes from an alias, or else from the system (`debian`). The master leaves an alias
        // out of `identity.classes` if its class means something else, so both lists must have it.
        let is_of_alias = identity.is_some_and(|identity| {
            identity.aliases.iter().any(is_alias) && identity.classes.iter().any(|listed| *listed == class)
        });
        Some(if is_of_alias { Rank::Alias } else { Rank::System })
    }
}

//! The rank that a class has on a host. It decides which class wins where several have the same value or golden file.

use bstr::{BStr, ByteSlice};

use super::{HostFacts, initial_context, now};
use crate::canonify;
use crate::role_paths::RolePath;
use crate::values::precedence::Rank;
use dsau_base::hosts::HostName;

impl Rank {
    /// `name` is a class, or the path of the defaults or files of a role. `None` where the class does not hold.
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

        let is_of_alias = identity.is_some_and(|identity| {
            identity.aliases.iter().any(is_alias) && identity.classes.iter().any(|listed| *listed == class)
        });
        Some(if is_of_alias { Rank::Alias } else { Rank::System })
    }
}

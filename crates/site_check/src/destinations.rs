//! Where the copy rules of a host write, once its values are filled in.

use bstr::{BString, ByteSlice};

use crate::Site;
use crate::host::Host;
use dsau_policy::footprint::below_site;
use dsau_policy::{Membership, Section};

/// A copy of one source to one destination.
pub struct HostCopy {
    /// The path below the top of the site.
    pub source: BString,
    pub destination: BString,
    /// Whether the host has the rule.
    pub membership: Membership,
    /// The rule is repeated for the elements of a list.
    pub is_of_element: bool,
}

impl Site {
    /// The copies that a host has or may have. `None` if its policy or values have errors.
    pub fn copies_of(&self, name: &str) -> Option<Vec<HostCopy>> {
        let host = Host::shared(self, name);
        let prepared = host.prepare().ok()?;
        let mut copies = Vec::new();
        for rule in prepared.valid_rules().filter(|rule| rule.section == Section::Copy) {
            let destination = rule.destination().unwrap_or_default();
            for (source, destination) in prepared.context.iterate_tied(rule.promiser.as_bstr(), destination) {
                copies.push(HostCopy {
                    source: below_site(&source).into(),
                    destination,
                    membership: host.holds(&rule.class),
                    is_of_element: rule.origin.as_ref().is_some_and(|origin| origin.set.is_some()),
                });
            }
        }
        copies.retain(|copy| copy.membership != Membership::No);
        Some(copies)
    }
}

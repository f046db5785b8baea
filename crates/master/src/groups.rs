//! The groups of a policy, as the master reads them. Commands choose their hosts by the rules with which the server chooses their files.

use std::collections::BTreeSet;
use std::path::Path;
use std::sync::Arc;

use crate::Master;
use crate::history::outline_in;
use crate::registry::Registry;
use crate::registry::access::Site;
use crate::registry::names::is_address;
use crate::staging::Targets;
use dsau_base::sys::Paths;
use dsau_base::sys::names::addresses_of;
use dsau_base::text::normalized_host_name;
use dsau_policy::{Membership, Outline};

/// The classes that `classes:` and `groups:` define in a policy.
#[derive(Debug)]
pub struct Groups(Arc<Outline>);

impl Groups {
    /// Reads the policy in a directory. Nothing in it is executed.
    pub fn read(inputs: &Path) -> Groups {
        Groups(outline_in(inputs, "cfagent.conf"))
    }

    /// The groups of the policy in `inputs`. Without `inputs`, they are those of the working tree. But if the last push came from a
    /// checkout, the working tree may be older, so the groups of the pushed revision are used.
    pub fn of_site(paths: &Paths, inputs: Option<&Path>) -> Groups {
        let deployed = || {
            let master = Master::find(paths).ok()?;
            if paths.edited_inputs() == paths.inputs() {
                return None;
            }
            let revision = Targets::read(&master).ok()??.of_checkouts(&[]).pop_last()?;
            let log = master.push_log().ok()?;
            Some(Groups(log.tree(revision).ok()??.outline("cfagent.conf", &log.contents)))
        };
        inputs
            .map(Groups::read)
            .or_else(deployed)
            .unwrap_or_else(|| Groups::read(&paths.edited_inputs()))
    }

    pub fn site_rules(&self) -> dsau_policy::SiteRules {
        self.0.site_rules()
    }

    pub fn names(&self) -> BTreeSet<String> {
        self.0.groups()
    }

    /// See [`Outline::sort_as_listed`].
    pub fn sort_as_listed(&self, group: &str, hosts: &mut [String]) {
        self.0.sort_as_listed(group, hosts);
    }
}

/// A class that depends on something that only the hosts know.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
#[error("the master cannot determine whether {host} has the class {class}")]
pub struct Undecidable {
    pub class: String,
    pub host: String,
}

/// Those of `hosts` that have a class. The names and addresses that a master with staging has recorded count too, if this user can
/// read them.
pub fn group_members(
    paths: &Paths,
    groups: &Groups,
    class: &str,
    hosts: &[impl AsRef<str>],
) -> Result<Vec<String>, Undecidable> {
    members_of_groups(paths, groups, &[class], hosts)
        .pop()
        .unwrap_or(Ok(Vec::new()))
}

/// As [`group_members`], for each of several classes.
pub fn members_of_groups(
    paths: &Paths,
    groups: &Groups,
    classes: &[&str],
    hosts: &[impl AsRef<str>],
) -> Vec<Result<Vec<String>, Undecidable>> {
    let hosts: Vec<_> = hosts.iter().map(AsRef::as_ref).collect();
    // With staging: the hosts of `cfrun.hosts`, and the registry that has their names and addresses.
    let stored = Master::find(paths).ok().and_then(|master| {
        let registry = Targets::read_stored(&master).ok()??.registry;
        Some((registry.listed_hosts(&master).ok()?, registry))
    });
    let is_staged = stored.is_some();
    let (mut listed, mut registry) = stored.unwrap_or_default();
    // New hosts get their names as in a push. Without staging, only a host that is listed by an address needs any.
    for host in &hosts {
        if is_staged || is_address(host) {
            listed.entry(normalized_host_name(host).into_owned()).or_default();
        }
    }

    // The hosts are registered as if a push called them, which resolves their names, but only if a group depends on addresses.
    // Only this copy of the registry changes; nothing is stored.
    let called = if groups.0.uses_addresses() && is_staged {
        &hosts[..]
    } else {
        &[]
    };
    registry.register(paths, &listed, called);

    let names = groups.names();
    let empty_registry = Registry::default();
    let site = Site::new(&groups.0, &names, if is_staged { &registry } else { &empty_registry });
    let mut results: Vec<_> = classes.iter().map(|_| Ok(Vec::new())).collect();
    for host in hosts {
        let name = normalized_host_name(host);
        let mut known = registry.known_host(&name);
        // Without staging no addresses are recorded, so the name is resolved here if a group depends on addresses.
        let mut current = Vec::new();
        if site.outline.uses_addresses() && !is_staged {
            current = addresses_of(host);
        }
        if !current.is_empty() {
            known.addresses = &current;
        }
        if site.outline.uses_addresses() && known.addresses.is_empty() {
            ::log::warn!("{host} does not resolve, so it is in no group of addresses");
        }
        if !is_staged {
            known.name = host;
        }

        for (&class, result) in classes.iter().zip(&mut results) {
            // A class that is undecidable for one host keeps that error.
            let Ok(members) = result else { continue };
            match site.has_class(known, class.into()) {
                Membership::Yes => members.push(host.to_string()),
                Membership::No => {}
                Membership::Unknown => {
                    let class = class.to_string();
                    let host = host.to_string();
                    *result = Err(Undecidable { class, host });
                }
            }
        }
    }
    results
}

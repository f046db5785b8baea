//! The registry of hosts: who each line of `cfrun.hosts` is. Nothing that a client says about itself counts.
//!
//! A record follows its key. Its other names are recorded when the host is added or its line changes, and then stay as they are.
//!
//! | file | owns |
//! |---|---|
//! | `keys` | the keys and addresses of a line |
//! | `aliases` | the other names of a host |
//! | `names` | the classes that follow from names and addresses |
//! | `access` | the directories that a host is served |
//! | `listing` | the registry for `cfshow`, and hosts that go by another name |
//! | `group_members`, `server_policy` | the hosts of `@GROUP`; the master's own `cfservd.conf` |

pub(super) mod access;
mod aliases;
pub(super) mod group_members;
mod keys;
pub(super) mod listing;
pub(super) mod names;
mod server_policy;
#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;

use serde::{Deserialize, Serialize};

use super::catalog::is_localhost;

use super::targets::Targets;
use super::view::{class_name, host_classes};
use super::{NewHosts, Staging, StagingError};
use crate::Master;
use crate::groups::Groups;
use crate::pushes::TreeState;
pub use aliases::Conflict;
pub(super) use aliases::Findings;
use dsau_base::hosts::CfrunHosts;
use dsau_base::sys::Paths;
use dsau_base::text::normalized_host_name;
use dsau_policy::facts::HostFacts;
use keys::Observed;

/// The directories of `master_files` from which the shipped examples copy single files and trees.
pub(super) const MACHINE_DIRECTORIES: [&str; 3] = ["etc", "home", "opt"];
/// Removed hosts that are remembered.
const MAX_FORMER: usize = 256;

/// One host. Version 0.4 reads and writes these records too.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Record {
    /// The addresses of its name at which its key has been seen.
    pub addresses: Vec<IpAddr>,
    /// The fingerprints of the keys that are trusted for the name, or else for the addresses.
    pub keys: BTreeSet<String>,
    /// Its other names: the declared ones, and the forward-confirmed ones of its addresses. `None` until they are recorded.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub aliases: Option<Vec<String>>,
    /// The names that its line declared when they were recorded.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub declared: Vec<String>,
    /// Its names are to be recorded again: it has no key yet, or the name servers did not answer.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_provisional: bool,
    /// Names that were another host's when they were recorded. They give it nothing, but can exclude it from a group.
    #[serde(default, rename = "withheld", skip_serializing_if = "BTreeSet::is_empty")]
    pub conflicts: BTreeSet<String>,
    /// When it was added, the directory of its short name belonged to an alias of another host.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub lacks_short_name: bool,
}

/// A host that was taken out of `cfrun.hosts`. It keeps its target, as one that is off does: it may come back, and must then revert
/// what was withdrawn.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct FormerHost {
    pub name: String,
    keys: BTreeSet<String>,
    /// As it was at the removal, with its name among the aliases, and without the names that other hosts have got since.
    #[serde(default)]
    last: Record,
}

/// The hosts of `cfrun.hosts` and the master itself, each with the names that its line declares.
pub(super) type Listed = BTreeMap<String, Vec<String>>;

impl Targets {
    /// Makes `listed` the known hosts. Keys and addresses are looked up for new ones and for those in `called`.
    pub(super) fn register(&mut self, paths: &Paths, listed: &Listed, called: &[&str]) -> Findings {
        let called = BTreeSet::from_iter(called.iter().map(|name| normalized_host_name(name)));
        let is_due = |name: &&String| {
            let record = self.identities.get(*name);
            called.contains(name.as_str()) || record.is_none_or(|record| record.needs_names(&listed[*name]))
        };
        let due = listed.keys().filter(is_due).cloned().collect();
        self.retire(|name| !listed.contains_key(name));
        let observed = self.observe(paths, due);
        self.enter(listed, observed, &names::look_up_names)
    }

    /// The part of [`Targets::register`] that reads no file.
    fn enter(&mut self, listed: &Listed, observed: Observed, resolver: aliases::Resolver<'_>) -> Findings {
        self.retire(|name| !listed.contains_key(name) || observed.renamed.contains(name));
        let is_new = |name: &&String| !self.identities.contains_key(*name);
        let added = Vec::from_iter(observed.hosts.keys().filter(is_new).cloned());
        let new_hosts = self.take_up(&added, &observed);
        let looked_up = Vec::from_iter(observed.hosts.keys().cloned());
        for (name, host) in observed.hosts {
            let record = self.identities.entry(name).or_default();
            record.is_provisional |= record.keys != host.keys;
            (record.keys, record.addresses) = (host.keys, host.addresses);
        }
        let findings = self.record_names(listed, (&looked_up, &added), resolver);
        self.former.drain(..self.former.len().saturating_sub(MAX_FORMER));
        let is_former = |name: &String| self.former.iter().any(|host| host.name == *name);
        self.hosts
            .retain(|name, _| self.identities.contains_key(name) || is_former(name));
        Findings {
            new_hosts,
            resolved: observed.resolved,
            ..findings
        }
    }

    fn retire(&mut self, is_gone: impl Fn(&String) -> bool) {
        for name in Vec::from_iter(self.identities.keys().filter(|name| is_gone(name)).cloned()) {
            let mut last = self.identities.remove(&name).unwrap_or_default();
            if !last.lacks_short_name && !names::is_address(&name) {
                last.aliases.get_or_insert_default().push(name.clone());
            }
            self.former.retain(|host| host.name != name);
            let keys = last.keys.clone();
            self.former.push(FormerHost { name, keys, last });
        }
    }

    /// Gives each added host the record and the target of the former host with its key, or else with its name. Returns the others.
    fn take_up(&mut self, added: &[String], observed: &Observed) -> Vec<String> {
        let mut returning = BTreeMap::new();
        for by_key in [true, false] {
            for name in added {
                let is_same = |host: &FormerHost| {
                    if by_key {
                        observed.has_own_key_in(name, &host.keys)
                    } else {
                        host.name == *name
                    }
                };
                if !returning.contains_key(name)
                    && let Some(at) = self.former.iter().rposition(is_same)
                {
                    let host = self.former.remove(at);
                    returning.insert(name, (self.hosts.remove(&host.name), host));
                }
            }
        }
        // The machine that had one of the names may come back too. No host is called like a fingerprint.
        for host in self.former.iter_mut().filter(|host| added.contains(&host.name)) {
            let target = self.hosts.remove(&host.name);
            host.name = host.keys.first().cloned().unwrap_or_default();
            self.hosts.extend(
                target
                    .filter(|_| !host.name.is_empty())
                    .map(|target| (host.name.clone(), target)),
            );
        }
        let mut new_hosts = Vec::new();
        for name in added {
            let (target, record) = match returning.remove(name) {
                Some((target, host)) => (target, host.inherited_by(name, observed)),
                None => {
                    new_hosts.push(name.clone());
                    (None, Record::default())
                }
            };
            self.hosts.extend(target.map(|target| (name.clone(), target)));
            self.identities.insert(name.clone(), record);
        }
        new_hosts
    }

    /// The listed hosts that are this master: by their names, or by the key that the members of a cluster share.
    pub(super) fn masters(&self) -> BTreeSet<&str> {
        let facts = HostFacts::detect();
        let own = Vec::from_iter(self.identities.iter().filter(|(name, _)| is_own_name(name, &facts)));
        let is_master = |(name, record): &(&String, &Record)| {
            own.iter()
                .any(|(own, master)| own == name || !master.keys.is_disjoint(&record.keys))
        };
        self.identities
            .iter()
            .filter(is_master)
            .map(|(name, _)| name.as_str())
            .collect()
    }

    /// Whether a host was taken out of `cfrun.hosts`, and has not come back.
    pub(super) fn is_removed(&self, name: &str) -> bool {
        !self.identities.contains_key(name) && self.former.iter().any(|host| host.name == name)
    }
}

impl FormerHost {
    fn inherited_by(mut self, name: &str, observed: &Observed) -> Record {
        // An address passes from machine to machine without anybody's decision.
        if names::is_address(name) && !observed.has_own_key_in(name, &self.keys) {
            return Record::default();
        }
        // The short name is checked again.
        self.last.lacks_short_name = false;
        self.last.is_provisional = true;
        self.last
    }
}

/// Whether a name of `cfrun.hosts` is that of this machine.
fn is_own_name(name: &str, own: &HostFacts) -> bool {
    let is_own_address = own
        .interfaces
        .iter()
        .any(|interface| name.parse() == Ok(interface.address));
    is_own_address || is_localhost(name) || host_classes(name)[1] == class_name(own.short.as_bytes())
}

fn lines(master: &Master) -> Result<Listed, StagingError> {
    let file = master.tree().join("inputs/cfrun.hosts");
    let mut listed = Listed::new();
    if file.exists() {
        for host in CfrunHosts::read(&file)?.hosts {
            listed
                .entry(normalized_host_name(&host.name).into_owned())
                .or_default()
                .extend(host.aliases);
        }
    }
    Ok(listed)
}

pub(super) fn listed_hosts(master: &Master, targets: &Targets) -> Result<Listed, StagingError> {
    let (mut listed, own) = (lines(master)?, HostFacts::detect());
    let is_own = |name: &&String| is_own_name(name, &own);
    if !listed.keys().any(|name| is_own(&name)) {
        // Under the name that cfrun has given it.
        let name = targets.identities.keys().find(is_own).unwrap_or(&own.full);
        listed.insert(normalized_host_name(name).into_owned(), Vec::new());
    }
    Ok(listed)
}

impl Staging<'_> {
    /// Makes `managed` the known hosts. Keys and addresses are looked up for new ones and for those in `called`.
    /// Returns the new hosts whose revision is in doubt.
    pub fn register(&mut self, managed: &[&str], called: &[&str], is_dry: bool) -> Result<Vec<NewHosts>, StagingError> {
        let lines = lines(self.master)?;
        let names = managed.iter().map(|name| normalized_host_name(name).into_owned());
        let listed = names.map(|name| (name.clone(), lines.get(&name).cloned().unwrap_or_default()));
        self.register_as(&listed.collect(), called)?;
        self.place_new_hosts(is_dry)
    }

    /// What the name servers have answered for a host during [`Staging::register`]; empty if they were not asked.
    pub(crate) fn resolved_addresses(&self, host: &str) -> &[IpAddr] {
        self.findings
            .resolved
            .get(&*normalized_host_name(host))
            .map_or(&[], Vec::as_slice)
    }

    fn register_as(&mut self, listed: &Listed, called: &[&str]) -> Result<(), StagingError> {
        self.findings = self.targets.register(self.master.paths(), listed, called);
        let conflicts = &self.findings.conflicts;
        if let Some(conflict) = conflicts.iter().find(|conflict| conflict.is_avoidable())
            && Groups::read(&self.master.tree().join("inputs")).is_strict()
        {
            return Err(StagingError::Conflict(conflict.clone()));
        }
        conflicts
            .iter()
            .for_each(|conflict| ::log::warn!("{conflict}; {}", conflict.consequence()));
        Ok(())
    }

    /// Notes which directories of a tree are private.
    pub(super) fn protect(&mut self, tree: &TreeState) {
        self.targets.protect_directories(tree, &self.outline(tree));
    }

    /// Registers the hosts of `cfrun.hosts` and the master itself, and protects their directories. With `renewed`, only these are
    /// looked up, and their names are recorded anew.
    pub(super) fn register_listed(&mut self, renewed: &[String]) -> Result<(), StagingError> {
        for name in renewed {
            if let Some(record) = self.targets.identities.get_mut(&*normalized_host_name(name)) {
                record.is_provisional = true;
            }
        }
        let listed = listed_hosts(self.master, &self.targets)?;
        let called = listed.keys().filter(|_| renewed.is_empty());
        self.register_as(&listed, &Vec::from_iter(called.map(String::as_str)))?;
        self.place_new_hosts(false)?;
        for revision in self.targets.current() {
            if let Some(tree) = self.master.push_log()?.tree(revision)? {
                self.protect(&tree);
            }
        }
        Ok(())
    }
}

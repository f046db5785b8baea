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
//! | `own_host` | which host is this master |
//! | `unlisted` | the keys of deleted and renamed lines |

pub(crate) mod access;
mod aliases;
mod keys;
pub(crate) mod names;
mod own_host;
#[cfg(test)]
mod tests;
mod unlisted;

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;

use serde::{Deserialize, Serialize};

use crate::Master;
use crate::shared::Shared;
pub use aliases::Conflict;
pub(crate) use aliases::Findings;
use dsau_base::hosts::CfrunHosts;
use dsau_base::sys::Paths;
use dsau_base::text::{FileError, normalized_host_name};
use keys::Observed;
pub use unlisted::UnlistedKey;

/// The directories of `master_files` from which the shipped examples copy single files and trees.
pub(crate) const MACHINE_DIRECTORIES: [&str; 3] = ["etc", "home", "opt"];
/// Removed hosts that are remembered.
const MAX_FORMER: usize = 256;

/// The hosts of a master. It is stored in the file of targets.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Registry {
    /// By the names of `cfrun.hosts`, in lower case.
    pub identities: Shared<BTreeMap<String, Record>>,
    /// The hosts that were taken out of `cfrun.hosts`, the oldest first.
    pub former: Vec<FormerHost>,
    /// Directories of `master_files` that belong or belonged to a host or group, as class names in lower case. A directory does not
    /// become public when its host or group is removed.
    pub private: Shared<BTreeSet<String>>,
}

/// An order to move what the master keeps under the name `from` of a former host to the name `to`. Without `to`, it is dropped.
#[derive(Debug)]
pub(crate) struct Handover {
    pub from: String,
    pub to: Option<String>,
}

/// One host.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Record {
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
pub(crate) struct FormerHost {
    pub name: String,
    keys: BTreeSet<String>,
    /// The record of the host at its removal, with its name among the aliases, and without the names that other hosts have got since.
    #[serde(default)]
    last: Record,
}

/// The hosts of `cfrun.hosts` and the master itself, each with the names that its line declares.
pub(crate) type Listed = BTreeMap<String, Vec<String>>;

impl Registry {
    /// Makes `listed` the known hosts. Keys and addresses are looked up for new ones and for those in `called`.
    pub(crate) fn register(&mut self, paths: &Paths, listed: &Listed, called: &[&str]) -> Findings {
        let called: BTreeSet<_> = called.iter().map(|name| normalized_host_name(name)).collect();
        let is_due = |name: &&String| {
            let record = self.identities.get(*name);
            called.contains(name.as_str()) || record.is_none_or(|record| record.needs_names(&listed[*name]))
        };
        let due = listed.keys().filter(is_due).cloned().collect();
        self.retire(|name| !listed.contains_key(name));
        let observed = self.observe(paths, due);
        self.enter(listed, observed, &names::look_up_names)
    }

    /// The part of [`Registry::register`] that reads no file.
    fn enter(&mut self, listed: &Listed, observed: Observed, resolver: aliases::Resolver<'_>) -> Findings {
        self.retire(|name| !listed.contains_key(name) || observed.renamed.contains(name));
        let is_new = |name: &&String| !self.identities.contains_key(*name);
        let added: Vec<_> = observed.hosts.keys().filter(is_new).cloned().collect();
        let mut handovers = Vec::new();
        let new_hosts = self.take_up(&added, &observed, &mut handovers);
        let looked_up: Vec<_> = observed.hosts.keys().cloned().collect();
        for (name, host) in observed.hosts {
            let record = self.identities.entry(name).or_default();
            record.is_provisional |= record.keys != host.keys;
            record.keys = host.keys;
            record.addresses = host.addresses;
        }

        let findings = self.record_names(listed, (&looked_up, &added), resolver);
        self.former.drain(..self.former.len().saturating_sub(MAX_FORMER));
        Findings {
            new_hosts,
            handovers,
            resolved: observed.resolved,
            ..findings
        }
    }

    /// Moves the hosts that are gone to the former ones.
    fn retire(&mut self, is_gone: impl Fn(&String) -> bool) {
        for name in Vec::from_iter(self.identities.keys().filter(|name| is_gone(name)).cloned()) {
            let mut last = self.identities.remove(&name).unwrap_or_default();
            // The name becomes an alias, so that the host keeps its directories if it comes back under another name.
            if !last.lacks_short_name && !names::is_address(&name) {
                last.aliases.get_or_insert_default().push(name.clone());
            }
            self.former.retain(|host| host.name != name);
            let keys = last.keys.clone();
            self.former.push(FormerHost { name, keys, last });
        }
    }

    /// Gives each added host the record of the former host with its key, or else with its name. Returns the added hosts that
    /// match none, and so are new.
    fn take_up(&mut self, added: &[String], observed: &Observed, handovers: &mut Vec<Handover>) -> Vec<String> {
        let mut returning = BTreeMap::new();
        // All matches by key are made first, so that a match by name cannot take the record of a host that was renamed.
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
                    handovers.push(Handover {
                        from: host.name.clone(),
                        to: Some(name.clone()),
                    });
                    returning.insert(name, host);
                }
            }
        }

        // A former host whose name has passed to another machine may come back too. It is kept under the fingerprint of its key, which no
        // host has as a name.
        for host in self.former.iter_mut().filter(|host| added.contains(&host.name)) {
            let to = host.keys.first().cloned();
            let from = std::mem::replace(&mut host.name, to.clone().unwrap_or_default());
            handovers.push(Handover { from, to });
        }

        let mut new_hosts = Vec::new();
        for name in added {
            let record = match returning.remove(name) {
                Some(host) => host.inherited_by(name, observed),
                None => {
                    new_hosts.push(name.clone());
                    Record::default()
                }
            };
            self.identities.insert(name.clone(), record);
        }
        new_hosts
    }

    /// The record of a host, or the last one of a host that was taken out of `cfrun.hosts`.
    pub(crate) fn last_record(&self, name: &str) -> Option<&Record> {
        let former = || self.former.iter().find(|host| host.name == name).map(|host| &host.last);
        self.identities.get(name).or_else(former)
    }

    /// Whether a host was taken out of `cfrun.hosts`, and has not come back.
    pub(crate) fn is_removed(&self, name: &str) -> bool {
        !self.identities.contains_key(name) && self.former.iter().any(|host| host.name == name)
    }
}

impl FormerHost {
    /// The record with which an added host takes the place of this one.
    fn inherited_by(mut self, name: &str, observed: &Observed) -> Record {
        // An address can pass to another machine without anybody's decision. So a host that is listed by its address inherits nothing,
        // unless it has the key of the former host.
        if names::is_address(name) && !observed.has_own_key_in(name, &self.keys) {
            return Record::default();
        }
        // Have the names recorded again, which also decides anew whether the host gets its short name.
        self.last.lacks_short_name = false;
        self.last.is_provisional = true;
        self.last
    }
}

/// The hosts of `cfrun.hosts` in the working tree.
pub(crate) fn lines(master: &Master) -> Result<Listed, FileError> {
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

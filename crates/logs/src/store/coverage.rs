//! Matches whole lists with the roster: the hosts of csync, and those of a search.

use std::collections::{BTreeMap, HashMap};

use dsau_base::hosts::{self, Host, HostName};
use dsau_base::sys::names::{canonical_name, name_of};
use dsau_base::text::same_host;

use super::{HostEntry, Roster, Site, SiteHost, Store};

/// A search asks the resolver about this many unknown names, so that a wide range of hosts does not delay it.
const MAX_LOOKUPS: usize = 8;

/// A host of the site that is not in the host list of clogd.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct MissingHost {
    pub name: String,
    /// One clause with the remedy.
    pub reason: String,
    /// An administrator has taken it out, so this is not a fault.
    pub is_excluded: bool,
}

impl MissingHost {
    /// Each reason once, after the folded list of its hosts.
    pub fn by_reason<'a>(missing: impl IntoIterator<Item = &'a MissingHost>) -> Vec<(String, &'a str)> {
        let mut groups: BTreeMap<&str, Vec<Host>> = BTreeMap::new();
        for host in missing {
            groups.entry(&host.reason).or_default().extend(Host::named(&host.name));
        }
        groups
            .into_iter()
            .map(|(reason, group)| (hosts::fold(&group), reason))
            .collect()
    }
}

impl Store {
    /// For a search: the stored hosts that some of `typed` mean by a former name, an alias or an address, each with these words.
    pub fn other_names<'a>(&self, typed: impl Iterator<Item = &'a Host>) -> HashMap<String, Vec<String>> {
        let mut found: HashMap<String, Vec<String>> = HashMap::new();
        let (Ok(roster), Ok(stored)) = (self.roster(), self.stored_hosts()) else {
            return found;
        };

        let site = &roster.site;
        let mut lookups = 0;
        for host in typed {
            let is_alike = |name: &String| HostName::new(&host.name).is_alike(name);
            let mut names: Vec<_> = stored
                .iter()
                .filter(|name| roster.aliases(name).any(is_alike))
                .collect();
            if names.is_empty() && !stored.iter().any(is_alike) {
                let client = site
                    .hosts
                    .iter()
                    .find(|client| is_alike(&client.name) || client.aliases.iter().any(is_alike));
                names.extend(
                    stored
                        .iter()
                        .filter(|name| client.is_some_and(|client| client.is_called(name))),
                );
                if names.is_empty() && lookups < MAX_LOOKUPS {
                    lookups += 1;
                    names.extend(roster.find(&host.name, host.port).into_iter().map(|entry| &entry.name));
                }
            }

            for name in names {
                found.entry(name.clone()).or_default().push(host.name.clone());
            }
        }
        found
    }
}

impl Roster {
    /// The entry of each host of the site; no two get the same. The resolver is asked only about entries that are left over.
    pub(crate) fn entries_of(&self, hosts: &[SiteHost]) -> Vec<Option<&HostEntry>> {
        let mut found = vec![None; hosts.len()];
        let mut left = Vec::from_iter(&self.hosts);
        let mut assign = |names_of: &dyn Fn(&HostEntry) -> Vec<String>, is_match: fn(&SiteHost, &str) -> bool| {
            left.retain(|entry| {
                let names = if found.contains(&None) {
                    names_of(entry)
                } else {
                    Vec::new()
                };
                let Some((_, place)) = hosts
                    .iter()
                    .zip(&mut found)
                    .filter(|(_, place)| place.is_none())
                    .find(|(host, _)| names.iter().any(|name| is_match(host, name)))
                else {
                    return true;
                };
                *place = Some(*entry);
                false
            });
        };

        let own_name = |entry: &HostEntry| vec![entry.name.clone()];
        let is_exact = |host: &SiteHost, name: &str| same_host(&host.name, name);
        assign(&own_name, is_exact);
        assign(&|entry| Vec::from_iter(self.client_name(&entry.name)), is_exact);
        assign(&own_name, |host, name| HostName::new(name).is_same_host(&host.name));
        assign(&own_name, SiteHost::is_called);
        assign(&|entry| self.resolved_names(entry), SiteHost::is_called);
        found
    }

    /// A host that is collected as a client has that client's name; if it has left, its address may be another's by now.
    fn resolved_names(&self, entry: &HostEntry) -> Vec<String> {
        if self.client_name(&entry.name).is_some() {
            return Vec::new();
        }
        let mut names = Vec::from_iter(self.aliases(&entry.name).cloned());
        if entry.port == 22 {
            names.extend(canonical_name(&entry.address));
            for address in self.resolve(&entry.address) {
                names.push(address.to_string());
                names.extend(name_of(address));
            }
        }
        names
    }

    /// After clog_wizard has added hosts: those that are clients are no longer left out, and leave when csync removes them.
    pub(crate) fn mark_clients(&mut self) {
        for (client, name) in self.coverage(&self.site).0 {
            self.records.excluded.remove(&client);
            if self.site.is_followed {
                self.machine(&name).client.get_or_insert_with(|| {
                    Host {
                        name: client,
                        user: None,
                        port: None,
                    }
                    .to_string()
                });
            }
        }
    }

    /// The names in the store of the hosts of a site, by their names there, and the hosts that have none.
    pub fn coverage(&self, site: &Site) -> (HashMap<String, String>, Vec<MissingHost>) {
        let describe = |host: &SiteHost| {
            let is_excluded = self.records.excluded.contains(&host.name);
            let cause = match self.records.failures.get(&host.name) {
                _ if is_excluded => "left out on purpose",
                Some(failure) => failure,
                None => "not in the host list of clogd",
            };
            let remedy = if site.is_followed && !is_excluded {
                "run 'csync_wizard --retry', or leave it out with 'clog_wizard --remove'"
            } else {
                "'clog_wizard --add' adds it"
            };
            MissingHost {
                name: host.name.clone(),
                reason: format!("{cause}; {remedy}"),
                is_excluded,
            }
        };

        let mut listed = HashMap::new();
        let mut missing = Vec::new();
        for (host, entry) in site.hosts.iter().zip(self.entries_of(&site.hosts)) {
            match entry {
                Some(entry) => drop(listed.insert(host.name.clone(), entry.name.clone())),
                None => missing.push(describe(host)),
            }
        }
        (listed, missing)
    }
}

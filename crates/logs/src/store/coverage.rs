//! Matches lists of hosts with the roster, which has the hosts that clogd collects from. The lists are the hosts of csync (the *site*),
//! and the hosts that a search names.

use std::collections::{BTreeMap, HashMap};

use dsau_base::hosts::{self, Host, HostName};
use dsau_base::sys::names::{canonical_name, name_of};
use dsau_base::text::same_host;

use super::{HostEntry, Roster, SSH_PORT, Site, SiteHost, Store};

/// A search asks the resolver about this many unknown names, so that a wide range of hosts does not delay it.
const MAX_LOOKUPS: usize = 8;

/// A host of the site that is not in the host list of clogd.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct MissingHost {
    pub name: String,
    /// Why it is missing, and what to do about it.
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
    /// Finds the stored hosts that a search names by a former name, an alias or an address. Maps each of them to the typed names that
    /// mean it.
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
            // The name is neither an alias nor a stored name. Try the names that csync has for the host, and last the resolver.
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
    /// Finds the roster's entry for each of `hosts`, in their order. No two hosts get the same entry. The resolver is asked only about
    /// entries that match no host by name.
    pub(crate) fn entries_of(&self, hosts: &[SiteHost]) -> Vec<Option<&HostEntry>> {
        let mut found = vec![None; hosts.len()];
        let mut left = Vec::from_iter(&self.hosts);
        // One pass: each entry that is left goes to the first host without an entry that matches one of the entry's names.
        let mut assign = |names_of: &dyn Fn(&HostEntry) -> Vec<String>, is_match: fn(&SiteHost, &str) -> bool| {
            for entry in std::mem::take(&mut left) {
                // `names_of` may ask the resolver, which is not worth it once every host has an entry.
                let names = if found.contains(&None) {
                    names_of(entry)
                } else {
                    Vec::new()
                };
                let matching = hosts
                    .iter()
                    .zip(&mut found)
                    .find(|(host, place)| place.is_none() && names.iter().any(|name| is_match(host, name)));
                match matching {
                    Some((_, place)) => *place = Some(entry),
                    None => left.push(entry),
                }
            }
        };

        // The passes go from the surest match to the loosest.
        let own_name = |entry: &HostEntry| vec![entry.name.clone()];
        let is_exact = |host: &SiteHost, name: &str| same_host(&host.name, name);
        assign(&own_name, is_exact);
        assign(&|entry| Vec::from_iter(self.client_name(&entry.name)), is_exact);
        assign(&own_name, |host, name| HostName::new(name).is_same_host(&host.name));
        assign(&own_name, SiteHost::is_called);
        assign(&|entry| self.resolved_names(entry), SiteHost::is_called);
        found
    }

    /// The aliases of an entry, and the names and addresses that the resolver knows for it. An entry that is collected as a client has
    /// none: it already has that client's name, and if the client has left, its address may belong to another host.
    fn resolved_names(&self, entry: &HostEntry) -> Vec<String> {
        if self.client_name(&entry.name).is_some() {
            return Vec::new();
        }
        let mut names = Vec::from_iter(self.aliases(&entry.name).cloned());
        if entry.port == SSH_PORT {
            names.extend(canonical_name(&entry.address));
            for address in self.resolve(&entry.address) {
                names.push(address.to_string());
                names.extend(name_of(address));
            }
        }
        names
    }

    /// Called after clog_wizard has added hosts. A listed host that is also a client of csync is no longer excluded. If the collector
    /// follows the site, that host is also marked as a client, so that it leaves the roster when csync removes it.
    pub(crate) fn mark_clients(&mut self) {
        let (listed, _) = self.coverage(&self.site);
        for (client, name) in listed {
            self.records.excluded.remove(&client);
            if self.site.is_followed {
                let login = Host {
                    name: client,
                    user: None,
                    port: None,
                };
                self.machine(&name).client.get_or_insert_with(|| login.to_string());
            }
        }
    }

    /// Returns a map from the names in the site to the names in the store, and the hosts of the site that are not listed.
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
                Some(entry) => {
                    listed.insert(host.name.clone(), entry.name.clone());
                }
                None => missing.push(describe(host)),
            }
        }
        (listed, missing)
    }
}

//! The hosts that `clog -w` and `-x` select among those that have logs.

use std::cell::RefCell;
use std::collections::HashMap;

use crate::tools::fan::targets::{SystemSources, unusable_list};
use dsau_base::diag::{Exit, Fail, stderr_line};
use dsau_base::hosts::{self, Host, HostFilter, HostName, HostSet};
use dsau_logs::store::Store;

pub(super) struct Selection {
    included: Vec<HostFilter>,
    excluded: Vec<HostFilter>,
    /// The hosts that `-w` names without patterns.
    literal_hosts: Vec<Host>,
    /// For each stored host, the former names, aliases and addresses by which the lists name it.
    other_names: HashMap<String, Vec<String>>,
    sources: RefCell<SystemSources>,
}

impl Selection {
    pub fn parse(store: &Store, included: &[String], excluded: &[String]) -> Result<Self, Fail> {
        let mut sources = SystemSources::default();
        if !nix::unistd::geteuid().is_root() {
            // Only root can read the groups of the policy. Other users get the copy in the store.
            sources.copied_groups = store.site().groups;
        }

        let mut parse = |option, lists: &[String]| -> Result<Vec<HostFilter>, Fail> {
            let parse = |list: &String| {
                HostFilter::parse(option, list, &mut sources).map_err(|error| unusable_list(Some(option), &error))
            };
            lists.iter().map(parse).collect()
        };
        let included_filters = parse("-w", included)?;
        let excluded_filters = parse("-x", excluded)?;
        let mut without_patterns = |lists: &[String]| -> Vec<Host> {
            lists
                .iter()
                .filter(|list| !list.contains(['*', '?']))
                .flat_map(|list| hosts::expand_with(list, &mut sources))
                .flatten()
                .collect()
        };
        let literal_hosts = without_patterns(included);
        let left_out = without_patterns(excluded);
        Ok(Selection {
            other_names: store.other_names(literal_hosts.iter().chain(&left_out)),
            literal_hosts,
            included: included_filters,
            excluded: excluded_filters,
            sources: RefCell::new(sources),
        })
    }

    fn other_names(&self, name: &str) -> impl Iterator<Item = &String> {
        self.other_names.get(name).into_iter().flatten()
    }

    /// Whether a host is selected. `known` are all hosts with logs. If `known` has both `web1` and `web1.example.com`, these
    /// may be different machines, and the resolver decides which of them a list means.
    pub fn contains(&self, name: &str, known: &[String]) -> bool {
        // A filter can only be applied to a set. So the name is put into a set, together with the known hosts that have the same
        // short name. The filter matches if the name is gone after `remove_from`.
        let has_name = |filter: &HostFilter, name: &str| {
            let mut set: HostSet = known
                .iter()
                .map(String::as_str)
                .filter(|other| HostName::new(name).is_alike(other))
                .chain([name])
                .flat_map(Host::named)
                .collect();
            filter.remove_from(&mut set, &mut *self.sources.borrow_mut());
            !Host::named(name).is_ok_and(|host| set.contains(&host))
        };
        let matches = |filter| has_name(filter, name) || self.other_names(name).any(|other| has_name(filter, other));
        // Without `-w`, all hosts are included.
        let is_included = self.included.is_empty() || self.included.iter().any(matches);
        is_included && !self.excluded.iter().any(matches)
    }

    /// Reports the names in `-w` that have no logs, so that a typing error does not look like a quiet host. Returns an error if
    /// no selected host has logs, and `Exit::Failed` if only some names have none, because the search can then go on.
    pub fn check(&self, known: &[String]) -> Result<Exit, Fail> {
        let mut unknown = self.literal_hosts.clone();
        unknown.retain(|host| {
            !known.iter().any(|name| {
                HostName::new(name).is_alike(&host.name) || self.other_names(name).any(|other| *other == host.name)
            })
        });

        let unknown = hosts::fold(&unknown);
        let has_lists = !self.included.is_empty() || !self.excluded.is_empty();
        if has_lists && !known.iter().any(|name| self.contains(name, known)) {
            let names = if unknown.is_empty() {
                "the selected hosts"
            } else {
                &unknown
            };
            return Err(Fail::usage(format!("no logs of {names}"))
                .hint("'clog --check' lists the hosts that logs are collected from"));
        }

        if unknown.is_empty() {
            return Ok(Exit::Done);
        }
        stderr_line(&format!("clog: no logs from {unknown}"));
        Ok(Exit::Failed)
    }
}

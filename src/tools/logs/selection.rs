//! The hosts that `clog -w` and `-x` select among those that have logs.

use std::cell::RefCell;

use crate::tools::fan::targets::{SystemSources, unusable_list};
use dsau_base::diag::{Exit, Fail, stderr_line};
use dsau_base::hosts::{self, Host, HostFilter, HostSet};

pub(super) struct Selection {
    included: Vec<HostFilter>,
    excluded: Vec<HostFilter>,
    /// The hosts that `-w` names without patterns.
    named: Vec<Host>,
    sources: RefCell<SystemSources>,
}

impl Selection {
    pub fn parse(included: &[String], excluded: &[String]) -> Result<Self, Fail> {
        let mut sources = SystemSources::default();
        let mut parse = |option, lists: &[String]| -> Result<Vec<HostFilter>, Fail> {
            let parse = |list: &String| {
                HostFilter::parse(option, list, &mut sources).map_err(|error| unusable_list(Some(option), &error))
            };
            lists.iter().map(parse).collect()
        };
        let (included_filters, excluded) = (parse("-w", included)?, parse("-x", excluded)?);
        let plain = included.iter().filter(|list| !list.contains(['*', '?']));
        let named = plain.flat_map(|list| hosts::expand_with(list, &mut sources)).flatten();
        Ok(Selection {
            named: named.collect(),
            included: included_filters,
            excluded,
            sources: RefCell::new(sources),
        })
    }

    /// Where `known` has a host's name in another spelling too, the two may be namesakes, and the resolver decides.
    pub fn contains(&self, name: &str, known: &[String]) -> bool {
        let alike = || {
            known
                .iter()
                .map(String::as_str)
                .filter(|other| hosts::HostName::new(name).is_alike(other))
        };
        let matches = |filter: &HostFilter| {
            let mut set: HostSet = alike().chain([name]).flat_map(Host::named).collect();
            filter.remove_from(&mut set, &mut *self.sources.borrow_mut());
            !Host::named(name).is_ok_and(|host| set.contains(&host))
        };
        (self.included.is_empty() || self.included.iter().any(matches)) && !self.excluded.iter().any(matches)
    }

    /// Reports the names in `-w` that have no logs, so that a typing error does not look like a quiet host.
    pub fn check(&self, known: &[String]) -> Result<Exit, Fail> {
        let mut unknown = self.named.clone();
        unknown.retain(|host| !known.iter().any(|name| hosts::HostName::new(name).is_alike(&host.name)));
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

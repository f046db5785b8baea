//! The hosts that `clog -w` and `-x` select among those that have logs.

use crate::tools::fan::targets::{SystemSources, unusable_list};
use dsau_base::diag::{Exit, Fail, stderr_line};
use dsau_base::hosts::{self, Host, HostFilter, HostSet};
use dsau_logs::store::first_label;

pub(super) struct Selection {
    included: Vec<HostFilter>,
    excluded: Vec<HostFilter>,
}

impl Selection {
    pub fn parse(included: &[String], excluded: &[String]) -> Result<Self, Fail> {
        let mut sources = SystemSources::default();
        let mut parse = |option, lists: &[String]| -> Result<Vec<HostFilter>, Fail> {
            let parse = |list: &String| {
                HostFilter::parse(list, &mut sources).map_err(|error| unusable_list(Some(option), &error))
            };
            lists.iter().map(parse).collect()
        };
        Ok(Selection {
            included: parse("-w", included)?,
            excluded: parse("-x", excluded)?,
        })
    }

    /// A host is also selected by its name without the domain.
    pub fn contains(&self, name: &str) -> bool {
        let matches = |filter: &HostFilter| {
            let mut names = spellings([name]);
            filter.keep_in(&mut names);
            !names.is_empty()
        };
        (self.included.is_empty() || self.included.iter().any(matches)) && !self.excluded.iter().any(matches)
    }

    /// Reports the names in `-w` that have no logs, so that a typing error does not look like a quiet host.
    pub fn check(&self, known: &[&str]) -> Result<Exit, Fail> {
        let (all, none) = (spellings(known.iter().copied()), HostSet::new());
        let mut unknown = HostSet::new();
        for (_, hosts) in self.included.iter().flat_map(|filter| filter.without_match(&none)) {
            unknown.add(hosts);
        }
        unknown.minus(&all);
        let unknown = hosts::fold(&unknown.into_iter().collect::<Vec<_>>());
        let has_lists = !self.included.is_empty() || !self.excluded.is_empty();
        if has_lists && !known.iter().any(|name| self.contains(name)) {
            let names = if unknown.is_empty() {
                "the selected hosts"
            } else {
                &unknown
            };
            return Err(Fail::usage(format!("no logs of {names}")).hint("'clog --check' lists the collected hosts"));
        }
        if unknown.is_empty() {
            return Ok(Exit::Done);
        }
        stderr_line(&format!("clog: no logs of {unknown}"));
        Ok(Exit::Failed)
    }
}

fn spellings<'a>(names: impl IntoIterator<Item = &'a str>) -> HostSet {
    let names = names.into_iter().flat_map(|name| [name, first_label(name)]);
    names.flat_map(Host::named).collect()
}

//! `--facts`: the system, kernel, uptime, needed reboot and pending updates of each host, as a table.

use std::collections::BTreeMap;

use super::lines::age;
use crate::tools::cf::host_list::folded;
use crate::tools::fan::table::{Align, Table};
use dsau_base::text::duration_text;
use dsau_master::fleet::Overview;

const HEAD: &[(&str, Align)] = &[
    ("HOST", Align::Left),
    ("SYSTEM", Align::Left),
    ("KERNEL", Align::Left),
    ("UPTIME", Align::Left),
    ("REBOOT", Align::Left),
    ("UPDATES", Align::Left),
    ("SEEN", Align::Left),
];

pub(super) fn table(overview: &Overview) -> Table {
    let mut table = Table::new(HEAD);
    for host in &overview.hosts {
        let facts = host.facts.clone().unwrap_or_default();
        let uptime = host.facts.as_ref().map(|facts| duration_text(facts.uptime));
        let cells = [
            host.name.clone(),
            facts.system.clone(),
            facts.kernel.clone(),
            uptime.unwrap_or_default(),
            facts.reboot_word().into(),
            facts.updates_text(),
            host.runs
                .last()
                .map_or("never".into(), |run| age(overview.now - run.at)),
        ];
        table.add_row(cells.map(|cell| if cell.is_empty() { "-".into() } else { cell }).into());
    }
    table
}

/// Each reason for a reboot once, with its hosts.
pub(super) fn reasons(overview: &Overview) -> Vec<String> {
    let mut hosts = BTreeMap::<&str, Vec<&str>>::new();
    for host in &overview.hosts {
        if let Some(facts) = host.facts.as_ref().filter(|facts| !facts.reboot_reason.is_empty()) {
            hosts.entry(&facts.reboot_reason).or_default().push(&host.name);
        }
    }
    hosts
        .iter()
        .map(|(reason, hosts)| format!("reboot of {}: {reason}", folded(hosts)))
        .collect()
}

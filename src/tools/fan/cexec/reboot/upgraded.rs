//! What `--upgrade` has changed, gathered across the hosts.

use std::collections::{BTreeMap, BTreeSet};
use std::io;

use bstr::BString;

use dsau_base::diag::{Out, harmless};
use dsau_base::hosts;
use dsau_fanout::fan::reboot::Entry;

/// For each line of the upgrade: the entries that have printed it. A host repeats its output after a lost connection.
#[derive(Default)]
pub(super) struct Upgraded(BTreeMap<BString, BTreeSet<usize>>);

impl Upgraded {
    pub fn add(&mut self, entry: usize, line: &[u8]) {
        self.0.entry(line.into()).or_default().insert(entry);
    }

    pub fn count(&self, entry: usize) -> usize {
        self.0.values().filter(|entries| entries.contains(&entry)).count()
    }

    /// Each package once, below the hosts that got it. The largest group comes first.
    pub fn print(&self, entries: &[Entry]) -> io::Result<()> {
        let mut groups = BTreeMap::<_, Vec<&BString>>::new();
        for (line, hosts) in &self.0 {
            groups
                .entry((std::cmp::Reverse(hosts.len()), hosts))
                .or_default()
                .push(line);
        }

        let mut out = Out::stdout();
        for ((_, hosts), lines) in groups {
            out.line(format!(
                "upgraded on {}:",
                hosts::fold(hosts.iter().map(|at| &entries[*at].host))
            ))?;
            lines
                .iter()
                .try_for_each(|line| out.line([b"  ", &harmless(line)[..]].concat()))?;
        }
        Ok(())
    }
}

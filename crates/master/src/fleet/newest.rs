//! Which of the records of a host has its last run.

use std::collections::HashMap;
use std::io;

use super::names::{same_name, short};
use super::{Archive, RunReport, StoredReport};
use crate::Master;

/// The report of the last run of each host. A host is found by its name, with or without domain, or by its address.
#[derive(Debug, Default)]
pub struct NewestReports {
    reports: Vec<StoredReport>,
    /// Indices by short name in lower case, and by address.
    by_host: HashMap<String, Vec<usize>>,
}

impl NewestReports {
    /// Reads both archives of a master. Takes no lock.
    pub fn read(master: &Master) -> io::Result<NewestReports> {
        let reports = Archive::of_master(master).with_other()?;
        let mut by_host: HashMap<String, Vec<usize>> = HashMap::new();
        for (at, stored) in reports.iter().enumerate() {
            for name in [&stored.name, &stored.address]
                .into_iter()
                .filter(|name| !name.is_empty())
            {
                by_host.entry(short(name).to_ascii_lowercase()).or_default().push(at);
            }
        }
        Ok(NewestReports { reports, by_host })
    }

    /// `host` is a name or address as `cfrun.hosts` has it.
    pub fn of(&self, host: &str) -> Option<&RunReport> {
        let found = self.by_host.get(&short(host).to_ascii_lowercase())?;
        let records = found.iter().map(|at| &self.reports[*at]);
        let records = records.filter(|stored| same_name(&stored.name, host) || stored.address == host);
        let newest = last_run(&Vec::from_iter(records), jiff::Timestamp::now().as_millisecond());
        newest.map(|stored| &stored.report)
    }
}

/// The record with the last run, among those of one host. `now` is in milliseconds since the epoch.
pub(super) fn last_run<'a>(records: &[&'a StoredReport], now: i64) -> Option<&'a StoredReport> {
    // cfrun files its copy of a report after the confirmation, by which time the host may have run again.
    let is_superseded = |stored: &StoredReport| records.iter().any(|other| other.has_run_since(&stored.report));
    let all = || records.iter().copied();
    let newest = all().max_by_key(|stored| (!is_superseded(stored), stored.position(now)))?;
    // A pushed run is reported twice. The copy of cfservd knows the revision of an older client.
    let copies = all().filter(|stored| stored.report.is_same_run(&newest.report));
    copies.max_by_key(|stored| (!stored.address.is_empty(), stored.position(now)))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::Site;

    fn run(began: i64) -> RunReport {
        RunReport {
            began,
            ..RunReport::default()
        }
    }

    #[test]
    fn last_run_is_found_after_steps_of_both_clocks() {
        let site = Site::new();
        let (own, records) = (Archive::of_node(site.master.paths()), Archive::of_master(&site.master));
        let last = |host: &str| {
            NewestReports::read(&site.master)
                .unwrap()
                .of(host)
                .map(|report| report.began)
        };
        own.file(b"key", "10.0.0.1", "c1.x", run(900), 1 << 33).unwrap();
        records.file_pushed("c1", run(800)).unwrap();
        assert_eq!(last("c1"), Some(800));
        own.file(b"reinstalled", "10.0.0.1", "c1.x", run(700), 5).unwrap();
        assert_eq!(["C1", "c1.x", "10.0.0.1"].map(last), [Some(700); 3]);
        assert_eq!(last("c2"), None);
    }

    #[test]
    fn late_copy_of_a_push_hides_no_later_run() {
        let site = Site::new();
        for began in [20, 10] {
            let own = Archive::of_node(site.master.paths());
            own.file(b"key", "10.0.0.1", "c1", run(began), 5).unwrap();
        }
        Archive::of_master(&site.master).file_pushed("c1", run(20)).unwrap();
        assert_eq!(NewestReports::read(&site.master).unwrap().of("c1"), Some(&run(10)));
    }
}

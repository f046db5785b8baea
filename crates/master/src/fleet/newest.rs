//! Finds the report of the last run of a host.
//!
//! A master may have several records of one host: `cfservd` files the reports that the host sends, and `cfrun` files those that answer a
//! push, each in its own [`Archive`]. The same run can therefore be in two records.

use std::collections::HashMap;
use std::io;

use serde::Deserialize;

use super::{Archive, RunReport, StoredReport};
use crate::Master;
use crate::names::{Namesakes, index_key};
use crate::registry::Registry;

/// Finds the report of the last run of a host: by its name, with or without domain, or by its address. Only the names of the files
/// are kept in memory.
#[derive(Debug, Default)]
pub struct NewestReports {
    archives: Vec<Archive>,
    /// Tells which listed host a short name means.
    namesakes: Namesakes,
    /// The files that may have a record of a host, by its short name in lower case, and by its address.
    by_host: HashMap<String, Vec<RecordFile>>,
}

#[derive(Debug)]
struct RecordFile {
    /// An index into [`NewestReports::archives`].
    archive: usize,
    name: String,
}

/// The fields of a [`StoredReport`] that say whose it is.
#[derive(Default, Deserialize)]
#[serde(default)]
struct Sender {
    name: String,
    address: String,
}

impl NewestReports {
    /// Looks through both archives of a master. Takes no lock.
    pub fn read(master: &Master) -> io::Result<NewestReports> {
        let archives = Vec::from_iter(Archive::of_master(master).with_other());
        let mut by_host: HashMap<String, Vec<_>> = HashMap::new();
        for (number, archive) in archives.iter().enumerate() {
            for file in archive.files()? {
                let Sender { name, address } = archive.read(&file).unwrap_or_default();
                for host in [name, address] {
                    if host.is_empty() {
                        continue;
                    }
                    let files = by_host.entry(index_key(&host)).or_default();
                    // Most hosts have one or two files, and a vector would allocate room for four.
                    files.reserve_exact(1);
                    files.push(RecordFile {
                        archive: number,
                        name: file.clone(),
                    });
                }
            }
        }

        let listed = Registry::default().listed_hosts(master).unwrap_or_default();
        Ok(NewestReports {
            archives,
            namesakes: Namesakes::among(listed.keys()),
            by_host,
        })
    }

    /// The report of the last run of `host`, which is a name or address as `cfrun.hosts` has it.
    pub fn of(&self, host: &str) -> Option<RunReport> {
        let files = self.by_host.get(&index_key(host))?;
        let is_of_host = |stored: &StoredReport| self.namesakes.means(&stored.name, host) || stored.address == host;
        let records: Vec<StoredReport> = files
            .iter()
            .filter_map(|file| self.archives[file.archive].read(&file.name))
            .filter(is_of_host)
            .collect();

        let candidates: Vec<&StoredReport> = records.iter().collect();
        let newest = last_run(&candidates, jiff::Timestamp::now().as_millisecond())?;
        Some(newest.report.clone())
    }
}

/// The record with the last run, among those of one host. `now` is in milliseconds since the epoch.
pub(super) fn last_run<'a>(records: &[&'a StoredReport], now: i64) -> Option<&'a StoredReport> {
    // The record that was filed last need not have the last run: cfrun files its copy of a report after the confirmation, by which
    // time the host may have run again. So a record ranks lowest if another record has both its run and a later one.
    let is_superseded = |stored: &StoredReport| records.iter().any(|other| other.has_run_since(&stored.report));
    let newest = records
        .iter()
        .max_by_key(|stored| (!is_superseded(stored), stored.position(now)))?;

    // A pushed run is in two records. That of cfservd is preferred, because it has the address.
    let is_from_cfservd = |stored: &StoredReport| !stored.address.is_empty();
    records
        .iter()
        .copied()
        .filter(|stored| stored.report.is_same_run(&newest.report))
        .max_by_key(|stored| (is_from_cfservd(stored), stored.position(now)))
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
        let own = Archive::of_node(site.master.paths());
        let records = Archive::of_master(&site.master);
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
    fn run_of_a_namesake_does_not_count() {
        let site = Site::new();
        site.write("inputs/cfrun.hosts", "web\nweb.dc2\n");
        Archive::of_master(&site.master)
            .file_pushed("web.dc2", run(20))
            .unwrap();
        let newest = NewestReports::read(&site.master).unwrap();
        assert_eq!(["web", "web.dc2"].map(|host| newest.of(host)), [None, Some(run(20))]);
    }

    #[test]
    fn late_copy_of_a_push_hides_no_later_run() {
        let site = Site::new();
        for began in [20, 10] {
            let own = Archive::of_node(site.master.paths());
            own.file(b"key", "10.0.0.1", "c1", run(began), 5).unwrap();
        }
        Archive::of_master(&site.master).file_pushed("c1", run(20)).unwrap();
        assert_eq!(NewestReports::read(&site.master).unwrap().of("c1"), Some(run(10)));
    }
}

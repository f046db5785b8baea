//! The reports of the clients, on their master: one file for each host, with its newest report and its recent runs.
//!
//! A report is filed under the key that the client has proved and the name that the master knows it by, so that nobody can
//! report for another host, and members of a cluster, which share a key, stay apart. Files are replaced atomically but not
//! synced: a lost report is replaced by the next run.
//!
//! There are two archives. cfservd writes to the state directory of its machine. The records of the master, which move with
//! a highly available one, get the reports of pushes from cfrun and copies of the others from [`Archive::publish`].

use std::fs;
use std::io;
use std::path::{Path, PathBuf};
use std::thread;
use std::time::SystemTime;

use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

use super::history::{self, PastRun};
use super::{PromiseNote, RunReport, sequence};
use crate::names::{Namesakes, index_key};
use crate::{Master, attempts};
use dsau_base::hosts::HostName;
use dsau_base::sys::Paths;
use dsau_base::text::same_host;
use dsau_transfer::fsx::is_temporary;
use dsau_transfer::state::{Pause, RunningAverage, Store};

const FOLDER: &str = "fleet";
/// Files in each of the 256 directories below [`FOLDER`], which keep the cost of a report independent of the number of hosts.
/// A new host beyond that replaces the one that has been silent for the longest time.
const MAX_FILES: usize = 200;

/// The reports in one directory.
#[derive(Clone, Debug)]
pub struct Archive {
    dir: PathBuf,
    /// The directory of the master's other archive. New reports are numbered after those in it.
    other: Option<PathBuf>,
}

/// A report as the master keeps it.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct StoredReport {
    /// The address that the client came from; empty for the report of a push.
    pub address: String,
    /// Its name, as the master knows it; may be empty.
    pub name: String,
    /// The arrival of the report, in seconds since the epoch, by the clock of the master.
    pub received: i64,
    /// Milliseconds to add to `received`.
    pub received_millis: u16,
    /// The number that orders this report among the reports and calls of this master. With 0, the report is ordered by its arrival.
    pub sequence: i64,
    /// Seconds between reports.
    pub interval: RunningAverage,
    /// The arrival of the first report in the present series of failed runs, as in `received`. It is 0 if the last run did not fail.
    pub failing_since: i64,
    /// The last run that changed something.
    pub last_change: Option<LastChange>,
    /// The newest report.
    pub report: RunReport,
    /// The recent runs, the oldest first.
    pub runs: Vec<PastRun>,
    /// In a published copy: the member of the cluster that received the report.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub receiver: String,
}

impl StoredReport {
    /// The arrival in milliseconds since the epoch.
    pub fn arrival(&self) -> i64 {
        self.received
            .saturating_mul(1000)
            .saturating_add(self.received_millis.into())
    }

    /// The pause of its host, unless that has ended by `now`, which is in milliseconds since the epoch.
    pub(super) fn pause(&self, now: i64) -> Option<Pause> {
        // A pause ends by the clock of its host, so add the age of the report to the host's time in it.
        let host_time = self.report.began.saturating_add(now / 1000 - self.received);
        let mut pause = self.report.pause.clone()?;
        pause.expire(host_time);
        pause.others.retain(|other| !other.is_over);
        Some(pause).filter(|pause| !pause.is_over)
    }

    /// The sort key among reports and calls. `now` is in milliseconds since the epoch.
    pub(super) fn position(&self, now: i64) -> i64 {
        sequence::position(self.sequence, self.arrival(), now)
    }

    /// Whether this record has the run of `report`, and also a later run. A run is identified by its start and its duration.
    pub(super) fn has_run_since(&self, report: &RunReport) -> bool {
        let is_meant = |run: &PastRun| (run.began, run.millis) == (report.began, report.millis);
        let is_last = (self.report.began, self.report.millis) == (report.began, report.millis);
        !is_last && self.runs.iter().any(is_meant)
    }

    /// Makes a report the newest one. `next_sequence` gets the time of arrival, and returns the sequence number.
    fn add(&mut self, report: RunReport, now: i64, next_sequence: impl FnOnce(i64) -> i64) {
        if self.received > 0 && now > self.received {
            self.interval.add((now - self.received) as f64);
        }
        self.failing_since = match (report.has_failed(), self.failing_since) {
            (false, _) => 0,
            (true, 0) => now,
            (true, since) => since,
        };

        if !report.changes.is_empty() {
            self.last_change = Some(LastChange {
                at: now,
                changes: report.changes.clone(),
            });
        }

        // `now` has only whole seconds. The milliseconds come from the clock, which may have reached the next second.
        let clock = jiff::Timestamp::now();
        self.received = now;
        self.received_millis = match clock.as_second() - now {
            0 => u16::try_from(clock.subsec_millisecond()).unwrap_or_default(),
            1 => 999,
            _ => 0,
        };
        self.sequence = next_sequence(self.arrival());
        self.runs.push(PastRun {
            sequence: self.sequence,
            ..PastRun::of(&report, now)
        });
        history::limit(&mut self.runs);
        self.report = report;
    }
}

/// The last changes of a host.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct LastChange {
    /// In seconds since the epoch, by the clock of the master.
    pub at: i64,
    /// The promises that were repaired.
    pub changes: Vec<PromiseNote>,
}

fn file_of(parts: &[&[u8]]) -> String {
    let digest = blake3::hash(&parts.concat()).to_hex();
    format!("{FOLDER}/{}/{}", &digest[..2], &digest[2..32])
}

fn pushed_file_of(name: &str) -> String {
    file_of(&[b"push ", name.to_ascii_lowercase().as_bytes()])
}

impl Archive {
    /// The archive in this directory: the state directory, or the records of the master. To file reports, use
    /// [`Archive::of_node`] or [`Archive::of_master`], which keep the order between the two.
    pub fn below(dir: &Path) -> Self {
        Archive {
            dir: dir.to_path_buf(),
            other: None,
        }
    }

    /// The archive in the state directory of this machine.
    pub fn of_node(paths: &Paths) -> Self {
        Archive {
            dir: paths.state(),
            other: Master::find(paths).ok().map(|master| master.records().into()),
        }
    }

    /// The archive in the records of the master.
    pub fn of_master(master: &Master) -> Self {
        Archive {
            dir: master.records().into(),
            other: Some(master.paths().state()),
        }
    }

    /// A number above those of all earlier reports and calls; 0 if the counter cannot be written.
    pub fn next_sequence(&self) -> i64 {
        self.sequence_at(jiff::Timestamp::now().as_millisecond())
    }

    fn sequence_at(&self, now: i64) -> i64 {
        let number = sequence::next(&self.dir, self.other.as_deref(), now, highest);
        let warn = |error: &io::Error| ::log::info!("cannot update the counter in {}: {error}", self.dir.display());
        number.inspect_err(warn).unwrap_or_default()
    }

    /// Files the report of the host with this key, a SubjectPublicKeyInfo. `name` is empty if the address has none.
    pub fn file(&self, key: &[u8], address: &str, name: &str, report: RunReport, now: i64) -> io::Result<()> {
        let store = Store::open(&self.dir)?;
        let host = if name.is_empty() {
            address
        } else {
            HostName::new(name).short()
        };
        let file = file_of(&[key, b" ", host.to_ascii_lowercase().as_bytes()]);
        let mut stored = match read(&store, &file) {
            Some(known) => known,
            None => {
                self.make_room(&file)?;
                StoredReport::default()
            }
        };
        if !name.is_empty() {
            name.clone_into(&mut stored.name);
        }
        address.clone_into(&mut stored.address);
        stored.add(report, now, |arrival| self.sequence_at(arrival));
        write(&store, &file, &stored)
    }

    /// Files the report that a host of `cfrun.hosts` gave in answer to a push. Those of dry and partial runs say nothing about
    /// its state, and are ignored.
    pub fn file_pushed(&self, name: &str, report: RunReport) -> io::Result<()> {
        if report.dry || report.partial {
            return Ok(());
        }
        let store = Store::open(&self.dir)?;
        let file = pushed_file_of(name);
        let mut stored: StoredReport = read(&store, &file).unwrap_or_default();
        name.clone_into(&mut stored.name);
        stored.add(report, jiff::Timestamp::now().as_second(), |arrival| {
            self.sequence_at(arrival)
        });
        write(&store, &file, &stored)
    }

    /// Copies the reports that have changed to the records of the master, where the next owner of its package finds them.
    /// `node` is the name of this machine.
    pub fn publish(&self, records: &Path, node: &str) -> io::Result<()> {
        let own = Store::reading(&self.dir);
        let shared = Store::open(records)?;
        sequence::publish(&self.dir, records, jiff::Timestamp::now().as_millisecond(), highest)?;
        for file in self.files()? {
            let copy = format!("{file}.{}", HostName::new(node).short());
            let Some(written) = modified(&self.dir.join(&file)) else {
                continue;
            };
            if modified(&records.join(&copy)).is_some_and(|copied| copied == written) {
                continue;
            }
            if let Some(mut stored) = read::<StoredReport>(&own, &file) {
                node.clone_into(&mut stored.receiver);
                write(&shared, &copy, &stored)?;
                fs::File::open(records.join(&copy))?.set_modified(written)?;
            }
        }
        Ok(())
    }

    /// All reports; a host may have several. Damaged files are left out.
    pub fn all(&self) -> io::Result<Vec<StoredReport>> {
        /// The fewest files for which a thread is started.
        const MIN_SHARE: usize = 500;
        let store = Store::reading(&self.dir);
        let files = self.files()?;
        let read_all = |files: &[String]| Vec::from_iter(files.iter().filter_map(|file| read(&store, file)));
        let threads = thread::available_parallelism().map_or(1, usize::from);
        let mut shares = files.chunks(files.len().div_ceil(threads).max(MIN_SHARE));
        let first_share = shares.next().unwrap_or_default();
        thread::scope(|scope| {
            let spawn = |share| thread::Builder::new().spawn_scoped(scope, move || read_all(share));
            let workers: Vec<_> = shares.map(|share| (share, spawn(share))).collect();
            let mut all = read_all(first_share);
            for (share, worker) in workers {
                // If a thread cannot be started or has failed, this one reads its share.
                let reports = worker.ok().and_then(|worker| worker.join().ok());
                all.extend(reports.unwrap_or_else(|| read_all(share)));
            }
            Ok(all)
        })
    }

    /// This archive, and the other one of the master.
    pub(super) fn with_other(&self) -> impl Iterator<Item = Archive> {
        [self.dir.as_path()]
            .into_iter()
            .chain(self.other.as_deref())
            .map(Archive::below)
    }

    /// One of [`Archive::files`], or as much of it as `T` has fields for. `None` if it is damaged or gone.
    pub(super) fn read<T: DeserializeOwned>(&self, file: &str) -> Option<T> {
        read(&Store::reading(&self.dir), file)
    }

    /// Removes the reports of the host with this name or address; gives how many. A short name does not stand for several hosts.
    pub fn retire(&self, host: &str) -> io::Result<usize> {
        let has_address = |stored: &StoredReport| !host.is_empty() && stored.address == host;
        let found = self.select(|stored| has_address(stored) || index_key(&stored.name) == index_key(host))?;
        let reports: Vec<_> = found.iter().map(|(_, stored)| stored).collect();
        let own = found
            .iter()
            .filter(|(_, stored)| has_address(stored) || is_name_of(&stored.name, host, &reports));
        self.remove(own.map(|(file, _)| file))
    }

    /// Removes reports that arrived before `oldest`; gives how many.
    pub fn forget(&self, oldest: i64) -> io::Result<usize> {
        let obsolete = self.select(|stored| stored.received < oldest)?;
        self.remove(obsolete.iter().map(|(file, _)| file))
    }

    /// Some reports, each with its file.
    fn select(&self, is_wanted: impl Fn(&StoredReport) -> bool) -> io::Result<Vec<(String, StoredReport)>> {
        let with_report = |file: String| self.read(&file).filter(&is_wanted).map(|stored| (file, stored));
        Ok(self.files()?.into_iter().filter_map(with_report).collect())
    }

    fn remove<'a>(&self, files: impl Iterator<Item = &'a String>) -> io::Result<usize> {
        let mut count = 0;
        for file in files {
            fs::remove_file(self.dir.join(file))?;
            count += 1;
        }
        Ok(count)
    }

    /// The files of the reports, below the directory.
    pub(super) fn files(&self) -> io::Result<Vec<String>> {
        self.files_in(FOLDER)
    }

    fn files_in(&self, folder: &str) -> io::Result<Vec<String>> {
        let entries = match fs::read_dir(self.dir.join(folder)) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(Vec::new()),
            entries => entries?,
        };
        let mut files = Vec::new();
        for entry in entries.flatten() {
            let path = format!("{folder}/{}", entry.file_name().to_string_lossy());
            if entry.file_type()?.is_dir() {
                files.extend(self.files_in(&path)?);
            } else if !is_temporary(entry.file_name().as_encoded_bytes().into()) {
                files.push(path);
            }
        }
        Ok(files)
    }

    /// Makes room for the file `new`: if its directory is full, the file that has not been written for the longest time is removed.
    fn make_room(&self, new: &str) -> io::Result<()> {
        let files = self.files_in(new.rsplit_once('/').map_or(FOLDER, |(folder, _)| folder))?;
        if files.len() < MAX_FILES {
            return Ok(());
        }
        if let Some(oldest) = files.iter().min_by_key(|file| modified(&self.dir.join(file))) {
            fs::remove_file(self.dir.join(oldest))?;
        }
        Ok(())
    }
}

/// Whether `recorded`, the name in a report, means `host`. `reports` are all that have the short name of that host. Names that differ,
/// such as `web1` and `web1.example.com`, may be one host or two.
fn is_name_of(recorded: &str, host: &str, reports: &[&StoredReport]) -> bool {
    if same_host(recorded, host) {
        return !host.is_empty();
    }

    let addresses = |name: &str| {
        reports
            .iter()
            .filter(|stored| same_host(&stored.name, name))
            .map(|stored| stored.address.as_str())
            .collect::<Vec<_>>()
    };
    let of_recorded = addresses(recorded);
    let of_host = addresses(host);
    // Each address of the one name with each of the other. The report of a push has an empty address.
    let pairs = || of_recorded.iter().flat_map(|a| of_host.iter().map(move |b| (a, b)));
    let shares_address = pairs().any(|(a, b)| a == b && !b.is_empty());
    // Two names are two hosts if they report from different addresses, or if both answer pushes, which leave no address.
    let are_two = !shares_address && pairs().any(|(a, b)| a.is_empty() == b.is_empty());

    // Otherwise they are one host if the names fit each other, and the short name is not ambiguous among the full names.
    let full_names = reports
        .iter()
        .map(|stored| &stored.name)
        .filter(|name| HostName::new(name).domain().is_some());
    !are_two && Namesakes::among(full_names).means(recorded, host) && HostName::new(host).can_mean(recorded)
}

fn modified(path: &Path) -> Option<SystemTime> {
    path.metadata().and_then(|meta| meta.modified()).ok()
}

fn read<T: DeserializeOwned>(store: &Store, file: &str) -> Option<T> {
    let (body, _) = store.cached(file)?;
    serde_json::from_slice(&body).ok()
}

fn write(store: &Store, file: &str, stored: &StoredReport) -> io::Result<()> {
    Store::open(&store.dir().join(FOLDER))?;
    store.cache(file, &serde_json::to_vec(stored).map_err(io::Error::other)?)
}

/// The highest number or time in a directory, where a new or damaged counter starts.
pub(super) fn highest(dir: &Path) -> i64 {
    let reports = Archive::below(dir).all().unwrap_or_default();
    let reports = reports.iter().map(|stored| stored.sequence.max(stored.arrival()));
    let calls = attempts::read(dir).unwrap_or_default();
    let calls = calls.values().map(|attempt| attempt.sequence.max(attempt.ended()));
    reports.chain(calls).max().unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn report(failed: u64, changes: usize) -> RunReport {
        RunReport {
            failed,
            changes: vec![PromiseNote::new("r", "p", "t".repeat(400)); changes],
            ..RunReport::default()
        }
    }

    #[test]
    fn hosts_with_one_key_keep_their_own_reports() {
        let dir = tempfile::tempdir().unwrap();
        let archive = Archive::below(&dir.path().join("state"));
        assert!(archive.all().unwrap().is_empty());
        archive.file(b"key", "10.0.0.1", "n1", report(0, 2), 100).unwrap();
        archive.file(b"key", "10.0.0.2", "n2", report(0, 0), 100).unwrap();
        archive.file(b"key", "10.0.0.9", "n1.x", report(1, 0), 160).unwrap();
        archive.file(b"key", "10.0.0.9", "n1", report(1, 0), 220).unwrap();

        let all = archive.all().unwrap();
        assert_eq!(all.len(), 2);
        let one = all.iter().find(|stored| stored.name == "n1").unwrap();
        assert_eq!((&*one.address, one.received, one.failing_since), ("10.0.0.9", 220, 160));
        assert_eq!(
            one.last_change.as_ref().map(|last| (last.at, last.changes.len())),
            Some((100, 2))
        );
        assert_eq!((one.interval.count, one.interval.average, one.runs.len()), (2, 60.0, 3));
        assert_eq!(archive.retire("N2.example.com").unwrap(), 1);
        assert_eq!(archive.forget(300).unwrap(), 1);
    }

    #[test]
    fn namesakes_are_retired_singly() {
        let dir = tempfile::tempdir().unwrap();
        let archive = Archive::below(dir.path());
        for name in ["web.dc1", "web.dc2"] {
            archive.file_pushed(name, report(0, 0)).unwrap();
        }
        assert_eq!(
            ["web", "web.dc1", "web"].map(|name| archive.retire(name).unwrap()),
            [0, 1, 1]
        );
    }

    #[test]
    fn short_name_may_be_a_host_of_its_own() {
        for [gone, staying] in [["web", "web.dc2"], ["web.dc2", "web"]] {
            let dir = tempfile::tempdir().unwrap();
            let archive = Archive::below(dir.path());
            for (name, address) in [(gone, "192.0.2.1"), (staying, "192.0.2.2")] {
                archive.file(name.as_bytes(), address, name, report(0, 0), 100).unwrap();
                archive.file_pushed(name, report(0, 0)).unwrap();
            }
            assert_eq!(archive.retire(gone).unwrap(), 2);
            assert!(archive.all().unwrap().iter().all(|stored| stored.name == staying));
        }
    }

    #[test]
    fn storage_of_a_host_is_bounded() {
        let dir = tempfile::tempdir().unwrap();
        let archive = Archive::below(dir.path());
        archive.file(b"key", "10.0.0.1", "c1", report(1, 0), 1).unwrap();
        for now in 2..100 {
            archive.file(b"key", "10.0.0.1", "c1", report(0, 0), now).unwrap();
        }

        // The failure outlives the quiet runs after it.
        assert_eq!(archive.all().unwrap()[0].runs[0].at, 1);
        for now in 100..170 {
            archive.file(b"key", "10.0.0.1", "c1", report(1, 40), now).unwrap();
        }

        let file = dir.path().join(&archive.files().unwrap()[0]);
        assert!(file.metadata().unwrap().len() < 80_000);
        assert_eq!(archive.all().unwrap()[0].runs.len(), 50);
    }

    #[test]
    fn published_copies_follow_their_reports() {
        let dir = tempfile::tempdir().unwrap();
        let archive = Archive::below(&dir.path().join("state"));
        let records = dir.path().join("records");
        for (failed, now) in [(0, 100), (1, 200)] {
            archive.file(b"key", "10.0.0.1", "c1", report(failed, 0), now).unwrap();
            let file = fs::File::open(archive.dir.join(&archive.files().unwrap()[0])).unwrap();
            file.set_modified(jiff::Timestamp::from_second(now).unwrap().try_into().unwrap())
                .unwrap();
            archive.publish(&records, "n1.x").unwrap();
            let all = Archive::below(&records).all().unwrap();
            assert_eq!(
                (all.len(), all[0].report.failed, &*all[0].receiver),
                (1, failed, "n1.x")
            );
        }
    }

    #[test]
    fn damaged_report_is_left_out() {
        let dir = tempfile::tempdir().unwrap();
        let archive = Archive::below(dir.path());
        archive.file(b"one", "10.0.0.1", "c1", report(0, 0), 100).unwrap();
        for file in archive.files().unwrap() {
            fs::write(dir.path().join(file), "junk").unwrap();
        }
        assert!(archive.all().unwrap().is_empty());
        archive.file(b"one", "10.0.0.1", "c1", report(0, 0), 100).unwrap();
        assert_eq!(archive.all().unwrap().len(), 1);
    }
}

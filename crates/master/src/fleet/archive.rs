//! The newest report of each client, on its master: one file for each key in the folder `fleet` of the state directory.
//!
//! A report is filed under the key that the client has proved, so that nobody can report for another host. Files are
//! replaced atomically but not synced: a lost report is replaced by the next run.

use std::io;
use std::path::{Path, PathBuf};

use serde::{Deserialize, Serialize};

use super::{PromiseNote, RunReport};
use dsau_transfer::state::{RunningAverage, Store};

const FOLDER: &str = "fleet";
/// Hosts with a report. A new one beyond that replaces the one that has been silent for the longest time.
const MAX_HOSTS: usize = 20_000;

/// The reports that a master has.
#[derive(Clone, Debug)]
pub struct Archive(PathBuf);

/// A report as the master keeps it.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct StoredReport {
    /// The address that the client came from.
    pub address: String,
    /// Its name, as the master knows it; may be empty.
    pub name: String,
    /// The arrival of the report, in seconds since the epoch, by the clock of the master.
    pub received: i64,
    /// Seconds between reports.
    pub interval: RunningAverage,
    /// The first report of the failures that last until now; 0 if there are none.
    pub failing_since: i64,
    /// The last run that changed something.
    pub last_change: Option<LastChange>,
    /// The newest report.
    pub report: RunReport,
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

impl Archive {
    /// The archive in this state directory.
    pub fn below(state: &Path) -> Self {
        Archive(state.to_path_buf())
    }

    /// Files the report of the host with this key. `key` is its SubjectPublicKeyInfo; an empty `name` keeps the known one.
    pub fn file(&self, key: &[u8], address: &str, name: &str, report: RunReport, now: i64) -> io::Result<()> {
        let store = Store::open(&self.0)?;
        let file = format!("{FOLDER}/{}", &blake3::hash(key).to_hex()[..32]);
        let known = read(&store, &file);
        if known.is_none() {
            self.make_room()?;
        }
        let mut stored = known.unwrap_or_default();
        if stored.received > 0 && now > stored.received {
            stored.interval.add((now - stored.received) as f64);
        }
        stored.failing_since = match (report.has_failed(), stored.failing_since) {
            (false, _) => 0,
            (true, 0) => now,
            (true, since) => since,
        };
        if !report.changes.is_empty() {
            stored.last_change = Some(LastChange {
                at: now,
                changes: report.changes.clone(),
            });
        }
        if !name.is_empty() {
            name.clone_into(&mut stored.name);
        }
        address.clone_into(&mut stored.address);
        stored.received = now;
        stored.report = report;
        store.cache(&file, &serde_json::to_vec(&stored).map_err(io::Error::other)?)
    }

    /// All reports. Damaged files are left out.
    pub fn all(&self) -> io::Result<Vec<StoredReport>> {
        let store = Store::reading(&self.0);
        Ok(self.files()?.iter().filter_map(|file| read(&store, file)).collect())
    }

    /// Removes reports that arrived before `oldest`; gives how many.
    pub fn forget(&self, oldest: i64) -> io::Result<usize> {
        let store = Store::reading(&self.0);
        let mut count = 0;
        for file in self.files()? {
            if read(&store, &file).is_none_or(|stored| stored.received < oldest) {
                std::fs::remove_file(self.0.join(&file))?;
                count += 1;
            }
        }
        Ok(count)
    }

    /// The files of the reports, below the state directory.
    fn files(&self) -> io::Result<Vec<String>> {
        match std::fs::read_dir(self.0.join(FOLDER)) {
            Ok(entries) => {
                let names = entries
                    .flatten()
                    .filter_map(|entry| entry.file_name().into_string().ok());
                Ok(names.map(|name| format!("{FOLDER}/{name}")).collect())
            }
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(Vec::new()),
            Err(error) => Err(error),
        }
    }

    /// Keeps the number of files within its limit.
    fn make_room(&self) -> io::Result<()> {
        let files = self.files()?;
        if files.len() < MAX_HOSTS {
            return Ok(());
        }
        let written = |file: &&String| self.0.join(file).metadata().and_then(|meta| meta.modified()).ok();
        match files.iter().min_by_key(written) {
            Some(oldest) => std::fs::remove_file(self.0.join(oldest)),
            None => Ok(()),
        }
    }
}

fn read(store: &Store, file: &str) -> Option<StoredReport> {
    let (body, _) = store.cached(file)?;
    serde_json::from_slice(&body).ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn report(failed: u64, changes: usize) -> RunReport {
        RunReport {
            failed,
            changes: vec![PromiseNote::default(); changes],
            ..RunReport::default()
        }
    }

    #[test]
    fn newest_report_of_each_key_is_kept() {
        let dir = tempfile::tempdir().unwrap();
        let archive = Archive::below(&dir.path().join("state"));
        assert!(archive.all().unwrap().is_empty());
        archive.file(b"one", "10.0.0.1", "c1", report(0, 2), 100).unwrap();
        archive.file(b"two", "10.0.0.1", "c2", report(0, 0), 100).unwrap();
        archive.file(b"one", "10.0.0.9", "", report(1, 0), 160).unwrap();
        archive.file(b"one", "10.0.0.9", "", report(1, 0), 220).unwrap();
        let all = archive.all().unwrap();
        assert_eq!(all.len(), 2);
        let one = all.iter().find(|stored| stored.name == "c1").unwrap();
        assert_eq!(
            (one.address.as_str(), one.received, one.failing_since),
            ("10.0.0.9", 220, 160)
        );
        // What the last change was is known longer than the run that made it.
        assert_eq!(
            one.last_change.as_ref().map(|last| (last.at, last.changes.len())),
            Some((100, 2))
        );
        assert_eq!((one.interval.count, one.interval.average), (2, 60.0));
        assert_eq!(archive.forget(200).unwrap(), 1);
        assert_eq!(archive.all().unwrap().len(), 1);
    }

    #[test]
    fn damaged_report_is_left_out() {
        let dir = tempfile::tempdir().unwrap();
        let archive = Archive::below(dir.path());
        archive.file(b"one", "10.0.0.1", "c1", report(0, 0), 100).unwrap();
        for file in archive.files().unwrap() {
            std::fs::write(dir.path().join(file), "junk").unwrap();
        }
        assert!(archive.all().unwrap().is_empty());
        archive.file(b"one", "10.0.0.1", "c1", report(0, 0), 100).unwrap();
        assert_eq!(archive.all().unwrap().len(), 1);
    }
}

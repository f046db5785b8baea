//! How clog_tail tells the readers of the spool that it runs, what it follows and what it cannot collect.

use std::fs::{self, File};
use std::io;
use std::path::PathBuf;
use std::time::{Duration, Instant};

use dsau_base::sys::{Paths, lock};

use crate::Error;
use crate::report::Report;
use crate::spool;

/// The status is written this often even if it is the same.
const HEARTBEAT: Duration = Duration::from_secs(15);
/// An older status means that clog_tail hangs, as on a file system that does not answer.
const MAX_AGE: Duration = Duration::from_secs(60);

/// Holds the lock that shows that clog_tail runs.
pub struct StatusFile {
    path: PathBuf,
    written: Option<(Report, Instant)>,
    _lock: File,
}

impl StatusFile {
    pub fn create(paths: &Paths) -> Result<Self, Error> {
        let dir = paths.at(spool::DIR);
        let lock = || {
            spool::create_dir(&dir)?;
            let lock = File::open(&dir)?;
            lock::exclusive(&lock).map(|()| lock)
        };
        Ok(StatusFile {
            _lock: lock().map_err(Error::io("lock", &dir))?,
            path: dir.join("status"),
            written: None,
        })
    }

    /// Also logs the problems that are new.
    pub fn write(&mut self, report: Report) -> Result<(), Error> {
        if let Some((last, time)) = &self.written
            && *last == report
            && time.elapsed() < HEARTBEAT
        {
            return Ok(());
        }

        let last = self.written.as_ref().map(|(last, _)| last);
        let is_new = |problem: &&String| last.is_none_or(|last| !last.problems.contains(problem));
        for problem in report.problems.iter().filter(is_new) {
            log::warn!("{problem}");
        }
        spool::publish(&self.path, &report.to_json(), 0o644).map_err(Error::io("write", &self.path))?;
        self.written = Some((report, Instant::now()));
        Ok(())
    }

    /// Leaves the reason why clog_tail ends.
    pub fn close(self, error: Option<&Error>) {
        let report = Report::new(Vec::new(), error.iter().map(ToString::to_string).collect());
        // Without the lock the status counts as failed, whatever it says.
        let _ = spool::publish(&self.path, &report.to_json(), 0o644);
    }
}

/// The status of clog_tail, as seen from another process.
pub fn read(paths: &Paths) -> Report {
    let dir = paths.at(spool::DIR);
    let path = dir.join("status");
    let mut report = fs::read(&path).map(|bytes| Report::parse(&bytes)).unwrap_or_default();
    let modified = fs::metadata(&path).and_then(|file| file.modified());
    let problem = match File::open(&dir).and_then(lock::is_held) {
        Ok(true) if modified.is_ok_and(|time| time.elapsed().unwrap_or_default() < MAX_AGE) => return report,
        Ok(true) => "clog_tail is not responding".to_string(),
        Err(error) if error.kind() != io::ErrorKind::NotFound => super::logs::unreadable(&dir, &error),
        _ => "clog_tail is not running".to_string(),
    };
    report.text_logs.clear();
    report.problems.insert(0, problem);
    report
}

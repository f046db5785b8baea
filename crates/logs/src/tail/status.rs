//! How clog_tail tells the readers of the spool that it runs, what it follows and what it cannot collect.

use std::fs::{self, File};
use std::io;
use std::os::fd::AsFd;
use std::path::PathBuf;
use std::time::{Duration, Instant};

use dsau_base::sys::{Paths, lock};
use nix::poll::{PollFd, PollFlags, poll};
use nix::sys::stat::fstat;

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

/// The problem to report if journald has dropped the output of the running services.
///
/// Their streams survive a restart of journald, because systemd keeps them meanwhile. If journald is stopped or fails to start, they are
/// all closed for good. clog_tail is such a service itself, so it looks at its own standard error; see `JOURNAL_STREAM` in systemd.exec(5).
pub fn lost_output() -> Option<String> {
    let stderr = io::stderr();
    let stat = fstat(&stderr).ok()?;
    let is_journal = std::env::var("JOURNAL_STREAM").ok()? == format!("{}:{}", stat.st_dev, stat.st_ino);
    // Without requested events, poll(2) reports only that the other end is closed.
    let mut stream = [PollFd::new(stderr.as_fd(), PollFlags::empty())];
    let problem = "journald was stopped, so the services that ran then lose their output; reboot, or restart them and then clog_tail";
    (is_journal && poll(&mut stream, 0u8) == Ok(1)).then(|| problem.to_string())
}

/// The status of clog_tail, as seen from another process.
pub fn read(paths: &Paths) -> Report {
    let dir = paths.at(spool::DIR);
    let path = dir.join("status");
    let mut report = fs::read(&path).map_or_default(|bytes| Report::parse(&bytes));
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

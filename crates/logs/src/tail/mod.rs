//! clog_tail(8): copies new lines of text logs to the [`spool`], each once.
//!
//! The lines bypass the journal, where they would push out other entries and use up the rate limit of a syslog daemon. A commit syncs
//! the spool, replaces the state, and only then shows the new lines to readers. After a crash the rest is discarded and read again.

mod content;
mod disks;
mod file;
mod import;
mod logs;
mod scan;
mod state;
pub mod status;

use std::collections::{BTreeMap, BTreeSet, HashSet};
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant, SystemTime};

use dsau_base::sys::Paths;

use crate::Error;
use crate::report::Report;
use crate::settings::{Settings, TextLogSetting};
use crate::spool;
use disks::Disks;
use file::{Followed, Stamp};
use logs::Found;
use scan::Scan;
use state::{State, StateFile};

pub use logs::check_settings;

const STATE_FILE: &str = "/var/opt/dsau/clog/clog_tail.state";
/// The shortest time between two commits of a few lines.
const COMMIT_INTERVAL: Duration = Duration::from_secs(1);
/// A log whose end has not been reached for this long is reported.
const MAX_DELAY: Duration = Duration::from_secs(60);

/// A scan gives up when files change under it. The next attempt follows up on what it has found.
const SCAN_ATTEMPTS: usize = 3;

pub struct Tailer {
    paths: Paths,
    spool: spool::Writer,
    /// The files of all logs. The rotations of a log come before its current file, and are read in that order.
    files: Vec<Followed>,
    disks: Disks,
    /// See [`State`] for these four.
    settings: BTreeMap<PathBuf, SystemTime>,
    copies: BTreeSet<(u64, Stamp)>,
    directories: BTreeSet<PathBuf>,
    state_file: StateFile,
    /// The state was damaged, and no scan has completed since.
    is_state_lost: bool,
    /// The state as it was last written.
    saved: State,
    committed: Option<Instant>,
    scanned: Instant,
    /// Counts the reads, so that the logs take turns while the spool has little room.
    turn: usize,
    /// The result of the last poll.
    pub report: Report,
}

impl Tailer {
    pub fn new(paths: &Paths) -> Result<Self, Error> {
        let dir = paths.at(spool::DIR);
        let mut state_file = StateFile::new(paths.at(STATE_FILE));
        let published = spool::Writer::published(&dir).map_err(Error::io("read", &dir))?;
        let loaded = state_file.load(published)?;
        let is_state_lost = loaded.is_none();
        let state = loaded.unwrap_or_default();
        let mut spool = spool::Writer::open(&dir, state.spool).map_err(Error::io("write to", &dir))?;
        spool.publish().map_err(Error::io("write to", &dir))?;

        if is_state_lost {
            let cause = format!(
                "{} was damaged, so all logs continue at their ends",
                paths.at(STATE_FILE).display()
            );
            spool::put_loss(
                &format!("lines of text logs may be missing: {cause}"),
                &mut spool.pending,
            );
        }

        Ok(Tailer {
            paths: paths.clone(),
            spool,
            files: state.files.into_iter().map(Followed::new).collect(),
            disks: Disks::new(paths, state.disks),
            settings: state.settings,
            copies: state.copies,
            directories: state.directories,
            state_file,
            is_state_lost,
            saved: State::default(),
            committed: None,
            scanned: Instant::now(),
            turn: 0,
            report: Report::default(),
        })
    }

    /// Adds to `settings` the text logs that were configured at the last poll, even if that was before a restart. So a mistake in a
    /// drop-in file does not end their collection.
    pub fn keep_logs(&self, settings: &mut Settings) {
        for path in self.settings.keys().filter(|path| path.as_os_str() != logs::PACKAGES) {
            if settings.text_logs.iter().all(|log| log.path != *path) {
                settings.text_logs.push(TextLogSetting {
                    path: path.clone(),
                    from_end: false,
                });
            }
        }
    }

    /// Copies some of the new lines of each log. Returns whether there is more to do at once. After an error the tailer must be
    /// dropped; a new one continues at the last commit.
    pub fn poll(&mut self, settings: &Settings) -> Result<bool, Error> {
        let dir = self.paths.at(spool::DIR);
        let room = self.spool.make_room(settings.spool_size);
        room.map_err(Error::io("write to", &dir))?;
        // `now` will be compared with file times, whose clock lags by up to a tick. So it is set back a little.
        let now = SystemTime::now() - Duration::from_millis(50);
        let mut found = logs::find(
            &self.paths,
            &settings.text_logs,
            self.disks.refresh(),
            &mut self.directories,
        );
        self.open_disks(&mut found);

        let mut problems = std::mem::take(&mut found.problems);
        // Match the files with what has been read. After a complete scan, record the current settings: a known setting keeps the time
        // when it was first seen, and a new one gets `now`.
        let is_scanned = (0..SCAN_ATTEMPTS).any(|_| self.scan(&found, &mut problems));
        if is_scanned {
            let configured = settings.text_logs.iter().map(|setting| setting.path.clone());
            let began = |path: PathBuf| (path.clone(), self.settings.get(&path).copied().unwrap_or(now));
            self.settings = configured.chain([logs::PACKAGES.into()]).map(began).collect();
            self.is_state_lost = false;
            self.scanned = Instant::now();
        } else if self.scanned.elapsed() > MAX_DELAY {
            problems.push("the files of text logs change too fast to be followed".to_string());
        }

        self.disks.assign(&mut self.files);
        // Read new lines. Then close the files that are finished, and report those that lag behind.
        let has_more = self.read(&mut problems);
        for file in &mut self.files {
            file.close_if_idle(&mut self.spool.pending);
            // The file has lines that wait for room in the spool. If it disappears meanwhile, that must be reported as a loss.
            if self.spool.is_full() && file.content.is_some() && !file.is_read() {
                file.progress.stamp = None;
                file.progress.complete = false;
            }
            if file.content.is_some() && file.caught_up.elapsed() > MAX_DELAY {
                let path = file.progress.log.path.display();
                let seconds = MAX_DELAY.as_secs();
                problems.push(format!("{path} is more than {seconds} s behind"));
            }
        }

        if self.spool.is_full() {
            problems.push("the spool is full; text logs wait until it is collected".to_string());
        }
        if self.spool.is_due() || self.committed.is_none_or(|time| time.elapsed() >= COMMIT_INTERVAL) {
            self.commit()?;
        }
        self.close_disks()?;
        problems.extend(self.disks.problems());
        let followed = found.logs.keys().map(|path| path.display().to_string());
        self.report = Report::new(followed.collect(), problems);
        Ok(has_more)
    }

    /// Returns false if files changed during the scan.
    fn scan(&mut self, found: &Found, problems: &mut Vec<String>) -> bool {
        let scan = Scan {
            paths: &self.paths,
            files: &mut self.files,
            found,
            disks: &self.disks,
            known: &self.settings,
            copies: &mut self.copies,
            unread: HashSet::new(),
            skip_all: self.is_state_lost,
            out: &mut self.spool.pending,
            problems,
            claimed: HashSet::new(),
        };
        scan.run().is_ok()
    }

    /// Reads the logs in turn, and the files of each in their order, until a commit is due. Returns whether more can be read at once.
    fn read(&mut self, problems: &mut Vec<String>) -> bool {
        let mut logs: BTreeMap<&Path, Vec<usize>> = BTreeMap::new();
        for (index, file) in self.files.iter().enumerate() {
            logs.entry(&file.progress.log.path).or_default().push(index);
        }

        let mut queue: std::collections::VecDeque<Vec<usize>> = logs.into_values().collect();
        // Start at another log each time, so that the first logs do not take all the room in the spool.
        queue.rotate_left(self.turn % queue.len().max(1));
        while let Some(indices) = queue.pop_front() {
            if self.spool.is_full() || self.spool.is_due() {
                // Reading can go on right after a commit, but not while the spool is full.
                return !self.spool.is_full();
            }
            self.turn = self.turn.wrapping_add(1);
            let mut has_more = false;
            for &index in &indices {
                let file = &mut self.files[index];
                let is_last = false;
                match file.read(is_last, &mut self.spool.pending) {
                    Ok(true) => {
                        has_more = true;
                        break;
                    }
                    Ok(false) => {}
                    Err(error) => problems.push(logs::unreadable(&file.progress.log.path, &error)),
                }
            }
            if has_more {
                queue.push_back(indices);
            }
        }
        false
    }

    pub fn commit(&mut self) -> Result<(), Error> {
        // After a damaged state, nothing is saved until a scan has found the logs. A saved state without them would have them read from
        // their starts after a restart.
        if self.is_state_lost {
            return Ok(());
        }

        let dir = self.paths.at(spool::DIR);
        let files = self.files.iter().map(|file| &file.progress);
        let state = State {
            spool: Some(self.spool.sync().map_err(Error::io("write to", &dir))?),
            files: files.chain(&self.disks.parked).cloned().collect(),
            disks: self.disks.digests.clone(),
            settings: self.settings.clone(),
            copies: self.copies.clone(),
            directories: self.directories.clone(),
        };
        if state != self.saved {
            self.state_file.save(&state)?;
            self.spool.publish().map_err(Error::io("write to", &dir))?;
            self.saved = state;
            self.committed = Some(Instant::now());
        }
        self.save_positions();
        Ok(())
    }
}

#[cfg(test)]
mod tests;

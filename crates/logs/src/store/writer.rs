//! Appends to the day files of one host, so that each entry is stored exactly once.
//!
//! A commit syncs the data and then replaces the state. Bytes behind the committed end of a file are left over from a crash and are
//! cut off before the next write. A new day is committed before its file gets data, so no other file can have such bytes.

use std::collections::HashMap;
use std::fs::{self, File};
use std::io::{BufWriter, Write};
use std::path::{Path, PathBuf};

use jiff::civil::Date;

use super::{OWN_LOG, Position, State, compressed_file, days, plain_file, subdirectories, sync_dir};
use crate::Error;
use crate::error::optional;

/// After an error the writer must be dropped; a new one continues at the last commit.
#[derive(Debug)]
pub struct Writer {
    dir: PathBuf,
    /// Becomes durable with the next commit.
    pub state: State,
    /// The files with uncommitted data, by log.
    open: HashMap<String, (PathBuf, BufWriter<File>)>,
}

impl Writer {
    pub fn open(dir: &Path) -> Result<Self, Error> {
        fs::create_dir_all(dir).map_err(Error::io("create", dir))?;
        let state = match State::load(dir)? {
            Some(state) => state,
            None => rebuild_state(dir)?,
        };
        Ok(Writer {
            dir: dir.to_path_buf(),
            state,
            open: HashMap::new(),
        })
    }

    /// Appends whole lines. Days never go backwards: lines of an earlier day go to the current file.
    ///
    /// The start of a new day commits the state. So the caller must advance the cursor in the state only after this call.
    pub fn append(&mut self, log: &str, day: Date, lines: &[u8]) -> Result<(), Error> {
        if self.state.logs.get(log).is_none_or(|end| end.day < day) {
            self.start_day(log, day)?;
        }
        self.open_file(log)?;
        if let (Some((path, file)), Some(end)) = (self.open.get_mut(log), self.state.logs.get_mut(log)) {
            file.write_all(lines).map_err(Error::io("write", path))?;
            end.offset += lines.len() as u64;
        }
        Ok(())
    }

    pub fn commit(&mut self) -> Result<(), Error> {
        for (_, (path, mut file)) in self.open.drain() {
            file.flush()
                .and_then(|()| file.get_ref().sync_data())
                .map_err(Error::io("write", &path))?;
        }
        self.state.save(&self.dir)
    }

    fn start_day(&mut self, log: &str, day: Date) -> Result<(), Error> {
        // Opening the file of the old day cuts off what a crash has left in it.
        self.open_file(log)?;
        let dir = self.dir.join(log);
        fs::create_dir_all(&dir).map_err(Error::io("create", &dir))?;
        let offset = length(&plain_file(&dir, day))?;
        self.state.logs.insert(log.to_string(), Position { day, offset });
        self.commit()?;
        sync_dir(&self.dir)
    }

    /// Opens the current file of a log for appending, and cuts off what follows its committed end. A log without a day has no file yet.
    fn open_file(&mut self, log: &str) -> Result<(), Error> {
        if self.open.contains_key(log) {
            return Ok(());
        }
        let Some(end) = self.state.logs.get_mut(log) else {
            return Ok(());
        };

        let dir = self.dir.join(log);
        let path = plain_file(&dir, end.day);
        if !path.exists() {
            create(&dir, end.day)?;
        }

        let file = File::options()
            .append(true)
            .open(&path)
            .map_err(Error::io("open", &path))?;

        // The file is shorter if it has expired or an administrator has emptied it.
        let found = length(&path)?;
        end.offset = end.offset.min(found);
        if found > end.offset {
            file.set_len(end.offset).map_err(Error::io("truncate", &path))?;
        }
        self.open.insert(log.to_string(), (path, BufWriter::new(file)));
        Ok(())
    }
}

/// Creates a day file. If an administrator has compressed it already, it gets that content back.
fn create(dir: &Path, day: Date) -> Result<(), Error> {
    let path = plain_file(dir, day);
    let new = dir.join("day.new");
    let create = || {
        fs::create_dir_all(dir)?;
        let mut file = File::create(&new)?;
        if let Some(compressed) = optional(File::open(compressed_file(dir, day)))? {
            std::io::copy(&mut flate2::read::MultiGzDecoder::new(compressed), &mut file)?;
            file.sync_data()?;
        }
        fs::rename(&new, &path)
    };
    create().map_err(Error::io("create", &path))?;
    sync_dir(dir)
}

fn length(path: &Path) -> Result<u64, Error> {
    let metadata = optional(fs::metadata(path)).map_err(Error::io("stat", path))?;
    Ok(metadata.map_or(0, |metadata| metadata.len()))
}

/// The state for a directory that has none: all whole lines count as committed.
fn rebuild_state(dir: &Path) -> Result<State, Error> {
    let mut state = State::default();
    for log in subdirectories(dir)?.into_iter().chain([OWN_LOG.to_string()]) {
        let dir = dir.join(&log);
        if let Some(&day) = days(&dir)?.last() {
            let (offset, newest) = super::blocks::end_of_day(&dir, day)?;
            state.newest = state.newest.max(newest.map(|time| time.as_microsecond()));
            state.logs.insert(log, Position { day, offset });
        }
    }
    Ok(state)
}

#[cfg(test)]
mod tests {
    use super::*;
    use jiff::civil::date;

    const DAYS: [Date; 2] = [date(2026, 1, 1), date(2026, 1, 2)];

    #[test]
    fn uncommitted_lines_are_discarded() {
        for next in DAYS {
            let dir = tempfile::tempdir().unwrap();
            let mut writer = Writer::open(dir.path()).unwrap();
            writer.append(OWN_LOG, DAYS[0], b"1\n").unwrap();
            writer.commit().unwrap();
            writer.append(OWN_LOG, DAYS[0], b"2 half").unwrap();
            drop(writer);
            let mut writer = Writer::open(dir.path()).unwrap();
            writer.append(OWN_LOG, next, b"2\n").unwrap();
            writer.append(OWN_LOG, DAYS[0], b"3\n").unwrap();
            writer.commit().unwrap();
            let text = DAYS.map(|day| fs::read_to_string(plain_file(dir.path(), day)).unwrap_or_default());
            assert_eq!(text.concat(), "1\n2\n3\n");
        }
    }

    #[test]
    fn lost_state_is_rebuilt() {
        let dir = tempfile::tempdir().unwrap();
        let line = "1970-01-01T00:00:01.000000Z a -.info - x: 1\n";
        fs::write(plain_file(dir.path(), DAYS[0]), format!("{line}half")).unwrap();
        let state = Writer::open(dir.path()).unwrap().state;
        assert_eq!(state.newest, Some(1_000_000));
        assert_eq!(state.logs[OWN_LOG].offset, line.len() as u64);
    }
}

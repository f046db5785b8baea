//! clog(1): reads the logs of many hosts as one, in time order. Memory depends on the number of hosts, not of lines.
//!
//! A file is read only up to its committed size, so a query never shows what the collector would cut off after a crash.

pub mod check;
mod context;
mod field;
mod filter;
mod format;
mod order;
mod time;

use std::cmp::Ordering;
use std::collections::binary_heap::PeekMut;
use std::collections::{BinaryHeap, HashMap};
use std::ops::Range;
use std::os::unix::fs::MetadataExt;
use std::path::PathBuf;

use jiff::civil::Date;

use crate::Error;
use crate::record::{self, Stamp};
use crate::store::blocks::Blocks;
use crate::store::{self, OWN_LOG, Position, State, Store};

pub use context::{Context, Shown};
pub use field::Field;
pub use filter::{Filter, Pattern, unit_pattern};
pub use format::{Format, Formatter};
pub use time::parse_time;

/// The day files of a host or device.
#[derive(Clone, Debug)]
pub struct Log {
    pub name: String,
    /// The host that it is collected from: itself, or the relay of a device.
    pub host: String,
    dir: PathBuf,
    /// Where reading begins; `None` for the oldest file.
    start: Option<Position>,
    /// The committed end. `None`: there is no state, as in a copy of the files, and everything is read.
    end: Option<Position>,
}

/// All logs as they are committed now.
pub fn logs(store: &Store) -> Result<Vec<Log>, Error> {
    let mut logs = Vec::new();
    for host in store.stored_hosts()? {
        let dir = store.host_dir(&host);
        // Errors show when the files are read, and in the check.
        let ends: Vec<(String, Option<Position>)> = match State::load(&dir) {
            Ok(Some(State { mut logs, .. })) => {
                let nothing_committed = Position {
                    day: Date::MIN,
                    offset: 0,
                };
                logs.entry(OWN_LOG.to_string()).or_insert(nothing_committed);
                logs.retain(|log, _| log == OWN_LOG || store::is_valid_name(log));
                logs.into_iter().map(|(log, end)| (log, Some(end))).collect()
            }
            _ => {
                let devices = store::subdirectories(&dir).unwrap_or_default();
                std::iter::once(OWN_LOG.to_string())
                    .chain(devices)
                    .map(|log| (log, None))
                    .collect()
            }
        };
        logs.extend(ends.into_iter().map(|(log, end)| Log {
            dir: dir.join(&log),
            name: if log == OWN_LOG { host.clone() } else { log },
            host: host.clone(),
            start: None,
            end,
        }));
    }
    Ok(logs)
}

/// Remembers how far each log has been read. A log is known by its inode, because its directory is renamed with its host.
#[derive(Debug, Default)]
pub struct Follower(HashMap<u64, Position>);

impl Follower {
    /// The parts of `logs` that are new since the last call.
    pub fn advance(&mut self, mut logs: Vec<Log>) -> Vec<Log> {
        logs.retain_mut(|log| {
            let (Some(end), Ok(dir)) = (log.end, log.dir.metadata()) else {
                return false;
            };
            // If the end has moved back, the file was emptied or removed. Reading then starts over at the beginning of the end's day.
            let restart = |start: Position| {
                if start > end {
                    Position { offset: 0, ..end }
                } else {
                    start
                }
            };
            log.start = self.0.insert(dir.ino(), end).map(restart);
            log.start != log.end
        });
        logs
    }
}

/// The selected lines of one log.
struct Reader<'a> {
    log: &'a Log,
    /// Orders lines of the same time.
    index: usize,
    reverse: bool,
    /// The days that are left to read. Like `lines` and `stamps`, this is a stack: the next item is the last one.
    days: Vec<Date>,
    file: Option<Blocks>,
    /// The day of `file`, until damage in it has been reported.
    intact_day: Option<Date>,
    block: Vec<u8>,
    lines: Vec<Range<usize>>,
    /// For each of `lines`, the time stamp by which it is merged with the lines of other logs. A damaged line gets the stamp of the line
    /// before it.
    stamps: Vec<Stamp>,
    /// The current line in `block`, and the stamp by which it is merged.
    line: Range<usize>,
    stamp: Stamp,
}

impl Reader<'_> {
    /// Finds the `stamps` of the newly selected `lines`, and arranges both as stacks in the direction of reading.
    fn order_lines(&mut self) {
        let mut stamp = self.stamp;
        for line in &self.lines {
            stamp = *record::stamp_of(&self.block[line.clone()]).unwrap_or(&stamp);
            self.stamps.push(stamp);
        }
        order::level(&mut self.stamps, &record::stamp(jiff::Timestamp::now()));
        if !self.reverse {
            self.lines.reverse();
            self.stamps.reverse();
        }
    }

    /// Moves to the next selected line; false at the end. A file that cannot be read is skipped and added to `errors`.
    fn advance(&mut self, filter: &Filter, errors: &mut Vec<Error>) -> bool {
        loop {
            if let (Some(line), Some(stamp)) = (self.lines.pop(), self.stamps.pop()) {
                self.line = line;
                self.stamp = stamp;
                return true;
            }
            // The block is used up: select lines from the next block of the file.
            match self.file.as_mut().map(|file| file.next(&mut self.block)) {
                Some(Ok(true)) => {
                    let is_damaged = filter.select(&self.block, &mut self.lines);
                    if is_damaged && let Some(day) = self.intact_day.take() {
                        let dir = self.log.dir.clone();
                        errors.push(Error::Damaged { dir, day });
                    }
                    self.order_lines();
                    continue;
                }
                Some(Err(error)) => errors.push(error),
                _ => {}
            }

            // The file is used up: open that of the next day. The log's `start` and `end` limit only the files of their own days.
            let Some(day) = self.days.pop() else { return false };
            let offset = |position: Option<Position>| Some(position.filter(|position| position.day == day)?.offset);
            let range = offset(self.log.start).unwrap_or(0)..offset(self.log.end).unwrap_or(u64::MAX);
            self.intact_day = Some(day);
            self.file = Blocks::open(&self.log.dir, day, range, self.reverse).unwrap_or_else(|error| {
                errors.push(error);
                None
            });
        }
    }
}

/// A [`BinaryHeap`] yields its greatest item first, so the reader whose line comes next compares as the greatest.
impl Ord for Reader<'_> {
    fn cmp(&self, other: &Self) -> Ordering {
        let order = (&self.stamp, self.index).cmp(&(&other.stamp, other.index));
        if self.reverse { order } else { order.reverse() }
    }
}

impl PartialOrd for Reader<'_> {
    fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

impl PartialEq for Reader<'_> {
    fn eq(&self, other: &Self) -> bool {
        self.index == other.index
    }
}

impl Eq for Reader<'_> {}

/// Passes each selected line and the name of its log to `visit`, until that returns false. The lines of one log keep their order even
/// if its clock jumped. Returns the errors of the files that were skipped.
pub fn search<'a>(
    logs: &'a [Log],
    filter: &Filter,
    reverse: bool,
    visit: &mut dyn FnMut(&'a str, &[u8]) -> bool,
) -> Vec<Error> {
    // An entry can be in the file of a neighbouring day if the clocks differ, so one more day is read on each side of the period.
    let day = |stamp: Option<Stamp>| Some(store::day_of(record::time_of(&stamp?)?));
    let first = day(filter.since).and_then(|day| day.yesterday().ok());
    let last = day(filter.until).and_then(|day| day.tomorrow().ok());
    let mut errors = Vec::new();
    let mut readers = BinaryHeap::new();
    for (index, log) in logs.iter().enumerate() {
        let mut days = store::days(&log.dir).unwrap_or_else(|error| {
            errors.push(error);
            Vec::new()
        });
        // Keep the days that are both in the searched period and in the wanted part of the log. `None` means no limit.
        let first = first.max(log.start.map(|start| start.day));
        let end = log.end.map(|end| end.day);
        days.retain(|day| {
            first.is_none_or(|first| *day >= first)
                && last.is_none_or(|last| *day <= last)
                && end.is_none_or(|end| *day <= end)
        });
        if !reverse {
            days.reverse();
        }

        let mut reader = Box::new(Reader {
            log,
            index,
            reverse,
            days,
            file: None,
            intact_day: None,
            block: Vec::new(),
            lines: Vec::new(),
            stamps: Vec::new(),
            line: 0..0,
            // A damaged first line has no line before it, and gets a stamp that comes first in the direction of reading.
            stamp: [if reverse { u8::MAX } else { 0 }; _],
        });
        if reader.advance(filter, &mut errors) {
            readers.push(reader);
        }
    }

    // Merge: the heap has the reader with the next line on top.
    while let Some(mut reader) = readers.peek_mut() {
        let log = reader.log;
        if !visit(&log.name, &reader.block[reader.line.clone()]) {
            break;
        }
        if !reader.advance(filter, &mut errors) {
            PeekMut::pop(reader);
        }
    }
    errors
}

#[cfg(test)]
mod tests {
    use bstr::ByteSlice;
    use jiff::Timestamp;

    use super::*;
    use crate::store::{Writer, expiry};
    use jiff::ToSpan;

    fn read(logs: &[Log], reverse: bool) -> Vec<u32> {
        let mut numbers = Vec::new();
        let errors = search(logs, &Filter::default(), reverse, &mut |_, line| {
            numbers.push(line.rsplit_str(" ").next().unwrap().to_str().unwrap().parse().unwrap());
            true
        });
        assert!(errors.is_empty(), "{errors:?}");
        numbers
    }

    fn append(writer: &mut Writer, number: u32) {
        let time = Timestamp::UNIX_EPOCH + (10 * i64::from(number)).seconds();
        let mut line = Vec::new();
        record::encode_warning(time, "h", &format!("{} {number}", "x".repeat(30)), &mut line);
        writer.append(OWN_LOG, store::day_of(time), &line).unwrap();
    }

    #[test]
    fn merge_spans_hosts_days_and_compression() {
        let dir = tempfile::tempdir().unwrap();
        let store = Store::at(dir.path());
        let mut writers = ["a", "b"].map(|host| Writer::open(&store.host_dir(host)).unwrap());
        let mut expected: Vec<u32> = (0..12_000).collect();
        for number in &expected {
            append(&mut writers[usize::from(number % 5 == 0)], *number);
        }
        writers.iter_mut().for_each(|writer| writer.commit().unwrap());
        expiry::compress_finished(&store, Timestamp::now(), &false.into()).unwrap();
        assert!(dir.path().join("a/1970-01-01.log.gz").exists() && !dir.path().join("a/1970-01-01.log").exists());
        assert_eq!(read(&logs(&store).unwrap(), false), expected);
        expected.reverse();
        assert_eq!(read(&logs(&store).unwrap(), true), expected);
    }

    #[test]
    fn follower_sees_each_committed_line_once() {
        let dir = tempfile::tempdir().unwrap();
        let store = Store::at(dir.path());
        let mut follower = Follower::default();
        let mut poll = || read(&follower.advance(logs(&store).unwrap()), false);
        let mut writer = Writer::open(&store.host_dir("a")).unwrap();
        append(&mut writer, 1);
        writer.commit().unwrap();
        append(&mut writer, 2);
        drop(writer);
        assert_eq!(poll(), [1]);

        let mut writer = Writer::open(&store.host_dir("a")).unwrap();
        append(&mut writer, 3);
        append(&mut writer, 9000);
        writer.commit().unwrap();
        assert_eq!((poll(), poll()), (vec![3, 9000], vec![]));
    }
}

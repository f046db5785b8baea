//! The order of reports and calls. Each gets a sequence number on the master, so neither the clock nor the state of a client matters.
//!
//! The numbers are a hybrid logical clock: the time in milliseconds, but always above every earlier number. Records that
//! have only a time are therefore on the same scale. Each of the two archives has a counter, because `cfservd` cannot write
//! the records of a cluster; a new number is above both.

use std::fs::File;
use std::io::{self, Read};
use std::os::unix::fs::FileExt;
use std::path::Path;

use bstr::ByteSlice;

use dsau_base::hosts::kernel_host_name;
use dsau_base::sys::lock;
use dsau_transfer::fsx::Dir;
use dsau_transfer::state::Store;

const FILE: &str = "fleet.sequence";
/// Added to a counter that another member of the cluster wrote, because that member may have used further numbers before it crashed.
const TAKEOVER_STEP: i64 = 60_000;
/// Milliseconds that a time may be ahead of the clock without proving that the clock was set back.
const CLOCK_TOLERANCE: i64 = 2_000;

/// Whether a time in milliseconds was read from a clock that has been set back since, or from a faster one.
pub(super) fn is_future(time: i64, now: i64) -> bool {
    time > now.saturating_add(CLOCK_TOLERANCE)
}

/// The sort key of a record. One without a number is placed by its time; a time in the future precedes all others, because it was
/// recorded before the clock was corrected.
pub(super) fn position(sequence: i64, time: i64, now: i64) -> i64 {
    match sequence {
        // The subtraction makes the key negative, and keeps the order among such times.
        0 if is_future(time, now) => time.saturating_sub(i64::MAX),
        0 => time,
        _ => sequence,
    }
}

/// Takes the next number from the counter in `own`. `other` is the directory of the other archive. A new or damaged counter starts
/// above the `highest` record in these directories.
pub(super) fn next(own: &Path, other: Option<&Path>, now: i64, highest: fn(&Path) -> i64) -> io::Result<i64> {
    // The other counter is read before this one is locked. The writer of the other archive needs the two files in the opposite order, so
    // holding both locks could deadlock.
    let last_of_other = other.and_then(last_in).unwrap_or_default();
    Store::open(own)?;
    let file = Dir::open(own)?.open_or_create(FILE.as_bytes().as_bstr(), 0o600)?;
    lock::exclusive(&file)?;
    let last = match read(&file) {
        Some(counter) => counter.floor(),
        None => [own].into_iter().chain(other).map(highest).max().unwrap_or_default(),
    };
    let number = now.max(last.max(last_of_other).saturating_add(1));
    // The file is not synced. A power cut may lose some numbers, but by the time of the next start the clock has passed them.
    file.write_all_at(format!("{number} {}\n", kernel_host_name()).as_bytes(), 0)?;
    Ok(number)
}

/// Keeps the counter in the records of a cluster within [`TAKEOVER_STEP`] of the numbers that this node uses.
pub(super) fn publish(state: &Path, records: &Path, now: i64, highest: fn(&Path) -> i64) -> io::Result<()> {
    let current = now.max(last_in(state).unwrap_or_default());
    match Counter::of(records) {
        Some(shared) if shared.is_own && current.saturating_sub(shared.number) < TAKEOVER_STEP / 2 => Ok(()),
        _ => next(records, Some(state), now, highest).map(drop),
    }
}

struct Counter {
    number: i64,
    /// This machine wrote it.
    is_own: bool,
}

impl Counter {
    fn of(dir: &Path) -> Option<Counter> {
        let file = File::open(dir.join(FILE)).ok()?;
        lock::shared(&file).ok()?;
        read(&file)
    }

    /// No number above this is in use.
    fn floor(&self) -> i64 {
        self.number.saturating_add(if self.is_own { 0 } else { TAKEOVER_STEP })
    }
}

fn last_in(dir: &Path) -> Option<i64> {
    Counter::of(dir).map(|counter| counter.floor())
}

fn read(mut file: &File) -> Option<Counter> {
    let mut text = String::new();
    file.read_to_string(&mut text).ok()?;
    let (first_line, _) = text.split_once('\n')?;
    let (number, node) = first_line.split_once(' ')?;
    Some(Counter {
        number: number.parse().ok()?,
        is_own: node == kernel_host_name(),
    })
}

#[cfg(test)]
mod tests {
    use std::fs;

    use super::*;
    use crate::fleet::RunReport;
    use crate::fleet::archive::{Archive, highest};

    #[test]
    fn numbers_grow_whatever_the_clock_says() {
        let top = tempfile::tempdir().unwrap();
        let state = top.path().join("state");
        let records = top.path().join("records");
        let steps = [
            (&state, &records, 500),
            (&records, &state, 9000),
            (&state, &records, 600),
            (&records, &state, 1),
        ];
        let numbers = steps.map(|(own, other, now)| next(own, Some(other), now, highest).unwrap());
        assert_eq!(numbers, [500, 9000, 9001, 9002]);
    }

    #[test]
    fn damaged_counter_starts_above_all_records() {
        let dir = tempfile::tempdir().unwrap();
        let archive = Archive::below(dir.path());
        archive
            .file(b"key", "10.0.0.1", "c1", RunReport::default(), 9000)
            .unwrap();
        fs::write(dir.path().join(FILE), "\0\0\0").unwrap();
        assert!(next(dir.path(), None, 1, highest).unwrap() > archive.all().unwrap()[0].sequence);
    }

    #[test]
    fn next_owner_skips_unpublished_numbers() {
        let top = tempfile::tempdir().unwrap();
        let [fast, slow, records] = ["fast", "slow", "records"].map(|name| top.path().join(name));
        publish(&fast, &records, 100_000, highest).unwrap();
        publish(&fast, &records, 900_000, highest).unwrap();
        let unpublished = next(&fast, Some(&records), 905_000, highest).unwrap();
        let shared = fs::read_to_string(records.join(FILE)).unwrap();
        fs::write(records.join(FILE), shared.replace(' ', " other-")).unwrap();
        assert!(next(&slow, Some(&records), 1000, highest).unwrap() > unpublished);
    }
}

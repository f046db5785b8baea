//! A restored file has its old time, unless a command builds something from it. Such a command may go by times, as make(1) does, and
//! would keep what it has built from the newer file.

use std::collections::BTreeSet;
use std::io;
use std::path::{Path, PathBuf};
use std::time::Duration;

use super::Undo;
use dsau_base::sys::{at, clock};
use dsau_transfer::fsx::Place;

const SECOND: i128 = 1_000_000_000;

/// The files that are restored with a new time.
#[derive(Debug, Default)]
pub struct Renewal {
    paths: BTreeSet<PathBuf>,
    /// Nanoseconds since the epoch.
    time: i128,
}

fn set_time(path: &Path, time: i128) -> io::Result<()> {
    let place = Place::of(path)?;
    match place.look()? {
        Some(meta) if meta.is_file() => at::file_times(&place.dir.read(place.name())?, meta.atime(), time),
        _ => Ok(()),
    }
}

impl Renewal {
    /// A renewal that gives `paths` a time after `built`, the end of the last build in nanoseconds since the epoch. Some programs and
    /// file systems compare only whole seconds, so this waits for the next second if necessary.
    pub fn after(built: i128, paths: BTreeSet<PathBuf>) -> Renewal {
        let next_second = (built / SECOND + 1) * SECOND;
        let rest = next_second - clock::now();
        // `rest` is negative if that second has begun. It is more than a second only if the clock was set back, which is not waited for.
        if !paths.is_empty() && rest <= SECOND {
            std::thread::sleep(Duration::from_nanos(u64::try_from(rest).unwrap_or_default()));
            clock::wait_for_tick_after(next_second - 1);
        }

        // What is built next gets its time from the same clock, and so is not older.
        let time = clock::last_tick();
        Renewal { paths, time }
    }

    /// Gives the new time also to `paths`, sources of a build that the revert does not restore. This is for a revert that removes a
    /// source: a missing file has no time that shows make(1) that the build is out of date, so the remaining sources must show it.
    pub fn touch(&self, paths: &[PathBuf]) {
        for path in paths.iter().filter(|path| !self.paths.contains(*path)) {
            // An error must not hold up the revert.
            let _ = set_time(path, self.time);
        }
    }
}

impl Undo {
    /// Sets the renewal for the files that are restored from now on.
    pub fn set_renewal(&self, renewal: Renewal) {
        self.0.borrow_mut().renewal = renewal;
    }

    /// The time that a restored file gets in the place of its `old` one.
    pub(super) fn restored_time(&self, path: &Path, old: i128) -> i128 {
        let renewal = &self.0.borrow().renewal;
        if renewal.paths.contains(path) {
            renewal.time
        } else {
            old
        }
    }
}

//! A restored file has its old time, unless a command builds something from it. Such a command may go by times, as make(1) does, and
//! would keep what it has built from the newer file.

use std::collections::BTreeSet;
use std::io;
use std::path::{Path, PathBuf};
use std::time::Duration;

use super::files::Files;
use super::side_effects::SideEffects;
use crate::changes::undo::NetChange;
use crate::records::ledger::Ledger;
use crate::records::triggers::changed_classes;
use dsau_base::sys::{at, clock};
use dsau_transfer::fsx::Place;
use dsau_transfer::state::key_of;

const SECOND: i128 = 1_000_000_000;

/// The files that get a new time.
#[derive(Default)]
pub(super) struct Renewal {
    /// Sources of builds that are restored.
    restored: BTreeSet<PathBuf>,
    /// The other sources of a build that loses one. A missing file has no time that shows make(1) that the build is out of date.
    touched: Vec<PathBuf>,
    /// The end of the last build, in nanoseconds since the epoch.
    built_at: i128,
}

fn set_time(path: &Path, time: i128) -> io::Result<()> {
    let place = Place::of(path)?;
    match place.look()? {
        Some(meta) if meta.is_file() => at::file_times(&place.dir.read(place.name())?, meta.atime(), time),
        _ => Ok(()),
    }
}

impl Renewal {
    pub fn of(changes: &[NetChange], effects: &SideEffects, ledger: &Ledger, built_at: i128) -> Renewal {
        let triggers = effects.all_triggers();
        if triggers.is_empty() {
            return Renewal::default();
        }

        let mut restored = BTreeSet::new();
        let mut triggers_of_removed = BTreeSet::new();
        for change in changes {
            let path = change.path();
            let classes = Vec::from_iter(changed_classes(&path).filter(|class| triggers.contains(&key_of(class))));
            if !classes.is_empty() && !change.is_void() {
                restored.insert(path);
                if change.is_new_file() {
                    triggers_of_removed.extend(classes);
                }
            }
        }
        Renewal {
            restored,
            touched: ledger.sources_of(&triggers_of_removed),
            built_at,
        }
    }

    /// Chooses the new time, before the files are restored. Some programs and file systems compare only whole seconds, so this waits
    /// for the second after the last build if necessary.
    pub fn apply(&self, files: &mut Files) {
        if self.restored.is_empty() {
            return;
        }

        let next_second = (self.built_at / SECOND + 1) * SECOND;
        let rest = next_second - clock::now();
        // `rest` is negative if that second has begun. It is more than a second only if the clock was set back, which is not waited for.
        if rest <= SECOND {
            std::thread::sleep(Duration::from_nanos(u64::try_from(rest).unwrap_or_default()));
            clock::wait_for_tick_after(next_second - 1);
        }

        // What is built next gets its time from the same clock, and so is not older.
        let time = clock::last_tick();
        for (change, _) in &mut files.steps {
            if self.restored.contains(&change.path()) {
                change.new_time = Some(time);
            }
        }
        for path in self.touched.iter().filter(|path| !self.restored.contains(*path)) {
            // An error must not hold up the revert.
            let _ = set_time(path, time);
        }
    }
}

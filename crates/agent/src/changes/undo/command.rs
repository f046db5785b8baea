//! `cfagent --undo`: checks every object of a run, and then restores all of them or none.

use std::io;
use std::path::{Path, PathBuf};

use super::{ObjectChange, Restore, Restored, Undo, Verdict, path_of};
use dsau_transfer::state::AgentLock;

/// What became of one object.
#[derive(Debug)]
pub enum Progress {
    WouldRestore,
    Restored,
    /// A directory that the run created has other files by now, and stays.
    NotEmpty,
    Refused(UndoRefusal),
}

#[derive(Debug)]
pub enum UndoRefusal {
    /// See [`Verdict`].
    Changed(String),
    Lost(String),
    Io(io::Error),
}

#[derive(Debug, thiserror::Error)]
pub enum UndoError {
    #[error("another cfagent (process {0}) is running: nothing was undone")]
    Busy(i32),
    #[error("no record of run {0}")]
    NoRecord(u32),
    #[error("run {0} was not undone: nothing was changed")]
    Refused(u32),
    #[error(transparent)]
    Io(#[from] io::Error),
}

#[derive(Debug)]
pub struct Undone {
    /// Objects that were not restored.
    pub failed: usize,
    /// Why this undo has no log of its own.
    pub log_failure: Option<String>,
}

/// Undoes a run, or with `dry` only reports what that would restore. With `force`, objects that were changed since are overwritten, and
/// those that cannot be restored do not stop the others. `prepare` gets the paths before the first one is restored.
pub fn undo_run(
    state: &Path,
    run: u32,
    now: i64,
    (dry, force): (bool, bool),
    prepare: &dyn Fn(&[PathBuf]),
    report: &mut dyn FnMut(&ObjectChange, Progress),
) -> Result<Undone, UndoError> {
    let (undo, _lock) = if dry {
        (Undo::default(), None)
    } else {
        let lock = AgentLock::take(state, now)?.map_err(|holder| UndoError::Busy(holder.pid))?;
        (Undo::below(state, now), Some(lock))
    };
    let restore = Restore::open(state, run, undo.clone())?.ok_or(UndoError::NoRecord(run))?;
    let mut wanted = Vec::new();
    let mut failed = 0;

    for change in restore.changes() {
        let refusal = match restore.look(change) {
            Ok(Verdict::Already) => continue,
            Ok(Verdict::Changed(how)) if !force => UndoRefusal::Changed(how),
            Ok(Verdict::Can | Verdict::Changed(_)) => {
                wanted.push(change);
                continue;
            }
            Ok(Verdict::Lost(why)) => UndoRefusal::Lost(why),
            Err(error) => UndoRefusal::Io(error),
        };
        failed += 1;
        report(change, Progress::Refused(refusal));
    }

    if failed > 0 && !force {
        return Err(UndoError::Refused(run));
    }
    if !dry {
        prepare(&Vec::from_iter(wanted.iter().map(|change| path_of(&change.path))));
    }

    for change in wanted {
        if dry {
            report(change, Progress::WouldRestore);
            continue;
        }
        let progress = match restore.put(change, force) {
            Ok(Restored::Already) => continue,
            Ok(Restored::Back) => Progress::Restored,
            Ok(Restored::Stays) => Progress::NotEmpty,
            Err(error) => {
                failed += 1;
                Progress::Refused(UndoRefusal::Io(error))
            }
        };
        report(change, progress);
    }

    undo.close();
    Ok(Undone {
        failed,
        log_failure: undo.take_failure(),
    })
}

//! `cfagent --undo`: checks every object of a run, and restores none unless all of them pass.

use std::io;
use std::path::PathBuf;

use super::files::{Fate, LaterEdits, Obstacle};
use super::history::History;
use super::plan::{Parameters, Plan};
use crate::changes::undo::{NetChange, ObjectChange, Restore, Undo};
use dsau_base::sys::Paths;
use dsau_transfer::state::AgentLock;

/// What became of one object.
#[derive(Debug)]
pub enum Progress<'a> {
    WouldRestore,
    Restored,
    /// A directory that the run created has other files by now, and stays.
    NotEmpty,
    Refused(&'a Obstacle),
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
    paths: &Paths,
    run: u32,
    now: i64,
    (dry, force): (bool, bool),
    prepare: &dyn Fn(&[PathBuf]),
    report: &mut dyn FnMut(&ObjectChange, Progress<'_>),
) -> Result<Undone, UndoError> {
    let state = &paths.state();
    let (undo, _lock) = if dry {
        (Undo::default(), None)
    } else {
        let lock = AgentLock::take(state, now)?.map_err(|holder| UndoError::Busy(holder.pid))?;
        (Undo::below(state, now), Some(lock))
    };
    let restore = Restore::open(state, run, undo.clone())?.ok_or(UndoError::NoRecord(run))?;
    let history = History {
        changes: NetChange::of_run(restore),
        ..History::default()
    };
    let parameters = Parameters {
        later_edits: if force {
            LaterEdits::Overwrite
        } else {
            LaterEdits::Refuse
        },
        ..Parameters::default()
    };
    let mut plan = Plan::new(paths, vec![history], &parameters);
    let is_refused = plan.is_refused();
    if !dry && !is_refused {
        prepare(&Vec::from_iter(plan.stages[0].files.restored().map(NetChange::path)));
        plan.execute(paths, &undo, &mut |_, _| Ok(()));
    }

    let files = &mut plan.stages[0].files;
    let mut failed = 0;
    for (change, fate) in &files.steps {
        let progress = match fate {
            Fate::Stays(Obstacle::NotEmpty) => Progress::NotEmpty,
            Fate::Stays(obstacle) => {
                failed += 1;
                Progress::Refused(obstacle)
            }
            Fate::Restored if !is_refused => {
                if dry {
                    Progress::WouldRestore
                } else {
                    Progress::Restored
                }
            }
            Fate::Restored | Fate::Unchanged => continue,
        };
        report(change.entry(), progress);
    }
    if is_refused {
        return Err(UndoError::Refused(run));
    }

    undo.close();
    if let Some((_, error)) = files.unsynced.pop() {
        return Err(error.into());
    }
    Ok(Undone {
        failed,
        log_failure: undo.take_failure(),
    })
}

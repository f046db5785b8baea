//! Takes the push lock, and determines the tree that a call pushes: the working tree, a checkout or an earlier revision.
//!
//! A push that has to wait for the lock *pins* its tree first: it takes a snapshot, so that edits made during the wait are not pushed.

use super::{Options, operator, role};
use dsau_base::diag::Fail;
use dsau_master::push::{Kind, Pace, Source, SourceError};
use dsau_master::{Master, PushLock, staging};

pub fn failed(error: SourceError) -> Fail {
    operator::failed(error.into())
}

/// What a call holds when its turn has come. A machine that is not a master has neither a source nor a lock.
#[derive(Default)]
pub struct Turn {
    pub source: Option<Source>,
    pub lock: Option<PushLock>,
    /// The lock could not be taken because writing to the master's records failed, so the push will not be in the history.
    pub is_unrecorded: bool,
}

/// Chooses the tree to push, and waits until no other push holds the lock.
pub fn take_turn(master: Option<&Master>, options: &Options, kind: Kind, pace: Pace) -> Result<Turn, Fail> {
    let is_staged = master.is_some_and(staging::is_enabled);
    if (options.from.is_some() || options.revision.is_some()) && !is_staged {
        if master.is_none() {
            // On a machine that is not the master, this fails with a hint where to run the command. That helps more than the error below.
            role::master(&dsau_base::sys::Paths::from_env())?;
        }
        let fail = Fail::usage("--from and --revision need a master with staging");
        return Err(fail.hint("'csync_wizard --enable staging' on the master enables it"));
    }

    let Some(master) = master else {
        return Ok(Turn::default());
    };

    let mut source = match &options.from {
        Some(dir) => Source::checkout(master, dir).map_err(failed)?,
        None => Source::working_tree(master),
    };
    let mut before_waiting = || {
        // Only a push that freezes a new revision needs a snapshot. A rerun, a rollback and `--revision` use existing revisions.
        let freezes = is_staged && kind == Kind::Push && options.revision.is_none();
        if freezes {
            source.pin(master).map_err(failed)
        } else {
            Ok(())
        }
    };
    let purpose = if pace == Pace::Preview { "preview" } else { "push" };
    let lock = role::lock(master, purpose, &mut before_waiting)?;

    if let Some(number) = options.revision {
        source = Source::revision(master, number).map_err(failed)?;
    }
    let is_unrecorded = lock.as_ref().is_err_and(operator::report_unrecorded);
    Ok(Turn {
        source: Some(source),
        is_unrecorded,
        lock: lock.ok(),
    })
}

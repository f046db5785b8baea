//! The tree that a call pushes. It is fixed before the call waits for its turn.

use super::{Options, operator, role};
use dsau_base::diag::Fail;
use dsau_master::push::{Kind, Pace, Source, SourceError};
use dsau_master::{Master, PushLock, staging};

pub fn failed(error: SourceError) -> Fail {
    operator::failed(error.into())
}

/// A machine that is not a master has neither a source nor a lock.
#[derive(Default)]
pub struct Turn {
    pub source: Option<Source>,
    pub lock: Option<PushLock>,
    /// A failure of the records has prevented the lock.
    pub is_unrecorded: bool,
}

pub fn take_turn(master: Option<&Master>, options: &Options, kind: Kind, pace: Pace) -> Result<Turn, Fail> {
    let is_staged = master.is_some_and(staging::is_enabled);
    if (options.from.is_some() || options.revision.is_some()) && !is_staged {
        if master.is_none() {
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
        let freezes = is_staged && kind == Kind::Push && options.revision.is_none();
        if freezes {
            source.pin(master).map_err(failed)
        } else {
            Ok(())
        }
    };
    let lock = role::lock(
        master,
        if pace == Pace::Preview { "preview" } else { "push" },
        &mut before_waiting,
    )?;

    if let Some(number) = options.revision {
        source = Source::revision(master, number).map_err(failed)?;
    }
    Ok(Turn {
        source: Some(source),
        is_unrecorded: lock.as_ref().is_err_and(operator::report_unrecorded),
        lock: lock.ok(),
    })
}

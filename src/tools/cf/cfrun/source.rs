//! The tree that a call pushes. It is fixed before the call waits for its turn.

use super::{Options, operator, role};
use dsau_base::diag::Fail;
use dsau_master::push::{Source, SourceError};
use dsau_master::{Master, PushLock, staging};

pub fn failed(error: SourceError) -> Fail {
    operator::failed(error.into())
}

/// Both are `None` on a machine that is not a master. See [`role::lock`].
pub fn take_turn(
    master: Option<&Master>,
    options: &Options,
    is_dry: bool,
) -> Result<(Option<Source>, Option<PushLock>), Fail> {
    let is_staged = master.is_some_and(staging::is_enabled);
    if (options.from.is_some() || options.revision.is_some()) && !is_staged {
        if master.is_none() {
            role::master(&dsau_base::sys::Paths::from_env())?;
        }
        let fail = Fail::usage("--from and --revision need a master with staging");
        return Err(fail.hint("'csync_wizard --enable staging' on the master enables it"));
    }
    let Some(master) = master else { return Ok((None, None)) };
    let mut source = match &options.from {
        Some(dir) => Source::checkout(master, dir).map_err(failed)?,
        None => Source::working_tree(master),
    };
    let is_push = !(options.no_freeze || options.retry) && options.pushes.rollback.is_none();
    let mut before_waiting = || {
        let freezes = is_staged && is_push && options.revision.is_none();
        if freezes {
            source.pin(master).map_err(failed)
        } else {
            Ok(())
        }
    };
    let lock = role::lock(master, if is_dry { "preview" } else { "push" }, &mut before_waiting)?;
    if let Some(number) = options.revision {
        source = Source::revision(master, number).map_err(failed)?;
    }
    Ok((Some(source), lock))
}

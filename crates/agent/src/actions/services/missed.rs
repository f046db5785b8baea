//! The changes that a service has missed, because no rule watched their paths when the agent made them. That rule may have had a wrong name
//! or path, or have come later.
//!
//! No journal has these changes, so they cannot be reverted. The undo logs name their paths, and the service is owed a reload.

use std::collections::BTreeSet;
use std::io;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

use crate::Run;
use crate::changes::undo::{Scope, UndoStore};
use crate::services::links::with_future_links;
use crate::services::{AcceptedChecks, ConfigChange, Inherited, Spec, Watch, manager_of, monotonic_now};
use dsau_base::sys::clock;

/// To be called before the turn of a service.
pub(super) fn owe_reload(run: &Run<'_>, spec: &Spec, watch: &mut Watch) -> io::Result<()> {
    let is_first_turn = watch.promises.is_empty();
    // What earlier runs have left is loaded in any case. The record of the watched paths lacks those of other agents.
    let is_settled = watch.inherited == Inherited::Nothing && watch.record.rejection.is_none();
    if !spec.running || !is_first_turn || !is_settled || run.has_other_agents() {
        return Ok(());
    }

    let missed = missed_paths(run, spec, watch).unwrap_or_default();
    let Some(change) = ConfigChange::of(spec, run.query.paths, &missed) else {
        return Ok(());
    };
    if !run.effects.dry {
        watch.lock()?;
    }
    let owed = watch.record.owed.max(Some(change));
    let is_reload_enough = !spec.restarts_for(&missed);
    if run.effects.dry {
        (watch.record.owed, watch.record.is_reload_enough) = (owed, is_reload_enough);
        return Ok(());
    }
    watch.update(|record| (record.owed, record.is_reload_enough) = (owed, is_reload_enough))
}

/// `None` if the rule watches nothing new, if systemd does not run the service, or if its state or the undo logs cannot be read.
fn missed_paths(run: &Run<'_>, spec: &Spec, watch: &Watch) -> Option<BTreeSet<PathBuf>> {
    let paths = run.query.paths;
    let earlier = AcceptedChecks::read(watch.journal.dir()).map(|checks| checks.watch);
    if let Some(earlier) = &earlier
        && spec.watch.iter().all(|path| earlier.contains(path))
    {
        return None;
    }

    let store = UndoStore::open(&paths.state()).ok()??;
    let status = manager_of(spec, paths).status().ok()?;
    if !status.is_up || status.stopped {
        return None;
    }
    // A start script does not tell when its daemon has read the files.
    let age = monotonic_now().saturating_sub(status.changed_at?);
    let loaded_at = clock::now() - i128::try_from(age.as_nanos()).ok()?;

    // The unit files were watched by any earlier rule of the service.
    let (scope, earlier_scope) = match &earlier {
        Some(earlier) => (scope_of(&spec.watch), scope_of(earlier)),
        None => (spec.scope(paths), Scope::Below(Vec::new())),
    };
    let has = |scope: &Scope, path: &Path| scope.contains(path) && scope.awaited_below(path).is_none();
    // The service may have started in the middle of a run, so the time of each path counts too.
    let mut missed = store.changed_since(loaded_at, run.effects.state.undo().run()).ok()?;
    missed.retain(|path| {
        has(&scope, path)
            && !has(&earlier_scope, path)
            && !watch.journal.has_touched_path(path)
            && change_time(path) > Some(loaded_at)
    });
    Some(missed)
}

fn scope_of(watched: &[PathBuf]) -> Scope {
    Scope::below(with_future_links(watched))
}

/// In nanoseconds since the epoch. For a path that was removed, this is the time of its directory.
fn change_time(path: &Path) -> Option<i128> {
    let meta = path.ancestors().find_map(|path| path.symlink_metadata().ok())?;
    Some(i128::from(meta.ctime()) * 1_000_000_000 + i128::from(meta.ctime_nsec()))
}

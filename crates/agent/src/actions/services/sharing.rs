//! A service for which a policy and its methods have rules. The outermost agent with a rule for it owns its changes: only that
//! agent accepts or reverts them, at its end and by the checks of all. A method may load them earlier (`Turn::ForCaller`).
//!
//! A *method* is a policy that another one calls. It runs in an agent of its own, so the agents exchange their rules through files.

use std::collections::BTreeSet;
use std::fs::Metadata;
use std::io;
use std::ops::Range;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::time::{Duration, SystemTime};

use super::{other_rules, rules, watch};
use crate::changes::undo::{Scope, expand};
use crate::method_call::AgentId;
use crate::services::{ConfigChange, Inherited, OtherRules, Spec, Watch, state_dirs};
use crate::{Outcome, Run};

/// Whether this agent keeps its rules in the state directory, for the others to read.
fn records_rules(run: &Run<'_>) -> bool {
    run.has_other_agents() && run.effects.state.writable_store().is_some()
}

/// Makes the rules that apply now known to the other agents.
pub fn publish_rules(run: &mut Run<'_>) {
    if !records_rules(run) {
        return;
    }

    let specs = rules::applying(run);
    let own = run.agent_id();
    let result = state_dirs(&run.query.paths.state(), specs.keys()).and_then(|dirs| {
        dirs.iter()
            .try_for_each(|(key, dir)| OtherRules::new(dir, &own).publish(specs.get(key)))
    });
    if let Err(error) = result {
        let text = format_args!("Cannot record the rules of services: {error}");
        run.effects.report.error(text);
        run.effects.count(Outcome::Failed);
    }
}

/// The rules of this call count in this run, even if it is not due.
pub fn note_call(run: &mut Run<'_>, call: AgentId) {
    run.effects.state.services.calls.insert(call);
}

/// Removes the rules of the calls that the policy no longer makes.
pub fn forget_calls(run: &Run<'_>, is_obsolete: &dyn Fn(&AgentId) -> bool) -> io::Result<()> {
    if !records_rules(run) {
        return Ok(());
    }
    let dirs = state_dirs(&run.query.paths.state(), [])?;
    let own = run.agent_id();
    dirs.values()
        .try_for_each(|dir| OtherRules::new(dir, &own).forget_calls(is_obsolete))
}

/// Adds to this agent's spec, `own`, the paths and checks from the rules of other agents that concern the pending changes. Whether the
/// service runs and is enabled stays as `own` says.
pub(super) fn combine(run: &Run<'_>, own: &Spec, watch: &Watch) -> Spec {
    let mut all = own.clone();
    if !run.has_other_agents() || !watch.has_changes() {
        return all;
    }

    let others = OtherRules::new(watch.journal.dir(), &run.agent_id());
    let mut specs = others.of_methods(&run.effects.state.services.calls);
    if watch.belongs_to_caller() {
        // The health checks of a caller may need files that it has yet to change.
        let without_health = |spec| Spec {
            health: Vec::new(),
            ..spec
        };
        specs.extend(others.of_callers().into_iter().map(without_health));
    } else if watch.inherited == Inherited::Journal {
        // An interrupted call of another method may have left changes, which its checks must judge.
        let left = watch.journal.earlier_paths().unwrap_or_default();
        specs.extend(others.of_interrupted(&left, run.query.paths));
    }

    for other in specs {
        all.merge(Spec {
            running: own.running,
            enabled: own.enabled,
            ..other
        });
    }
    all
}

/// Whether another agent has a rule that puts the service into another state.
pub(super) fn is_contradicted(run: &Run<'_>, own: &Spec, watch: &Watch) -> bool {
    let differs = |other: &Spec| (other.running, other.enabled) != (own.running, own.enabled);
    run.has_other_agents() && other_rules(run, watch).all().iter().any(differs)
}

/// Has the services of methods load files again that they may have loaded before these were reverted.
pub(super) fn owe_reverted(run: &Run<'_>, reverter: &Watch, restored: &BTreeSet<PathBuf>) -> io::Result<()> {
    if !run.has_other_agents() || restored.is_empty() {
        return Ok(());
    }

    let paths = run.query.paths;
    let own = run.agent_id();
    let journals = run.effects.state.undo().service_journals();
    for (key, dir) in state_dirs(&paths.state(), [])? {
        // If an attached journal of this service has recorded the revert, the service loads the file anyway.
        let has_seen = |path: &PathBuf| {
            journals
                .iter()
                .any(|journal| journal.dir() == dir && journal.scope().contains(path))
        };
        let change_of = |spec: Spec| {
            let scope = spec.scope(paths);
            if restored.iter().any(|path| scope.contains(path) && !has_seen(path)) {
                ConfigChange::of(&spec, paths, restored)
            } else {
                None
            }
        };
        let owed = OtherRules::new(&dir, &own)
            .all()
            .into_iter()
            .filter_map(change_of)
            .max();
        if owed.is_some() && dir != reverter.journal.dir() {
            let mut watch = Watch::open(&paths.state(), &key, Scope::Below(Vec::new()));
            watch.update(|record| record.owed = record.owed.max(owed))?;
        }
    }
    Ok(())
}

/// Renews the watches after a method that began at `start`. The journal of a service did not cover the environment files of a unit
/// that the method has installed, nor the paths that its rule has begun to watch. If these have changed, the service may lack
/// that change. A restart is then owed for an environment file, and the usual loading of its files for a watched path.
pub fn watch_after_method(run: &mut Run<'_>, start: SystemTime) {
    let paths = run.query.paths;
    let own = run.agent_id();
    let run_start = SystemTime::try_from(run.query.now.timestamp()).unwrap_or(start);
    for (key, spec) in rules::candidates(&run.query) {
        let Some(watch) = run.effects.state.services.by_key.get_mut(&key) else {
            continue;
        };

        let scope = watch.journal.scope();
        let unwatched = |patterns: Vec<PathBuf>| {
            patterns
                .into_iter()
                .flat_map(|pattern| expand(&pattern))
                .filter(|file| !scope.contains(file))
                .collect::<Vec<_>>()
        };
        let environment = unwatched(spec.environment_files(paths));
        let methods = OtherRules::new(watch.journal.dir(), &own).of_all_methods();
        let watched = unwatched(methods.into_iter().flat_map(|spec| spec.watch).collect());

        // An environment file counts if it has changed since the method began. A newly watched path counts if this run has changed it
        // before the method, whose own journal has the changes from then on.
        let owed = if environment
            .iter()
            .any(|file| has_changed(file, &(start..SystemTime::now())))
        {
            Some(ConfigChange::Unit)
        } else if watched.iter().any(|top| has_changed(top, &(run_start..start))) {
            Some(ConfigChange::Files)
        } else {
            None
        };
        if owed > watch.record.owed {
            watch.journal.set_early_load(None);
        }

        // This also reads what the method has recorded.
        if let Err(error) = watch.add_owed(owed) {
            let text = format!("Service {key}: cannot update its state: {error}");
            run.effects.report.error(text);
            run.effects.count(Outcome::Failed);
        }
    }
    watch(run);
}

/// Whether the last change of an object, or of one below it, lies in a period.
fn has_changed(path: &Path, period: &Range<SystemTime>) -> bool {
    let metas = [path.metadata(), path.symlink_metadata()];
    let entries = if path.is_symlink() { None } else { path.read_dir().ok() };
    if metas.iter().flatten().any(|meta| period.contains(&changed_at(meta))) {
        return true;
    }
    entries.is_some_and(|entries| entries.flatten().any(|entry| has_changed(&entry.path(), period)))
}

fn changed_at(meta: &Metadata) -> SystemTime {
    let seconds = meta.ctime().try_into();
    let nanoseconds = meta.ctime_nsec().try_into();
    SystemTime::UNIX_EPOCH + Duration::new(seconds.unwrap_or(0), nanoseconds.unwrap_or(0))
}

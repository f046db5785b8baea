//! The end of a round of services: their changes become final, and each is observed once more.

use std::collections::BTreeSet;

use super::settle::{self, Settled};
use super::{other_rules, report, rules};
use crate::services::machine::{Event, Report, Turn};
use crate::services::{PromiseId, Spec, commit, manager_of, monotonic_now, still_holds};
use crate::{Outcome, Run};

/// Makes the changes of the services final, by clearing their journals. This waits for the end of the round, because the failure of one
/// service may revert a file that it shares with another. A service is left out if its files have changed again since it loaded them.
pub(super) fn commit_all(run: &mut Run<'_>) {
    let mut watches = std::mem::take(&mut run.effects.state.services.by_key);
    let loaded: Vec<_> = watches
        .iter_mut()
        .filter(|(_, watch)| watch.is_loaded() && !watch.journal.is_touched())
        .collect();
    let state = run.query.paths.state();
    let keys: BTreeSet<_> = loaded.iter().map(|(key, _)| key.to_string()).collect();
    // The keys of several services are first written to one list, so that a crash cannot leave only some of them accepted (see `commit`).
    // If a full disk prevents that, the journals are still cleared, which frees space.
    let is_listed = keys.len() > 1 && commit::begin(&state, &keys).is_ok();
    for (key, watch) in loaded {
        let spec = Spec::named(key);
        if let Settled::Done(Some(Outcome::Failed)) = settle::drive(run, &spec, &spec, watch, Event::Commit) {
            run.effects.count(Outcome::Failed);
        }
    }

    if is_listed && let Err(error) = commit::end(&state, &keys) {
        run.effects
            .report
            .error(format_args!("Cannot update the state of services: {error}"));
        run.effects.count(Outcome::Failed);
    }
    run.effects.state.services.by_key = watches;
}

/// Reports and counts a failure for each service that holds a rejected change back, but has had no promise in this run. That happens if
/// the rule of the service depends on a class that only the held change would define. `settled` has the keys that [`settle_for_methods`]
/// has dealt with; these are skipped.
pub(super) fn report_silent_holds(run: &mut Run<'_>, settled: &BTreeSet<String>) {
    let watches = std::mem::take(&mut run.effects.state.services.by_key);
    for (key, watch) in watches.iter().filter(|(key, _)| !settled.contains(*key)) {
        if watch.has_held()
            && watch.promises.is_empty()
            && let Some(outcome) = report::say(run, &Spec::named(key), watch, Report::Rejection)
        {
            run.effects.count(outcome);
        }
    }
    run.effects.state.services.by_key = watches;
}

/// Has systemd drop a generated unit whose source was removed. This must follow the promises of all services, because a daemon-reload
/// makes systemd forget the stop commands of removed units.
pub(super) fn unload_obsolete_units(run: &mut Run<'_>) {
    if let Some(spec) = run.effects.state.services.obsolete_unit.take()
        && let Err(failed) = manager_of(&spec, run.query.paths).reload_units()
    {
        run.effects
            .report
            .error(format_args!("Service {}: daemon-reload failed {failed}", spec.name));
        run.effects.count(Outcome::Failed);
    }
}

/// The promises that must be carried out again: the files of their service have changed since its turn, or a later action has left the
/// service in another state or unhealthy.
pub fn unsettled(run: &mut Run<'_>) -> Vec<PromiseId> {
    let watches = &mut run.effects.state.services;
    let mut promises = Vec::new();
    for watch in watches.by_key.values_mut() {
        // If an action has run since the service was last observed, the service is observed again. That is needless if its files have
        // changed (`is_outdated`), because its promises are then repeated anyway.
        if !watch.is_outdated()
            && let Some(observed) = watch
                .observed
                .as_mut()
                .filter(|observed| observed.at < watches.last_action)
        {
            observed.holds = still_holds(&observed.spec, run.query.paths, observed.at);
            observed.at = monotonic_now();
        }
        if watch.is_outdated() || watch.is_disturbed() {
            promises.extend(&watch.promises);
        }
    }
    promises
}

/// A method is a policy that this one calls, in an agent of its own; it may leave the reload of a service to its caller. If no rule of
/// this agent has applied to such a service, this carries out the rules of the methods instead. Returns the keys of these services.
pub(super) fn settle_for_methods(run: &mut Run<'_>) -> BTreeSet<String> {
    let mut settled = BTreeSet::new();
    if !run.has_other_agents() || run.effects.stop.is_some() {
        return settled;
    }
    run.effects.state.services.is_exhausted = false;
    for (key, watched) in rules::candidates(&run.query) {
        let Some(mut watch) = run.effects.state.services.by_key.remove(&key) else {
            continue;
        };

        // The changes are left to this function if no rule of this agent has settled them, and no caller will.
        let is_left = watch.promises.is_empty() && !watch.belongs_to_caller() && watch.is_pending();
        let specs = other_rules(run, &watch).of_methods(&run.effects.state.services.calls);
        let merge = |mut all: Spec, later| {
            all.merge(later);
            all
        };
        if is_left
            && let Some(spec) = specs.into_iter().reduce(merge)
            && let Settled::Done(Some(outcome)) = settle::settle(run, &spec, &watched, &mut watch, Turn::Alone)
        {
            run.effects.count(outcome);
            settled.insert(key.clone());
        }
        run.effects.state.services.by_key.insert(key, watch);
    }
    settled
}

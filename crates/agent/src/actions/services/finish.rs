//! The end of a round of services: their changes become final, and each is observed once more.

use std::io;

use crate::services::{AcceptedChecks, PromiseId, Watch, monotonic_now, still_holds};
use crate::{Outcome, Run};

/// Makes the files that a service has loaded, and the checks that they have passed, those to which a later revert returns.
pub(super) fn accept(run: &mut Run<'_>, watch: &mut Watch) -> io::Result<()> {
    let Some(loaded) = watch.loaded.take() else {
        return Ok(());
    };
    watch.journal.clear()?;
    if let Some(passed) = loaded.passed
        && let Err(error) = AcceptedChecks::record(watch.journal.dir(), &loaded.spec, passed)
    {
        let text = format_args!("Service {}: cannot record its checks: {error}", loaded.spec.name);
        run.effects.report.error(text);
    }
    Ok(())
}

/// [`accept`] for each service whose files are still those that it has loaded.
pub(super) fn accept_all(run: &mut Run<'_>) {
    let mut watches = std::mem::take(&mut run.effects.state.services.by_key);
    for (key, watch) in watches.iter_mut().filter(|(_, watch)| !watch.journal.is_touched()) {
        if let Err(error) = accept(run, watch) {
            report_state_error(run, key, watch, &error);
            run.effects.count(Outcome::Failed);
        }
    }
    run.effects.state.services.by_key = watches;
}

pub(super) fn explain_hold(run: &mut Run<'_>, name: &str) {
    run.effects.report.error(format_args!(
        "Service {name}: this change was reverted by an earlier run; it is retried when the files or the rule change, \
         with the next push, or after 'cfagent --dismiss'"
    ));
}

/// Fails for each held change whose service has had no promise: its class may depend on that very change.
pub(super) fn report_silent_holds(run: &mut Run<'_>) {
    let watches = run.effects.state.services.by_key.iter();
    let silent =
        watches.filter(|(_, watch)| watch.has_held() && watch.promises.is_empty() && !watch.is_settled_for_methods);
    let failures =
        silent.filter_map(|(key, watch)| Some((key.clone(), watch.record.rejection.as_ref()?.failure.clone())));
    for (name, failure) in Vec::from_iter(failures) {
        run.effects.report.error(format_args!("Service {name}: {failure}"));
        run.effects.failed(&name, failure.cause(), failure.output());
        explain_hold(run, &name);
        run.effects.count(Outcome::Failed);
    }
}

pub(super) fn report_state_error(run: &mut Run<'_>, name: &str, watch: &Watch, error: &io::Error) {
    let cause = format!("cannot update its state in {}: {error}", watch.journal.dir().display());
    run.effects.report.error(format_args!("Service {name}: {cause}"));
    run.effects.failed(name, cause, &[] as &[&str]);
}

/// The promises that must be carried out again: the files of their service have changed since, or a later action has left it in
/// another state or unhealthy.
pub fn unsettled(run: &mut Run<'_>) -> Vec<PromiseId> {
    let watches = &mut run.effects.state.services;
    let mut promises = Vec::new();
    for watch in watches.by_key.values_mut() {
        if !watch.is_outdated()
            && let Some((spec, at)) = watch.observed.as_mut().filter(|(_, at)| *at < watches.last_action)
        {
            watch.is_disturbed = !still_holds(spec, run.query.paths, *at);
            *at = monotonic_now();
        }
        if watch.is_outdated() || watch.is_disturbed {
            promises.extend(&watch.promises);
        }
    }
    promises
}

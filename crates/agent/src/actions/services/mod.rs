//! `services:`: keeps services running or stopped, and has them load the watched files that other rules change. It runs after
//! the passes. `rules` reads the attributes, `queue` orders a round of services, `settle` carries out the promise of one,
//! `report` has its messages, `finish` ends the round, and `sharing` combines the rules of a policy and its methods. `draining`
//! finds the services with `drain=`, and undrains them at the end. `provided` records for a cluster which watched files are current.
//! `missed` finds the changes that were made before a rule watched them.
//!
//! Each service has a [`Watch`]: a journal of the changes to its watched files, and a record of what earlier runs have left. A *method*
//! is a policy that another one calls, in an agent of its own; both may have rules for the same service.

mod draining;
mod finish;
mod missed;
mod provided;
mod queue;
mod report;
mod rules;
mod settle;
mod sharing;

use std::io;

use bstr::ByteSlice;

use super::users;
use crate::reporting::report::RuleSwitches;
use crate::services::machine::Turn;
use crate::services::{
    ConfigChange, Failure, Inherited, Member, OtherRules, Spec, Watch, commit, forget_states, key_of_name, manager_of,
    plan, run_round,
};
use crate::{Action, Job, Outcome, Promises, Run, Work};
use dsau_policy::{Phase, Section};
use settle::Settled;

pub(super) use draining::undrain_ready;
pub use finish::unsettled;
pub use report::unhealthy;
pub use sharing::{forget_calls, note_call, publish_rules, watch_after_method};

pub static ACTION: Action = Action {
    name: "services",
    section: Section::Services,
    operator: "services",
    once: true,
    work: Work::All(work),
    is_reversible: true,
    ..Action::DEFAULT
};

/// Attaches the journals of the watched paths. Called before the first change of a phase, and again after a module, which may
/// have set classes and variables, and after packages and commands, which may have installed units.
pub fn watch(run: &mut Run<'_>) {
    let paths = run.query.paths;
    let mut specs = Vec::new();
    for (key, spec) in rules::candidates(&run.query) {
        let mut watch = match take_open_watch(run, &key) {
            Some(watch) => {
                watch.journal.widen_scope(spec.scope(paths));
                watch
            }
            None => begin_watch(run, &key, &spec),
        };
        if run.has_other_agents() {
            for other in other_rules(run, &watch).of_all_methods() {
                watch.journal.widen_scope(other.scope(paths));
            }
        }

        // If an earlier run has left work for the service, its rule must apply again. The rule may depend on a class that only the
        // changes of that run have defined, so such classes are noted for the rule.
        if watch.inherited != Inherited::Nothing {
            for (rule, classes) in rules::triggers(&run.query, &spec) {
                run.effects.state.services.resumed.insert(rule, classes);
            }
        }

        // A change that the service has rejected is held back as long as the rules are the same. A push gives it another try.
        watch.note_methods(other_rules(run, &watch).digest_of_methods());
        if !run.is_pushed() {
            let others = other_rules(run, &watch);
            watch.hold_rejected(&spec, || digest_of_causes(run, &spec, &others));
        }
        watch.warn_methods();
        if watch.record.rejection.is_some() {
            run.effects.state.trial.note_earlier_rejection(&spec);
        }

        run.effects.state.services.by_key.insert(key, watch);
        specs.push(spec);
    }

    if let Err(error) = run.effects.state.trial.watch_services(specs) {
        run.effects.report.error(error);
    }
    if run.query.phase == Phase::Main {
        // No rule has taken these services over. Their journals stay on the disk, and their locks are released.
        run.effects.state.begun_services.clear();
    }
    run.effects.state.services.retiring = queue::retiring(run);
    draining::watch(run);
    publish_rules(run);
}

/// The promises of the services that watch a built release whose promise has not begun. All rules of such a service count, since they are
/// carried out together.
pub fn of_releases(run: &Run<'_>) -> Vec<(usize, usize)> {
    let mut specs = rules::candidates(&run.query);
    let begun = &run.effects.state.releases.begun;
    specs.retain(|_, spec| {
        run.query
            .releases_among(&spec.watch)
            .iter()
            .any(|link| !begun.contains(link))
    });
    let is_waiting = |job: &&Job| {
        job.object
            .to_str()
            .ok()
            .and_then(key_of_name)
            .is_some_and(|key| specs.contains_key(key))
    };
    rules::all_jobs(&run.query)
        .iter()
        .filter(is_waiting)
        .map(|job| job.id)
        .collect()
}

/// Takes the watch that this phase already has for a service, or the one that a shortcut between revisions has begun.
fn take_open_watch(run: &mut Run<'_>, key: &str) -> Option<Watch> {
    if let Some(watch) = run.effects.state.services.by_key.remove(key) {
        return Some(watch);
    }
    let watch = run.effects.state.begun_services.remove(key)?;
    run.effects.state.undo().attach(&watch.journal);
    Some(watch)
}

/// Completes an interrupted commit of a service, opens its state, and has its journal record the changes from here on.
fn begin_watch(run: &mut Run<'_>, key: &str, spec: &Spec) -> Watch {
    let resumed = if run.effects.dry {
        Ok(())
    } else {
        commit::resume(&run.query.paths.state(), key)
    };
    let watch = open(run, spec);
    if let Err(error) = resumed {
        let outcome = report::state_error(run, &spec.name, &watch, &error);
        run.effects.count(outcome);
    }
    if !watch.journal.is_borrowed() {
        run.effects.state.undo().attach(&watch.journal);
    }
    watch
}

fn other_rules(run: &Run<'_>, watch: &Watch) -> OtherRules {
    OtherRules::new(watch.journal.dir(), &run.agent_id())
}

fn open(run: &Run<'_>, spec: &Spec) -> Watch {
    let state = run.query.paths.state();
    let scope = spec.scope(run.query.paths);
    match &run.effects.called {
        Some(called) => {
            let lent = run.effects.state.undo().service_journals();
            Watch::in_method(&state, spec.key(), scope, &called.lock(), &lent)
        }
        None => Watch::open(&state, spec.key(), scope),
    }
}

/// A digest of what a rejection depends on, besides the content of the files: the rules that write the files, and the rules of methods.
/// When the digest changes, the rejected change gets another try. It also covers the names of the watched files with login keys, because
/// a change of such a file must not be held back.
fn digest_of_causes(run: &Run<'_>, spec: &Spec, others: &OtherRules) -> String {
    let mut digest = rules::digest_of_changers(&run.query, spec);
    let scope = spec.scope(run.query.paths);
    for file in users::recorded_key_files(run)
        .iter()
        .filter(|file| scope.contains(file))
    {
        digest.push_str(&file.to_string_lossy());
    }
    if run.has_other_agents() {
        digest.push_str(&others.digest_of_methods());
    }
    digest
}

/// At the end of a phase: accepts the loaded changes, undrains the services, and detaches their journals.
pub fn unwatch(run: &mut Run<'_>) {
    let settled = finish::settle_for_methods(run);
    finish::commit_all(run);
    finish::report_silent_holds(run, &settled);
    finish::unload_obsolete_units(run);
    // These services were stopped early, before their files were removed. Their promises would have reported that, but the run has ended
    // before them.
    for (key, stop) in std::mem::take(&mut run.effects.state.services.early_stops) {
        report::steps(run, &key, &stop.steps);
    }
    publish_rules(run);
    if !run.effects.dry && run.effects.stop.is_none() {
        record_end(run);
    }
    draining::finish(run);
    let undo = run.effects.state.undo();
    run.effects.state.services.close(&undo);
}

/// Updates the state of services after a phase that has run to its end.
fn record_end(run: &mut Run<'_>) {
    if let Err(error) = forget_unused(run) {
        run.effects
            .report
            .error(format_args!("Cannot remove the state of unused services: {error}"));
    }

    let state = &run.effects.state;
    let is_complete = run.query.options.is_whole() && run.effects.called.is_none();
    if is_complete && run.query.phase == Phase::Main && state.has_current_policy {
        crate::cluster::note_run(run.query.paths, state.trial.revision(), &state.services);
        if let Err(error) = provided::record(run) {
            run.effects
                .report
                .error(format_args!("Cannot record the watched files for the cluster: {error}"));
        }
    }
}

/// Drops the state that no rule needs: the rules of methods that are gone, the journals of services whose rules did not apply, and the
/// state of services that no rule names.
fn forget_unused(run: &Run<'_>) -> io::Result<()> {
    let jobs = rules::all_jobs(&run.query);
    let jobs_of = |key: &str| -> Vec<&Job> {
        jobs.iter()
            .filter(|job| job.object.to_str().ok().and_then(key_of_name) == Some(key))
            .collect()
    };

    // The rules of a method stay as long as the policy names it, even if it was not called. A call that depends on a change is made only
    // after that change, when the paths of the method must be watched already.
    let agent = run.agent_id();
    let methods = run.query.rules(Section::Methods);
    let named_calls: Vec<_> = methods
        .iter()
        .map(|rule| agent.call(&run.query.expand(rule.promiser.as_bstr()), &[]))
        .collect();
    forget_calls(run, &|call| !named_calls.iter().any(|named| named.is_same_method(call)))?;

    for (key, watch) in &run.effects.state.services.by_key {
        // If the class of a service has turned out false, the changes of this run owe it no reload, so its journal is cleared. The
        // journal stays if it has changes of earlier runs, because the class may hold again, or if another agent has a use for it.
        let applies = jobs_of(key).iter().any(|job| run.applies(job.id.0));
        let is_shared = || watch.journal.is_borrowed() || !other_rules(run, watch).all().is_empty();
        if !applies && watch.journal.is_touched() && watch.inherited != Inherited::Journal && !is_shared() {
            watch.journal.clear()?;
        }
    }

    // Only the main phase of the host's own policy knows all services, and only if it has no methods, which may have rules of their own.
    if run.query.phase != Phase::Main || run.query.options.is_named() || !run.query.rules(Section::Methods).is_empty() {
        return Ok(());
    }
    forget_states(&run.query.paths.state(), |name| {
        run.query.described_roles.has_refusal() || !jobs_of(name).is_empty()
    })
}

/// The rules of one service. They are carried out together, in the place of the first.
struct Service {
    spec: Spec,
    /// The rules have `action=warn`.
    warns: bool,
    jobs: Vec<Job>,
    /// The service has failed with its new files and waits for another turn. Its first job is parked until then.
    is_postponed: bool,
}

fn work(run: &mut Run<'_>, promises: &mut dyn Promises) {
    let mut services = due_services(run, promises);
    let candidates = rules::candidates(&run.query);
    run_round(&survey(run, &mut services), |index, turn| {
        let service = &mut services[index];
        let watched = candidates.get(service.spec.key()).unwrap_or(&service.spec);
        if turn == Turn::Revive {
            revive(run, service, watched);
            return None;
        }
        let failure = keep_promises(run, promises, service, watched, turn);
        service.is_postponed = failure.is_some();
        failure
    });

    // If a shared file was reverted after a service had loaded it, that service gets another round. There it may revert further shared
    // files, so nothing is accepted before that.
    if !run.effects.state.services.by_key.values().any(Watch::is_outdated) {
        finish::commit_all(run);
    }
}

/// Finds out which services have work in this round, and notes which of their parts are stopped. This must precede the first step,
/// because the restart of one service can stop another, or make it load its new files before its turn.
fn survey(run: &Run<'_>, services: &mut [Service]) -> Vec<Member> {
    let watches = &run.effects.state.services.by_key;
    let has_changes =
        |service: &Service| !service.warns && watches.get(service.spec.key()).is_some_and(Watch::has_changes);
    let may_interfere = services.len() > 1 && !run.effects.dry && services.iter().any(has_changes);

    let mut members = Vec::new();
    for service in services {
        let mut has_work = false;
        if may_interfere && !service.warns {
            let mut manager = manager_of(&service.spec, run.query.paths);
            let status = manager.status().ok().filter(|status| status.installed);
            service.spec.stopped_before = status.is_some().then(|| manager.stopped_parts());
            // A service that was off and has rejected its first files is not started, although its rule asks for that.
            let stays_off = watches
                .get(service.spec.key())
                .is_some_and(|watch| watch.record.was_off && watch.has_held());
            let has_steps = status.is_some_and(|status| !plan(&service.spec, status, None).is_empty());
            has_work = has_changes(service) || (has_steps && !stays_off);
        }
        members.push(Member {
            place: service.jobs[0].id,
            has_work,
        });
    }
    members
}

/// Gives a service its [`Turn::Revive`]. No outcome is recorded, because its promises have already ended as failed.
fn revive(run: &mut Run<'_>, Service { spec, jobs, .. }: &Service, watched: &Spec) {
    if let Some((key, mut watch)) = run.effects.state.services.by_key.remove_entry(spec.key()) {
        run.effects.report.rule = run.rule_switches(&jobs[0]);
        settle::settle(run, spec, watched, &mut watch, Turn::Revive);
        run.effects.report.rule = RuleSwitches::default();
        run.effects.state.services.by_key.insert(key, watch);
    }
}

/// Groups the due rules by service, in the order of the round. A rule with an invalid attribute fails here.
fn due_services(run: &mut Run<'_>, promises: &mut dyn Promises) -> Vec<Service> {
    let mut services: Vec<Service> = Vec::new();
    for job in promises.due(run) {
        let warns = rules::only_warns(&run.query, &job);
        match rules::spec(&run.query, &job).and_then(|spec| draining::check(run, spec)) {
            Ok(spec) => match services
                .iter_mut()
                .find(|other| other.spec.key() == spec.key() && other.warns == warns)
            {
                Some(earlier) => {
                    earlier.spec.merge(spec);
                    earlier.jobs.push(job);
                }
                None => services.push(Service {
                    spec,
                    warns,
                    jobs: vec![job],
                    is_postponed: false,
                }),
            },
            Err(bad) if promises.begin_unlocked(run, &job) => {
                run.effects.bad_attr(&job, &bad);
                owe_unwatched(run, &job);
                run.record(&job, Outcome::Failed);
                promises.end(run, &job);
            }
            Err(_) => {}
        }
    }
    queue::note_socket_rules(run, &mut services);
    queue::order(run, &mut services);
    services
}

/// Owes a reload to the service of an invalid rule. The error may be in its `watch=`, so any change of this run may concern it.
fn owe_unwatched(run: &mut Run<'_>, job: &Job) {
    let has_changes = !run.effects.dry && run.effects.activity.repairs > 0;
    if has_changes
        && let Some(key) = job.object.to_str().ok().and_then(key_of_name)
        && let Some(watch) = run.effects.state.services.by_key.get_mut(key)
        && !watch.has_changes()
        && let Err(error) = watch.update(|record| record.owed = Some(ConfigChange::Files))
    {
        let text = format_args!("Service {}: cannot update its state: {error}", job.object);
        run.effects.report.error(text);
    }
}

/// Carries out the rules of one service. The first promise that begins does the work, and the later ones share its outcome. Returns
/// the failure if the service is postponed.
fn keep_promises(
    run: &mut Run<'_>,
    promises: &mut dyn Promises,
    service: &Service,
    watched: &Spec,
    turn: Turn,
) -> Option<Failure> {
    let Service { spec, warns, jobs, .. } = service;
    let key = spec.key();
    // A rule that only warns must leave the state of the service alone, so it gets a watch of its own, which is dropped at the end.
    let watch = if *warns {
        None
    } else {
        run.effects.state.services.by_key.remove(key)
    };
    let mut watch = watch.unwrap_or_else(|| open(run, spec));
    let combined = sharing::combine(run, spec, &watch);
    if !warns && let Err(error) = missed::owe_reload(run, spec, &mut watch) {
        let outcome = report::state_error(run, &spec.name, &watch, &error);
        run.effects.count(outcome);
    }
    let has_stopped = run.effects.state.services.early_stops.contains_key(key);
    let is_due = !warns && (watch.is_pending() || has_stopped || sharing::is_contradicted(run, spec, &watch));
    if !warns {
        run.effects.state.trial.note_service(spec);
    }

    // The outcome of the promise that has done the work: `None` until one has, and `Some(None)` if that promise was skipped.
    let mut earlier_outcome = None;
    let mut postponed = None;
    for (index, job) in jobs.iter().enumerate() {
        let has_begun = if index == 0 && service.is_postponed {
            promises.resume(run, job);
            true
        } else if is_due {
            // `IfElapsed` must not delay a reload, or hide a failure or what another agent has done.
            promises.begin_unlocked(run, job)
        } else {
            promises.begin(run, job)
        };
        if !has_begun {
            continue;
        }
        run.effects.report.rule = run.rule_switches(job);

        let settled = match earlier_outcome {
            Some(Some(Outcome::Failed)) => {
                run.effects.report.error(format_args!(
                    "Service {}: see the failure of its first rule",
                    job.object
                ));
                Settled::Done(Some(Outcome::Failed))
            }
            Some(outcome) => Settled::Done(outcome),
            None if *warns => Settled::Done(report::warn(run, spec)),
            None => {
                // Only the first job is resumed in a later turn, so another one must not be postponed.
                let turn = if index == 0 { turn } else { Turn::Alone };
                settle::settle(run, &combined, watched, &mut watch, turn)
            }
        };
        match settled {
            Settled::Done(Some(outcome)) => run.record(job, outcome),
            Settled::Done(None) => run.effects.left(job),
            Settled::Postponed(ref failure) => postponed = Some(failure.clone()),
        }
        run.effects.report.rule = RuleSwitches::default();

        let Settled::Done(outcome) = settled else {
            run.effects.park(job);
            break;
        };
        earlier_outcome = Some(outcome);
        promises.end(run, job);
    }

    if !warns {
        watch.promises = jobs.iter().map(|job| job.id).collect();
        run.effects.state.services.by_key.insert(key.into(), watch);
    }
    postponed
}

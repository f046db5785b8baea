//! `services:`: keeps services running or stopped, and has them load the watched files that other rules change. It runs after
//! the passes. `rules` reads the attributes, `settle` carries out the promise of one service.

mod rules;
mod settle;

use std::io;

use bstr::ByteSlice;

use crate::services::{Spec, Watch, Watches, key_of_name};
use crate::{Action, Job, Outcome, Promises, Run, Work};
use dsau_policy::{Phase, Section};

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
/// have set classes and variables.
pub fn watch(run: &mut Run<'_>) {
    let paths = run.query.paths;
    for (key, spec) in rules::candidates(&run.query) {
        let state = &mut run.effects.state;
        let watch = state.services.by_key.remove(&key);
        let watch = watch.inspect(|watch| watch.journal.set_scope(spec.scope(paths)));
        let mut watch = watch.unwrap_or_else(|| {
            let watch = Watch::open(&paths.state(), &key, spec.scope(paths));
            state.undo().attach(&watch.journal);
            watch
        });
        if !run.query.options.pushed {
            watch.hold_rejected(&spec, || rules::digest_of_changers(&run.query, &spec));
        }
        state.services.by_key.insert(key, watch);
        if let Err(error) = state.trial.watch_service(spec) {
            run.effects.report.error(error);
        }
    }
}

/// Ends the watching.
pub fn unwatch(run: &mut Run<'_>) {
    if !run.effects.dry
        && run.effects.stop.is_none()
        && let Err(error) = forget_unused(run)
    {
        run.effects
            .report
            .error(format_args!("Cannot remove the state of unused services: {error}"));
    }
    let undo = run.effects.state.undo();
    run.effects.state.services.close(&undo);
}

/// Changes for a service whose class has turned out false are not owed. What earlier runs owe stays as long as a rule names
/// the service: its class may hold again.
fn forget_unused(run: &Run<'_>) -> io::Result<()> {
    let jobs = rules::all_jobs(&run.query);
    let jobs_of = |key: &str| -> Vec<&Job> {
        jobs.iter()
            .filter(|job| job.object.to_str().ok().and_then(key_of_name) == Some(key))
            .collect()
    };
    for (key, watch) in &run.effects.state.services.by_key {
        let applies = jobs_of(key).iter().any(|job| run.query.holds(&job.rule.class));
        if !applies && watch.journal.is_touched() && watch.journal.earlier_paths()?.is_empty() {
            watch.journal.clear()?;
        }
    }
    if run.query.phase != Phase::Main || run.query.options.is_named() {
        return Ok(());
    }
    Watches::forget_others(&run.query.paths.state(), |key| !jobs_of(key).is_empty())
}

/// The rules of one service are carried out together, in the place of the first.
fn work(run: &mut Run<'_>, promises: &mut dyn Promises) {
    let mut services: Vec<(Spec, bool, Vec<Job>)> = Vec::new();
    for job in promises.due(run) {
        let warns = rules::only_warns(&run.query, &job);
        match rules::spec(&run.query, &job) {
            Ok(spec) => match services
                .iter_mut()
                .find(|(other, warned, _)| other.key() == spec.key() && *warned == warns)
            {
                Some((earlier, _, jobs)) => {
                    earlier.merge(spec);
                    jobs.push(job);
                }
                None => services.push((spec, warns, vec![job])),
            },
            Err(bad) if promises.begin_unlocked(run, &job) => {
                run.effects.bad_attr(&job, &bad);
                run.record(&job, Outcome::Failed);
                promises.end(run, &job);
            }
            Err(_) => {}
        }
    }
    let candidates = rules::candidates(&run.query);
    for (spec, warns, jobs) in services {
        let key = spec.key().to_string();
        let watch = if warns {
            None
        } else {
            run.effects.state.services.by_key.remove(&key)
        };
        let mut watch =
            watch.unwrap_or_else(|| Watch::open(&run.query.paths.state(), &key, spec.scope(run.query.paths)));
        let is_pending = !warns && watch.is_pending();
        if !warns {
            run.effects.state.trial.note_service(&spec);
        }
        let mut result = None;
        for job in &jobs {
            // `IfElapsed` must not delay a reload, or hide a failure.
            if !(if is_pending {
                promises.begin_unlocked(run, job)
            } else {
                promises.begin(run, job)
            }) {
                continue;
            }
            run.effects.report.rule = run.rule_switches(job);
            let outcome = *result.get_or_insert_with(|| {
                if warns {
                    settle::warn(run, &spec)
                } else {
                    settle::settle(run, &spec, candidates.get(&key).unwrap_or(&spec), &mut watch)
                }
            });
            match outcome {
                Some(outcome) => run.record(job, outcome),
                None => run.effects.left(job),
            }
            run.effects.report.rule = Default::default();
            promises.end(run, job);
        }
        if !warns {
            watch.promises = jobs.iter().map(|job| job.id).collect();
            run.effects.state.services.by_key.insert(key, watch);
        }
    }
}

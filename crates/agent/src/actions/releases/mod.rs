//! `releases:`: builds a download beside the running release, and switches a link to it. See cfreleases(5).
//!
//! The copy has only listed the download (`copy/members/offers`). This action runs after the services that do not watch a release, and
//! before those that do. Of its changes, the journals have only the link and the golden files, so that is all that a revert takes back.
//!
//! | file | owns |
//! |---|---|
//! | `goal` | what a promise must reach |
//! | `steps`, `error` | the order of the steps of one promise; why one fails |
//! | `recall` | whether the master still wants the release |
//! | `deployment` | what they share; shared paths and golden files |
//! | `present` | what is at the path of the rule |
//! | `build` | filling and building a new directory |
//! | `file_rules` | the rules of `files:` for its paths |
//! | `takeover` | what only the directory before the first release has |
//! | `migration` | whether the migration runs |
//! | `switch` | replacing that by the link |
//! | `forecast` | the dry run |
//! | `upkeep` | after the services: drift and old releases |
//! | `leftovers` | what is left behind, and the golden files of a rule that is gone |

mod build;
mod deployment;
mod error;
mod file_rules;
mod forecast;
mod goal;
mod leftovers;
mod migration;
mod present;
mod recall;
mod steps;
mod switch;
mod takeover;
mod upkeep;

use std::os::unix::ffi::OsStrExt;
use std::path::PathBuf;

use bstr::ByteSlice;

use crate::records::releases::Application;
use crate::reporting::report::RuleSwitches;
use crate::services::Intent;
use crate::{Action, Job, Outcome, Promises, Run, Work};
use deployment::Progress;
use dsau_policy::Section;
use error::ReleaseError;
use goal::Goal;
use migration::Need;
use present::Present;
use steps::STEPS;
pub use upkeep::finish;

pub static ACTION: Action = Action {
    name: "releases",
    section: Section::Releases,
    operator: "releases",
    once: true,
    work: Work::All(work),
    is_reversible: true,
    ..Action::DEFAULT
};

/// How far a promise has come at its beginning.
enum Begun {
    /// It has steps to take.
    Deploying(Box<Progress>),
    /// `None` if the promise is skipped.
    Ended(Option<Outcome>),
}

fn work(run: &mut Run<'_>, promises: &mut dyn Promises) {
    let mut open = Vec::new();
    let mut seen = run.effects.state.releases.begun.clone();
    for job in promises.due(run) {
        let link = link_of(&job);
        let is_first = seen.insert(link.clone());
        let goal = if is_first {
            Goal::of(run, &job, &link)
        } else {
            Err(ReleaseError::Offer("an earlier rule names it already"))
        };
        if run.effects.state.releases.is_early && !matches!(&goal, Ok(Some(goal)) if is_in_place(run, goal)) {
            continue;
        }

        // A rule with an unknown value fails without beginning.
        let releases = &mut run.effects.state.releases;
        if releases.begun.insert(link.clone()) {
            releases.failed.insert(link);
        }
        // No lock may skip the promise, since the services would then load their other changes with the old release.
        if !promises.begin_unlocked(run, &job) {
            continue;
        }

        run.effects.report.rule = run.rule_switches(&job);
        match goal.and_then(|goal| begin(run, &job, goal)) {
            Ok(Begun::Deploying(progress)) => {
                promises.suspend(run, &job);
                open.push((job, progress));
            }
            Ok(Begun::Ended(outcome)) => end(run, promises, &job, Ok(outcome)),
            Err(error) => end(run, promises, &job, Err(error)),
        }
    }
    deploy(run, promises, open);
    run.effects.report.rule = RuleSwitches::default();
}

fn link_of(job: &Job) -> PathBuf {
    job.path().components().collect()
}

/// Whether a release needs no build, no migration and no switch.
fn is_in_place(run: &Run<'_>, goal: &Goal) -> bool {
    let application = Application::read(&run.query.paths.state(), &goal.spec.link);
    goal.present == Present::Wanted && application.started.is_none() && migration::need(&application, goal) != Need::Run
}

fn begin(run: &mut Run<'_>, job: &Job, goal: Option<Goal>) -> Result<Begun, ReleaseError> {
    let Some(goal) = goal else {
        let text = format_args!("{} was not checked: its download was not listed", job.object);
        run.effects.report.verbose(text);
        return Ok(Begun::Ended(None));
    };
    if goal.is_asked_to_migrate && goal.spec.migrate.is_empty() {
        return Err(ReleaseError::Offer(
            "--migrate names it, but its rule has no migrate= on this host",
        ));
    }

    let link = &goal.spec.link;
    let dir = goal.spec.dir();
    if let Some(promised) = &mut run.effects.state.trial.promised {
        promised.next.releases.insert(link.into(), dir.clone());
    }
    let intent = Intent::Link(dir.as_os_str().as_bytes().as_bstr());
    if goal.present != Present::Wanted && run.effects.is_held(link, intent) {
        return Ok(Begun::Ended(None));
    }

    if run.effects.dry {
        return Ok(Begun::Ended(Some(outcome_of(forecast::show(run, &goal)?))));
    }
    Ok(Begun::Deploying(Box::new(steps::begin(run, goal)?)))
}

/// Takes the steps of the suspended promises, so that all builds come before the first migration, and that before the first switch.
fn deploy(run: &mut Run<'_>, promises: &mut dyn Promises, mut open: Vec<(Job, Box<Progress>)>) {
    for (number, step) in (1..).zip(STEPS) {
        // The master may have withdrawn a release while another one was built.
        let has_waited = open.iter().any(|(_, progress)| progress.has_waited);
        open.retain_mut(|(job, progress)| {
            promises.resume(run, job);
            run.effects.report.rule = run.rule_switches(job);
            progress.has_waited |= has_waited;
            let result = progress.step(run, step);

            let goes_on = result.is_ok() && number < STEPS.len();
            if goes_on {
                promises.suspend(run, job);
            } else {
                end(
                    run,
                    promises,
                    job,
                    result.map(|()| Some(outcome_of(progress.has_changed))),
                );
            }
            goes_on
        });
    }
}

fn outcome_of(has_changed: bool) -> Outcome {
    if has_changed { Outcome::Repaired } else { Outcome::Kept }
}

fn end(run: &mut Run<'_>, promises: &mut dyn Promises, job: &Job, result: Result<Option<Outcome>, ReleaseError>) {
    match result {
        Ok(outcome) => {
            run.effects.state.releases.failed.remove(&link_of(job));
            match outcome {
                Some(outcome) => run.record(job, outcome),
                None => run.effects.left(job),
            }
        }
        Err(error) => report(run, job, &error),
    }
    promises.end(run, job);
}

fn report(run: &mut Run<'_>, job: &Job, error: &ReleaseError) {
    let link = &job.object;
    let mut output: &[String] = &[];
    if let ReleaseError::Command(step, failed) = error {
        output = &failed.output;
        for line in output {
            run.effects.report.labelled(step.name().as_bytes(), line.as_bytes());
        }
    }
    run.effects.report.error(format_args!("Release {link}: {error}"));
    run.effects.failed(link, error, output);
    run.record(job, Outcome::Failed);
}

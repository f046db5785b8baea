//! `releases:`: builds a download beside the running release, and switches a link to it. See cfreleases(5).
//!
//! The copy has only listed the download (`copy/members/offers`). This action runs after the services that do not watch a release, and
//! before those that do. Of its changes, the journals have only the link and the golden files, so that is all that a revert takes back.
//!
//! | file | owns |
//! |---|---|
//! | `steps` | the order of the steps of one promise |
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
mod file_rules;
mod forecast;
mod leftovers;
mod migration;
mod present;
mod steps;
mod switch;
mod takeover;
mod upkeep;

use std::collections::BTreeSet;
use std::io;
use std::os::unix::ffi::OsStrExt;
use std::path::PathBuf;
use std::rc::Rc;

use bstr::ByteSlice;

use crate::quiet_command::Failed;
use crate::records::releases::ReleaseRecords;
use crate::releases::Spec;
use crate::releases::command::Step;
use crate::reporting::report::RuleSwitches;
use crate::run::releases::Offer;
use crate::services::Intent;
use crate::{Action, BadAttr, Job, Outcome, Promises, Run, Work};
use dsau_policy::Section;
use present::Present;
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

/// Why the link does not lead to the wanted release.
#[derive(Debug, thiserror::Error)]
enum ReleaseError {
    #[error("the {} failed ({})", .0.name(), .1.exit)]
    Command(Step, Failed),
    #[error("{0}")]
    Offer(&'static str),
    #[error("{}", .0.0)]
    Rule(BadAttr),
    #[error(transparent)]
    Io(#[from] io::Error),
}

fn work(run: &mut Run<'_>, promises: &mut dyn Promises) {
    let mut seen = BTreeSet::new();
    for job in promises.due(run) {
        let link: PathBuf = job.path().components().collect();
        let is_first = seen.insert(link.clone());
        // A rule with an unknown value fails without beginning.
        if is_first {
            run.effects.state.releases.failed.insert(link.clone());
        }
        // No lock may skip the promise, since the services would then load their other changes with the old release.
        if !promises.begin_unlocked(run, &job) {
            continue;
        }

        run.effects.report.rule = run.rule_switches(&job);
        let result = if is_first {
            keep(run, &job, &link)
        } else {
            Err(ReleaseError::Offer("an earlier rule names it already"))
        };
        match result {
            Ok(outcome) => {
                run.effects.state.releases.failed.remove(&link);
                match outcome {
                    Some(outcome) => run.record(&job, outcome),
                    None => run.effects.left(&job),
                }
            }
            Err(error) => report(run, &job, &error),
        }
        run.effects.report.rule = RuleSwitches::default();
        promises.end(run, &job);
    }
}

/// `None` if the promise is skipped.
fn keep(run: &mut Run<'_>, job: &Job, link: &std::path::Path) -> Result<Option<Outcome>, ReleaseError> {
    let releases = &run.effects.state.releases;
    let offer: Rc<Offer> = match releases.offers.get(link) {
        Some(offer) => offer.clone().map_err(ReleaseError::Offer)?,
        None if releases.is_listed => return Err(ReleaseError::Offer("no download provides it for this host")),
        // The copy has failed and said so, or an option has left it out.
        None => {
            run.effects.report.verbose(format_args!(
                "{} was not checked: its download was not listed",
                job.object
            ));
            return Ok(None);
        }
    };
    ReleaseRecords::check(&run.query.paths.state())?;
    let spec = Spec::of(&run.query, job, &offer).map_err(ReleaseError::Rule)?;

    let present = Present::at(run, &spec)?;
    let dir = spec.dir();
    if let Some(promised) = &mut run.effects.state.trial.promised {
        promised.next.releases.insert(link.into(), dir.clone());
    }
    let intent = Intent::Link(dir.as_os_str().as_bytes().as_bstr());
    if present != Present::Wanted && run.effects.is_held(link, intent) {
        return Ok(None);
    }

    let has_changed = if run.effects.dry {
        forecast::show(run, &spec, &offer, &present)?
    } else {
        steps::deploy(run, &spec, &offer)?
    };
    Ok(Some(if has_changed { Outcome::Repaired } else { Outcome::Kept }))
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

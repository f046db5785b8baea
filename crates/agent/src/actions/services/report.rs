//! The messages about a service.

use std::io;

use crate::services::machine::Report;
use crate::services::{self, Failure, Spec, Step, Watch};
use crate::{Level, Outcome, Run};

/// Prints a report of the state machine. Returns the outcome of the promise, if the report decides it.
pub(super) fn say(run: &mut Run<'_>, spec: &Spec, watch: &Watch, report: Report) -> Option<Outcome> {
    let name = &spec.name;
    let effects = &mut run.effects;
    match report {
        Report::Success { is_repaired, warning } => {
            if let Some(warning) = warning {
                effects
                    .report
                    .say(Level::Silent, format_args!("Service {name}: {warning}"));
            }
            return Some(if is_repaired { Outcome::Repaired } else { Outcome::Kept });
        }
        // These two arms are for a dry run, in which the service is missing only because nothing was done: a withdrawal would have
        // restored it, or an earlier rule may have installed it.
        Report::Failure(Failure::NotInstalled) if effects.state.services.restored.contains(spec.key()) => {
            return Some(Outcome::Kept);
        }
        Report::Failure(Failure::NotInstalled)
            if !spec.optional && effects.may_follow(name, "start once it is installed") =>
        {
            return Some(Outcome::Repaired);
        }
        Report::Failure(failure) => return fail(run, spec, &failure),
        Report::Rejection => {
            let outcome = fail(run, spec, &watch.record.rejection.as_ref()?.failure);
            run.effects.report.error(format_args!(
                "Service {name}: this change was reverted by an earlier run; it is retried when the files or the rule change, \
                 with the next push, or after 'cfagent --dismiss'"
            ));
            return outcome;
        }
        Report::FailureWithPreviousFiles(failure) => {
            effects.report.error(format_args!(
                "Service {name} also fails with its previous files: {failure}"
            ));
            if failure != Failure::NotInstalled {
                let cause = format!("also with its previous files: {}", failure.cause());
                effects.failed(name, cause, failure.output());
            }
        }
        Report::UnexpectedEvent => return Some(error(run, name, "internal error: unexpected event")),
        Report::OwedReload => effects.owes(name, "reload is pending"),
        Report::AwaitsOwner { why, puts_back } => {
            // After a push, cfrun calls this host again.
            let (level, fate) = if puts_back {
                (Level::Silent, "is left to a later run")
            } else {
                (Level::Inform, "is provisional")
            };
            effects
                .report
                .say(level, format_args!("Service {name}: its change {fate}: {why}"));
            effects.awaits_owner(name, why);
        }
        Report::LeftToCaller(failure) => {
            let text = format!("Service {name}: its changes are left to the caller");
            match failure {
                Some(failure) => effects.report.inform(format_args!("{text}: {}", failure.cause())),
                None => effects.report.verbose(text),
            }
        }
    }
    None
}

pub(super) fn steps(run: &mut Run<'_>, name: &str, steps: &[Step]) {
    for step in steps {
        let done = match step {
            Step::Start => "Started",
            Step::Stop => "Stopped",
            Step::Reload => "Reloaded",
            Step::Restart => "Restarted",
            Step::Enable => "Enabled",
            Step::Disable => "Disabled",
        };
        run.effects.say_change(
            format_args!("{done} service {name}"),
            format_args!("{} service {name}", step.verb()),
        );
        run.effects.changed(name, step.change_kind(), "");
    }
}

pub(super) fn error(run: &mut Run<'_>, name: &str, cause: &str) -> Outcome {
    run.effects.report.error(format_args!("Service {name}: {cause}"));
    run.effects.failed(name, cause, &[] as &[&str]);
    Outcome::Failed
}

pub(super) fn state_error(run: &mut Run<'_>, name: &str, watch: &Watch, cause: &io::Error) -> Outcome {
    error(
        run,
        name,
        &format!("cannot update its state in {}: {cause}", watch.journal.dir().display()),
    )
}

/// For `action=warn`: prints the steps that the service needs, or its failing health check. Returns `None` after such a warning.
pub(super) fn warn(run: &mut Run<'_>, spec: &Spec) -> Option<Outcome> {
    let status = match services::manager_of(spec, run.query.paths).status() {
        Ok(status) if status.installed || !spec.running => status,
        Ok(_) => return fail(run, spec, &Failure::NotInstalled),
        Err(failed) => return fail(run, spec, &Failure::Status(failed)),
    };
    let steps = services::plan(spec, status, None);
    for step in &steps {
        let text = format_args!("Need to {} service {}", step.verb(), spec.name);
        run.effects.report.say(Level::Silent, text);
    }

    if steps.is_empty()
        && spec.running
        && status.is_up
        && !run.effects.dry
        && let Err(failure) = services::check_health(spec, run.query.paths)
    {
        let text = format_args!("Service {}: {failure}", spec.name);
        run.effects.report.say(Level::Silent, text);
        return None;
    }
    steps.is_empty().then_some(Outcome::Kept)
}

/// For `cfagent --health`: one line for each service that should run and is not healthy. The unit of a cluster package counts only on
/// the node where it runs.
pub fn unhealthy(run: &Run<'_>) -> Vec<String> {
    let paths = run.query.paths;
    let cause = |spec: &Spec| match services::manager_of(spec, paths).status() {
        Err(failed) => Some(Failure::Status(failed).cause()),
        Ok(status) if !status.installed => (!spec.optional).then(|| Failure::NotInstalled.cause()),
        Ok(status) if status.is_up => services::check_health(spec, paths).err().map(|failure| failure.cause()),
        Ok(status) => (!status.is_clustered).then(|| "it is not running".into()),
    };
    super::rules::applying(run)
        .into_values()
        .filter(|spec| spec.running)
        .filter_map(|spec| Some(format!("service {}: {}", spec.name, cause(&spec)?)))
        .collect()
}

/// Reports a failure. An optional service that is not installed is skipped instead, and has no outcome.
fn fail(run: &mut Run<'_>, spec: &Spec, failure: &Failure) -> Option<Outcome> {
    let name = &spec.name;
    if spec.optional && *failure == Failure::NotInstalled {
        run.effects
            .report
            .verbose(format_args!("Service {name} is not installed"));
        return None;
    }
    run.effects.report.error(format_args!("Service {name}: {failure}"));
    run.effects.failed(name, failure.cause(), failure.output());
    Some(Outcome::Failed)
}

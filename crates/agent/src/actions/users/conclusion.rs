//! The end of the phase for `users:`. The logins are diagnosed when no rule or service can change them any more, and each promise
//! gets one result.

use std::collections::HashSet;
use std::path::Path;
use std::time::Duration;

use super::{ACTION, current_sshd, host, is_repaired, warns};
use crate::accounts::database::Database;
use crate::accounts::sshd::{self, Sshd};
use crate::accounts::sshd_reload::Loaded;
use crate::accounts::{self, Applied, UserError};
use crate::action::Promises;
use crate::reporting::report::RuleSwitches;
use crate::{Action, Job, Level, Outcome, Run, Work};
use dsau_base::sys::wait;

/// How long sshd may take to act on the signal of a reload, and the wait between two looks.
const RELOAD_TIMEOUT: Duration = Duration::from_secs(3);
const RELOAD_INTERVAL: Duration = Duration::from_millis(100);

pub static CONCLUSION: Action = Action {
    work: Work::All(conclude),
    ..ACTION
};

/// A counter that rises whenever the run may have changed something.
pub(super) fn activity(run: &Run<'_>) -> u64 {
    run.effects.activity.repairs + run.effects.activity.failures
}

/// Whether a rule has to be applied again, because a later rule or service has changed what it relies on.
pub fn is_outdated(run: &mut Run<'_>) -> bool {
    if run.effects.accounts.applied.is_empty() {
        return false;
    }
    // If this run has changed the files of sshd, give the daemon a moment to act on its reload.
    if run.effects.accounts.sshd.is_some() {
        let is_final = |sshd: &Sshd| sshd.loaded != Loaded::Pending;
        let mut sshd = wait::poll(RELOAD_TIMEOUT, RELOAD_INTERVAL, || current_sshd(run), is_final);
        if !is_final(&sshd) {
            sshd.loaded = Loaded::Unproved;
        }
        run.effects.accounts.sshd = Some(sshd);
    }

    let database = Database::read(run.query.paths).ok();
    let activity = activity(run);
    let accounts = &mut run.effects.accounts;
    let settings = accounts.sshd.as_ref().map(Sshd::digest);
    for applied in accounts.applied.values_mut() {
        let account = database
            .as_ref()
            .map(|database| database.version_of(&applied.job.object));
        let has_changed = applied.inputs.refresh(account, settings.as_deref(), activity);
        // A dry run has not repaired the differences that it has found, so a repetition would only announce them again.
        applied.is_outdated = has_changed && !(run.effects.dry && applied.differs);
    }
    accounts.applied.values().any(|applied| applied.is_outdated)
}

/// Whether a rule is due in a repeated pass. An earlier rule of the same pass may have changed one of its files. The inputs of a rule
/// that its lock has skipped are unknown, so such a rule is due too.
pub(super) fn is_due(run: &mut Run<'_>, job: &Job) -> bool {
    let applied = run.effects.accounts.applied.get_mut(&job.id);
    applied.map_or(!run.effects.dry, |applied| {
        applied.is_outdated || applied.inputs.refresh_files()
    })
}

pub(super) fn diagnose(
    run: &Run<'_>,
    database: &Database,
    sshd: Option<&mut Sshd>,
    applied: &mut Applied,
) -> Vec<UserError> {
    // In a dry run or with `action=warn`, the changes of the account or of sshd_config were not made. They might remove an obstacle,
    // so the logins are only checked if there are none.
    if let Some(access) = &mut applied.expected.access
        && (run.effects.dry || warns(run, &applied.job))
    {
        access.is_usable &= !applied.differs && run.effects.files.changed(Path::new(sshd::CONFIG)).is_none();
    }
    accounts::diagnose(host(run), database, sshd, &applied.job.object, &applied.expected)
}

fn conclude(run: &mut Run<'_>, promises: &mut dyn Promises) {
    let all = std::mem::take(&mut run.effects.accounts.applied);
    if all.is_empty() {
        return;
    }

    // The accounts that a dry run would have changed, by any of their rules.
    let planned: HashSet<_> = all
        .values()
        .filter(|applied| run.effects.dry && applied.differs && !warns(run, &applied.job))
        .map(|applied| applied.job.object.clone())
        .collect();
    let mut sshd = run.effects.accounts.sshd.take();
    for mut applied in all.into_values() {
        promises.resume(run, &applied.job);
        run.effects.report.rule = run.rule_switches(&applied.job);
        // In a dry run, a missing file is no error if a later rule would have brought it. And the logins of an account are not checked if
        // any of its rules would have changed it, because that change may remove an obstacle.
        applied.errors.retain(|error| {
            error
                .missing_path()
                .is_none_or(|path| run.effects.files.changed(path).is_none())
        });
        if let Some(access) = &mut applied.expected.access {
            access.is_usable &= !planned.contains(&applied.job.object);
        }

        let found = match Database::read(run.query.paths) {
            Ok(database) => diagnose(run, &database, sshd.as_mut(), &mut applied),
            Err(error) => vec![error],
        };
        applied.errors.extend(found);
        report(run, &applied);
        run.effects.report.rule = RuleSwitches::default();
        promises.end(run, &applied.job);
    }
}

fn report(run: &mut Run<'_>, applied: &Applied) {
    let Applied {
        job, differs, errors, ..
    } = applied;
    let object = format!("user {}", job.object);
    let warns = warns(run, job);
    let mut seen = HashSet::new();
    let mut has_failed = false;
    for error in errors.iter().filter(|error| seen.insert(error.to_string())) {
        if warns && matches!(error, UserError::Blocked(_) | UserError::OtherKeys(_)) {
            run.effects.report.say(Level::Silent, format_args!("{object}: {error}"));
        } else {
            has_failed = true;
            run.effects
                .report
                .error(format_args!("{}: {object}: {error}", job.rule.pos));
            run.effects.failed(&object, error, &[""; 0]);
        }
    }

    if has_failed {
        run.record(job, Outcome::Failed);
    } else if warns && (*differs || !errors.is_empty()) {
        run.effects.left(job);
    } else if !is_repaired(run, job) {
        run.effects
            .record_without_classes(job, if *differs { Outcome::Repaired } else { Outcome::Kept });
    }
}

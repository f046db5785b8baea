//! The promise of one service: it loads its changed files, or they are reverted.
//!
//! At every moment the disk says what is still to be done: either the journal has the changes, or the record has an owed
//! reload. The journal is cleared only after the service is healthy, or after the record is written.

use std::collections::BTreeSet;
use std::io;
use std::path::PathBuf;

use super::rules;
use crate::event::ChangeKind;
use crate::services::{
    self, AcceptedChecks, Activated, Attempt, Change, Failure, Passed, PromiseId, Spec, Step, Watch,
};
use crate::{Level, Outcome, Run, owed_commands};

/// Changed paths that a message names.
const NAMED_PATHS: usize = 3;

/// How far the promise of a service has come.
pub enum Settled {
    /// `None`: the promise is skipped.
    Done(Option<Outcome>),
    /// It has failed with its new files, which stay until the other services have loaded theirs.
    Postponed,
}

/// The place of a service among others whose files change in the same run.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Turn {
    Alone,
    /// It may need the new files of another one.
    Early,
    /// After [`Settled::Postponed`], if no other service has made progress since.
    GiveUp,
}

/// `watched` is the spec that [`Watch::hold_rejected`] gets in the next run.
pub fn settle(run: &mut Run<'_>, spec: &Spec, watched: &Spec, watch: &mut Watch, turn: Turn) -> Settled {
    let mut promise = Promise {
        run,
        spec,
        restart: spec.restart,
        watched,
        watch,
    };
    let result = if promise.run.effects.dry {
        promise.preview().map(Settled::Done)
    } else {
        promise.carry_out(turn)
    };
    result.unwrap_or_else(|error| {
        let (name, dir) = (&spec.name, watch.journal.dir().display());
        let cause = format!("cannot update its state in {dir}: {error}");
        run.effects.report.error(format_args!("Service {name}: {cause}"));
        run.effects.failed(name, cause, &[] as &[&str]);
        Settled::Done(Some(Outcome::Failed))
    })
}

/// For a service whose change was rejected before other services settled theirs: it may have failed because of them.
pub fn revive(run: &mut Run<'_>, spec: &Spec, watched: &Spec, watch: &mut Watch) {
    let mut promise = Promise {
        run,
        spec,
        restart: spec.restart,
        watched,
        watch,
    };
    if promise.watch.record.rejection.is_some()
        && promise.is_doubtful()
        && let Err(error) = promise.recover_again(promise.watch.record.owed)
    {
        let text = format_args!("Service {}: cannot update its state: {error}", spec.name);
        run.effects.report.error(text);
    }
}

/// `action=warn`
pub fn warn(run: &mut Run<'_>, spec: &Spec) -> Option<Outcome> {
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

fn outcome_of(steps: &[Step]) -> Outcome {
    if steps.is_empty() {
        Outcome::Kept
    } else {
        Outcome::Repaired
    }
}

fn list(paths: &BTreeSet<PathBuf>) -> String {
    let named: Vec<_> = paths
        .iter()
        .take(NAMED_PATHS)
        .map(|path| path.to_string_lossy())
        .collect();
    match paths.len() - named.len() {
        0 => named.join(", "),
        more => format!("{} and {more} more", named.join(", ")),
    }
}

struct Promise<'p, 'r> {
    run: &'p mut Run<'r>,
    spec: &'p Spec,
    /// Whether `onchange=restart` applies to the changes of this run.
    restart: bool,
    watched: &'p Spec,
    watch: &'p mut Watch,
}

impl Promise<'_, '_> {
    fn change_of(&self, paths: &BTreeSet<PathBuf>) -> Option<Change> {
        let has_unit = self.spec.has_unit_file(self.run.query.paths, paths);
        (!paths.is_empty()).then_some(if has_unit { Change::Unit } else { Change::Files })
    }

    /// What earlier runs have left to do. The service may have loaded any version of the files in their journal.
    fn owed(&self) -> io::Result<Option<Change>> {
        let earlier = self.watch.journal.earlier_paths()?;
        Ok(self.watch.record.owed.max(self.change_of(&earlier)))
    }

    /// Narrows `onchange=restart` to the paths of its rule, unless a reload for unknown files is owed.
    fn choose_step(&mut self, changed: &BTreeSet<PathBuf>) -> io::Result<()> {
        if self.restart && self.watch.record.owed.is_none() && !self.watch.has_held() {
            let earlier = self.watch.journal.earlier_paths()?;
            self.restart = self.spec.restarts_for(changed) || self.spec.restarts_for(&earlier);
        }
        Ok(())
    }

    fn new_spec(&self) -> Spec {
        Spec {
            restart: self.restart,
            ..self.spec.clone()
        }
    }

    fn preview(&mut self) -> io::Result<Option<Outcome>> {
        let changed = self.watch.journal.take_touched();
        let has_held = self.watch.has_held();
        if has_held && self.watch.attempt(&changed, &self.run.effects.state.services.unchecked) == Attempt::Same {
            return Ok(self.still_rejected());
        }
        // A real run would release the held changes.
        let released = has_held.then_some(Change::Files);
        let change = self.change_of(&changed).max(self.owed()?).max(released);
        self.choose_step(&changed)?;
        let mut manager = services::manager_of(self.spec, self.run.query.paths);
        let mut status = match manager.status() {
            Ok(status) => status,
            Err(failed) => return Ok(fail(self.run, self.spec, &Failure::Status(failed))),
        };
        if !status.installed && self.spec.running {
            if change == Some(Change::Unit) {
                status.enabled = Some(false);
            } else if !self.spec.optional
                && self
                    .run
                    .effects
                    .may_follow(&self.spec.name, "start once it is installed")
            {
                return Ok(Some(Outcome::Repaired));
            } else {
                return Ok(fail(self.run, self.spec, &Failure::NotInstalled));
            }
        }
        let partial = services::status_of_running_parts(self.spec, manager.as_mut(), change).unwrap_or_default();
        let mut steps = services::plan(&self.new_spec(), partial.unwrap_or(status), change);
        steps.extend(partial.map(|_| Step::Start));
        // A dry run cannot see what new unit files would allow.
        if change != Some(Change::Unit)
            && let Some(failure) = services::predict(self.spec, manager.as_ref(), status, &steps)
        {
            return Ok(fail(self.run, self.spec, &failure));
        }
        Ok(Some(self.report_steps(&steps)))
    }

    fn carry_out(&mut self, turn: Turn) -> io::Result<Settled> {
        if self.watch.is_pending() {
            self.watch.lock()?;
        }
        let changed = self.watch.journal.changed()?;
        let owed = self.owed()?;
        self.choose_step(&changed)?;
        if self.watch.attempt(&changed, &self.run.effects.state.services.unchecked) == Attempt::Same {
            let outcome = self.still_rejected();
            if !changed.is_empty() {
                self.note_intents();
            }
            self.recover_again(owed)?;
            return Ok(Settled::Done(outcome));
        }
        let change = self.change_of(&changed).max(owed);
        // The rejected files are withdrawn, but the checks that came with them may still be in the rule.
        let is_withdrawn = changed.is_empty() && self.watch.record.rejection.is_some();
        let mut spec = if is_withdrawn { self.old_spec() } else { self.new_spec() };
        spec.has_removals = changed.iter().any(|path| !path.exists());
        // The files of a service that is stopped may be removed.
        if !spec.running && spec.has_removals {
            spec.validate.clear();
        }
        // Another service may have reverted some of the files meanwhile.
        let earlier = self.watch.postponed.take().filter(|(files, _)| *files == changed);
        let has_loaded = match earlier {
            Some((_, failure)) if turn == Turn::GiveUp => {
                return self.reject(failure, &changed, (change, owed)).map(Settled::Done);
            }
            Some((_, failure)) => matches!(failure, Failure::Health(_)) && !self.has_parts(),
            None => false,
        };
        let may_wait = turn == Turn::Early && !changed.is_empty();
        let to_load = change.filter(|_| !has_loaded);
        let failure = match self.activate(&spec, to_load, !changed.is_empty() && !has_loaded) {
            Err(failure) if failure.blames_files() => failure,
            // The files wait for the service.
            Err(Failure::NotInstalled) if !self.spec.optional && change != Some(Change::Unit) => {
                self.watch.journal.take_touched();
                return Ok(Settled::Done(fail(self.run, self.spec, &Failure::NotInstalled)));
            }
            result => {
                self.watch.journal.clear()?;
                self.watch.update(|record| *record = Default::default())?;
                return Ok(Settled::Done(match result {
                    Ok((steps, activated)) => {
                        let passed = Passed {
                            validate: !changed.is_empty(),
                            health: activated.is_healthy,
                        };
                        self.note_checks(&spec, passed);
                        if let Some(warning) = activated.warning {
                            let text = format_args!("Service {}: {warning}", spec.name);
                            self.run.effects.report.say(Level::Silent, text);
                        }
                        Some(if has_loaded {
                            Outcome::Repaired
                        } else {
                            outcome_of(&steps)
                        })
                    }
                    Err(failure) => fail(self.run, self.spec, &failure),
                }));
            }
        };
        if may_wait && !matches!(failure, Failure::Validate(_)) {
            // It may have loaded files that another service reverts.
            self.watch.update(|record| record.owed = record.owed.max(change))?;
            self.watch.postponed = Some((changed, failure));
            return Ok(Settled::Postponed);
        }
        self.reject(failure, &changed, (change, owed)).map(Settled::Done)
    }

    /// Reports a failure for which the files may be to blame, and reverts those that have changed.
    fn reject(
        &mut self,
        failure: Failure,
        changed: &BTreeSet<PathBuf>,
        (change, owed): (Option<Change>, Option<Change>),
    ) -> io::Result<Option<Outcome>> {
        let outcome = fail(self.run, self.spec, &failure);
        if changed.is_empty() {
            let owed = owed.filter(|_| failure.leaves_reload());
            self.watch
                .update(|record| (record.owed, record.rejection) = (owed, None))?;
            self.watch.journal.clear()?;
            self.report_owed();
            return Ok(outcome);
        }
        // After a failed validation the service still runs with its old files.
        let is_untouched = matches!(failure, Failure::Validate(_))
            && owed != Some(Change::Unit)
            && !self.spec.needs_daemon_reload(self.run.query.paths, changed);
        // On a full disk the files are still reverted; the journal then stays, and stands for the owed reload.
        let _ = self
            .watch
            .reject(failure, changed, self.spec.environment_files(self.run.query.paths));
        self.note_intents();
        self.recover(if is_untouched { owed } else { change })?;
        Ok(outcome)
    }

    /// Goes back to the old files. If they had failed too and work now, the cause lay elsewhere, and the change gets another try.
    fn recover_again(&mut self, owed: Option<Change>) -> io::Result<()> {
        let was_failing = self.is_doubtful();
        self.recover(owed)?;
        if was_failing && !self.is_doubtful() {
            self.watch.retry_once()?;
        }
        Ok(())
    }

    /// Only a step tells the parts that judge a change from those that were down before.
    fn has_parts(&self) -> bool {
        let status = services::manager_of(self.spec, self.run.query.paths).status();
        status.is_ok_and(|status| status.has_parts)
    }

    /// Whether the service has failed with its old files too. Version 0.3.0 records only the owed reload.
    fn is_doubtful(&self) -> bool {
        let record = &self.watch.record;
        record.owed.is_some() || record.rejection.as_ref().is_some_and(|rejection| rejection.is_doubtful)
    }

    /// The spec for the files that the service had before. Without known checks it only has to run.
    fn old_spec(&self) -> Spec {
        let checks = AcceptedChecks::read(self.watch.journal.dir());
        checks.unwrap_or_default().apply_to(&self.new_spec())
    }

    fn note_checks(&mut self, spec: &Spec, passed: Passed) {
        if let Err(error) = AcceptedChecks::record(self.watch.journal.dir(), spec, passed) {
            let text = format_args!("Service {}: cannot record its checks: {error}", spec.name);
            self.run.effects.report.error(text);
        }
    }

    fn note_intents(&mut self) {
        let run = &*self.run;
        let is_triggered = |(rule, _): PromiseId| {
            let rule = run.query.all_rules().get(rule);
            rule.is_some_and(|rule| owed_commands::is_triggered(run, rule))
        };
        // An error must not prevent the revert. The next run then makes the changes once more.
        let _ = self.watch.note_intents(&run.effects.state.services, &is_triggered);
    }

    /// Reverts the journal, and has the service run with the old files.
    fn recover(&mut self, owed: Option<Change>) -> io::Result<()> {
        let name = &self.spec.name;
        let reverted = self.watch.journal.revert(&self.run.effects.undo())?;
        let effects = &mut self.run.effects;
        if !reverted.restored.is_empty() {
            effects
                .report
                .error(format_args!("Service {name}: reverted {}", list(&reverted.restored)));
        }
        for path in &reverted.restored {
            effects.changed(path.display(), ChangeKind::Reverted, "");
        }
        for (path, error) in &reverted.failed {
            effects.report.error(format_args!(
                "Service {name}: cannot revert {}: {error}",
                path.display()
            ));
            effects.failed(path.display(), format_args!("cannot revert: {error}"), &[] as &[&str]);
        }
        let recorded = self.watch.update(|record| record.owed = owed);
        let spec = Spec {
            has_removals: reverted.restored.iter().any(|path| !path.exists()),
            ..self.old_spec()
        };
        let result = self.activate(&spec, owed, false);
        if let Err(failure) = &result {
            let text = format_args!("Service {name} also fails with its previous files: {failure}");
            self.run.effects.report.error(text);
            if *failure != Failure::NotInstalled {
                let cause = format_args!("also with its previous files: {}", failure.cause());
                self.run.effects.failed(name, cause, failure.output());
            }
        }
        self.watch.journal.take_touched();
        recorded?;
        if reverted.failed.is_empty() {
            self.watch.journal.clear()?;
            if !reverted.restored.is_empty() {
                let rules = rules::digest_of_changers(&self.run.query, self.watched);
                self.watch.note_baseline(self.watched, &rules)?;
            }
        }
        let failure = result.err();
        self.watch.update(|record| {
            record.owed = owed.filter(|_| failure.as_ref().is_some_and(Failure::leaves_reload));
            if let Some(rejection) = &mut record.rejection {
                rejection.is_doubtful = owed.is_some() || rejection.is_doubtful;
                rejection.is_doubtful &= failure.as_ref().is_some_and(Failure::blames_files);
            }
        })?;
        self.report_owed();
        Ok(())
    }

    fn still_rejected(&mut self) -> Option<Outcome> {
        let failure = self.watch.record.rejection.as_ref()?.failure.clone();
        let outcome = fail(self.run, self.spec, &failure);
        self.run.effects.report.error(format_args!(
            "Service {}: this change was reverted by an earlier run; it is retried when the files or the rule change, \
             with the next push, or after 'cfagent --dismiss'",
            self.spec.name
        ));
        outcome
    }

    fn report_owed(&mut self) {
        if self.watch.record.owed.is_some() {
            self.run.effects.owes(&self.spec.name, "reload is pending");
        }
    }

    /// Returns the steps that were made.
    fn activate(
        &mut self,
        spec: &Spec,
        change: Option<Change>,
        has_new_files: bool,
    ) -> Result<(Vec<Step>, Activated), Failure> {
        let effects = &mut self.run.effects;
        let mut begin = |status| {
            if let Err(error) = effects.state.trial.note_status(spec, status) {
                effects.report.error(error);
            }
        };
        let mut done = Vec::new();
        let result = services::activate(
            spec,
            self.run.query.paths,
            (change, has_new_files),
            &mut begin,
            &mut done,
        );
        self.report_steps(&done);
        result.map(|activated| (done, activated))
    }

    fn report_steps(&mut self, steps: &[Step]) -> Outcome {
        let (name, effects) = (&self.spec.name, &mut self.run.effects);
        for step in steps {
            let (kind, done) = match step {
                Step::Start => (ChangeKind::Started, "Started"),
                Step::Stop => (ChangeKind::Stopped, "Stopped"),
                Step::Reload => (ChangeKind::Reloaded, "Reloaded"),
                Step::Restart => (ChangeKind::Restarted, "Restarted"),
                Step::Enable => (ChangeKind::Enabled, "Enabled"),
                Step::Disable => (ChangeKind::Disabled, "Disabled"),
            };
            effects.say_change(
                format_args!("{done} service {name}"),
                format_args!("{} service {name}", step.verb()),
            );
            effects.changed(name, kind, "");
        }
        outcome_of(steps)
    }
}

//! The promise of one service: it loads its changed files, or they are reverted.
//!
//! At every moment the disk says what is still to be done: either the journal has the changes, or the record has an owed
//! reload. The journal is cleared only after the service is healthy, or after the record is written.

mod early;
mod revert;

use std::collections::BTreeSet;
use std::io;
use std::path::PathBuf;

use super::finish;
use crate::event::ChangeKind;
use crate::services::{self, AcceptedChecks, Activated, Attempt, Change, Failure, Loaded, Passed, Spec, Step, Watch};
use crate::{Level, Outcome, Run};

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
    if run.effects.state.services.is_exhausted {
        let cause = "other rules keep changing its state or its files";
        run.effects.report.error(format_args!("Service {}: {cause}", spec.name));
        run.effects.failed(&spec.name, cause, &[] as &[&str]);
        return Settled::Done(Some(Outcome::Failed));
    }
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
        finish::report_state_error(run, &spec.name, watch, &error);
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
        && let Err(error) = promise
            .choose_step(&BTreeSet::new())
            .and_then(|()| promise.recover_again(promise.watch.record.owed))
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
        Change::of(self.spec, self.run.query.paths, paths)
    }

    /// What earlier runs have left to do. The service may have loaded any version of the files in their journal.
    fn owed(&self) -> io::Result<Option<Change>> {
        // Then other logs are those of methods, which record what they have loaded.
        if self.watch.began_empty {
            return Ok(self.watch.record.owed);
        }
        let earlier = self.watch.journal.earlier_paths()?;
        Ok(self.watch.record.owed.max(self.change_of(&earlier)))
    }

    /// Narrows `onchange=restart` to the paths of its rule. Every try and the way back take the step that is chosen here.
    fn choose_step(&mut self, changed: &BTreeSet<PathBuf>) -> io::Result<()> {
        let owes_restart = self.watch.record.owed.is_some() && !self.watch.record.is_reload_enough;
        if self.restart && !owes_restart && !self.watch.has_held() {
            let earlier = self.watch.journal.earlier_paths()?;
            self.restart = self.spec.restarts_for(changed) || self.spec.restarts_for(&earlier);
        }
        Ok(())
    }

    /// Records what is owed, with the step that it needs.
    fn owe(&mut self, change: Option<Change>) -> io::Result<()> {
        let is_reload_enough = change.is_some() && self.spec.restart && !self.restart;
        self.watch
            .update(|record| (record.owed, record.is_reload_enough) = (change, is_reload_enough))
    }

    fn new_spec(&self) -> Spec {
        Spec {
            restart: self.restart,
            ..self.spec.clone()
        }
    }

    fn preview(&mut self) -> io::Result<Option<Outcome>> {
        let mut changed = self.watch.journal.take_touched();
        let (scope, files) = (self.watch.journal.scope(), &self.run.effects.files);
        // A link, or a directory that is renamed into place.
        let may_bring =
            |path: &PathBuf| matches!(files.node(path), Ok(Some(node)) if node.meta.is_link() || node.is_on_disk());
        changed.retain(|path| scope.awaited_below(path).is_none() || may_bring(path) && !path.exists());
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
        (self.watch.observed, self.watch.is_disturbed) = (None, false);
        if self.watch.belongs_to_caller && self.watch.has_changes() {
            return self.load_early().map(Settled::Done);
        }
        if !self.watch.journal.is_touched() {
            finish::accept(self.run, self.watch)?;
        } else if let Some(loaded) = self.watch.loaded.take() {
            // Some of the files that it has loaded were reverted or changed since.
            self.restart = loaded.spec.restart;
            self.owe(loaded.change)?;
            self.restart = self.spec.restart;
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
        self.note_changes(&mut spec, &changed)?;
        // Another service may have reverted some of the files meanwhile.
        let earlier = self.watch.postponed.take().filter(|(files, _)| *files == changed);
        if let Some((_, failure)) = earlier.filter(|_| turn == Turn::GiveUp) {
            return self.reject(failure, &changed, (change, owed)).map(Settled::Done);
        }
        let may_wait = turn == Turn::Early && !changed.is_empty();
        let is_loaded = self.is_loaded_early();
        self.watch.journal.set_early_load(None);
        match self.activate(&spec, change.filter(|_| !is_loaded), !changed.is_empty()) {
            Err(failure) if failure.blames_files() && may_wait && !matches!(failure, Failure::Validate(_)) => {
                // It may have loaded files that another service reverts.
                self.owe(change)?;
                self.watch.postponed = Some((changed, failure));
                Ok(Settled::Postponed)
            }
            Err(failure) if failure.blames_files() => self.reject(failure, &changed, (change, owed)).map(Settled::Done),
            // The files wait for the service.
            Err(Failure::NotInstalled) if !self.spec.optional && change != Some(Change::Unit) => {
                self.watch.journal.take_touched();
                Ok(Settled::Done(fail(self.run, self.spec, &Failure::NotInstalled)))
            }
            result => {
                let passed = result.as_ref().ok().map(|(_, activated)| Passed {
                    validate: !changed.is_empty(),
                    health: activated.is_healthy,
                });
                self.keep_files(Loaded { spec, change, passed }, &changed)?;
                let outcome = match self.report_result(result) {
                    Some(Outcome::Kept) if is_loaded => Some(Outcome::Repaired),
                    outcome => outcome,
                };
                Ok(Settled::Done(outcome))
            }
        }
    }

    fn note_changes(&self, spec: &mut Spec, changed: &BTreeSet<PathBuf>) -> io::Result<()> {
        spec.changed = changed | &self.watch.journal.touched();
        // The files of a service that is stopped may be removed.
        if !spec.running && spec.has_removals() {
            spec.validate.clear();
        }
        if !self.watch.began_empty {
            spec.changed.extend(self.watch.journal.earlier_paths()?);
        }
        Ok(())
    }

    /// The changes are final at once unless another service can revert one: the run may not reach the end of the round.
    fn keep_files(&mut self, loaded: Loaded, changed: &BTreeSet<PathBuf>) -> io::Result<()> {
        let mut others = self.run.effects.state.services.by_key.values();
        let is_final = !others.any(|other| changed.iter().any(|path| other.journal.scope().contains(path)));
        self.watch.journal.take_touched();
        self.watch.observed = loaded.passed.map(|_| (loaded.spec.clone(), services::monotonic_now()));
        self.watch.loaded = Some(loaded);
        if is_final {
            finish::accept(self.run, self.watch)?;
        }
        self.watch.update(|record| *record = Default::default())
    }

    fn report_result(&mut self, result: Result<(Vec<Step>, Activated), Failure>) -> Option<Outcome> {
        match result {
            Ok((steps, activated)) => {
                if let Some(warning) = activated.warning {
                    let text = format_args!("Service {}: {warning}", self.spec.name);
                    self.run.effects.report.say(Level::Silent, text);
                }
                Some(outcome_of(&steps))
            }
            Err(failure) => fail(self.run, self.spec, &failure),
        }
    }

    /// The spec for the files that the service had before. Without known checks it only has to run.
    fn old_spec(&self) -> Spec {
        let checks = AcceptedChecks::read(self.watch.journal.dir());
        checks.unwrap_or_default().apply_to(&self.new_spec())
    }

    fn still_rejected(&mut self) -> Option<Outcome> {
        let failure = self.watch.record.rejection.as_ref()?.failure.clone();
        let outcome = fail(self.run, self.spec, &failure);
        finish::explain_hold(self.run, &self.spec.name);
        outcome
    }

    /// Returns the steps that were made.
    fn activate(
        &mut self,
        spec: &Spec,
        change: Option<Change>,
        has_new_files: bool,
    ) -> Result<(Vec<Step>, Activated), Failure> {
        let (effects, paths) = (&mut self.run.effects, self.run.query.paths);
        let mut begin = |status| {
            effects.state.services.note_action();
            if let Err(error) = effects.state.trial.note_status(spec, status, paths) {
                effects.report.error(error);
            }
        };
        let mut done = Vec::new();
        let result = services::activate(spec, paths, (change, has_new_files), &mut begin, &mut done);
        if let Err(error) = effects.state.trial.note_neighbours(spec, paths) {
            effects.report.error(error);
        }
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

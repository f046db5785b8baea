//! Carries a plan out, or says what that would do. Each step can be repeated after a crash.

use std::io;

use super::commands::{Repeated, Repetition};
use super::outcome::Outcome;
use super::plan::{Plan, Stage};
use super::restorer::Restorer;
use crate::changes::undo::{Scope, Undo};
use crate::records::rewrites;
use crate::reporting::event::ChangeKind;
use crate::services::{self, Failure, Files, Step, Watch, key_of_name};
use dsau_base::sys::Paths;

/// Called after the files of each stage, with its index, so that the caller can record them before a command is repeated.
type Checkpoint<'a> = &'a mut dyn FnMut(usize, &Stage) -> io::Result<()>;

impl Plan {
    /// Takes the host back. `undo` records what is overwritten. Afterwards the stages have results instead of forecasts.
    pub fn execute(&mut self, paths: &Paths, undo: &Undo, checkpoint: Checkpoint<'_>) -> Outcome {
        let mut outcome = Outcome::default();
        if !self.is_refused() {
            outcome.unfinished = self.take_steps(paths, undo, checkpoint, &mut outcome).err();
        }
        outcome
    }

    fn take_steps(
        &mut self,
        paths: &Paths,
        undo: &Undo,
        checkpoint: Checkpoint<'_>,
        outcome: &mut Outcome,
    ) -> io::Result<()> {
        // Stop what is not to run, while its start script or unit is still there.
        let goals = self.goals.values();
        let mut restorer = Restorer::new(paths, self.neighbours.clone().unwrap_or_default(), goals.clone());
        restorer.stop_first(goals, outcome);

        // Drain the services that will be restarted, and restore the files.
        for index in 0..self.stages.len() {
            if self.stages[index].is_tried {
                continue;
            }
            self.drain(paths, &self.stages[index], outcome);
            self.restore_files(paths, undo, index, outcome);

            if self.pauses_on_full_disk
                && let Some((path, error)) = self.stages[index].files.postponed().next()
            {
                let _ = restorer.restore_all(self.complete_services(paths), &self.watched(), outcome);
                return Err(io::Error::new(
                    error.kind(),
                    format!("cannot revert {}: {error}", path.display()),
                ));
            }
            checkpoint(index, &self.stages[index])?;
        }

        // Repeat the commands that these files trigger, and have the services follow, unless an earlier attempt has done all that.
        let is_done = self.was_completed && outcome.changes.is_empty();
        outcome.needs_run = self.needs_run();
        rewrites::following(&paths.state(), || {
            self.repeat_commands(outcome, |command| (!is_done).then(|| command.run()));
            if is_done {
                Ok(())
            } else {
                self.restore_services(paths, &mut restorer, outcome)
            }
        })
    }

    /// What [`Plan::execute`] would do, besides what the stages say themselves: their files, and what is not undone.
    pub fn preview(&self, paths: &Paths) -> Outcome {
        let mut outcome = Outcome::default();
        self.repeat_commands(&mut outcome, |_| Some(Repeated::Done));

        let watched = self.watched();
        for (goal, change) in self
            .services()
            .filter(|(goal, _)| !self.awaits_preparation(paths, goal))
        {
            let spec = goal.spec_after(paths, &watched);
            let is_dry = true;
            outcome.drain(&spec, paths, change, is_dry);

            let mut result = services::forecast(
                &spec,
                services::manager_of(&spec, paths).as_mut(),
                change,
                Files::Previous,
            );
            // A service that is missing now gets its start script back with the revert.
            if result.failure == Some(Failure::NotInstalled) {
                result.steps.push(Step::Start);
            }
            outcome.add_steps(result.steps.into_iter().map(|step| (spec.name.clone(), step)));
        }

        outcome.add_steps(
            self.neighbours
                .iter()
                .flat_map(|units| units.plan(paths).unwrap_or_default()),
        );

        outcome
    }

    fn drain(&self, paths: &Paths, stage: &Stage, outcome: &mut Outcome) {
        for (goals, loads) in [
            (&self.taken_over, &stage.loads_of_next),
            (&self.goals, &stage.sequel.loads),
        ] {
            for (key, change) in &loads.services {
                let goal = &goals[key];
                // A service serves during the build of its release.
                if goal.drains() && !self.awaits_preparation(paths, goal) {
                    let reverted = stage.files.steps.iter().map(|(change, _)| change.path()).collect();
                    let is_dry = false;
                    outcome.drain(&goal.spec_after(paths, &reverted), paths, Some(*change), is_dry);
                }
            }
        }
    }

    fn restore_files(&mut self, paths: &Paths, undo: &Undo, index: usize, outcome: &mut Outcome) {
        let stage = &mut self.stages[index];
        if index > 0 {
            stage.files.reconsider();
        }

        stage.renewal.apply(&mut stage.files);
        undo.hiding(&stage.effects.secrets, || stage.files.restore());
        stage.is_tried = true;
        stage.derive_sequel(paths);
        outcome.changes.extend(stage.files.changes(paths));
    }

    /// Has `run` repeat the commands that are due, each once. It returns `None` for one that it leaves out.
    fn repeat_commands(&self, outcome: &mut Outcome, mut run: impl FnMut(&Repetition) -> Option<Repeated>) {
        outcome.repeated = self
            .stages
            .iter()
            .flat_map(|stage| stage.sequel.loads.repeated.clone())
            .collect();
        let mut due = Vec::<&Repetition>::new();
        for stage in &self.stages {
            let mut classes = stage.sequel.classes.clone();
            for command in &stage.commands {
                if !stage.calls_for(command, &classes) || due.iter().any(|known| known.is_same(command)) {
                    continue;
                }
                due.push(command);
                // What a service has repeated for one journal is no longer done if another journal calls for it.
                outcome.repeated.remove(command.line.as_slice());

                if self.is_left_to_next(command) {
                    continue;
                }
                let Some(result) = run(command) else { continue };
                match &result {
                    Repeated::Done => {
                        classes.extend(command.defines.iter().cloned());
                        outcome.repeated.insert(command.line.to_vec());
                        outcome.changes.push((command.program(), ChangeKind::Executed));
                    }
                    Repeated::Unneeded => {}
                    Repeated::Failed(failed) => outcome.failures.push((command.program(), format!("failed {failed}"))),
                }
                outcome.commands.push((command.number, result));
            }
        }
    }

    fn restore_services(&self, paths: &Paths, restorer: &mut Restorer<'_>, outcome: &mut Outcome) -> io::Result<()> {
        // If a deferred restart cannot be recorded as owed, it is done at once.
        let mut deferred = self.deferred(paths, &outcome.drains);
        deferred.retain(|key, change| {
            Watch::open(&paths.state(), key, Scope::Below(Vec::new()))
                .add_owed(*change)
                .is_ok()
        });
        let mut reloads = self.awaiting_commands();
        reloads.retain(|key, _| !deferred.contains_key(key));

        let services = self
            .services()
            .filter(|(goal, _)| !deferred.contains_key(goal.service.spec.key()));
        restorer.restore_all(services, &self.watched(), outcome)?;

        // The run that follows tries the services in `reloads` again, and reports the result. So their failures are dropped here.
        outcome
            .failures
            .retain(|(name, _)| key_of_name(name).is_none_or(|key| !reloads.contains_key(key)));
        outcome.reloads = reloads;
        Ok(())
    }
}

//! Returns the services of withdrawn generations, and their neighbours, to their earlier state.
//!
//! A *neighbour* is a unit that systemd has started, stopped, enabled or disabled along with a service. A [`Survey`] lists the units
//! before a step, and its *losses* are those that the step has stopped or disabled.

use std::collections::BTreeSet;
use std::io;
use std::path::PathBuf;

use super::goals::Goal;
use super::outcome::Outcome;
use crate::quiet_command::Failed;
use crate::services::machine::{self, Action, Event, Load, Report, State, Write};
use crate::services::{self, AcceptedChecks, ConfigChange, Failure, Neighbours, Restored, Spec, Survey, Watch};
use dsau_base::sys::Paths;

pub(super) struct Restorer<'a> {
    paths: &'a Paths,
    /// The earlier state of the units that the generations have changed as a side effect. The units that the steps of this restorer stop
    /// as a side effect are added, so that they are started again too.
    neighbours: Neighbours,
    /// The keys of the services that return to a recorded state of their own, and so do not count as neighbours.
    restored_services: BTreeSet<String>,
    /// The error that has kept an owed reload from being recorded. It is returned at the end, so that the other services are restored all
    /// the same.
    unrecorded: Option<io::Error>,
}

impl<'a> Restorer<'a> {
    pub fn new<'g>(paths: &'a Paths, neighbours: Neighbours, goals: impl Iterator<Item = &'g Goal>) -> Self {
        let restored_services = goals
            .filter(|goal| goal.service.was_acted_on())
            .map(|goal| goal.service.spec.key().into())
            .collect();
        Restorer {
            paths,
            neighbours,
            restored_services,
            unrecorded: None,
        }
    }

    /// Stops the services and units that are not to run. This precedes the revert of the files, which may remove the start script or
    /// unit that is needed to stop a service.
    pub fn stop_first<'g>(&mut self, goals: impl Iterator<Item = &'g Goal>, outcome: &mut Outcome) {
        let acted_on = Vec::from_iter(goals.filter(|goal| goal.service.was_acted_on()));
        for goal in &acted_on {
            let spec = goal.spec(self.paths);
            if !spec.running {
                self.activate(goal, &spec, None, outcome);
                // A full disk must not hold up the way back.
                let _ = AcceptedChecks::note_stop(&self.paths.state(), spec.key());
            }
        }

        if self.neighbours == Neighbours::default() {
            return;
        }

        // The links that the withdrawn steps have created for their services are removed. A service that is to stay enabled gets its
        // links again later, from its earlier unit file.
        outcome.remains.extend(self.neighbours.remove_links());
        // Stopping the neighbours may stop further units. The survey finds these, so that they are started again with their earlier
        // files.
        let survey = Survey::take(self.paths);
        report(self.neighbours.take_down(self.paths, &self.restored_services), outcome);
        for goal in acted_on {
            let lost = survey
                .as_ref()
                .map_err(Failed::clone)
                .and_then(|survey| survey.losses(&goal.service.spec, self.paths));
            self.add_losses(lost, outcome);
        }
    }

    /// Brings the services and their neighbours to their earlier state, after the files in `reverted` are restored. Fails only if an owed
    /// reload cannot be recorded; other failures go to `outcome`.
    pub fn restore_all<'g>(
        &mut self,
        services: impl Iterator<Item = (&'g Goal, Option<ConfigChange>)>,
        reverted: &BTreeSet<PathBuf>,
        outcome: &mut Outcome,
    ) -> io::Result<()> {
        let mut results = Vec::new();
        for (goal, change) in services {
            let failure = self.restore(goal, change, reverted, outcome);
            results.push(failure.map(|failure| (goal, failure, change)));
        }

        // A service may have failed because it needs a unit that is restored after it. So the neighbours are restored, and it is tried
        // again.
        let needs_retry = results.iter().any(Option::is_some);
        let mut steps = Vec::new();
        if needs_retry && let Ok(restored) = self.neighbours.restore(self.paths) {
            steps = restored.steps;
        }
        if steps.is_empty() {
            // Nothing has happened since the last service was tried, so it gets no second try.
            results.pop();
        }
        outcome.add_steps(steps);

        for (goal, failure, change) in results.into_iter().flatten() {
            // A second try can help only if the service has failed to start or to run, not if a check has refused its files. Its result
            // replaces the first.
            if failure.blames_files() && !failure.precedes_load() {
                let first_failure = (goal.service.spec.name.clone(), failure.to_string());
                outcome.failures.retain(|failure| *failure != first_failure);
                let change = if failure.leaves_reload() { change } else { None };
                self.restore(goal, change, reverted, outcome);
            }
        }
        report(self.neighbours.restore(self.paths), outcome);
        self.unrecorded.take().map_or(Ok(()), Err)
    }

    fn restore(
        &mut self,
        goal: &Goal,
        change: Option<ConfigChange>,
        reverted: &BTreeSet<PathBuf>,
        outcome: &mut Outcome,
    ) -> Option<Failure> {
        let spec = goal.spec_after(self.paths, reverted);
        let paths = self.paths;
        // A service that was started on demand gets its socket back first.
        if goal.service.was_on_demand && spec.running {
            let is_installed = |socket: &Spec| {
                services::manager_of(socket, paths)
                    .status()
                    .is_ok_and(|status| status.installed)
            };
            if let Some(socket) = spec.sockets().into_iter().find(is_installed) {
                self.activate(goal, &socket, None, outcome);
            }
        }

        let failure = self.activate(goal, &spec, change, outcome);
        if goal.service.was_acted_on()
            && let Err(failed) = services::manager_of(&spec, paths).forget_if_removed()
        {
            outcome
                .failures
                .push((spec.name, format!("cannot remove its links {failed}")));
        }
        failure
    }

    fn add_losses(&mut self, lost: Result<Neighbours, Failed>, outcome: &mut Outcome) {
        let mut lost = lost
            .inspect_err(|failed| report_unknown(failed, outcome))
            .unwrap_or_default();
        lost.forget(|key| self.restored_services.contains(key));
        self.neighbours.add_later(lost);
    }

    /// Brings one service to a spec, and notes the other units that this stops. A reload that fails stays owed.
    fn activate(
        &mut self,
        goal: &Goal,
        spec: &Spec,
        change: Option<ConfigChange>,
        outcome: &mut Outcome,
    ) -> Option<Failure> {
        let paths = self.paths;
        let mut survey = None;
        let mut failure = None;
        let mut recorded = Ok(());

        // A survey finds the units that this step stops as a side effect, so that they are started again. It is left out in one case: the
        // step stops a service that the revision has acted on, and the record does not list the neighbours of that service. Units that
        // the revision has started along with it are then meant to stop, but cannot be told from the others.
        let needs_survey = spec.running || goal.service.has_neighbours || !goal.service.was_acted_on();
        let mut begin = |_| {
            if needs_survey && survey.is_none() {
                survey = Some(Survey::take(paths));
            }
        };
        let is_dry = false;
        outcome.drain(spec, paths, change, is_dry);
        let restart = spec.restart;
        machine::drive(State::Idle, Event::Withdrawn(Load { change, restart }), |action| {
            match action {
                Action::Activate(load, files) => {
                    let mut manager = services::manager_of(spec, paths);
                    let _claim = services::cluster::claim(manager.as_mut(), paths);
                    let result = services::activate(spec, manager.as_mut(), load.change, files, &mut begin);
                    outcome.add_steps(result.steps.iter().map(|step| (spec.name.clone(), *step)));
                    return Some(Event::Activated(result));
                }
                Action::Report(Report::FailureWithPreviousFiles(cause)) => failure = Some(cause),
                Action::Write(Write::Owe(load)) => {
                    recorded = Watch::open(&paths.state(), spec.key(), spec.scope(paths)).add_owed(load.change)
                }
                // The other actions concern the journal of the service, which a withdrawal does not use.
                _ => {}
            }
            None
        });

        if let Some(survey) = survey {
            self.add_losses(survey.and_then(|survey| survey.losses(spec, paths)), outcome);
        }
        outcome
            .failures
            .extend(failure.iter().map(|failure| (spec.name.clone(), failure.to_string())));
        if let Err(error) = recorded {
            self.unrecorded = Some(error);
        }
        failure
    }
}

fn report(restored: Result<Restored, Failed>, outcome: &mut Outcome) {
    let restored = restored
        .inspect_err(|failed| report_unknown(failed, outcome))
        .unwrap_or_default();
    outcome.add_steps(restored.steps);
    outcome.failures.extend(
        restored
            .failures
            .into_iter()
            .map(|(unit, failure)| (unit, failure.to_string())),
    );
    outcome.remains.extend(restored.remains);
}

fn report_unknown(failed: &Failed, outcome: &mut Outcome) {
    outcome.failures.push((
        "systemctl".into(),
        format!("cannot get the state of other units {failed}"),
    ));
}

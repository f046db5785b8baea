//! Brings a service to its state and has it load its configuration: validate, start or reload, health check. Every effect and
//! every wait goes through a [`Manager`], so a dry run and the tests execute the same code.
//!
//! A *group* is a unit such as a target, which stands for other units, its *parts*. *Probation* is the time for which a service must stay
//! up after a step, because it has ended early before.

use std::time::Duration;

use super::verify;
use crate::quiet_command::{Exit, Failed};
use crate::services::decisions::failure::{Failure, restarted};
use crate::services::decisions::outcome::Activated;
use crate::services::decisions::plan::{ConfigChange, Files, plan};
use crate::services::decisions::spec::Spec;
use crate::services::decisions::status::{Obstacle, SHORT_LIFETIME, Status, Step, outliving};
use crate::services::managers::manager::{Manager, ServiceCondition};

/// How long a daemon may need until it can be reloaded.
const START_TIME: Duration = Duration::from_secs(60);

/// Takes the steps that the service needs. `begin` is called with the status before the first step.
pub fn activate(
    spec: &Spec,
    manager: &mut dyn Manager,
    change: Option<ConfigChange>,
    files: Files,
    begin: &mut dyn FnMut(Status),
) -> Activated {
    let mut activation = Activation {
        spec,
        manager,
        change,
        files,
        begin,
        result: Activated::default(),
    };
    let failure = activation.run().err();
    Activated {
        failure,
        standby: activation.manager.permit().filter(|permit| !permit.exists()),
        ..activation.result
    }
}

struct Activation<'a> {
    spec: &'a Spec,
    manager: &'a mut dyn Manager,
    change: Option<ConfigChange>,
    files: Files,
    begin: &'a mut dyn FnMut(Status),
    result: Activated,
}

impl Activation<'_> {
    fn run(&mut self) -> Result<(), Failure> {
        let status = self.read_units()?;
        if !status.installed {
            return self.clean_up(status);
        }

        // One pass is enough, unless a running group has a change to load while some of its parts are down already. These parts are then
        // excused: their failure must not be blamed on the change, nor cause a restart of the others.
        if self.change.is_none() || !self.spec.running || !self.manager.excuse_stopped_parts() {
            return self.take_steps(status);
        }

        // The parts that run load the change first. A second pass then starts the others.
        let running_parts = self.status()?;
        self.take_steps(running_parts)?;
        self.manager.include_all_parts();
        self.change = None;
        self.files = Files::Unchanged;
        self.run().map_err(|failure| Failure::Part(failure.into()))?;
        if !self.result.steps.contains(&Step::Start) {
            self.result.steps.push(Step::Start);
        }
        Ok(())
    }

    fn status(&mut self) -> Result<Status, Failure> {
        self.manager.status().map_err(Failure::Status)
    }

    fn call(&mut self, step: Step) -> Result<(), Failure> {
        self.manager.perform(step).map_err(|failed| Failure::Step(step, failed))
    }

    /// Whether the service is to stop, and may have lost its unit file.
    fn is_retired(&self) -> bool {
        self.change == Some(ConfigChange::Unit) && !self.spec.running
    }

    fn has_new_unit(&self) -> bool {
        self.change == Some(ConfigChange::Unit) && self.files == Files::New
    }

    /// Whether a daemon-reload is needed. Besides a changed unit file, that is so if a generator of systemd may make other units than
    /// before: generators may read any file, and run only in a daemon-reload. A generator may be behind the parts of a group, a generated
    /// unit, or a service that is still missing.
    fn may_have_new_units(&self, status: Status) -> bool {
        let is_missing = !status.installed && self.spec.running;
        match self.change {
            Some(ConfigChange::Unit) => true,
            Some(ConfigChange::Files) => status.has_parts || status.is_generated || is_missing,
            None => is_missing && !self.spec.optional,
        }
    }

    /// Has the manager read changed unit files, and returns the status after that.
    fn read_units(&mut self) -> Result<Status, Failure> {
        let status = self.status()?;
        let steps = plan(self.spec, status, self.change);
        if self.is_retired() && self.manager.obstacle(Step::Stop).is_none() {
            // The service is stopped before the daemon-reload, in which systemd would forget the stop command of a removed or masked
            // unit.
            if steps.contains(&Step::Stop) {
                (self.begin)(status);
                self.perform(Step::Stop, status, Duration::ZERO)?;
                self.result.steps.push(Step::Stop);
            }
            // A later service does the daemon-reload. Until then, this one is treated as if systemd had forgotten it.
            if status.has_lost_file && self.spec.leaves_daemon_reload {
                return Ok(Status {
                    installed: false,
                    stopped: true,
                    ..status
                });
            }
        }

        // Once systemd has read a unit file, only a restart takes it back, so new ones are validated first. They are validated again before
        // the steps, for a validator that asks systemd. The validator of a generated unit may need the result of the generator.
        let may_be_generated = !status.installed || status.is_generated || status.has_parts;
        if self.has_new_unit() && self.spec.running && !may_be_generated {
            self.validate()?;
        }

        // Unit files that somebody else has changed are read only if the service needs a step anyway.
        if self.may_have_new_units(status) || (status.is_stale && !steps.is_empty()) {
            self.manager.reload_units().map_err(Failure::Status)?;
            let after = self.status()?;
            // A generator skips a source that it rejects. That is a bad change, not the removal of the service.
            let is_skipped_by_generator = status.is_generated && !status.has_lost_file && !after.installed;
            if is_skipped_by_generator && self.spec.running && self.files == Files::New {
                self.validate()?;
                let text = "its generator makes no unit of the changed files";
                let exit = Exit::Status(1);
                let output = vec![text.to_string()];
                return Err(Failure::Validate(Failed { exit, output }));
            }
            return Ok(after);
        }
        Ok(status)
    }

    /// Handles a service that is not installed. It may still run, if its unit file was removed or reverted meanwhile.
    fn clean_up(&mut self, status: Status) -> Result<(), Failure> {
        if !status.stopped && (self.change == Some(ConfigChange::Unit) || !self.spec.running) {
            (self.begin)(status);
            self.call(Step::Stop)?;
            self.result.steps.push(Step::Stop);
        }
        if self.is_retired() && self.spec.has_removals() {
            let forgotten = self.manager.forget_if_removed();
            forgotten.map_err(|failed| Failure::Step(Step::Disable, failed))?;
        }

        if self.spec.running {
            Err(Failure::NotInstalled)
        } else {
            Ok(())
        }
    }

    fn take_steps(&mut self, status: Status) -> Result<(), Failure> {
        let steps = plan(self.spec, status, self.change);
        // New files are always validated. Old ones are validated only before a running service loads them: a service that is down has
        // nothing to lose, and a validator must not keep it down.
        let has_files_to_load = self.change.is_some() || status.is_outdated;
        if self.files == Files::New || (has_files_to_load && status.is_up) {
            self.validate()?;
        }
        if !steps.is_empty() {
            (self.begin)(status);
        }

        // A failure of the units that need the service is reported only after all steps.
        let mut dependents = Ok(());
        for &step in &steps {
            self.check_obstacle(step, status)?;
            let (step, result) = self.take_step(step, status, steps.contains(&Step::Enable));
            // A step whose health check has failed counts as taken, because the service has loaded its files all the same.
            if matches!(result, Ok(()) | Err(Failure::Health(_))) {
                self.result.steps.push(step);
                if step.loads() {
                    dependents = self.manager.start_dependents();
                }
            }
            if step.loads() {
                self.remember(if result.is_ok() {
                    ServiceCondition::Loaded
                } else {
                    ServiceCondition::Failed
                });
            }
            result?;
        }

        dependents.map_err(Failure::Dependents)?;
        self.finish_enabling(status, steps.contains(&Step::Enable))?;
        // A start or reload has had its health check. A service that was running already gets one now.
        let has_loaded = steps.iter().any(|step| step.loads());
        let is_left_running = !has_loaded && self.spec.running && status.is_up;
        if is_left_running {
            verify::running(self.spec, self.manager, status)?;
            self.remember(ServiceCondition::Running);
        } else if !has_loaded {
            self.remember(ServiceCondition::Stopped);
        }
        self.result.is_healthy = has_loaded || is_left_running;
        self.result.warning = if self.result.is_healthy && self.change.is_none() {
            crash_warning(status)
        } else {
            None
        };
        Ok(())
    }

    fn validate(&mut self) -> Result<(), Failure> {
        if !self.spec.validate.is_empty() {
            self.manager.prepare_validation();
        }
        self.spec.validate.iter().try_for_each(|command| {
            self.manager
                .check(command, self.spec.timeout)
                .map_err(Failure::Validate)
        })
    }

    /// Fails if the unit does not allow the step. If the service therefore keeps running with old files, that is recorded until something
    /// else restarts it.
    fn check_obstacle(&mut self, step: Step, status: Status) -> Result<(), Failure> {
        let obstacle = match self.manager.obstacle(step) {
            // systemd treats an empty unit file as a mask. If a new unit file has masked a running service, the change is at fault. So
            // the step goes ahead and fails, which gets the file reverted.
            Some(Obstacle::Masked) if self.has_new_unit() && !status.stopped => return Ok(()),
            Some(obstacle) => obstacle,
            None => return Ok(()),
        };
        if matches!(step, Step::Reload | Step::Restart)
            && !status.stopped
            && let Err(error) = self.manager.remember(ServiceCondition::Outdated)
        {
            let exit = Exit::NotStarted(format!("cannot record the pending restart: {error}"));
            return Err(Failure::Step(
                step,
                Failed {
                    exit,
                    output: Vec::new(),
                },
            ));
        }
        Err(Failure::Blocked(step, obstacle))
    }

    /// Returns the step that was actually made, since a reload may turn into a restart, and its result.
    fn take_step(&mut self, step: Step, status: Status, will_enable: bool) -> (Step, Result<(), Failure>) {
        // When the service loads its previous files again, it needs no probation: if it has ended early, the rejected files were at
        // fault.
        let probation = if self.change.is_some() && self.files != Files::New {
            Duration::ZERO
        } else {
            verify::probation(self.spec, status)
        };
        match step {
            Step::Reload => self.reload(status, probation),
            // A service with an alias is enabled before its start, because enabling creates the alias and the start may need it: the
            // socket of Debian's rsyslog refers to the service by its alias. An error is ignored here, since the later step `Enable`
            // reports it. If the start fails, the service is disabled again.
            Step::Start if will_enable && self.manager.has_alias() => {
                let _ = self.call(Step::Enable);
                let result = self.perform(step, status, probation);
                (step, result.inspect_err(|_| drop(self.call(Step::Disable))))
            }
            _ => (step, self.perform(step, status, probation)),
        }
    }

    /// A daemon that has just started may not handle a reload yet, so a failed reload is repeated. If the daemon has ended, it is
    /// restarted, and that result judges the files.
    fn reload(&mut self, before: Status, probation: Duration) -> (Step, Result<(), Failure>) {
        loop {
            let begun = self.manager.now();
            let is_younger = |age: Duration| before.started_at.is_some_and(|at| begun < at + age);
            let result = self.perform(Step::Reload, before, probation);
            // The result stands, unless the daemon is young and the reload has failed or ended it.
            if !is_younger(START_TIME) || !matches!(result, Err(Failure::Died(..) | Failure::Step(..))) {
                return (Step::Reload, result);
            }

            match self.status() {
                Ok(now) if !now.is_up && !now.is_clustered => {
                    let lifetime = now.changed_at.unwrap_or(begun).saturating_sub(begun);
                    let probation = probation.max(outliving(lifetime));
                    return (Step::Restart, self.perform(Step::Restart, now, probation));
                }
                Ok(now) if now.is_up && is_younger(self.spec.health_timeout) => {
                    self.manager.sleep(Duration::from_secs(1))
                }
                _ => return (Step::Reload, result),
            }
        }
    }

    /// Makes a step, and waits until the service has proved to run.
    fn perform(&mut self, step: Step, before: Status, probation: Duration) -> Result<(), Failure> {
        let spec = self.spec;
        let manager = &mut *self.manager;
        if let Err(mut failed) = manager.perform(step) {
            // systemctl itself only refers to the journal.
            let log = manager.log();
            if !log.is_empty() {
                failed.output = log;
            }
            return Err(Failure::Step(step, failed));
        }

        if !step.loads() {
            return Ok(());
        }
        match verify::after_step(spec, manager, step, before, probation) {
            Err(Failure::Died(step, log)) => Err(match manager.unmet_conditions() {
                Some(conditions) if before.stopped => Failure::Skipped(step, conditions),
                // A condition of the unit is unmet although the service ran before, so the changed files are to blame.
                Some(conditions) => Failure::Died(step, [log, conditions].concat()),
                None => Failure::Died(step, log),
            }),
            result => result,
        }
    }

    fn finish_enabling(&mut self, before: Status, has_enabled: bool) -> Result<(), Failure> {
        // A new unit file may name another target in `WantedBy=`, so an enabled service is enabled again.
        let enables_again = self.has_new_unit() && self.spec.enabled && before.enabled == Some(true);
        if enables_again {
            self.call(Step::Enable)?;
        }

        // systemd 252 can lose track of a running unit that gets an alias.
        let is_at_risk =
            (has_enabled || enables_again) && self.spec.running && before.is_up && self.manager.has_alias();
        if is_at_risk && !self.status()?.is_up {
            let text = "systemd no longer lists it as active; its process may still be running";
            let exit = Exit::Status(1);
            let output = vec![text.to_string()];
            return Err(Failure::Step(Step::Enable, Failed { exit, output }));
        }
        Ok(())
    }

    /// Records the condition for later runs. An error is ignored, because an agent that is not root cannot write the record. Without
    /// it, the next run only observes the service for longer, or runs a oneshot again.
    fn remember(&mut self, condition: ServiceCondition) {
        let _ = self.manager.remember(condition);
    }
}

/// A warning if the service has ended by itself before this run.
fn crash_warning(before: Status) -> Option<String> {
    if let Some(lifetime) = before.last_lifetime
        && before.has_crashed
        && lifetime <= SHORT_LIFETIME
    {
        return Some(format!("it had ended {} s after its last start", lifetime.as_secs()));
    }
    let restarts = before.restarts.filter(|restarts| restarts.interval.is_some())?;
    Some(format!(
        "it has ended since an earlier run ({})",
        restarted(restarts.count)
    ))
}

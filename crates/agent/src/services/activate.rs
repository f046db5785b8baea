//! Brings a service to its state and has it load its configuration: validate, start or reload, health check.

use std::collections::BTreeSet;
use std::fmt;
use std::path::PathBuf;
use std::time::Duration;

use serde::{Deserialize, Serialize};

use super::history::{SHORT_LIFETIME, monotonic_now};
use super::manager::{Finding, Manager, Obstacle, Status, Step};
use super::script::Script;
use super::spec::Spec;
use super::systemd::{self, Systemd};
use super::verify;
use crate::check::{self, Exit, Failed};
use dsau_base::sys::Paths;

/// How long a daemon may need until it can be reloaded.
const START_TIME: Duration = Duration::from_secs(60);

/// What has changed since the service loaded its configuration.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum Change {
    Files,
    /// A file that systemd reads, which needs a daemon-reload and a restart.
    Unit,
}

impl Change {
    pub fn of(spec: &Spec, paths: &Paths, changed: &BTreeSet<PathBuf>) -> Option<Change> {
        let has_unit = spec.has_unit_file(paths, changed);
        (!changed.is_empty()).then_some(if has_unit { Change::Unit } else { Change::Files })
    }
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Failure {
    NotInstalled,
    /// The service manager cannot be asked.
    Status(Failed),
    Validate(Failed),
    Step(Step, Failed),
    /// It is not running after this step; with its log.
    Died(Step, Vec<String>),
    Health(Failed),
    /// It has ended while it was checked; with its log.
    Down(Vec<String>),
    /// It keeps ending, and its manager has restarted it this often; with its log.
    Restarts(u64, Vec<String>),
    Blocked(Step, Obstacle),
    /// systemd has skipped the step; with the unmet conditions.
    Skipped(Step, Vec<String>),
    /// Of a part that was down before the change. The other parts run with the new files.
    Part(Box<Failure>),
    Dependents(Failed),
}

impl Failure {
    /// Whether the changed files may be the reason.
    pub fn blames_files(&self) -> bool {
        !matches!(
            self,
            Failure::NotInstalled
                | Failure::Blocked(..)
                | Failure::Skipped(..)
                | Failure::Part(_)
                | Failure::Dependents(_)
                | Failure::Step(Step::Enable | Step::Disable | Step::Stop, _)
        )
    }

    /// Whether a reload is still owed after this failure.
    pub fn leaves_reload(&self) -> bool {
        self.blames_files() && !matches!(self, Failure::Health(_))
    }

    /// Without the output of any program.
    pub fn cause(&self) -> String {
        match self {
            Failure::NotInstalled => "no such service is installed".into(),
            Failure::Status(failed) => format!("cannot get its status ({})", failed.exit),
            Failure::Validate(failed) => format!("validation failed ({})", failed.exit),
            Failure::Step(step, failed) => format!("{} failed ({})", step.verb(), failed.exit),
            Failure::Died(step, _) => format!("not running after the {}", step.verb()),
            Failure::Health(failed) => format!("health check failed ({})", failed.exit),
            Failure::Down(_) => "it has ended while it was checked".into(),
            Failure::Restarts(count, _) => format!("it does not stay running ({})", restarted(*count)),
            Failure::Part(failure) => failure.cause(),
            Failure::Dependents(failed) => format!("units that need it do not start again ({})", failed.exit),
            Failure::Skipped(step, _) => format!("cannot {} it: a condition of the unit is not met", step.verb()),
            Failure::Blocked(step, obstacle) => {
                let why = match obstacle {
                    Obstacle::Masked => "the unit is masked; run 'systemctl unmask', or set state=stopped",
                    Obstacle::RefusesStart => "the unit has RefuseManualStart=yes; name the unit that starts it",
                    Obstacle::RefusesStop if *step == Step::Restart => {
                        "the unit has RefuseManualStop=yes; the changed files stay, and take effect when it is \
                         restarted by its own means or the host is rebooted"
                    }
                    Obstacle::RefusesStop => "the unit has RefuseManualStop=yes; stop it by its own means",
                    Obstacle::Condition => "a condition of the unit is not met; see 'systemctl status'",
                };
                format!("cannot {} it: {why}", step.verb())
            }
        }
    }

    pub fn output(&self) -> &[String] {
        match self {
            Failure::NotInstalled | Failure::Blocked(..) => &[],
            Failure::Died(_, log) | Failure::Down(log) | Failure::Restarts(_, log) | Failure::Skipped(_, log) => log,
            Failure::Part(failure) => failure.output(),
            Failure::Status(failed)
            | Failure::Dependents(failed)
            | Failure::Validate(failed)
            | Failure::Step(_, failed)
            | Failure::Health(failed) => &failed.output,
        }
    }
}

impl fmt::Display for Failure {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}{}", self.cause(), check::quote(self.output()))
    }
}

/// What an activation has found, besides its steps.
#[derive(Debug, Default)]
pub struct Activated {
    /// The health checks have run.
    pub is_healthy: bool,
    /// The service is running now, but has ended by itself since the last run.
    pub warning: Option<String>,
}

/// systemd where it runs; otherwise the start script.
pub fn manager_of(spec: &Spec, paths: &Paths) -> Box<dyn Manager> {
    if systemd::is_booted(paths) {
        Box::new(Systemd::new(spec, paths))
    } else {
        Box::new(Script::new(spec, paths))
    }
}

/// The steps from a status to the spec. A service is enabled last, so that one that fails does not start at boot.
pub fn plan(spec: &Spec, status: Status, change: Option<Change>) -> Vec<Step> {
    let load = match change {
        Some(Change::Files) if status.is_up && status.can_reload && !spec.restart && !status.is_outdated => {
            Some(Step::Reload)
        }
        None if !status.is_outdated => None,
        _ => Some(Step::Restart),
    };
    // The cluster decides where the unit of a package runs.
    if status.is_clustered {
        return load.filter(|_| status.is_up && !status.stopped).into_iter().collect();
    }
    let now = match (spec.running, status.is_up, status.stopped) {
        (false, _, true) => None,
        (false, _, false) => Some(Step::Stop),
        (true, true, false) => load,
        // A oneshot that has succeeded.
        (true, true, true) => load.and(Some(Step::Start)),
        (true, false, true) if !status.has_triggered => Some(Step::Start),
        (true, false, _) => load.or(Some(Step::Start)),
    };
    let at_boot = match (status.enabled, spec.enabled) {
        (Some(false), true) => Some(Step::Enable),
        (Some(true), false) => Some(Step::Disable),
        _ => None,
    };
    now.into_iter().chain(at_boot).collect()
}

/// The failure that the status alone foretells for these steps.
pub fn predict(spec: &Spec, manager: &dyn Manager, status: Status, steps: &[Step]) -> Option<Failure> {
    let blocked = |step: &Step| Some(Failure::Blocked(*step, manager.obstacle(*step)?));
    let is_left_running = spec.running && !steps.iter().any(|step| step.loads());
    let restarts = status.restarts.filter(|restarts| is_left_running && restarts.is_loop());
    let looping = restarts.map(|restarts| Failure::Restarts(restarts.count, Vec::new()));
    steps.iter().find_map(blocked).or(looping)
}

/// `begin` is called with the status before the first step; `done` gets the steps that succeeded.
pub fn activate(
    spec: &Spec,
    paths: &Paths,
    (change, has_new_files): (Option<Change>, bool),
    begin: &mut dyn FnMut(Status),
    done: &mut Vec<Step>,
) -> Result<Activated, Failure> {
    let mut manager = manager_of(spec, paths);
    let mut status = manager.status().map_err(Failure::Status)?;
    let has_new_units = change == Some(Change::Unit) || change.is_some() && status.has_parts;
    // With the reload, systemd would forget the stop command of a removed or masked unit.
    let is_retired = change == Some(Change::Unit) && !spec.running;
    if is_retired && plan(spec, status, change).contains(&Step::Stop) && manager.obstacle(Step::Stop).is_none() {
        begin(status);
        perform(spec, manager.as_mut(), Step::Stop, status, Duration::ZERO)?;
        done.push(Step::Stop);
    }
    if is_retired && status.has_lost_file && spec.leaves_daemon_reload && manager.obstacle(Step::Stop).is_none() {
        // As it would be after the reload.
        (status.installed, status.stopped) = (false, true);
    } else if has_new_units || status.is_stale && !plan(spec, status, change).is_empty() {
        manager.reload_units().map_err(Failure::Status)?;
        status = manager.status().map_err(Failure::Status)?;
    }
    if !status.installed {
        // Its unit file was removed, or reverted.
        if !status.stopped && (change == Some(Change::Unit) || !spec.running) {
            begin(status);
            manager
                .perform(Step::Stop)
                .map_err(|failed| Failure::Step(Step::Stop, failed))?;
            done.push(Step::Stop);
        }
        if is_retired && spec.has_removals() {
            let forgotten = manager.forget_if_removed();
            forgotten.map_err(|failed| Failure::Step(Step::Disable, failed))?;
        }
        return if spec.running {
            Err(Failure::NotInstalled)
        } else {
            Ok(Activated::default())
        };
    }
    let Some(partial) = status_of_running_parts(spec, manager.as_mut(), change)? else {
        return take_steps(spec, (manager.as_mut(), status), (change, has_new_files), begin, done);
    };
    take_steps(spec, (manager.as_mut(), partial), (change, has_new_files), begin, done)?;
    let activated =
        activate(spec, paths, (None, false), begin, done).map_err(|failure| Failure::Part(failure.into()))?;
    if !done.contains(&Step::Start) {
        done.push(Step::Start);
    }
    Ok(activated)
}

/// A part of a group that is down already neither judges a change nor causes a restart of the others. `None` without such a part.
pub fn status_of_running_parts(
    spec: &Spec,
    manager: &mut dyn Manager,
    change: Option<Change>,
) -> Result<Option<Status>, Failure> {
    let is_partial = change.is_some() && spec.running && manager.excuse_stopped_parts();
    is_partial
        .then(|| manager.status().map_err(Failure::Status))
        .transpose()
}

fn take_steps(
    spec: &Spec,
    (manager, status): (&mut dyn Manager, Status),
    (change, has_new_files): (Option<Change>, bool),
    begin: &mut dyn FnMut(Status),
    done: &mut Vec<Step>,
) -> Result<Activated, Failure> {
    let steps = plan(spec, status, change);
    let mut dependents = Ok(());
    // A service that is down with its old files has nothing to lose, and a validator must not keep it down.
    if has_new_files || (change.is_some() || status.is_outdated) && status.is_up {
        if !spec.validate.is_empty() {
            manager.prepare_validation();
        }
        for command in &spec.validate {
            check::shell(command.as_str(), spec.timeout).map_err(Failure::Validate)?;
        }
    }
    if !steps.is_empty() {
        begin(status);
    }
    let has_new_unit = has_new_files && change == Some(Change::Unit);
    // After a revert, an early end was the fault of the reverted files.
    let probation = if change.is_some() && !has_new_files {
        Duration::ZERO
    } else {
        verify::probation(spec, status)
    };
    for &step in &steps {
        match manager.obstacle(step) {
            // An empty unit file masks its unit: that is a bad change, and the step shows it.
            Some(Obstacle::Masked) if has_new_unit && !status.stopped => {}
            Some(obstacle) => return Err(blocked(manager, step, obstacle, status)),
            None => {}
        }
        // The socket of Debian's rsyslog refers to it by its alias. The step `Enable` reports a failure.
        let needs_alias = step == Step::Start && steps.contains(&Step::Enable) && manager.has_alias();
        if needs_alias {
            let _ = manager.perform(Step::Enable);
        }
        let (step, result) = perform_or_restart(spec, manager, step, status, probation);
        if needs_alias && result.is_err() {
            let _ = manager.perform(Step::Disable);
        }
        // After a failed health check it has loaded its files all the same.
        if matches!(result, Ok(()) | Err(Failure::Health(_))) {
            done.push(step);
            if step.loads() {
                dependents = manager.start_dependents();
            }
        }
        if step.loads() {
            remember(manager, result.as_ref().map_or(Finding::Failed, |()| Finding::Loaded));
        }
        result?;
    }
    dependents.map_err(Failure::Dependents)?;
    // The new file may name another target.
    if has_new_unit && spec.enabled && status.enabled == Some(true) {
        let enabled = manager.perform(Step::Enable);
        enabled.map_err(|failed| Failure::Step(Step::Enable, failed))?;
    }
    // systemd 252 can lose track of a running unit that gets an alias.
    let has_enabled = steps.contains(&Step::Enable) || has_new_unit && spec.enabled && status.enabled == Some(true);
    if has_enabled
        && spec.running
        && status.is_up
        && manager.has_alias()
        && !manager.status().map_err(Failure::Status)?.is_up
    {
        let text = "systemd no longer lists it as active; its process may still be running";
        let (exit, output) = (Exit::Status(1), vec![text.to_string()]);
        return Err(Failure::Step(Step::Enable, Failed { exit, output }));
    }
    let has_loaded = steps.iter().any(|step| step.loads());
    let is_left_running = !has_loaded && spec.running && status.is_up;
    if is_left_running {
        verify::running(spec, manager, status)?;
        remember(manager, Finding::Running);
    } else if !has_loaded {
        remember(manager, Finding::Stopped);
    }
    let is_healthy = has_loaded || is_left_running;
    Ok(Activated {
        is_healthy,
        warning: warning(status).filter(|_| is_healthy && change.is_none()),
    })
}

/// Without the record the next run observes the service for longer, or runs a oneshot again. An agent that is not root cannot
/// write it.
fn remember(manager: &mut dyn Manager, finding: Finding) {
    let _ = manager.remember(finding);
}

/// A service that keeps running with old files is remembered until something else restarts it.
fn blocked(manager: &mut dyn Manager, step: Step, obstacle: Obstacle, status: Status) -> Failure {
    if step.loads()
        && step != Step::Start
        && !status.stopped
        && let Err(error) = manager.remember(Finding::Outdated)
    {
        let (exit, output) = (
            Exit::NotStarted(format!("cannot record the pending restart: {error}")),
            Vec::new(),
        );
        return Failure::Step(step, Failed { exit, output });
    }
    Failure::Blocked(step, obstacle)
}

/// A daemon that has just started may not handle a reload yet. It is asked again; if it ends, a start judges the files.
fn perform_or_restart(
    spec: &Spec,
    manager: &mut dyn Manager,
    step: Step,
    before: Status,
    probation: Duration,
) -> (Step, Result<(), Failure>) {
    let begun = monotonic_now();
    let is_young = before.started_at.is_some_and(|at| begun < at + START_TIME);
    let result = perform(spec, manager, step, before, probation);
    if step != Step::Reload || !is_young || !matches!(result, Err(Failure::Died(..) | Failure::Step(..))) {
        return (step, result);
    }
    match manager.status() {
        Ok(now) if !now.is_up && !now.is_clustered => {
            let lifetime = now.changed_at.unwrap_or(begun).saturating_sub(begun);
            let probation = probation.max(verify::outliving(lifetime));
            (Step::Restart, perform(spec, manager, Step::Restart, now, probation))
        }
        Ok(now)
            if now.is_up
                && before
                    .started_at
                    .is_some_and(|at| begun < at + spec.health_timeout.min(START_TIME)) =>
        {
            std::thread::sleep(Duration::from_secs(1));
            perform_or_restart(spec, manager, step, before, probation)
        }
        _ => (step, result),
    }
}

fn perform(
    spec: &Spec,
    manager: &mut dyn Manager,
    step: Step,
    before: Status,
    probation: Duration,
) -> Result<(), Failure> {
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
            // It ran before, so the changed files are to blame.
            Some(conditions) => Failure::Died(step, [log, conditions].concat()),
            None => Failure::Died(step, log),
        }),
        result => result,
    }
}

fn warning(before: Status) -> Option<String> {
    let restarts = before.restarts.filter(|restarts| restarts.interval.is_some());
    let lifetime = before.last_lifetime;
    match (
        restarts,
        lifetime.filter(|lifetime| before.has_crashed && *lifetime <= SHORT_LIFETIME),
    ) {
        (_, Some(lifetime)) => Some(format!("it had ended {} s after its last start", lifetime.as_secs())),
        (Some(restarts), None) => Some(format!(
            "it has ended since an earlier run ({})",
            restarted(restarts.count)
        )),
        (None, None) => None,
    }
}

fn restarted(count: u64) -> String {
    let plural = if count == 1 { "" } else { "s" };
    format!("{count} automatic restart{plural}")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn plan_leads_from_every_state_to_the_wanted_one() {
        use Step::{Reload, Restart, Start, Stop};
        let spec: Spec = serde_json::from_str(
            r#"{"name":"a","running":true,"enabled":true,"watch":[],"validate":[],"health":[],"restart":false,
                "timeout":{"secs":1,"nanos":0},"health_timeout":{"secs":1,"nanos":0},"settle":null,"optional":false}"#,
        )
        .unwrap();
        let to_stop = Spec {
            running: false,
            ..spec.clone()
        };
        // The steps to run it, to run it with changed files, and to stop it.
        for (is_up, stopped, is_clustered, expected) in [
            (true, false, false, [None, Some(Reload), Some(Stop)]),
            (false, true, false, [Some(Start), Some(Start), None]),
            (false, false, false, [Some(Start), Some(Restart), Some(Stop)]),
            (true, true, false, [None, Some(Start), None]),
            (true, false, true, [None, Some(Reload), None]),
            (false, true, true, [None; 3]),
            (false, false, true, [None; 3]),
        ] {
            let enabled = is_clustered.then_some(false);
            let status = Status {
                is_up,
                stopped,
                is_clustered,
                enabled,
                can_reload: true,
                ..Status::default()
            };
            let cases = [(&spec, None), (&spec, Some(Change::Files)), (&to_stop, None)];
            let steps = cases.map(|(spec, change)| plan(spec, status, change));
            assert_eq!(steps, expected.map(Vec::from_iter), "{status:?}");
        }
    }
}

//! Observes a service: after it has loaded its files, and in a run that has nothing to do for it.

use std::time::Duration;

use crate::quiet_command::Failed;
use crate::services::decisions::failure::Failure;
use crate::services::decisions::plan::plan;
use crate::services::decisions::spec::Spec;
use crate::services::decisions::status::{Restarts, Status, Step, outliving};
use crate::services::managers::manager::Manager;
use crate::services::managers::manager_of;
use dsau_base::sys::Paths;

/// The default waits before the checks. A reload is usually only a signal, and the old processes answer for a moment longer.
const SETTLE_BEFORE_HEALTH: Duration = Duration::from_secs(1);
const SETTLE: Duration = Duration::from_millis(200);
/// The wait between two probes.
const INTERVAL: Duration = Duration::from_millis(500);

fn settle_time(spec: &Spec) -> Duration {
    let default = if spec.health.is_empty() {
        SETTLE
    } else {
        SETTLE_BEFORE_HEALTH
    };
    spec.settle.unwrap_or(default)
}

/// How long a service must stay up after its next start to count as running. If it has last ended after 4 seconds, a check after one
/// second would prove nothing. `before` is its status before the step.
pub fn probation(spec: &Spec, before: Status) -> Duration {
    // A clean exit looks like a stop by a command, so it is suspect only if no run has found the service running since its start.
    let is_suspect = before.has_crashed || (before.is_unproven && !before.is_up);
    let lifetime = if is_suspect { before.last_lifetime } else { None };
    match lifetime.or(before.restarts.and_then(|restarts| restarts.interval)) {
        // Its last process has ended early, or systemd has restarted it at such intervals. A longer life is not waited for.
        Some(lifetime) if lifetime < spec.health_timeout => outliving(lifetime),
        // Nothing records when the daemon of a start script has ended.
        None if before.is_unproven && before.has_crashed => spec.health_timeout,
        _ => Duration::ZERO,
    }
}

/// Waits until the service is running and healthy after a step. The wait may take the whole health timeout, unless the manager has
/// given the service up. A service that is restarted meanwhile must outlive its earlier process.
pub fn after_step(
    spec: &Spec,
    manager: &mut dyn Manager,
    step: Step,
    before: Status,
    probation: Duration,
) -> Result<(), Failure> {
    let mut up_since = manager.now();
    let mut counter = match step {
        Step::Reload => before.restart_counter,
        // A start resets the counter. If the status is not available yet, the probes say so.
        _ => manager.status().map_or(0, |status| status.restart_counter),
    };
    let mut stable_at = up_since + probation;
    manager.sleep(settle_time(spec));

    let deadline = manager.now() + spec.health_timeout;
    loop {
        // The time left is taken before the probe. So even if a probe hangs until the deadline, one more follows it.
        let left = deadline.saturating_sub(manager.now());
        let is_late_enough = manager.now() >= stable_at;
        let fault = match probe(spec, manager, &mut counter) {
            Ok(()) if is_late_enough => return Ok(()),
            Ok(()) => {
                manager.sleep(INTERVAL);
                continue;
            }
            Err(fault) => fault,
        };
        if left.is_zero() || manager.has_failed() {
            return Err(fault.into_failure(Some(step), manager));
        }

        let now = manager.now();
        match fault {
            Fault::Restarted(_) => {
                stable_at = stable_at.max(now + outliving(now - up_since));
                up_since = now;
            }
            // A service that keeps crashing and being restarted is up for moments, so it must now stay up for more than one probe.
            Fault::Down => stable_at = stable_at.max(now + INTERVAL * 2),
            Fault::Status(_) | Fault::Check(_) => {}
        }
        manager.sleep(INTERVAL.min(left));
    }
}

/// Checks a service that was found running. It waits only for a failing health check, or after an automatic restart, and at
/// most for the health timeout.
pub fn running(spec: &Spec, manager: &mut dyn Manager, status: Status) -> Result<(), Failure> {
    let start = manager.now();
    let mut counter = status.restart_counter;
    // After an automatic restart: how much longer the present process must run to count as stable.
    let probation_left = status.restarts.map_or(Duration::ZERO, |restarts| {
        restarts
            .interval
            .map_or(spec.health_timeout, outliving)
            .min(spec.health_timeout)
            .saturating_sub(restarts.uptime)
    });

    // Probe until the health checks pass and the probation is over. Without either, nothing is to be done.
    while !spec.health.is_empty() || manager.now() - start < probation_left {
        match probe(spec, manager, &mut counter) {
            Ok(()) if manager.now() - start >= probation_left => break,
            Ok(()) => {}
            Err(Fault::Check(_)) if manager.now() - start + INTERVAL < spec.health_timeout => {}
            Err(fault) => return Err(fault.into_failure(None, manager)),
        }
        manager.sleep(INTERVAL);
    }

    if status.restarts.is_none() {
        return Ok(());
    }

    let status = manager.status().map_err(Failure::Status)?;
    match status.restarts.filter(Restarts::is_loop) {
        Some(restarts) => Err(Failure::Restarts(restarts.count, manager.log())),
        None if status.is_up => Ok(()),
        None => Err(Failure::Down(manager.log())),
    }
}

/// Checks that a service is still running and healthy. Changes nothing.
pub fn check_health(spec: &Spec, paths: &Paths) -> Result<(), Failure> {
    let mut manager = manager_of(spec, paths);
    let status = manager.status().map_err(Failure::Status)?;
    if !status.is_up {
        return Err(Failure::Died(Step::Reload, manager.log()));
    }
    running(spec, manager.as_mut(), status)
}

/// Whether a service is still as its rule says. If something else has started or reloaded it after the time `since`, it first gets
/// its time to settle. Changes nothing.
pub fn still_holds(spec: &Spec, paths: &Paths, since: Duration) -> bool {
    let mut manager = manager_of(spec, paths);
    let mut status = manager.status();
    if status.as_ref().is_ok_and(|status| status.changed_at > Some(since)) {
        manager.sleep(settle_time(spec));
        status = manager.status();
    }
    status.is_ok_and(|status| {
        let is_running = spec.running && status.is_up;
        plan(spec, status, None).is_empty() && (!is_running || running(spec, manager.as_mut(), status).is_ok())
    })
}

/// The result of one probe. Unlike a [`Failure`] it has no log, which is slow to get.
enum Fault {
    Down,
    /// Its manager has restarted it since the last probe; with the restart counter.
    Restarted(u64),
    Status(Failed),
    Check(Failed),
}

impl Fault {
    fn into_failure(self, step: Option<Step>, manager: &dyn Manager) -> Failure {
        match (self, step) {
            (Fault::Down, Some(step)) => Failure::Died(step, manager.log()),
            (Fault::Down, None) => Failure::Down(manager.log()),
            (Fault::Restarted(count), _) => Failure::Restarts(count, manager.log()),
            (Fault::Status(failed), _) => Failure::Status(failed),
            (Fault::Check(failed), _) => Failure::Health(failed),
        }
    }
}

/// Runs the health checks once, and then asks for the status, because the service may die during a check. Updates the restart counter.
fn probe(spec: &Spec, manager: &mut dyn Manager, counter: &mut u64) -> Result<(), Fault> {
    let timeout = spec.health_timeout.max(Duration::from_secs(1));
    let health = spec
        .health
        .iter()
        .try_for_each(|command| manager.check(command, timeout));
    let status = manager.status().map_err(Fault::Status)?;
    let last_counter = std::mem::replace(counter, status.restart_counter);
    if last_counter < status.restart_counter {
        return Err(Fault::Restarted(status.restart_counter));
    }
    if !status.is_up {
        return Err(Fault::Down);
    }
    health.map_err(Fault::Check)
}

//! Brings a service to its state and has it load its configuration: validate, start or reload, health check.

use std::fmt;
use std::time::{Duration, Instant};

use serde::{Deserialize, Serialize};

use super::manager::{Manager, Status, Step};
use super::script::Script;
use super::spec::Spec;
use super::systemd::Systemd;
use crate::check::{self, Failed};
use dsau_base::sys::Paths;

/// The default waits before the checks. A reload is usually only a signal, and the old processes answer for a moment longer.
const SETTLE_BEFORE_HEALTH: Duration = Duration::from_secs(1);
const SETTLE: Duration = Duration::from_millis(200);
/// The wait between two health checks.
const HEALTH_INTERVAL: Duration = Duration::from_millis(500);

/// What has changed since the service loaded its configuration.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum Change {
    Files,
    /// A unit file, which needs a daemon-reload and a restart.
    Unit,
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
}

impl Failure {
    /// Whether the changed files may be the reason.
    pub fn blames_files(&self) -> bool {
        !matches!(
            self,
            Failure::NotInstalled | Failure::Step(Step::Enable | Step::Disable | Step::Stop, _)
        )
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
        }
    }

    pub fn output(&self) -> &[String] {
        match self {
            Failure::NotInstalled => &[],
            Failure::Died(_, log) => log,
            Failure::Status(failed)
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

/// systemd where it runs, by the test of sd_booted(3); otherwise the start script.
pub fn manager_of(spec: &Spec, paths: &Paths) -> Box<dyn Manager> {
    if paths.at("/run/systemd/system").is_dir() {
        Box::new(Systemd::new(spec))
    } else {
        Box::new(Script::new(spec, paths))
    }
}

/// The steps from a status to the spec. A service is enabled last, so that one that fails does not start at boot.
pub fn plan(spec: &Spec, status: Status, change: Option<Change>) -> Vec<Step> {
    // The cluster decides where the unit of a package runs.
    let (running, enabled) = if status.is_clustered {
        (status.running, status.enabled == Some(true))
    } else {
        (spec.running, spec.enabled)
    };
    let now = match (status.running, running, change) {
        (false, true, _) => Some(Step::Start),
        (true, false, _) => Some(Step::Stop),
        (true, true, Some(Change::Files)) if status.can_reload && !spec.restart => Some(Step::Reload),
        (true, true, Some(_)) => Some(Step::Restart),
        (true, true, None) | (false, false, _) => None,
    };
    let at_boot = match (status.enabled, enabled) {
        (Some(false), true) => Some(Step::Enable),
        (Some(true), false) => Some(Step::Disable),
        _ => None,
    };
    now.into_iter().chain(at_boot).collect()
}

/// `begin` is called with the status before the first step; `done` gets the steps that succeeded.
pub fn activate(
    spec: &Spec,
    paths: &Paths,
    (change, has_new_files): (Option<Change>, bool),
    begin: &mut dyn FnMut(Status),
    done: &mut Vec<Step>,
) -> Result<(), Failure> {
    let mut manager = manager_of(spec, paths);
    let mut status = manager.status().map_err(Failure::Status)?;
    if change == Some(Change::Unit) || status.is_stale && !plan(spec, status, change).is_empty() {
        manager.reload_units().map_err(Failure::Status)?;
        status = manager.status().map_err(Failure::Status)?;
    }
    if !status.installed {
        // Its unit file was removed, or reverted.
        if status.running && (change == Some(Change::Unit) || !spec.running) {
            begin(status);
            manager
                .perform(Step::Stop)
                .map_err(|failed| Failure::Step(Step::Stop, failed))?;
            done.push(Step::Stop);
        }
        return if spec.running {
            Err(Failure::NotInstalled)
        } else {
            Ok(())
        };
    }
    let steps = plan(spec, status, change);
    // A service that is down with its old files has nothing to lose, and a validator must not keep it down.
    if has_new_files || (change.is_some() && status.running) {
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
    for step in steps {
        if let Err(mut failed) = manager.perform(step) {
            // systemctl itself only refers to the journal.
            let log = manager.log();
            if !log.is_empty() {
                failed.output = log;
            }
            return Err(Failure::Step(step, failed));
        }
        if step.loads() {
            verify(spec, manager.as_mut(), step)?;
        }
        done.push(step);
    }
    Ok(())
}

/// Waits until the service is running and healthy. It has its whole health timeout, unless its manager has given it up.
fn verify(spec: &Spec, manager: &mut dyn Manager, step: Step) -> Result<(), Failure> {
    let default = if spec.health.is_empty() {
        SETTLE
    } else {
        SETTLE_BEFORE_HEALTH
    };
    std::thread::sleep(spec.settle.unwrap_or(default));
    let deadline = Instant::now() + spec.health_timeout;
    let mut was_down = false;
    loop {
        // The last probe begins at the deadline, also after one that hung until then.
        let left = deadline.saturating_duration_since(Instant::now());
        match probe(spec, manager) {
            // A service that keeps crashing and being restarted is up for moments.
            Ok(()) if std::mem::take(&mut was_down) => std::thread::sleep(HEALTH_INTERVAL),
            Ok(()) => return Ok(()),
            Err(failure) if left.is_zero() || manager.has_failed() => return Err(failure.after(step, manager)),
            Err(failure) => {
                was_down = matches!(failure, Unhealthy::Down);
                std::thread::sleep(HEALTH_INTERVAL.min(left));
            }
        }
    }
}

/// Checks that a service that has loaded its files is still running and healthy. Changes nothing. A service that is down fails
/// at once; a failing health check is repeated within the health timeout.
pub fn check_health(spec: &Spec, paths: &Paths) -> Result<(), Failure> {
    let mut manager = manager_of(spec, paths);
    let deadline = Instant::now() + spec.health_timeout;
    loop {
        match probe(spec, manager.as_mut()) {
            Err(Unhealthy::Check(_)) if Instant::now() + HEALTH_INTERVAL < deadline => {
                std::thread::sleep(HEALTH_INTERVAL);
            }
            result => return result.map_err(|failure| failure.after(Step::Reload, manager.as_ref())),
        }
    }
}

/// The result of one probe. Unlike a [`Failure`] it has no log, which is slow to get.
enum Unhealthy {
    Down,
    Status(Failed),
    Check(Failed),
}

impl Unhealthy {
    fn after(self, step: Step, manager: &dyn Manager) -> Failure {
        match self {
            Unhealthy::Down => Failure::Died(step, manager.log()),
            Unhealthy::Status(failed) => Failure::Status(failed),
            Unhealthy::Check(failed) => Failure::Health(failed),
        }
    }
}

/// The status is asked last, because the service may die during a health check.
fn probe(spec: &Spec, manager: &mut dyn Manager) -> Result<(), Unhealthy> {
    let timeout = spec.health_timeout.max(Duration::from_secs(1));
    let mut commands = spec.health.iter();
    let health = commands.try_for_each(|command| check::shell(command.as_str(), timeout).map(drop));
    if !manager.status().map_err(Unhealthy::Status)?.running {
        return Err(Unhealthy::Down);
    }
    health.map_err(Unhealthy::Check)
}

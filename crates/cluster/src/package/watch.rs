//! The services of a modular package that have no process of their own: systemd units and health checks.
//!
//! `supervisor`, which restarts services and fails the package, knows only processes. So after a step of the control script has started
//! such a service, a *watcher* runs in its place, and exits when the service has failed. A unit may be a *wrapper*, such as
//! `postgresql.service`, whose members do the work; they are watched too. Apart from a shutdown of the machine, two things keep the watcher
//! from exiting:
//!
//! * In maintenance mode it only records the failure, so that the administrator can repair it by hand.
//! * While cfagent(8) tries a change on a unit of the package, it *claims* the units. A failure is then ignored: the agent restores them.
//!
//! Each watcher is a new process, so what it has seen is kept in a file, [`Observed`]. The next watcher, the supervisor and cmviewcl read
//! it.

use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, Instant};

use serde::{Deserialize, Serialize};

use super::maintenance::is_in_maintenance;
use super::running::Running;
use super::state::{Phase, RECORDS, StateDir};
use super::units::{self, UnitError};
use super::{settings, tool};
use crate::model::{HealthCheck, Part, ServiceCommand};
use crate::plan::attributes;
use crate::unit::{SystemctlError, Unit, systemctl};
use dsau_base::sys::Paths;

/// The pause between two checks of a unit.
const UNIT_INTERVAL: Duration = Duration::from_secs(2);
/// A unit need not have a time limit for its start or stop, and a database may be recovering. So this only causes a warning.
const SLOW_CHANGE: Duration = Duration::from_secs(30);
/// The pause after a health check that has passed.
const HEALTH_INTERVAL: Duration = Duration::from_secs(5);
/// The pause after a health check that has failed.
const HEALTH_RETRY: Duration = Duration::from_secs(1);
/// The most characters that are quoted from the output of a health check.
const MAX_REASON: usize = 150;

/// Why a watched service is down.
#[derive(Debug, thiserror::Error)]
pub enum WatchError {
    /// No package that is up on this node has it.
    #[error("{0} is not a unit or health check of a package on this node")]
    Unknown(String),
    /// systemd refuses.
    #[error(transparent)]
    Unit(#[from] UnitError),
    /// It was seen to be down.
    #[error("service {0} {1}")]
    Down(String, String),
}

/// What a watcher has observed. It outlives the watcher, and ends with the package.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Observed {
    /// Why the service is down: `was killed by signal 9`.
    pub failure: Option<String>,
    /// It went down in maintenance mode, and must not be restarted.
    pub in_maintenance: bool,
    /// The units that were seen with a process.
    had_process: BTreeSet<String>,
    /// The unit is active, and neither it nor a member of it has a process.
    is_empty: bool,
    /// The unit or a member of it is starting or stopping.
    is_changing: bool,
}

impl Observed {
    pub fn load(state: &StateDir, service: &str) -> Observed {
        state.load(&format!("{RECORDS}/{service}")).unwrap_or_default()
    }

    /// Errors are ignored, because the service is still watched without the record.
    fn save(&self, state: &StateDir, service: &str) {
        if *self != Observed::load(state, service) {
            let _ = std::fs::create_dir_all(state.file(RECORDS));
            let _ = state.save(&format!("{RECORDS}/{service}"), self);
        }
    }
}

/// A unit or health check of a package that is starting or up on this node.
pub struct WatchedService {
    package: String,
    name: String,
    /// `None` if the service is a unit.
    health: Option<HealthCheck>,
    parts: Vec<Part>,
    state: StateDir,
    paths: Paths,
    /// The restart counters of systemd at the last check by this process, by unit.
    restarts: RefCell<BTreeMap<String, u32>>,
}

impl WatchedService {
    /// Finds the service; without a package, in all of them.
    pub fn find(paths: &Paths, package: Option<&str>, service: &str) -> Result<WatchedService, WatchError> {
        let of_package = |package: String| {
            let state = StateDir::new(paths, &package);
            let _record = state.read().ok().flatten()?;
            let parts = Running::load(&state)?.parts;
            let command = parts.iter().find_map(|part| match part {
                Part::Service {
                    command: ServiceCommand::Line(_),
                    ..
                } => None,
                Part::Service { name, command, .. } if name == service => Some(command),
                _ => None,
            })?;
            let health = match command {
                ServiceCommand::Health(check) => Some(check.clone()),
                _ => None,
            };
            Some(WatchedService {
                package,
                name: service.to_string(),
                health,
                parts,
                state,
                paths: paths.clone(),
                restarts: RefCell::default(),
            })
        };
        StateDir::packages(paths)
            .into_iter()
            .filter(|name| package.is_none_or(|package| package == name))
            .find_map(of_package)
            .ok_or_else(|| WatchError::Unknown(service.to_string()))
    }

    /// Waits until each health check of a package that is up has passed, or one has failed for its whole timeout.
    pub fn await_package_health(paths: &Paths, package: &str) -> Result<(), WatchError> {
        let running = Running::load(&StateDir::new(paths, package));
        for part in running.iter().flat_map(|running| &running.parts) {
            if let Part::Service {
                name,
                command: ServiceCommand::Health(check),
                ..
            } = part
            {
                // After a reload, the old processes answer for a moment longer.
                std::thread::sleep(HEALTH_RETRY);
                let service = WatchedService::find(paths, Some(package), name)?;
                if let Some(why) = service.await_health(check, || false) {
                    return Err(service.down(why));
                }
            }
        }
        Ok(())
    }

    fn down(&self, why: String) -> WatchError {
        WatchError::Down(self.name.clone(), why)
    }

    /// Whether the unit is down now. Of a health check, only the last result of its watcher is known.
    pub(super) fn is_down(&self) -> bool {
        let mut observed = Observed::load(&self.state, &self.name);
        match self.health {
            Some(_) => observed.failure.is_some(),
            None => self.unit_failure(&mut observed).is_ok_and(|failure| failure.is_some()),
        }
    }

    /// Starts the unit, or waits until the health check passes.
    pub fn start(&self) -> Result<(), WatchError> {
        let mut observed = Observed::default();
        if let Some(check) = &self.health {
            if let Some(why) = self.await_health(check, || false) {
                return Err(self.down(why));
            }
        } else {
            units::start(&self.state, &self.name, &self.parts)?;
            let _ = self.unit_failure(&mut observed);
        }
        observed.save(&self.state, &self.name);
        Ok(())
    }

    /// Stops the unit.
    pub fn stop(&self) -> Result<(), WatchError> {
        Observed::default().save(&self.state, &self.name);
        if self.health.is_none() {
            units::stop(&self.state, &self.name)?;
            // This unit may have pulled in later units of the package. If its start is being undone, the control script knows nothing of
            // those. So all units of the package are stopped here, except the earlier ones, which the script stops itself.
            let is_self = |part: &Part| units::names(std::slice::from_ref(part)) == [&self.name];
            if matches!(self.state.read(), Ok(Some(record)) if record.phase == Phase::Starting) {
                let earlier = self.parts.split(is_self).next().unwrap_or_default();
                units::stop_permitted(&self.state, earlier)?;
            }
            self.warn(None);
        }
        Ok(())
    }

    /// The watcher. Returns when the service has failed.
    pub fn watch(&self) -> WatchError {
        let mut observed = Observed::load(&self.state, &self.name);
        // The supervisor starts a new watcher to have a failed unit restarted. What went down in maintenance mode is left to the
        // administrator.
        if observed.failure.take().is_some() && self.health.is_none() && !observed.in_maintenance {
            let _ = systemctl(&["reset-failed", "--", &self.name]);
            // If it fails, a later check says why.
            let _ = systemctl(&["restart", "--no-block", "--", &self.name]);
        }

        let mut warning = None;
        let mut last_settled = Instant::now();
        loop {
            let failure = self.check(&mut observed);
            if let Some(why) = failure
                && !is_shutting_down()
            {
                if warning.is_some() {
                    self.warn(None);
                }
                return self.down(why);
            }

            if !observed.is_changing {
                last_settled = Instant::now();
            }
            let new_warning = self.warning(&observed, last_settled.elapsed());
            if new_warning != warning {
                self.warn(new_warning.map(|text| format!("the unit {} {text}", self.name)));
                warning = new_warning;
            }
            std::thread::sleep(if self.health.is_some() {
                HEALTH_INTERVAL
            } else {
                UNIT_INTERVAL
            });
        }
    }

    /// Checks the service once, and records the result. Returns why it is down, unless a claim or maintenance mode excuses that.
    ///
    /// Both excuses are read before the check as well as after. Otherwise a service that is found down, and repaired just before the
    /// excuse ends, would count as failed.
    fn check(&self, observed: &mut Observed) -> Option<String> {
        let is_claimed = || units::is_claimed(&self.state);
        let was_claimed = is_claimed();
        let was_in_maintenance = observed.in_maintenance && is_in_maintenance(&self.package);
        let mut failure = match &self.health {
            Some(check) => self.await_health(check, || is_claimed() || is_in_maintenance(&self.package)),
            None => self.unit_failure(observed).unwrap_or_default(),
        };
        if failure.is_some() && (was_claimed || is_claimed()) {
            failure = None;
        }

        // `in_maintenance` stays set until the service is up again, so that it is not restarted when the mode ends.
        let is_excused = failure.is_some() && (was_in_maintenance || is_in_maintenance(&self.package));
        observed.in_maintenance = failure.is_some() && (observed.in_maintenance || is_excused);
        observed.failure.clone_from(&failure);
        observed.save(&self.state, &self.name);
        if is_excused { None } else { failure }
    }

    /// What cmviewcl says about a unit that has not failed. It has been starting or stopping for `changing`.
    fn warning(&self, observed: &Observed, changing: Duration) -> Option<&'static str> {
        if self.is_unwatchable(observed) {
            Some("has no process to watch")
        } else if changing > SLOW_CHANGE {
            Some("is not running: it is taking long to start or stop")
        } else {
            None
        }
    }

    /// Why the unit, or a member of it, is down. Updates what is `observed` about their processes.
    fn unit_failure(&self, observed: &mut Observed) -> Result<Option<String>, SystemctlError> {
        let unit = Unit::show(&self.name)?;
        let members = unit.members()?;
        let is_busy = |member: &Unit| member.is_running() || member.has_job();
        observed.is_empty = (unit.has_exited() || unit.is_wrapper()) && !members.iter().any(is_busy);
        observed.is_changing = unit.is_changing() || members.iter().any(Unit::is_changing);

        for member in std::iter::once(unit.clone()).chain(members) {
            let id = member.id().to_string();
            if member.is_running() {
                observed.had_process.insert(id.clone());
            }

            // A wrapper need not start all of its members, so a member that never had a process has not failed.
            let had_process = observed.had_process.contains(&id);
            let is_self = id == unit.id();
            let mut failure = if is_self || had_process {
                member.failure(had_process)
            } else {
                None
            };
            let previous_restarts = self.restarts.borrow_mut().insert(id.clone(), member.restarts());
            if previous_restarts.is_some_and(|before| before < member.restarts()) {
                failure.get_or_insert_with(|| "was restarted by systemd".to_string());
            }

            if let Some(why) = failure {
                return Ok(Some(if is_self { why } else { format!("is down: {id} {why}") }));
            }
        }
        Ok(None)
    }

    /// Whether the package would not notice that the application of this unit has died.
    fn is_unwatchable(&self, observed: &Observed) -> bool {
        let is_checked = || settings::package(&self.paths, &self.package).is_some_and(|it| it.has_health_check());
        observed.is_empty && !is_checked()
    }

    /// Sets or deletes the warning that cmviewcl shows. It is advice only, so a failure is ignored.
    fn warn(&self, text: Option<String>) {
        let name = attributes::warning(&self.package);
        let _ = match text {
            Some(text) => tool::run(&["attrd_updater", "--name", &name, "--update", &text]),
            None => tool::run(&["attrd_updater", "--name", &name, "--delete"]),
        };
    }

    /// Repeats the check until it passes, or has failed for its whole timeout; returns why in that case. The time does not count
    /// while `is_suspended`.
    fn await_health(&self, check: &HealthCheck, is_suspended: impl Fn() -> bool) -> Option<String> {
        let line = crate::files::expand(&check.command, &self.package);
        let mut begun = Instant::now();
        loop {
            // One run may take the time that is left, but at least half of the timeout.
            let limit = check.timeout.saturating_sub(begun.elapsed()).max(check.timeout / 2);
            let Err(why) = tool::run_within(limit, &["/bin/sh", "-c", &line]) else {
                return None;
            };
            let why: String = why.to_string().chars().take(MAX_REASON).collect();
            if is_suspended() {
                begun = Instant::now();
                let observed = Observed {
                    failure: Some(format!("is unhealthy: {why}")),
                    ..Observed::default()
                };
                observed.save(&self.state, &self.name);
            } else if begun.elapsed() >= check.timeout {
                return Some(format!("has been unhealthy for {} s: {why}", check.timeout.as_secs()));
            }
            std::thread::sleep(HEALTH_RETRY);
        }
    }
}

/// Whether the machine is shutting down. systemd may then stop what a service needs before the cluster halts the package, so a service
/// that is down has not failed.
pub(super) fn is_shutting_down() -> bool {
    systemctl(&["show", "--property=SystemState"]).is_ok_and(|text| text.trim() == "SystemState=stopping")
}

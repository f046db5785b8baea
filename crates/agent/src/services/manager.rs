//! The interface of systemd and of start scripts.

use std::io;
use std::path::{Path, PathBuf};
use std::time::Duration;

use super::history::{Restarts, monotonic_now};
use crate::quiet_command::{self, Failed};
use crate::reporting::event::ChangeKind;

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Status {
    pub installed: bool,
    /// It is up, or is starting, crashing or partly dead. A withdrawal must not stop it.
    pub running: bool,
    /// All that belongs to it is running. A oneshot is up once it has succeeded.
    pub is_up: bool,
    /// Nothing of it is running or about to.
    pub stopped: bool,
    /// `None`: the service can be neither enabled nor disabled, as a static unit.
    pub enabled: Option<bool>,
    pub can_reload: bool,
    /// A unit file differs from what systemd has loaded.
    pub is_stale: bool,
    /// The file of the loaded unit no longer exists.
    pub has_lost_file: bool,
    /// It runs with old files, because an earlier run could not restart it.
    pub is_outdated: bool,
    /// The status is that of a socket, which starts the service on demand.
    pub is_on_demand: bool,
    /// It has parts, which a generator may derive from its files.
    pub has_parts: bool,
    /// It belongs to a cluster package, which alone starts and stops it.
    pub is_clustered: bool,
    /// Rises with each automatic restart.
    pub restart_counter: u64,
    /// The automatic restarts since a run last started it or found it stable.
    pub restarts: Option<Restarts>,
    /// How long a daemon that is not running now had run.
    pub last_lifetime: Option<Duration>,
    /// A daemon has ended, and nothing shows that it was asked to.
    pub has_crashed: bool,
    /// A socket or path has started a daemon, which may run on without it.
    pub has_triggered: bool,
    /// No run has found it running since one started or reloaded it.
    pub is_unproven: bool,
    /// When one of its units has last started, reloaded or ended, on the monotonic clock. Only systemd knows.
    pub changed_at: Option<Duration>,
    /// When its youngest daemon has started, likewise.
    pub started_at: Option<Duration>,
}

/// Why a step cannot succeed, whatever the watched files contain.
#[derive(Clone, Copy, Debug, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
pub enum Obstacle {
    Masked,
    RefusesStart,
    RefusesStop,
    /// Only in records of version 0.4, which did not name the condition.
    Condition,
}

/// How a run has left a service.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Finding {
    /// It has just loaded its files.
    Loaded,
    Running,
    Stopped,
    /// It needs a restart, which is not possible.
    Outdated,
    Failed,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
pub enum Step {
    Start,
    Stop,
    Reload,
    Restart,
    Enable,
    Disable,
}

impl Step {
    /// The command of systemctl(1).
    pub fn verb(self) -> &'static str {
        match self {
            Step::Start => "start",
            Step::Stop => "stop",
            Step::Reload => "reload",
            Step::Restart => "restart",
            Step::Enable => "enable",
            Step::Disable => "disable",
        }
    }

    /// The step as a change in a report.
    pub fn change_kind(self) -> ChangeKind {
        match self {
            Step::Start => ChangeKind::Started,
            Step::Stop => ChangeKind::Stopped,
            Step::Reload => ChangeKind::Reloaded,
            Step::Restart => ChangeKind::Restarted,
            Step::Enable => ChangeKind::Enabled,
            Step::Disable => ChangeKind::Disabled,
        }
    }

    /// Whether the service reads its configuration in this step.
    pub fn loads(self) -> bool {
        matches!(self, Step::Start | Step::Reload | Step::Restart)
    }
}

/// The manager of one service.
pub trait Manager {
    fn status(&mut self) -> Result<Status, Failed>;

    /// Needs an earlier [`Manager::status`].
    fn perform(&mut self, step: Step) -> Result<(), Failed>;

    /// Runs a validator or a health check.
    fn check(&mut self, command: &str, timeout: Duration) -> Result<(), Failed> {
        quiet_command::shell(command, timeout).map(drop)
    }

    /// The clock of the times in a [`Status`].
    fn now(&self) -> Duration {
        monotonic_now()
    }

    fn sleep(&mut self, time: Duration) {
        std::thread::sleep(time);
    }

    /// Whether the last [`Manager::status`] found that the service has ended and is not started again.
    fn has_failed(&self) -> bool {
        false
    }

    /// The file that defines it, by the last [`Manager::status`].
    fn unit_file(&self) -> Option<PathBuf> {
        None
    }

    /// If it belongs to a cluster package, by the last [`Manager::status`]: the file that exists while the package runs it here.
    fn permit(&self) -> Option<PathBuf> {
        None
    }

    /// The programs and files that its stop is known to use, by the last [`Manager::status`].
    fn stop_files(&self) -> Vec<PathBuf> {
        Vec::new()
    }

    /// Stops the other units that end with a new service: those of the same template, and those that it has triggered if their
    /// files are new too.
    fn stop_companions(&self, _is_new: &dyn Fn(&Path) -> bool) -> Result<(), Failed> {
        Ok(())
    }

    /// Whether enabling the service gives it a second name, which its start may need.
    fn has_alias(&self) -> bool {
        false
    }

    /// If the last [`Manager::status`] found that a condition of the unit has prevented its start: the lines that name it.
    fn unmet_conditions(&self) -> Option<Vec<String>> {
        None
    }

    /// By the last [`Manager::status`].
    fn obstacle(&self, _step: Step) -> Option<Obstacle> {
        None
    }

    /// Records the last [`Manager::status`] for later runs.
    fn remember(&mut self, _finding: Finding) -> io::Result<()> {
        Ok(())
    }

    /// The parts of a group that should run and do not, by the last status.
    fn stopped_parts(&self) -> std::collections::BTreeSet<String> {
        [].into()
    }

    /// If some parts of a group run and others do not, leaves the latter out of the status from now on. A step still tries
    /// to start them. Returns whether there are any.
    fn excuse_stopped_parts(&mut self) -> bool {
        false
    }

    /// Ends [`Manager::excuse_stopped_parts`].
    fn include_all_parts(&mut self) {}

    /// Starts the units that a failed restart has left stopped, because they need this one.
    fn start_dependents(&mut self) -> Result<(), Failed> {
        Ok(())
    }

    /// Reads changed unit files.
    fn reload_units(&mut self) -> Result<(), Failed> {
        Ok(())
    }

    /// Removes the links, or the failed state, of a service whose start script or unit no longer exists.
    fn forget_if_removed(&mut self) -> Result<(), Failed> {
        Ok(())
    }

    /// Creates what the manager would provide at a start, and a validator may need.
    fn prepare_validation(&self) {}

    /// What the service has logged since the manager was created.
    fn log(&self) -> Vec<String> {
        Vec::new()
    }
}

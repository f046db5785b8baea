//! The interface of systemd and of start scripts.

use std::io;
use std::path::{Path, PathBuf};
use std::time::Duration;

use super::history::monotonic_now;
use crate::quiet_command::{self, Failed};
use crate::services::decisions::status::{Obstacle, Status, Step};

/// How a run has left a service.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ServiceCondition {
    /// It has just loaded its files.
    Loaded,
    Running,
    Stopped,
    /// It needs a restart, which is not possible.
    Outdated,
    Failed,
}

/// The manager of one service, which is the "it" of the comments below. A *group* is a unit such as a target that stands for other units,
/// its *parts*. A *permit* is the file whose existence lets the unit of a cluster package run on this node.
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

    /// The permits that exist, of all the units that a step would reach.
    fn held_permits(&self) -> std::collections::BTreeSet<PathBuf> {
        self.permit().into_iter().filter(|permit| permit.exists()).collect()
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
    fn remember(&mut self, _condition: ServiceCondition) -> io::Result<()> {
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

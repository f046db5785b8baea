//! What an activation would do: it runs against a manager that reads the real status and only pretends to act.

use std::time::Duration;

use super::activate::activate;
use crate::quiet_command::Failed;
use crate::services::decisions::outcome::Activated;
use crate::services::decisions::plan::{ConfigChange, Files};
use crate::services::decisions::spec::Spec;
use crate::services::decisions::status::{Obstacle, Status, Step};
use crate::services::managers::manager::Manager;
use crate::services::managers::quadlet;

/// Assumes that every step and every check succeeds, unless the status rules that out.
pub fn forecast(spec: &Spec, real: &mut dyn Manager, change: Option<ConfigChange>, files: Files) -> Activated {
    let mut manager = DryManager {
        real,
        spec,
        has_new_unit: change == Some(ConfigChange::Unit),
        status: None,
        enabled: None,
        clock: Duration::ZERO,
    };
    Activated {
        warning: None,
        ..activate(spec, &mut manager, change, files, &mut |_| ())
    }
}

struct DryManager<'a> {
    real: &'a mut dyn Manager,
    spec: &'a Spec,
    /// The run would have changed a unit file of the service. The new file is not on the disk, so it is assumed to define the service,
    /// and to allow every step.
    has_new_unit: bool,
    /// As the steps would have left it; `None` if the real manager has to be asked.
    status: Option<Status>,
    enabled: Option<bool>,
    clock: Duration,
}

impl Manager for DryManager<'_> {
    fn status(&mut self) -> Result<Status, Failed> {
        let mut status = self.status.map_or_else(|| self.real.status(), Ok)?;
        // The unit file or Quadlet source that the run would have installed is not on the disk, so the real manager does not know the
        // service.
        if self.spec.running && !status.installed {
            if self.spec.changed.iter().any(|path| quadlet::service_of(path).is_some()) {
                // A generated unit cannot be enabled.
                status.installed = true;
                status.enabled = None;
            } else if self.has_new_unit {
                status.installed = true;
                status.enabled = Some(false);
            }
        }
        status.enabled = self.enabled.or(status.enabled);
        Ok(*self.status.insert(status))
    }

    fn perform(&mut self, step: Step) -> Result<(), Failed> {
        if matches!(step, Step::Enable | Step::Disable) {
            self.enabled = Some(step == Step::Enable);
        } else if let Some(status) = &mut self.status {
            status.is_up = step.loads();
            status.stopped = !step.loads();
        }
        Ok(())
    }

    fn obstacle(&self, step: Step) -> Option<Obstacle> {
        if self.has_new_unit {
            None
        } else {
            self.real.obstacle(step)
        }
    }

    fn excuse_stopped_parts(&mut self) -> bool {
        let has_any = self.real.excuse_stopped_parts();
        if has_any {
            self.status = None;
        }
        has_any
    }

    fn include_all_parts(&mut self) {
        self.real.include_all_parts();
        self.status = None;
    }

    fn check(&mut self, _command: &str, _timeout: Duration) -> Result<(), Failed> {
        Ok(())
    }

    fn now(&self) -> Duration {
        self.clock
    }

    fn sleep(&mut self, time: Duration) {
        self.clock += time;
    }
}

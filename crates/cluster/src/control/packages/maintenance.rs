//! Maintenance mode: the cluster neither monitors nor moves a package, and it is run and halted only by command.

use super::Packages;
use crate::control::error::ControlError;
use crate::control::permit::PackageAction;
use crate::control::survey::Running;
use crate::engine::running_on;
use crate::model::PackageConfig;
use crate::plan::Mode;

impl Packages<'_> {
    /// The node of a package in maintenance mode, and whether the package is only partly started. Fails if the package is detached,
    /// because nothing can be done with it then.
    pub fn maintenance_mode(&self, package: &PackageConfig) -> Result<Option<(String, bool)>, ControlError> {
        let running = Running {
            flags: self.engine.flags()?,
            ..Running::default()
        };
        let mode = running.maintenance_mode(&package.name)?;
        Ok(mode.map(|(node, partial)| (node.to_string(), partial)))
    }

    /// Puts a package into maintenance mode and disables its switching. The node is the one that runs it, else `node`, else `here`.
    pub fn begin_maintenance(
        &self,
        package: &PackageConfig,
        node: Option<&str>,
        here: &str,
    ) -> Result<(), ControlError> {
        let running = Running::of(&self.engine)?;
        let name = package.name.as_str();
        let owner = running_on(&running.state, name).pop();
        let node = node.or(owner.as_deref()).unwrap_or(here).to_string();
        self.permit(&running, package, PackageAction::BeginMaintenance(&node))?;
        let partial = running.maintenance_mode(name)?.is_some_and(|(_, partial)| partial);
        self.engine.set_switching(name, false)?;
        Ok(self.engine.set_mode(name, Some(&Mode::Maintenance { node, partial }))?)
    }

    /// Returns a package to the cluster. Its switching stays disabled.
    pub fn end_maintenance(&self, package: &PackageConfig) -> Result<(), ControlError> {
        self.permit(&Running::of(&self.engine)?, package, PackageAction::EndMaintenance)?;
        Ok(self.engine.set_mode(&package.name, None)?)
    }

    /// Notes whether only some modules of a package in maintenance mode run.
    pub fn set_partial(&self, package: &PackageConfig, node: &str, partial: bool) -> Result<(), ControlError> {
        let node = node.to_string();
        Ok(self
            .engine
            .set_mode(&package.name, Some(&Mode::Maintenance { node, partial }))?)
    }
}

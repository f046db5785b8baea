//! Maintenance mode: the cluster neither monitors nor moves a package, and it is run and halted only by command.

use super::{ControlError, Packages, running_on};
use crate::engine::Mode;
use crate::model::{PackageConfig, PackageType};

impl Packages<'_> {
    /// The mode of a package; fails if it is detached, because nothing can be done with it then.
    pub fn maintenance_mode(&self, package: &PackageConfig) -> Result<Option<(String, bool)>, ControlError> {
        match self.engine.flags()?.modes.remove(package.name.as_str()) {
            Some(Mode::Maintenance { node, partial }) => Ok(Some((node, partial))),
            Some(Mode::Detached(nodes)) => Err(ControlError::Detached {
                packages: package.name.to_string(),
                node: nodes.join(" "),
            }),
            None => Ok(None),
        }
    }

    /// Puts a package into maintenance mode and disables its switching. The node is the one that runs it, else `node`, else `here`.
    pub fn begin_maintenance(
        &self,
        package: &PackageConfig,
        node: Option<&str>,
        here: &str,
    ) -> Result<(), ControlError> {
        let name = package.name.as_str();
        if package.kind != PackageType::Failover {
            return Err(ControlError::NotFailover(name.to_string()));
        }
        let partial = self.maintenance_mode(package)?.is_some_and(|(_, partial)| partial);
        let owner = running_on(&self.engine.state()?, name).pop();
        if let Some(owner) = owner.as_ref().filter(|owner| node.is_some_and(|node| node != *owner)) {
            return Err(ControlError::PackageRuns {
                package: name.to_string(),
                node: owner.clone(),
            });
        }
        let node = owner.unwrap_or_else(|| node.unwrap_or(here).to_string());
        if !package.nodes_in(self.config).contains(&node.as_str()) {
            return Err(ControlError::NotEligible {
                package: name.to_string(),
                node,
                why: "the node is not listed in the package file".to_string(),
            });
        }
        self.engine.set_switching(name, false)?;
        Ok(self.engine.set_mode(name, Some(&Mode::Maintenance { node, partial }))?)
    }

    /// Returns a package to the cluster. Its switching stays disabled.
    pub fn end_maintenance(&self, package: &PackageConfig) -> Result<(), ControlError> {
        let name = package.name.as_str();
        let partial = self.maintenance_mode(package)?.is_some_and(|(_, partial)| partial);
        if partial && !running_on(&self.engine.state()?, name).is_empty() {
            return Err(ControlError::PartlyStarted(name.to_string()));
        }
        Ok(self.engine.set_mode(name, None)?)
    }

    /// Notes whether only some modules of a package in maintenance mode run.
    pub fn set_partial(&self, package: &PackageConfig, node: &str, partial: bool) -> Result<(), ControlError> {
        let node = node.to_string();
        Ok(self
            .engine
            .set_mode(&package.name, Some(&Mode::Maintenance { node, partial }))?)
    }
}

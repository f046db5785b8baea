//! What the agent checks and sets up on this node around the run script.

use std::io;
use std::time::Duration;

use super::{ActionFailure, Agent, ClusterChecks, Status, fail_start, refuse};
use crate::configuration::Configuration;
use crate::model::{FileSystem, PackageConfig, Part};
use crate::package::log::PackageLog;
use crate::package::parameters::Parameters;
use crate::package::running::{Running, Selection};
use crate::package::state::SELECTION;
use crate::package::{disks, layout, resources, settings, storage, units};

/// How long a request for a partial start is valid. A later failover must start the whole package.
const SELECTION_LIFETIME: Duration = Duration::from_secs(600);

impl Agent {
    /// Generates the control script of a modular package from its applied file.
    pub(super) fn prepare_modules(&self, log: &PackageLog) -> Result<(), ActionFailure> {
        let Parameters { package, node, .. } = &self.parameters;
        let Some(config) = settings::package(&self.paths, package).filter(|config| config.is_modular()) else {
            return refuse(
                Status::Installed,
                "the package is missing from the configuration of this node",
            );
        };

        // A command may have left a selection of modules for a partial start. It is used only once, and only if it is recent.
        let requested_at = self.state.file(SELECTION).metadata().and_then(|file| file.modified());
        let is_recent = requested_at.is_ok_and(|time| time.elapsed().is_ok_and(|age| age < SELECTION_LIFETIME));
        let selection = match self.state.load(SELECTION) {
            Some(selection) if is_recent => selection,
            _ => Selection::default(),
        };
        self.state.remove(SELECTION)?;

        let running = Running::of(&config, node, selection);
        if let Err(why) = self.clear_node(&config, &running, log) {
            return fail_start(log, why);
        }
        resources::reset(&self.paths, &running)?;
        Ok(running.save(&self.state, package)?)
    }

    /// Makes sure that nothing of the application runs on this node before the storage is mounted.
    fn clear_node(&self, config: &PackageConfig, running: &Running, log: &PackageLog) -> Result<(), String> {
        let parts = config.parts(None);
        self.guard_units(&parts, log);
        for name in units::names(&parts) {
            let stopped =
                units::stop(&self.state, name).map_err(|error| format!("cannot stop unit {name}: {error}"))?;
            for unit in stopped {
                log.line(&format!(
                    "WARNING: unit {unit} was running outside of the package, and has been stopped"
                ));
            }
        }
        storage::foreign_writer(&running.parts, &self.parameters.log).map_or(Ok(()), Err)
    }

    /// Renews the drop-ins that keep units from starting outside of their package, because units may have been installed or changed.
    /// A failure is only logged: a full disk must not prevent a failover.
    pub(super) fn guard_units(&self, parts: &[Part], log: &PackageLog) {
        if let Some(configuration) = Configuration::load(&self.paths)
            && !units::names(parts).is_empty()
            && let Err(error) = units::guard_units(&self.paths, Some(&configuration), &self.parameters.node, true)
        {
            log.line(&format!(
                "WARNING: cannot keep the units from starting outside of the package: {error}"
            ));
        }
    }

    /// After a partial start, the administrator may start the omitted units by hand.
    pub(super) fn permit_omitted_units(&self) -> io::Result<()> {
        let config = settings::package(&self.paths, &self.parameters.package);
        match (config, Running::load(&self.state)) {
            (Some(config), Some(running)) if running.selection != Selection::default() => {
                units::permit_omitted(&self.state, &running.parts, &config.parts(None))
            }
            _ => Ok(()),
        }
    }

    /// The file systems that the control script of this start names.
    pub(super) fn file_systems(&self) -> Vec<FileSystem> {
        match Running::load(&self.state) {
            Some(running) if self.parameters.modular => layout::file_systems(&running.parts).cloned().collect(),
            _ => disks::file_systems_of_script(&self.parameters.package, &self.parameters.run_script),
        }
    }

    /// Why the storage of the package must not be mounted now.
    pub(super) fn storage_conflict(&self, cluster: &dyn ClusterChecks, log: &PackageLog) -> Option<String> {
        let Parameters {
            package, run_script, ..
        } = &self.parameters;
        if let Err(held) = disks::check_not_held(&self.paths, package, run_script) {
            return Some(held.to_string());
        }
        let warn = |warning: &str| log.line(&format!("WARNING: {warning}"));
        layout::conflict(&self.paths, package, &self.file_systems()).or_else(|| cluster.ensure_disks_free(&warn).err())
    }
}

//! The parts of a modular package that are up on this node. Its halt goes by this record, never by the package file.

use std::io;
use std::path::PathBuf;

use serde::{Deserialize, Serialize};

use super::state::{ENVIRONMENT, RUNNING, StateDir};
use crate::files;
use crate::model::{GenericResource, PackageConfig, Part, StorageSettings};
use dsau_base::sys::replace;

/// The modules to which a start in maintenance mode is limited.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Selection {
    /// The last module that is started.
    pub up_to: Option<String>,
    /// Modules that are skipped.
    pub exclude: Vec<String>,
}

/// The record of a modular package that is up on this node: what was started, and with which settings.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(super) struct Running {
    /// In the order of the start.
    pub parts: Vec<Part>,
    pub storage: StorageSettings,
    pub resources: Vec<GenericResource>,
    pub environment: String,
    pub selection: Selection,
    /// The module parameters of the start or of the last change, whether or not that succeeded.
    pub attempted: String,
    /// Why that change failed.
    pub failure: Option<String>,
}

impl Running {
    /// What is up when the package has started on this node.
    pub fn of(config: &PackageConfig, node: &str, selection: Selection) -> Running {
        let mut modules = config.operation_modules();
        if let Some(last) = modules
            .iter()
            .position(|module| Some(module) == selection.up_to.as_ref())
        {
            modules.truncate(last + 1);
        }
        modules.retain(|module| !selection.exclude.contains(module));

        let mut parts = config.parts(Some(node));
        parts.retain(|part| modules.iter().any(|module| module == part.module()));
        Running {
            parts,
            storage: config
                .modules
                .as_ref()
                .map_or_default(|modules| modules.storage.clone()),
            resources: config.resources().map(|resource| resource.value.clone()).collect(),
            environment: files::package_environment(config),
            selection,
            attempted: files::module_environment(config),
            failure: None,
        }
    }

    /// None for a package that is down, or a legacy one.
    pub fn load(state: &StateDir) -> Option<Running> {
        state.load(RUNNING)
    }

    /// Writes the record, the variables, and the control script for all its parts.
    pub fn save(&self, state: &StateDir, package: &str) -> io::Result<()> {
        replace(&state.file(ENVIRONMENT), self.environment.as_bytes(), 0o600)?;
        let script = files::modular_script(package, &self.parts, &self.storage, true);
        replace(&Running::script(state), script.as_bytes(), 0o600)?;
        state.save(RUNNING, self)
    }

    pub fn script(state: &StateDir) -> PathBuf {
        state.file("control")
    }
}

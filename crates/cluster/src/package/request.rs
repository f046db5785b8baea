//! What cm commands ask a node to do with a package.

use std::time::Duration;

use serde::{Deserialize, Serialize};

use super::agent::{Agent, ChangeError};
use super::parameters::Parameters;
use super::protocol::Request;
use super::running::{Running, Selection};
use super::state::{SELECTION, StateDir};
use super::validate::{self, ValidationError};
use super::{ServiceError, send, settings, storage};
use crate::files;
use crate::local_node::this_node;
use crate::model::PackageConfig;
use dsau_base::sys::{Paths, wait};

/// How long [`NodeRequest::AwaitChange`] waits. It is less than the time limit of the request.
const CHANGE_TIMEOUT: Duration = Duration::from_secs(240);

/// A request to the node agent.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(tag = "action", rename_all = "snake_case")]
pub enum NodeRequest {
    /// Check that the state of a unit shows whether its application is running.
    Watchable {
        /// The text of the package file.
        file: String,
        /// systemd_unit
        unit: String,
    },
    /// Check that the file systems of a package that is up can be used.
    Storage {
        /// PACKAGE_NAME
        package: String,
    },
    /// Set the restart counter of a service to zero.
    ResetRestarts {
        /// PACKAGE_NAME
        package: String,
        /// SERVICE_NAME
        service: String,
    },
    /// Check that a modular package can run here, and call its scripts with `validate`.
    Validate {
        /// The text of its file.
        file: String,
        /// The name of this node in the cluster.
        node: String,
    },
    /// Wait until a modular package that runs here has been changed as its applied file says, or that has failed.
    AwaitChange {
        /// PACKAGE_NAME
        package: String,
    },
    /// Fail if the last change of the running package has failed.
    ChangeResult {
        /// PACKAGE_NAME
        package: String,
    },
    /// Limit a modular package to some modules: at once if it is up here, else for a start within the next minutes.
    Partial {
        /// PACKAGE_NAME
        package: String,
        /// The last module to start; none: all.
        up_to: Option<String>,
        /// Modules to skip.
        exclude: Vec<String>,
    },
}

/// Why a request failed.
#[derive(Debug, thiserror::Error)]
pub enum RequestError {
    /// The supervisor of the services refused it.
    #[error(transparent)]
    Service(#[from] ServiceError),
    /// The package cannot run here.
    #[error(transparent)]
    Invalid(#[from] ValidationError),
    /// The package could not be changed just now.
    #[error(transparent)]
    Change(#[from] ChangeError),
    /// The recorded reason why it could not be changed.
    #[error("{0}")]
    ChangeFailed(String),
    /// A file system cannot be used.
    #[error("{0}")]
    Storage(String),
    /// Pacemaker has not reloaded the package in time.
    #[error("the change to package {0} is still pending")]
    Pending(String),
    /// The file has errors here.
    #[error("cannot read the package file; do all nodes have the same version of dsau?")]
    Unreadable,
    /// It is not applied here.
    #[error("{0} is not a configured package name")]
    Unknown(String),
}

/// Carries out a request on this node.
pub fn answer(paths: &Paths, request: &NodeRequest) -> Result<(), RequestError> {
    let applied = |name: &String| settings::package(paths, name).ok_or_else(|| RequestError::Unknown(name.clone()));
    let running = |config: &PackageConfig| Running::load(&StateDir::new(paths, &config.name));
    let read = |file: &String| files::read_package("", file.as_bytes()).map_err(|_| RequestError::Unreadable);
    match request {
        NodeRequest::Watchable { file, unit } => validate::check_watchable(paths, &read(file)?.config, unit)?,
        NodeRequest::Storage { package } => {
            let state = StateDir::new(paths, &applied(package)?.name);
            if let Some(why) = storage::failure(&state) {
                return Err(RequestError::Storage(why));
            }
        }
        NodeRequest::ResetRestarts { package, service } => {
            let request = Request::ResetRestarts { name: service.clone() };
            send(paths, package, &request, Some(super::START_TIMEOUT))?;
        }
        NodeRequest::Validate { file, node } => validate::validate(paths, &read(file)?.config, node)?,
        NodeRequest::AwaitChange { package } => {
            let config = applied(package)?;
            let wanted = files::module_environment(&config);
            // The wait is over when the agent has tried the applied parameters, with or without success, or the package is down.
            let is_attempted = || running(&config).is_none_or(|running| running.attempted == wanted);
            if !wait::until(CHANGE_TIMEOUT, Duration::from_millis(100), is_attempted) {
                return Err(RequestError::Pending(package.clone()));
            }
        }
        NodeRequest::ChangeResult { package } => {
            if let Some(why) = running(&applied(package)?).and_then(|running| running.failure) {
                return Err(RequestError::ChangeFailed(why));
            }
        }
        NodeRequest::Partial {
            package,
            up_to,
            exclude,
        } => {
            let config = applied(package)?;
            let selection = Selection {
                up_to: up_to.clone(),
                exclude: exclude.clone(),
            };
            if running(&config).is_some() {
                Agent::new(Parameters::of(&config, &this_node()), paths).change(Some(selection))?;
            } else {
                let state = StateDir::new(paths, package);
                let saved = state.create().and_then(|()| state.save(SELECTION, &selection));
                saved.map_err(ChangeError::State)?;
            }
        }
    }
    Ok(())
}

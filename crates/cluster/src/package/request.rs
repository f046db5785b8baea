//! What cm commands ask a node to do with a package.

use serde::{Deserialize, Serialize};

use super::protocol::Request;
use super::{ServiceError, send};
use dsau_base::sys::Paths;

/// A request to the node agent. One of a version without modular packages understands none of them.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(tag = "action", rename_all = "snake_case")]
pub enum NodeRequest {
    /// Do nothing.
    Version,
    /// Set the restart counter of a service to zero.
    ResetRestarts {
        /// PACKAGE_NAME
        package: String,
        /// SERVICE_NAME
        service: String,
    },
}

/// Why a request failed.
#[derive(Debug, thiserror::Error)]
pub enum RequestError {
    /// The supervisor of the services refused it.
    #[error(transparent)]
    Service(#[from] ServiceError),
    /// The state directory cannot be written.
    #[error("cannot write the state of the package: {0}")]
    State(#[from] std::io::Error),
}

/// Carries out a request on this node.
pub fn answer(paths: &Paths, request: &NodeRequest) -> Result<(), RequestError> {
    match request {
        NodeRequest::Version => Ok(()),
        NodeRequest::ResetRestarts { package, service } => {
            let request = Request::ResetRestarts { name: service.clone() };
            Ok(send(paths, package, &request, Some(super::START_TIMEOUT))?)
        }
    }
}

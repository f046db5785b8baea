//! Tries a site or a role on throwaway containers: cftest(1).
//!
//! A *subject* is what is tried. A *lab* is a set of Podman containers for it: a master with the real `cfservd` and `cfrun`, the hosts,
//! and a gateway that has their network. The *steps* run in a lab, and their outcomes make the report.
//!
//! | module | owns |
//! |---|---|
//! | `error`, `report` | why a test cannot run; what it has found |
//! | `proxy` | the only way out of a lab |
//! | `subject` | reading a site, a commit or a role; choosing its hosts; stand-ins for what must not or cannot enter a lab |
//! | `containers` | Podman, images, the network, and the life of a lab |
//! | `steps` | each step, and how it is judged |
//! | `session` | one call: which labs it needs, and the order of their steps |

#![forbid(unsafe_code)]
#![cfg_attr(test, allow(clippy::disallowed_methods))]

mod containers;
mod error;
mod proxy;
mod report;
mod session;
mod steps;
mod subject;

pub use containers::{Engine, LISTENER_VARIABLE, SCOPE_VARIABLE, pass_listeners};
pub use error::TestError;
pub use proxy::Destination;
pub use report::{Count, Failure, HostReport, Observer, Outcome, Step, StepReport, TestReport, Tried};
pub use session::{Options, Session};
pub use subject::{Role, ShippedFiles, SiteTree, Subject};

//! Services: what `services:` asks of the service manager, and what a host remembers about each service between runs. The
//! promise itself is in `actions/services`.
//!
//! | file | owns |
//! |---|---|
//! | `spec` | what the rules ask of one service: [`Spec`] |
//! | `manager`, `systemd`, `script` | the state of a service, and the steps that change it |
//! | `activate` | validate, start or reload, health check: [`activate()`] |
//! | `checks` | the checks that judge the old files after a revert: [`AcceptedChecks`] |
//! | `watch` | the journal of watched files, the owed reload, the rejection: [`Watches`] |
//! | `rejection` | rejected changes, and how a later run recognizes them: [`Intent`] |

mod activate;
mod checks;
mod manager;
mod rejection;
mod script;
mod spec;
mod systemd;
mod watch;

pub use activate::{Change, Failure, activate, check_health, manager_of, plan};
pub use checks::{AcceptedChecks, Passed};
pub use manager::{Status, Step};
pub use rejection::{Intent, PromiseId};
pub use spec::{Spec, key_of_name};
pub use watch::{Attempt, Watch, Watches, dismiss_rejections};

//! csync_wizard(1): sets up a master and its clients.
//!
//! The wizard runs on the master. It asks through a `Dialog`, runs scripts on clients through a `ScriptRunner` and resolves names
//! through a [`NameService`]; tests replace all three. It preserves an administrator's policy and existing keys, and can be
//! run again at any time. A run that fails is rolled back, on the master and on the clients. After a crash the next run rolls
//! back or finishes.
//!
//! Each module uses only those below it. Only the first two take the whole [`Wizard`].
//!
//! | module | owns |
//! |---|---|
//! | `commands` | the menu, and the options of the tool |
//! | `operations` | setting up, adding, removing, new keys, recovery |
//! | `transaction` | the steps of a run, its journal and its rollback |
//! | `csync` | the service of the package, and members that come and go |
//! | `clients` | resolving, installing, checking, retrying and releasing clients; their routes; collecting their logs |
//! | `role` | whether this system is the master |
//! | `cluster` | the members, their storage and their shared files |
//! | `context`, `this_node` | the connections to the outside, and the options |
//! | `site` | policy, keys, answers and services on this system; examples, staging, roaming |
//! | `remote` | logins, scripts, and steps on many systems |
//! | `dialog` | prompts and screens |
//! | `error` | errors, exit statuses and hints |
//! | `names` | fully qualified names, addresses, domain lists |

#![forbid(unsafe_code)]
#![cfg_attr(test, allow(clippy::disallowed_methods))]

mod clients;
mod cluster;
mod commands;
mod context;
pub mod csync;
mod dialog;
mod error;
pub mod names;
#[cfg(test)]
mod namesake_tests;
mod operations;
mod remote;
mod role;
mod site;
mod this_node;
mod transaction;

pub use context::{Options, Wizard};
pub use error::{ClientError, ClusterError, FilesError, WizardError};
pub use names::{NameError, NameService, SystemNameService};
pub use remote::installation::Package;
pub use remote::logins::{logins_in, recorded_logins, remembered_logins};
pub use remote::push::PushFailure;
pub use site::answers::{Action, Answers};
pub use site::clog::{LogCoverage, is_clog_enabled, log_coverage, log_site, log_store, package_log_dir};
pub use site::current_config::CurrentConfig;
pub use site::examples::switch as switch_example;
pub use site::local;
pub use site::package_settings::PackageSettings;
pub use site::strict::{NAME as STRICT, is_strict_policy};
pub use this_node::{ClusterHost, SystemClusterHost};

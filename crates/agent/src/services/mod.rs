//! Services: what `services:` asks of the service manager, and what a host remembers about each service between runs. The
//! promise itself is in `actions/services`.
//!
//! Each service has a journal of its watched paths. If a run finds a journal that an earlier run has left, the service is owed a reload.
//!
//! Decisions are kept apart from effects. `machine` decides without I/O, and `activate` reaches a service only through a `Manager`, which
//! is systemd, a start script, the forecast of a dry run or the fake of the tests. `actions/services/settle` carries out the decisions for
//! a run or a dry run, and `revisions/trial/restorer` does so for a withdrawal.
//!
//! | module | owns |
//! |---|---|
//! | `decisions` | the spec, the steps to it, and whether a change is accepted: [`Spec`], [`machine::step`] |
//! | `managers` | systemd and start scripts: [`manager_of`] |
//! | `watched_paths`, `links` | the files of a service; those behind links |
//! | `activation` | validate, start or reload, health check: [`activate()`] |
//! | `state` | journals, owed reloads and rejected changes: [`Watches`] |
//! | `drain` | taking the host out of its load balancer, and bringing it back |
//! | `neighbours` | the other units that a step changes, for a withdrawal: [`Neighbours`] |
//! | `cluster` | the units of cluster packages: what the owner has tried, for its standbys |
//! | `package_files` | whether a standby has the watched files of the owner |

mod activation;
pub mod cluster;
mod decisions;
pub mod drain;
pub mod links;
mod managers;
mod neighbours;
pub mod package_files;
mod state;
#[cfg(test)]
mod tests;
mod watched_paths;

pub use activation::activate::activate;
pub use activation::forecast::forecast;
pub use activation::verify::{check_health, still_holds};
pub use decisions::failure::Failure;
pub use decisions::machine;
pub use decisions::outcome::Activated;
pub use decisions::plan::{ConfigChange, Files, plan};
pub use decisions::round::{Member, PromiseId, run_round};
pub use decisions::spec::{HEALTH_TIMEOUT, PathRules, Spec, TIMEOUT, key_of_name};
pub use decisions::status::{Status, Step};
pub use managers::history::monotonic_now;
pub use managers::manager_of;
pub use managers::systemd::enabled_instances;
pub use managers::unit_files::needs_machine;
pub use neighbours::{Neighbours, Restored, Survey};
pub use state::all_states::{dismiss_rejections, forget_states, owe_reloads, state_dirs};
pub use state::checks::AcceptedChecks;
pub use state::commit;
pub use state::other_rules::OtherRules;
pub use state::provisions;
pub use state::rejection::Intent;
pub use state::watch::{Inherited, Observed, Retiring, Watch, Watches};

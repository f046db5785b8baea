//! Services: what `services:` asks of the service manager, and what a host remembers about each service between runs. The
//! promise itself is in `actions/services`.
//!
//! Each service has a journal of its watched paths. If a run finds a journal that an earlier run has left, the service is owed a reload.
//!
//! Decisions are kept apart from effects. `machine` decides without I/O, and `activate` reaches a service only through a `Manager`, which
//! is systemd, a start script, the forecast of a dry run or the fake of the tests. `actions/services/settle` carries out the decisions for
//! a run or a dry run, and `revisions/trial/restorer` does so for a withdrawal.
//!
//! | file | owns |
//! |---|---|
//! | `spec` | what the rules ask of one service: [`Spec`] |
//! | `machine` | whether a change is accepted, postponed or reverted: [`machine::step`] |
//! | `round`, `commit` | several services: the order of their turns; accepting shared files in one step |
//! | `manager`, `systemd`, `script` | the state of a service, and the steps that change it |
//! | `unit`, `family` | the kinds and states of systemd's units; the units behind one name |
//! | `sources` | the files that systemd reads for a service |
//! | `history` | what earlier runs since the boot have seen: restart counters, a refused restart |
//! | `plan`, `activate`, `forecast`, `failure` | validate, then start, stop or reload: [`activate()`]; the same in a dry run |
//! | `neighbours` | the other units that these steps change, for a withdrawal: [`Neighbours`] |
//! | `verify` | whether it stays running and healthy: [`check_health`] |
//! | `checks` | the checks that judge the old files after a revert: [`AcceptedChecks`] |
//! | `cluster` | the units of cluster packages: what the owner has tried, for its standbys |
//! | `watch` | the journal of watched files, the owed reload, the rejection: [`Watches`] |
//! | `all_states` | the states of all services: for `--dismiss`, `--undo`, methods, and their removal |
//! | `other_rules` | the rules that a policy and its methods have for the same service: [`OtherRules`] |
//! | `rejection`, `hold` | rejected changes, and how a later run recognizes them: [`Intent`] |

mod activate;
mod all_states;
mod checks;
pub mod cluster;
pub mod commit;
mod failure;
mod family;
mod forecast;
mod history;
mod hold;
pub mod links;
pub mod machine;
mod manager;
mod neighbours;
mod other_rules;
mod plan;
mod rejection;
mod round;
mod script;
mod sources;
mod spec;
mod systemd;
#[cfg(test)]
mod tests;
mod unit;
mod verify;
mod watch;

use dsau_base::sys::Paths;

pub use activate::{Activated, activate};
pub use all_states::{dismiss_rejections, forget_states, owe_reloads, state_dirs};
pub use checks::AcceptedChecks;
pub use failure::Failure;
pub use forecast::forecast;
pub use history::monotonic_now;
pub use manager::{Manager, Status, Step};
pub use neighbours::{Neighbours, Restored, Survey};
pub use other_rules::OtherRules;
pub use plan::{Change, Files, plan};
pub use rejection::{Intent, PromiseId};
pub use round::{Member, run_round};
pub use spec::{HEALTH_TIMEOUT, PathRules, Spec, TIMEOUT, key_of_name};
pub use verify::{check_health, still_holds};
pub use watch::{Inherited, Observed, Retiring, Watch, Watches};

/// systemd where it runs; otherwise the start script.
pub fn manager_of(spec: &Spec, paths: &Paths) -> Box<dyn Manager> {
    if systemd::is_booted(paths) {
        Box::new(systemd::Systemd::new(spec, paths))
    } else {
        Box::new(script::Script::new(spec, paths))
    }
}

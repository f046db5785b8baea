//! Services: what `services:` asks of the service manager, and what a host remembers about each service between runs. The
//! promise itself is in `actions/services`.
//!
//! | file | owns |
//! |---|---|
//! | `spec` | what the rules ask of one service: [`Spec`] |
//! | `manager`, `systemd`, `script` | the state of a service, and the steps that change it |
//! | `unit`, `family` | the kinds and states of systemd's units; the units behind one name |
//! | `sources` | the files that systemd reads for a service |
//! | `history` | what earlier runs since the boot have seen: restart counters, a refused restart |
//! | `activate` | validate, then start, stop or reload: [`activate()`] |
//! | `neighbours` | the other units that these steps change, for a withdrawal: [`Neighbours`] |
//! | `verify` | whether it stays running and healthy: [`check_health`] |
//! | `checks` | the checks that judge the old files after a revert: [`AcceptedChecks`] |
//! | `watch` | the journal of watched files, the owed reload, the rejection: [`Watches`] |
//! | `all_states` | the states of all services: for `--dismiss`, `--undo`, methods, and their removal |
//! | `other_rules` | the rules that a policy and its methods have for the same service: [`OtherRules`] |
//! | `rejection` | rejected changes, and how a later run recognizes them: [`Intent`] |

mod activate;
mod all_states;
mod checks;
mod family;
mod history;
pub mod links;
mod manager;
mod neighbours;
mod other_rules;
mod rejection;
mod script;
mod sources;
mod spec;
mod systemd;
mod unit;
mod verify;
mod watch;

pub use activate::{Activated, Change, Failure, activate, manager_of, plan, predict, status_of_running_parts};
pub use all_states::{dismiss_rejections, forget_states, owe_reloads, state_dirs};
pub use checks::{AcceptedChecks, Passed};
pub use history::monotonic_now;
pub use manager::{Status, Step};
pub use neighbours::{Neighbours, Restored, Survey};
pub use other_rules::OtherRules;
pub use rejection::{Intent, PromiseId};
pub use spec::{HEALTH_TIMEOUT, PathRules, Spec, TIMEOUT, key_of_name};
pub use verify::{check_health, still_holds};
pub use watch::{Attempt, Loaded, Watch, Watches};

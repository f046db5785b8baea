//! The agent: compares the machine with the rules of a policy and repairs the differences.
//!
//! Each module imports only those below it in this table.
//!
//! | module | owns |
//! |---|---|
//! | `migration` | the state of earlier releases: [`migrate`] |
//! | `phases` | a whole run, [`run()`]: `cf.preconf`, `SplayTime`, reading the policy, update phase, main phase, exit status |
//! | `schedule` | one phase: the passes through the action sequence, and the life of each promise |
//! | `actions` | the actions, and their table, [`ACTIONS`] |
//! | `action` | what an action is: [`Action`] |
//! | `releases` | the directories, shared paths and commands of built releases |
//! | `objects` | the files and processes that a rule names: selection, filters, permissions, checksums |
//! | `commands` | the commands and modules that a policy starts |
//! | `run` | what an action gets: [`Run`], with a part to ask, [`Query`], and a part that changes the machine, `Effects` |
//! | `revisions` | trials and withdrawal, the last policy that parsed, the journal of a policy update |
//! | `going_back` | the plan and the steps of every revert |
//! | `services` | service managers; owed reloads and rejected content |
//! | `records` | the ledger of copied files, leftovers, triggered commands that have not succeeded |
//! | `accounts` | the account database, the settings of sshd, and whether a key can log in |
//! | `method_call` | the files of calls of methods, and the side that is called |
//! | `changes` | operations on files, applied or planned; the undo log and its journals |
//! | `quiet_command` | running a validator, a health check or the service manager |
//! | `reporting` | messages, outcomes, `--json`, `--diff`, the redaction of secrets |
//! | `options` | the command line, [`RunOptions`] |
//! | `sources` | connections to servers, [`Sources`] |
//! | `rules` | what the values in a rule mean |

#![forbid(unsafe_code)]
#![cfg_attr(test, allow(clippy::disallowed_methods))]

mod accounts;
pub mod action;
mod actions;
pub mod changes;
mod commands;
pub mod going_back;
mod method_call;
mod migration;
mod objects;
mod options;
mod phases;
mod quiet_command;
pub mod records;
mod releases;
pub mod reporting;
pub mod revisions;

pub mod rules;
mod run;
mod schedule;
mod services;
pub mod sources;

use dsau_policy::Program;
use revisions::trial::Fetch;

pub use action::{Action, Promises, Work};
pub use actions::{ACTIONS, editfiles};
pub use migration::migrate;
pub use options::RunOptions;
pub use phases::{Ending, Setup, exit_status};
pub use records::listed::{dismiss_leftovers, read_leftovers};
pub use records::triggers::dismiss_commands;
pub use releases::activity::Activity;
pub use reporting::event::Event;
pub use reporting::level::{Level, Levels, RuleSwitches};
pub use reporting::outcome::{Counts, Outcome, PromiseOutcome};
pub use reporting::report::Sink;

pub use rules::promise::{BadAttr, BytesPath, Job, boolean};
pub use run::{Query, Run};
pub use schedule::no_effect::names as without_effect;
pub use services::{cluster, dismiss_rejections, drain, owe_reloads, package_files};
pub use sources::servers::{Choice, Servers};
pub use sources::{OpenOptions, Sources};

pub use changes::undo;
pub use reporting::event;
pub use reporting::report;
pub use revisions::last_good;
pub use revisions::trial;
pub use rules::owner;

/// Runs the agent.
pub fn run(setup: Setup<'_>) -> Ending {
    phases::run(setup, &actions::TABLE).ending
}

/// Tries whether this host can fetch its policy. For [`RunOptions::dry_run`] with [`RunOptions::update_only`].
pub fn try_fetch(setup: Setup<'_>) -> Fetch {
    phases::run(setup, &actions::TABLE).trial.into_fetch()
}

/// Reads the policies that a run would read, `update.conf` first, and changes nothing. For [`RunOptions::parse_only`] with
/// [`RunOptions::keep_text`].
pub fn look(setup: Setup<'_>) -> (Ending, Vec<Program>) {
    let finished = phases::run(setup, &actions::TABLE);
    (finished.ending, finished.programs)
}

//! The agent: compares the machine with the rules of a policy and repairs the differences.
//!
//! | file | owns |
//! |---|---|
//! | `phases` | a whole run, [`run()`]: update phase, main phase, exit status; `phases/load` reads the policy, `phases/pause` stops at a pause |
//! | `schedule` | one phase: the passes through the action sequence, and the life of each promise |
//! | `action` | what an action is: [`Action`] |
//! | `actions` | the actions, and their table, [`ACTIONS`] |
//! | `run` | what an action gets: [`Run`], with a part to ask, [`Query`], and a part that changes the machine, [`Effects`] |
//! | `planned` | the file system as a dry run would leave it |
//! | `job` | one promise with its attributes |
//! | `options` | the command line, [`RunOptions`] |
//! | `report`, `level`, `outcome`, `messages`, `event`, `diff` | messages, `--json`, `--diff` |
//! | `redaction` | secrets in messages |
//! | `sources`, `servers` | connections to servers, [`Sources`] |
//! | `run_state`, `run_record`, `history` | what one run leaves for the next |
//! | `lastgood` | the last policy that parsed |
//! | `golden_files` | reads the tree of golden files for `--lint` |
//! | `site_check` | a whole site for all its hosts, without a master |
//! | `undo` | the undo log, and the journals that a revert depends on |
//! | `services` | service managers; owed reloads and rejected content |
//! | `accounts` | the account database, keys, the settings of sshd, and whether a key can log in |
//! | `triggers`, `owed_commands` | commands that a change triggered, and that have not succeeded |
//! | `trial` | the revisions of this host: their journals, trials and withdrawal |
//! | `ledger`, `leftovers` | what copies have put on this host; what no longer applies and stays |
//! | `policy_journal` | policy files come all or none |
//! | `perms`, `mode`, `owner` | mode, owner and access list of one object |
//! | `file_rules` | what `files:` asks of a path that is copied |
//! | `objects`, `path_text`, `filters` | which paths and processes a rule means |
//! | `checksums`, `suspicious` | changed content and suspicious names |
//! | `commands`, `check`, `module` | starting commands; validators and other checks; `module:NAME` in `actionsequence` |
//! | `method_call` | the files of calls of methods, and the side that is called |
//! | `no_effect` | what has no effect on Linux |
//! | `preconf`, `resources`, `splay` | `cf.preconf`, `cfrc`, `SplayTime` |

#![forbid(unsafe_code)]
#![cfg_attr(test, allow(clippy::disallowed_methods))]

mod accounts;
pub mod action;
mod actions;
mod check;
mod checksums;
mod commands;
pub mod diff;
pub mod event;
mod file_rules;
mod filters;
mod golden_files;
mod history;
pub mod job;
pub mod lastgood;
mod ledger;
pub mod leftovers;
mod level;
mod messages;
mod method_call;
mod mode;
mod module;
mod no_effect;
mod objects;
mod options;
mod outcome;
mod owed_commands;
pub mod owner;
mod path_text;
mod perms;
mod phases;
mod planned;
mod policy_journal;
mod preconf;
mod prerequisites;
mod redaction;
pub mod report;
mod resources;
mod run;
mod run_record;
mod run_state;
mod schedule;
mod servers;
mod services;
pub mod site_check;
pub mod sources;
mod splay;
mod suspicious;
pub mod trial;
mod triggers;
pub mod undo;

use dsau_policy::Program;

pub use action::{Action, Promises, Work};
pub use actions::{ACTIONS, editfiles};
pub use event::Event;
pub use golden_files::{check_golden_files, check_uncopied_golden_files};
pub use job::{BadAttr, BytesPath, Job};
pub use ledger::{dismiss_leftovers, read_leftovers};
pub use level::Levels;
pub use level::{Level, RuleSwitches};
pub use no_effect::names as without_effect;
pub use options::RunOptions;
pub use outcome::{Counts, Outcome, PromiseOutcome};
pub use phases::{Ending, Setup};
pub use report::Sink;
pub use run::{Query, Run};
pub use servers::Servers;
pub use services::{cluster, dismiss_rejections, owe_reloads};
pub use sources::{OpenOptions, Sources};
pub use triggers::dismiss_commands;

/// Runs the agent.
pub fn run(setup: Setup<'_>) -> Ending {
    phases::run(setup, &actions::TABLE).0
}

/// Tries whether this host can fetch its policy. For [`RunOptions::dry_run`] with [`RunOptions::update_only`].
pub fn try_fetch(setup: Setup<'_>) -> trial::Fetch {
    phases::run(setup, &actions::TABLE).2.into_fetch()
}

/// Reads the policies that a run would read, `update.conf` first, and changes nothing. For [`RunOptions::parse_only`] with
/// [`RunOptions::keep_text`].
pub fn look(setup: Setup<'_>) -> (Ending, Vec<Program>) {
    let (ending, programs, _) = phases::run(setup, &actions::TABLE);
    (ending, programs)
}

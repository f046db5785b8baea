//! The actions of the agent, one file or folder for each. What an action does for its users is in cfagent.conf(5), or in the page that
//! it refers to.
//!
//! An action gets a `Run` and one promise. It asks `run.query` for classes, variables, attributes and options, and changes the machine
//! through `run.effects`, which handles dry runs, the undo log, backups and messages. `directories.rs` is a typical action.
//!
//! To add an action:
//!
//! 1. Write `NAME.rs` with a `pub static ACTION: Action`. Give it the word for the action sequence, the section, the `operator` for locks,
//!    `work: Work::Each(keep)` and `..Action::DEFAULT`. Set `is_reversible` if `going_back` takes back everything that the action changes.
//! 2. In `fn keep(run: &mut Run<'_>, job: &Job)`, compare `job.path()` with the rule. `run.query.value(job, "mode")` reads an attribute.
//!    Look at files through `run.effects.files`, so that a dry run sees what earlier rules would have done.
//! 3. Describe each change of a file as an `Operation`, and pass it to `run.effects.change` with its messages. That holds, records and
//!    reports it, and plans it in a dry run. Before a change of several steps, ask `run.effects.is_held` once for all of them.
//! 4. Report other changes, failures and owed work with `changed`, `failed` and `owes`.
//! 5. End with `run.record(job, outcome)`, which counts the promise and sets the classes of `define=` or `elsedefine=`.
//! 6. Add `mod NAME;` and `&NAME::ACTION` to this file. Add the word, a new section and new attributes to the tables in
//!    `crates/policy/src/keywords`.
//! 7. Write cases in `tests/cases/NAME.case`, a section in cfagent.conf(5), and an example in share/doc/cfengine/examples.md.

mod adoption;
mod alerts;
mod checktimezone;
mod copy;
mod directories;
mod disable;
pub mod editfiles;
mod files;
mod former;
mod links;
mod methods;
mod mounts;
mod netconfig;
mod packages;
mod processes;
mod releases;
mod removal;
mod required;
mod resolve;
mod roles;
mod services;
pub(crate) mod shellcommands;
mod tidy;
mod users;
mod withdrawn_secrets;

use crate::action::{Action, ActionTable};

/// Every action, by its word in the action sequence.
pub static ACTIONS: &[&Action] = &[
    &copy::ACTION,
    &files::ACTION,
    &directories::ACTION,
    &links::ACTION,
    &editfiles::ACTION,
    &shellcommands::ACTION,
    &tidy::ACTION,
    &disable::DISABLE,
    &disable::RENAME,
    &processes::ACTION,
    &packages::ACTION,
    &users::ACTION,
    &methods::ACTION,
    &required::REQUIRED,
    &required::DISKS,
    &resolve::ACTION,
    &mounts::ADDMOUNTS,
    &mounts::MOUNTALL,
    &mounts::MOUNTINFO,
    &mounts::MAILCHECK,
    &netconfig::ACTION,
    &mounts::UNMOUNT,
    &checktimezone::ACTION,
    &services::ACTION,
    &releases::ACTION,
];

pub static TABLE: ActionTable = ActionTable {
    actions: ACTIONS,
    alerts: &alerts::ACTION,
    services: &services::ACTION,
    releases: &releases::ACTION,
    services_of_releases: services::of_releases,
    finish_releases: releases::finish,
    examine_takeover: roles::examine_takeover,
    roles: &roles::ACTION,
    list_left_behind: roles::list_left_behind,
    former: &former::ACTION,
    repeat_commands: shellcommands::repeat_unfinished,
    watch: |run| {
        services::watch(run);
        users::note_sshd(run);
        roles::note_generated(run);
    },
    unwatch: |run| {
        services::unwatch(run);
        withdrawn_secrets::remove_copies(run);
    },
    unsettled_services: services::unsettled,
    unhealthy_services: services::unhealthy,
    logins: &users::CONCLUSION,
    users_are_outdated: users::is_outdated,
};

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn language_and_agent_know_the_same_actions() {
        let mut built: Vec<&str> = ACTIONS.iter().map(|action| action.name).collect();
        let mut known = dsau_policy::ACTION_WORDS.to_vec();
        built.sort_unstable();
        known.sort_unstable();
        assert_eq!(known, built);
    }
}

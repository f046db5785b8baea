//! The actions of the agent, one file or folder for each. What an action does for its users is in cfagent.conf(5).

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
mod required;
mod resolve;
mod services;
mod shellcommands;
mod tidy;
mod users;

use super::action::{Action, ActionTable};
pub(crate) use users::account_error;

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
];

pub static TABLE: ActionTable = ActionTable {
    actions: ACTIONS,
    alerts: &alerts::ACTION,
    services: &services::ACTION,
    former: &former::ACTION,
    watch: |run| {
        services::watch(run);
        users::note_sshd(run);
    },
    unwatch: services::unwatch,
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

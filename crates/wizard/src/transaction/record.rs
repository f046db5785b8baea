//! Writes the answer file, with which `csync_wizard -f` can set up the same master and clients again.

use super::run::Run;
use crate::clients::resolve;
use crate::cluster::lookup;
use crate::context::Environment;
use crate::error::WizardError;
use crate::names::ResolvedHost;
use crate::site::answers::{self, Action, Answers};
use crate::site::current_config::CurrentConfig;
use crate::site::package_settings::package_of;

/// Records answers that lead to the current configuration.
pub(crate) fn record(env: Environment<'_>, master: &ResolvedHost) -> Result<(), WizardError> {
    let mut clients = CurrentConfig::read(env.paths)?.clients;
    clients.retain(|client| *client != master.name && !lookup::is_node(env.paths, env.names, client));
    let answers = Answers {
        action: Action::Master,
        policy_host: Some(master.name.clone()),
        clients,
        package: package_of(env.paths, master),
    };
    answers::store_answers(env.names, env.remote, answers, &env.paths.wizard_answers())
}

/// The answers to record after a run that has set up the master. For a single master they list the existing clients, and every client
/// that the run was asked to add. Clients that have failed are included, so that a replay tries them again.
pub(super) fn answers_of_run(env: Environment<'_>, run: &Run<'_>) -> Answers {
    let answers = run.answers();
    let master = &run.master;
    if answers.package.is_some() {
        return answers.clone();
    }

    let mut clients: Vec<String> = run.site.clients.clone();
    for name in &answers.clients {
        // Record the client under its listed or fully qualified name. If that cannot be found, record it as it was typed.
        let name = resolve::listed_name(env, &run.site.clients, name).unwrap_or_else(|_| name.clone());
        let full = resolve::client_host(env, &name, master).map_or(name, |host| host.name);
        if !clients.contains(&full) {
            clients.push(full);
        }
    }

    clients.retain(|client| *client != master.name);
    Answers {
        action: Action::Master,
        policy_host: Some(master.name.clone()),
        clients,
        package: None,
    }
}

//! Starts the operation that a set of answers asks for, here or on the cluster member that runs the master's package.

use dsau_base::diag::Exit;
use dsau_setup::dialog::Dialog;
use dsau_setup::remote::ScriptRunner;

use super::add::add_or_set_up;
use super::rekey;
use super::remove::{self, IfUnreachable};
use super::set_up::set_up;
use crate::cluster::requirements::require_owner;
use crate::context::{Options, Wizard};
use crate::dialog::prompt::Prompt;
use crate::error::{ClusterError, WizardError};
use crate::names::NameService;
use crate::remote::{client, logins};
use crate::site::answers::{self, Action, Answers};

/// Has the wizard on another member do what the answers say, and shows its output.
fn execute_on(
    names: &dyn NameService,
    remote: &dyn ScriptRunner,
    dialog: &mut dyn Dialog,
    options: &Options,
    node: &str,
    answers: &Answers,
) -> Result<Exit, WizardError> {
    dialog.note(&format!("The package csync is running on {node}: continuing there."));
    let answers = answers::with_logins(names, remote, answers.clone());
    let done = client::replay(node, answers.to_text().as_bytes(), options.no_run).run(remote);
    let (output, exit) = done.map_err(|source| ClusterError::node(node, source))?;
    dialog.say(&output)?;
    Ok(exit)
}

pub(crate) fn execute(wizard: &mut Wizard<'_>, answers: &Answers) -> Result<Exit, WizardError> {
    require_owner(wizard.env())?;
    logins::refuse_two_ports(&answers.clients)?;
    let answers = &Answers {
        clients: answers
            .clients
            .iter()
            .map(|name| logins::take_login(wizard.names, wizard.remote, name))
            .collect(),
        ..answers.clone()
    };
    match answers.action {
        Action::Master => set_up(wizard, answers),
        Action::Add => add_or_set_up(wizard, &answers.clients),
        Action::Remove => remove::remove(wizard, &answers.clients, IfUnreachable::Keep),
        Action::Keys => rekey::new_keys(wizard.env(), wizard.dialog),
    }
}

/// Replays answers on the member that runs the package, which may have changed since they were given.
pub(super) fn execute_anywhere(wizard: &mut Wizard<'_>, answers: &Answers) -> Result<Exit, WizardError> {
    match execute(wizard, answers) {
        Err(WizardError::Cluster(ClusterError::RunsOn(node))) => execute_on(
            wizard.names,
            wizard.remote,
            wizard.dialog,
            &wizard.options,
            &node,
            answers,
        ),
        done => done,
    }
}

//! Choice 2 of the menu: add clients.

use dsau_base::diag::Exit;
use dsau_logs::setup::Visit;

use super::configure::configure_clients;
use super::set_up::set_up;
use super::summary;
use crate::clients::{departure, logs, retry_list};
use crate::context::Wizard;
use crate::dialog::text;
use crate::error::{WizardError, first_failure};
use crate::remote::fleet;
use crate::role;
use crate::site::answers::{Action, Answers};
use crate::site::package_settings::package_of;
use crate::site::staging;

/// Adds clients. A master whose tree was restored on a new installation is set up first, or the clients could not fetch anything.
pub(crate) fn add_or_set_up(wizard: &mut Wizard<'_>, names: &[String]) -> Result<Exit, WizardError> {
    let (site, master) = role::require_master(wizard.env())?;
    let is_set_up = site.at_boot || site.running.is_some() || package_of(wizard.paths, &master).is_some();
    if is_set_up {
        return add(wizard, names);
    }
    set_up(
        wizard,
        &Answers {
            action: Action::Master,
            policy_host: Some(master.name),
            clients: names.to_vec(),
            package: None,
        },
    )
}

/// Adds clients, or configures existing ones again. A client that fails is reported and left out.
pub(crate) fn add(wizard: &mut Wizard<'_>, names: &[String]) -> Result<Exit, WizardError> {
    let (run, unusable) = configure_clients(wizard, names)?;
    let fleet = &run.clients;
    for line in fleet.report() {
        wizard.dialog.say(&line)?;
    }

    let targets = staging::targets(wizard.paths);
    for name in fleet.succeeded_names() {
        if wizard.dialog.is_brief() {
            wizard.dialog.line(&text::host_ready(&name, "a client"))?;
        } else {
            wizard.dialog.say(&text::added(&name))?;
        }
        if let Some(note) = targets
            .as_ref()
            .and_then(|targets| staging::revision_note(targets, &name))
        {
            wizard.dialog.say(&note)?;
        }
    }

    retry_list::record_failed(
        wizard.env(),
        wizard.dialog,
        &wizard.options,
        &run.master,
        fleet,
        &unusable,
    )?;
    summary::report_first_runs(wizard, &run)?;
    let log_exit = logs::follow(wizard.env(), wizard.dialog, Visit::Named(&fleet.succeeded_names()))?;
    summary::show_next_step(wizard, &run)?;
    let other_exit = if unusable.is_empty() { log_exit } else { Exit::Failed };
    Ok(first_failure(fleet.exit(), other_exit))
}

/// Resumes management after a removal was rolled back.
///
/// A client whose scheduled runs the removal has stopped must run the policy, because that starts them again. The other clients do not
/// run it, because they may be meant to wait for a push.
pub(crate) fn add_again(wizard: &mut Wizard<'_>, names: &[String]) -> Result<Exit, WizardError> {
    let (site, master) = role::require_master(wizard.env())?;
    // A host that had no line before the removal gets none now.
    let mut listed = names.to_vec();
    listed.retain(|name| site.clients.contains(name));
    let mut fleet = fleet::named(wizard.remote, &listed);
    // For each client that is still this master's: whether the removal has stopped its scheduled runs.
    let mut clients = departure::own_clients(wizard.paths, wizard.names, wizard.dialog, &master, &mut fleet)?;
    // The clients that could not be asked are added too: `add` reports them, and records them for a retry.
    clients.extend(fleet.failed().map(|(member, _)| (member.host.name.clone(), false)));

    let no_run = wizard.options.no_run;
    let mut exit = Ok(Exit::Done);
    // The clients are added in two groups, because `no_run` applies to a whole run. An error in the first group skips the second.
    for was_scheduled in [true, false] {
        let names: Vec<String> = clients
            .iter()
            .filter(|(_, had_schedule)| **had_schedule == was_scheduled)
            .map(|(name, _)| name.clone())
            .collect();
        if let Ok(earlier) = exit
            && !names.is_empty()
        {
            wizard.options.no_run = no_run || !was_scheduled;
            exit = add(wizard, &names).map(|added| first_failure(added, earlier));
        }
    }
    wizard.options.no_run = no_run;
    exit
}

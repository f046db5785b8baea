//! The menu, and the questions of its choices.

use dsau_base::diag::Exit;
use dsau_setup::dialog::{Dialog, DialogError};

use super::ask_clients::ask_clients;
use super::ask_package::ask_package;
use crate::clients::{resolve, retry_list};
use crate::cluster::lookup::{self, own_cluster};
use crate::cluster::requirements::{refuse_over_subnets, require_owner};
use crate::context::{Environment, Wizard};
use crate::dialog::prompt::Prompt;
use crate::dialog::{question, text};
use crate::error::{WizardError, first_failure};
use crate::names::{own_name, refuse_ambiguous};
use crate::operations::add::add_or_set_up;
use crate::operations::recover::recover;
use crate::operations::rekey;
use crate::operations::remove::{self, IfUnreachable};
use crate::operations::set_up::set_up;
use crate::role;
use crate::site::answers::{Action, Answers};
use crate::site::current_config::{CurrentConfig, managed_name};
use crate::site::local;
use crate::transaction::record::record;

impl Wizard<'_> {
    /// Runs the menu until choice 9 or the end of input, and returns the status of the first failure. An error of one choice is reported,
    /// and the menu continues.
    pub fn menu(&mut self) -> Result<Exit, WizardError> {
        let _lock = local::lock(self.paths)?;
        let mut status = Exit::Done;
        match run_menu(self, &mut status) {
            Ok(()) | Err(WizardError::Dialog(DialogError::EndOfInput)) => Ok(status),
            Err(other) => Err(other),
        }
    }
}

/// Keeps the exit status in `status`, so that it outlasts the error that ends the dialog.
fn run_menu(wizard: &mut Wizard<'_>, status: &mut Exit) -> Result<(), WizardError> {
    let own = own_name(wizard.names)?;
    wizard.dialog.say(&text::querying(&own))?;
    *status = recover(wizard)?;
    wizard.dialog.say(&format!("\n{}", text::INTRODUCTION))?;
    if let Some(cluster) = own_cluster(wizard.paths, wizard.names)?
        && let Err(error) = refuse_over_subnets(wizard.env(), &cluster)
    {
        wizard.dialog.report_error(&error)?;
    }
    wizard.dialog.pause()?;

    loop {
        wizard.dialog.say(text::MENU)?;
        let choice = wizard.dialog.ask(&question::CHOICE)?;
        let done = match choice.as_str() {
            "1" => ask_master(wizard.env(), wizard.dialog).and_then(|answers| match answers {
                Some(answers) => set_up(wizard, &answers),
                None => Ok(Exit::Done),
            }),
            "2" => ask_add(wizard),
            "3" => ask_remove(wizard),
            "4" => ask_keys(wizard.env(), wizard.dialog),
            "5" => display(wizard.env(), wizard.dialog),
            "9" => return Ok(()),
            _ => {
                wizard.dialog.say("\nPlease enter one of the menu numbers.\n")?;
                continue;
            }
        };

        match done {
            Ok(exit) => *status = first_failure(*status, exit),
            Err(WizardError::Dialog(stop)) => return Err(stop.into()),
            Err(error) => {
                wizard.dialog.report_error(&error)?;
                *status = first_failure(*status, error.exit());
            }
        }
        wizard.dialog.pause()?;
    }
}

/// Choice 5: shows the configuration. On a member that does not run the master's package, the error says where it runs.
fn display(env: Environment<'_>, dialog: &mut dyn Dialog) -> Result<Exit, WizardError> {
    let site = CurrentConfig::read(env.paths)?;
    if site.policy_host.is_none()
        && let elsewhere @ WizardError::Cluster(_) = lookup::not_master(env)
    {
        return Err(elsewhere);
    }
    let text = site.display(env.paths, env.names);
    dialog.say(&format!("\n{text}"))?;
    Ok(Exit::Done)
}

fn ask_add(wizard: &mut Wizard<'_>) -> Result<Exit, WizardError> {
    let (_, master) = role::require_master(wizard.env())?;
    wizard.dialog.say(&format!("\n{}\n", text::ADD))?;
    let hosts = ask_clients(wizard.env(), wizard.dialog, &master, &[])?;
    if hosts.is_empty() {
        Ok(Exit::Done)
    } else {
        add_or_set_up(wizard, &hosts.into_iter().map(|host| host.name).collect::<Vec<_>>())
    }
}

/// Asks the questions of choice 1, which sets up a master. `None`: the administrator has cancelled.
fn ask_master(env: Environment<'_>, dialog: &mut dyn Dialog) -> Result<Option<Answers>, WizardError> {
    require_owner(env)?;
    role::refuse_on_client(env)?;
    let (package, master) = match ask_package(env, dialog)? {
        Some((package, master)) => (Some(package), master),
        None => {
            let own = own_name(env.names)?;
            dialog.say(&format!("\n{}\n", text::configured_on(&own)))?;
            (None, role::own_master(env.paths, env.names, None)?)
        }
    };
    local::check_writable(env.paths)?;

    let site = CurrentConfig::read(env.paths)?;
    if local::daemon_pid(env.paths, "cfexecd").is_some() {
        dialog.say(&text::scheduler(&env.paths.init_d()))?;
    }

    // The package starts cfservd again by itself.
    if package.is_none() && site.running.is_some() && !dialog.ask_yes(&question::STOP)? {
        let stop = env.paths.init_d().join("cfservd");
        dialog.say(&format!(
            "Nothing was changed. Stop the service with '{} stop' and try again.",
            stop.display()
        ))?;
        return Ok(None);
    }

    dialog.say(text::CLIENTS)?;
    let mut clients = Vec::new();
    let mut named = Vec::new();
    if dialog.ask_yes(&question::CLIENTS)? {
        loop {
            let hosts = ask_clients(env, dialog, &master, &named)?;
            if hosts.is_empty() {
                break;
            }
            clients.extend(hosts.iter().map(|host| host.name.clone()));
            named.extend(hosts);
        }
    }

    Ok(Some(Answers {
        action: Action::Master,
        policy_host: Some(master.name),
        clients,
        package,
    }))
}

/// Choice 4: replaces all keys, after a confirmation.
fn ask_keys(env: Environment<'_>, dialog: &mut dyn Dialog) -> Result<Exit, WizardError> {
    role::require_master(env)?;
    dialog.say(&format!("\n{}\n", text::KEYS))?;
    if dialog.ask_yes(&question::NEW_KEYS)? {
        rekey::new_keys(env, dialog)
    } else {
        Ok(Exit::Done)
    }
}

fn ask_remove(wizard: &mut Wizard<'_>) -> Result<Exit, WizardError> {
    let (site, master) = role::require_master(wizard.env())?;
    wizard.dialog.say(&format!("\n{}\n", text::REMOVE))?;
    loop {
        let answer = wizard.dialog.ask(&question::REMOVE)?;
        if answer.is_empty() {
            return Ok(Exit::Done);
        }
        if let Err(error) = refuse_ambiguous(&answer, site.hosts().chain(&retry_list::load_retries(wizard.paths)?)) {
            wizard.dialog.say(&format!("{error}."))?;
            continue;
        }

        let listed = resolve::listed_name(wizard.env(), &site.clients, &answer)?;
        if let Some(name) = managed_name(&site, &listed) {
            return remove::remove(wizard, &[name], IfUnreachable::Ask);
        }

        let was_waiting = retry_list::drop_retries(wizard.env(), wizard.dialog, std::slice::from_ref(&answer))?;
        if was_waiting {
            wizard.dialog.say(&text::not_retried(&answer))?;
            record(wizard.env(), &master)?;
            return Ok(Exit::Done);
        }
        wizard.dialog.say(&format!("{answer} is not a managed client."))?;
    }
}

//! The steps that set up a master and add clients.

use dsau_base::hosts::HostName;
use dsau_base::rcconf;
use dsau_base::sys::Paths;
use dsau_base::text::same_host;
use dsau_master::push::exposed_on_new_hosts;
use dsau_master::staging::PrivateFiles;
use dsau_setup::dialog::Dialog;
use dsau_setup::remote::ScriptRunner;
use dsau_transfer::keys::KeyStore;

use super::journal::OpenRun;
use super::package_steps;
use super::record::{self, record};
use super::run::Run;
use crate::clients::retry_list;
use crate::clients::routes::{self, MasterSide};
use crate::clients::{links, managed_jumps};
use crate::cluster::{lookup, node_step, shared_files};
use crate::context::{Environment, Options};
use crate::dialog::prompt::Prompt;
use crate::dialog::text;
use crate::error::{ClientError, WizardError};
use crate::names::ResolvedHost;
use crate::remote::client::Way;
use crate::remote::client::{self, CONFIGURED};
use crate::remote::first_run::FirstRun;
use crate::remote::fleet::{self, Fleet};
use crate::remote::logins;
use crate::role;
use crate::site::answers::{self, Action};
use crate::site::files::PolicyFile;
use crate::site::package_settings::{PackageSettings, package_of};
use crate::site::trust::Trust;
use crate::site::{current_config, local, policy, staging};
use crate::this_node::{THIS_HOST, ThisNode};

/// Choices 1 and 2 of the menu: a master on a single machine or as a package, and clients. The first three steps make the package
/// and do nothing in other runs.
pub(super) fn run_all(
    env: Environment<'_>,
    dialog: &mut dyn Dialog,
    options: &Options,
    run: &mut Run<'_>,
) -> Result<(), WizardError> {
    package_steps::prepare_members(env, dialog, run)?;
    package_steps::fill_file_system(env.paths, env.host, run)?;
    package_steps::start_package(env.paths, env.names, dialog, run)?;
    exchange_keys(env, dialog, options, run)?;
    write_policy(env.paths, env.remote, dialog, run)?;
    check_modes(env.paths, dialog, options, run)?;
    start_service(env.paths, dialog, run)?;
    configure_clients(env, dialog, options, run)?;
    list_inherited(env, options, run)?;
    record_answers(env, options, run)
}

/// Puts the clients that an earlier package has left on its file system on the list for `--retry`. A second run configures them right
/// after this one; the list keeps them from being forgotten if the wizard is killed in between.
fn list_inherited(env: Environment<'_>, options: &Options, run: &Run<'_>) -> Result<(), WizardError> {
    let names = run.inherited();
    if names.is_empty() {
        return Ok(());
    }
    logins::load_logins(env.paths, env.names, env.remote);
    retry_list::add_retries(env.paths, env.remote, &names, options.no_run)
}

/// Rolls back all steps, the last one first. A step that has no function here is rolled back by restoring the saved files.
pub(super) fn undo_all(env: Environment<'_>, dialog: &mut dyn Dialog, run: &OpenRun) -> Result<(), WizardError> {
    restore_clients(env, dialog, run)?;
    package_steps::delete_package(env, run)?;
    package_steps::bring_edits_back(env, dialog, run)?;
    package_steps::restore_members(env, dialog, run)
}

/// Creates missing keys, chooses the routes, and lets the master and the clients trust each other.
fn exchange_keys(
    env: Environment<'_>,
    dialog: &mut dyn Dialog,
    options: &Options,
    run: &mut Run<'_>,
) -> Result<(), WizardError> {
    let paths = env.paths;
    if run.answers().action == Action::Add {
        dialog.progress(text::HOSTS);
    }
    dialog.progress(text::KEYS_MADE);
    let store = KeyStore::at(paths.ppkeys());
    let key = local::ensure_own_key(&store, &run.master.addresses)?;
    let master = MasterSide {
        host: &run.master,
        key: &key,
        is_package: run.answers().package.is_some() || package_of(paths, &run.master).is_some(),
        clients: &run.site.clients,
    };
    let directions = routes::choose(env, options, &master, &mut run.clients)?;
    let id = &run.journal.run_id;
    run.clients.run_and_store(
        |member| {
            let (master, contact) = &directions[&member.host.name];
            Ok(client::prepare(&member.host.name, id, master, *contact, &key))
        },
        |member, (key, rc)| {
            member.key = Some(key);
            member.rc = rc;
        },
    );
    dialog.progress(text::KEYS_SENT);

    let mut trust = Trust::read(paths);
    let mut listed = run.site.clients.clone();
    for member in run.clients.members.iter_mut().filter(|member| member.fault.is_none()) {
        let Some(key) = &member.key else { continue };
        match trust.other_owner(&member.host.name, key).map(String::from) {
            // Another client has the same key, so this host has a copy of that client's key and is refused.
            Some(other) if listed.iter().any(|name| same_host(name, &other)) => {
                member.fault = Some(ClientError::CopiedKey(other));
                continue;
            }
            // The other owner of the key was taken out of cfrun.hosts by hand, so the key passes to this host.
            Some(other) => trust.remove_name(&other)?,
            None => {}
        }
        if directions[&member.host.name].1.way != Way::Link {
            trust.remove_link(&member.host.name)?;
        }
        trust.add(&member.host, key)?;
        listed.push(member.host.name.clone());
    }
    Ok(())
}

/// Restores the clients that the run has changed, and reports each one on which that fails.
fn restore_clients(env: Environment<'_>, dialog: &mut dyn Dialog, run: &OpenRun) -> Result<(), WizardError> {
    let journal = &run.journal;
    let Some(answers) = &journal.answers else { return Ok(()) };
    if journal.touched.is_empty() {
        return Ok(());
    }

    let wanted = answers.policy_host.as_deref();
    let master = match &answers.package {
        Some(package) => lookup::package_host(env.paths, env.names, package.address, wanted),
        // The answers name no package, as when clients are added. But the master may be a package that has moved to another member since,
        // so if this system is not the master, the installed package is tried.
        None => role::own_master(env.paths, env.names, wanted).or_else(|error| {
            match PackageSettings::installed(env.paths) {
                Some(package) => lookup::package_host(env.paths, env.names, package.address, wanted),
                None => Err(error),
            }
        }),
    };
    let master = match master {
        Ok(master) => master,
        Err(error) => {
            dialog.note(&format!("The clients could not be restored: {error}."));
            return Ok(());
        }
    };

    let mut fleet = fleet::named(env.remote, &journal.touched);
    fleet.run(|member| client::undo(&member.host.name, &journal.run_id, &master));
    for (member, fault) in fleet.failed() {
        let name = &member.host.name;
        dialog.note(&format!(
            "The client {name} could not be restored: {fault}. Add or remove it once it is reachable."
        ));
    }
    Ok(())
}

/// Writes the policy for the members, the clients there were and those that are being added.
fn write_policy(
    paths: &Paths,
    remote: &dyn ScriptRunner,
    dialog: &mut dyn Dialog,
    run: &mut Run<'_>,
) -> Result<(), WizardError> {
    let mut clients = run.members.clone();
    clients.extend(all_clients(&run.site.clients, &run.clients));
    current_config::drop_repeated(&mut clients);
    let reached = run.clients.succeeded_names();
    run.policy_files = policy::write_master_policy(paths, remote, dialog, &run.master, &clients, &reached)?;
    Ok(())
}

/// Refuses each new client that would install a private golden file as a readable one. With `--no-run` the client stays, so that it can
/// be put into a group before its first run.
fn check_modes(
    paths: &Paths,
    dialog: &mut dyn Dialog,
    options: &Options,
    run: &mut Run<'_>,
) -> Result<(), WizardError> {
    let mut new = run.clients.succeeded_names();
    new.retain(|name| !run.site.clients.contains(name));
    if new.is_empty() || run.site.clients.is_empty() {
        return Ok(());
    }

    let master = staging::find_master(paths)?;
    let exposed = exposed_on_new_hosts(&master, &all_clients(&run.site.clients, &run.clients), &new)?;
    for member in &mut run.clients.members {
        let name = &member.host.name;
        let Some(files @ [first, ..]) = exposed.get(name).map(Vec::as_slice) else {
            continue;
        };
        if options.no_run {
            PrivateFiles::guard(&master, files).map_err(WizardError::io("cannot record the private files"))?;
            for file in files {
                dialog.note(&format!(
                    "Before {name} runs the policy, give it the rule that keeps {file} private on the other clients."
                ));
            }
        } else {
            member.fault = Some(ClientError::WouldExpose(first.to_string()));
        }
    }
    Ok(())
}

/// Has this system serve the policy, now and at boot. The members of a cluster get the keys and the policy of this one.
fn start_service(paths: &Paths, dialog: &mut dyn Dialog, run: &mut Run<'_>) -> Result<(), WizardError> {
    let answers = run.answers();
    if answers.action == Action::Add {
        return if run.site.running.is_none() && run.site.at_boot {
            local::service(paths, "start")
        } else {
            Ok(())
        };
    }

    if answers.package.is_some() {
        shared_files::share_with_nodes(paths, &mut run.nodes)?;
    }

    // This line is only shown here: `exchange_keys` has edited /etc/hosts already, as a separate step would double the connections.
    dialog.progress(text::HOSTS);
    dialog.progress(text::RUNNING);
    if run.answers().package.is_none() {
        rcconf::set_in_file(&paths.rc_cfservd(), CONFIGURED, "1")?;
        local::link_programs(paths)?;
        local::service(paths, "start")?;
    }
    Ok(())
}

/// Installs the first policy on members and clients. A client that fails is left out; a member that fails ends the run.
fn configure_clients(
    env: Environment<'_>,
    dialog: &mut dyn Dialog,
    options: &Options,
    run: &mut Run<'_>,
) -> Result<(), WizardError> {
    let paths = env.paths;
    if !run.nodes.members.is_empty() {
        roll_out(&mut run.nodes, &run.members, &run.policy_files, options.no_run);
        node_step::all_done(&mut run.nodes)?;
    }
    links::await_links(paths, &run.clients.succeeded_names());
    roll_out(&mut run.clients, &[], &run.policy_files, options.no_run);
    let links = links::records(paths, &run.journal.touched);
    drop_failed(paths, &run.master, &run.clients)?;
    managed_jumps::revoke_unused(env, dialog, &links);
    Ok(())
}

/// Records answers that lead to this configuration. A master that has been set up then runs cfagent for the first time.
fn record_answers(env: Environment<'_>, options: &Options, run: &mut Run<'_>) -> Result<(), WizardError> {
    if run.answers().action == Action::Add {
        return record(env, &run.master);
    }
    let recorded = record::answers_of_run(env, run);
    answers::store_answers(env.names, env.remote, recorded, &env.paths.wizard_answers())?;
    let done = client::first_run(THIS_HOST, options.no_run).run(&ThisNode::new(env.host, env.paths));
    run.own_first_run = Some(done.unwrap_or_else(|error| (FirstRun::default(), Some(error))));
    Ok(())
}

/// Removes failed clients from the configuration, unless they were managed before.
fn drop_failed(paths: &Paths, master: &ResolvedHost, fleet: &Fleet<'_>) -> Result<(), WizardError> {
    let failed: Vec<&ResolvedHost> = fleet
        .failed()
        .filter(|(member, _)| !member.was_managed)
        .map(|(member, _)| &member.host)
        .collect();
    if !failed.is_empty() {
        let mut trust = Trust::read(paths);
        for host in &failed {
            trust.remove(host)?;
        }
    }
    let names: Vec<&str> = failed.iter().map(|host| host.name.as_str()).collect();
    policy::remove_from_policy(paths, master, &names)
}

/// The existing clients and those that are being added.
fn all_clients(old: &[String], fleet: &Fleet<'_>) -> Vec<String> {
    let mut all = old.to_vec();
    for member in fleet.succeeded() {
        if !all.contains(&member.host.name) {
            all.push(member.host.name.clone());
        }
    }
    all
}

/// Runs [`client::set_up`] on all hosts of `fleet`. If they are members of the cluster, `fleet` has their node names, such as `node1`,
/// and `members` has the full names under which the policy lists them. For ordinary clients, `members` is empty.
fn roll_out(fleet: &mut Fleet<'_>, members: &[String], files: &[PolicyFile], no_run: bool) {
    let file = |name: &str| {
        files
            .iter()
            .find(|file| file.name == name)
            .map_or(&[][..], |file| &file.bytes)
    };
    let update = file("update.conf");
    let server = file("cfservd.conf");
    fleet.run_and_store(
        |member| {
            let name = &member.host.name;
            let listed = members
                .iter()
                .find(|full| HostName::new(full).is_alike(name))
                .unwrap_or(name);
            client::set_up(name, listed, [update, server], &member.rc, no_run)
        },
        |member, (first_run, warning)| {
            member.first_run = first_run;
            member.warning = warning.or(member.warning.take());
        },
    );
}

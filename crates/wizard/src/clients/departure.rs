//! Ends management on clients that leave, and remembers those that could not be cleaned. A system that is now managed by another
//! master, or under another name, is left as it is.

use std::collections::BTreeMap;
use std::path::PathBuf;

use dsau_base::sys::Paths;
use dsau_setup::dialog::Dialog;
use dsau_transfer::keys::KeyStore;

use super::leftovers;
use crate::context::Environment;
use crate::dialog::prompt::Prompt;
use crate::dialog::text;
use crate::error::WizardError;
use crate::names::{NameService, ResolvedHost};
use crate::remote::client::{self, Standing};
use crate::remote::fleet::{Fleet, Member};
use crate::remote::logins;
use crate::site::current_config::CurrentConfig;
use crate::site::local;
use crate::site::trust::Trust;

/// Ends management on each client in `fleet` that still belongs to this master: it loses its policy, and its cfservd is disabled.
pub(crate) fn unconfigure(
    paths: &Paths,
    names: &dyn NameService,
    dialog: &mut dyn Dialog,
    master: &ResolvedHost,
    fleet: &mut Fleet<'_>,
) -> Result<(), WizardError> {
    let still_ours = own_clients(paths, names, dialog, master, fleet)?;
    let is_own = |member: &Member| still_ours.contains_key(&member.host.name);

    // Each step has two closures: the first gives the script for a host, or `None` to skip it, and the second stores the result.
    fleet.run_optional(
        |member| Ok(is_own(member).then(|| client::forget(&member.host.name, master))),
        |member, rc| member.rc = rc,
    );
    fleet.run_optional(
        |member| {
            if is_own(member) {
                client::disable(&member.host.name, &member.rc).map(Some)
            } else {
                Ok(None)
            }
        },
        |member, ()| member.is_unconfigured = true,
    );
    Ok(())
}

/// Asks each host in `fleet` whose client it is. Returns the names of those that are still this master's clients under that name, each
/// with whether an earlier removal has stopped its scheduled runs. A note tells the administrator about each of the others.
pub(crate) fn own_clients(
    paths: &Paths,
    names: &dyn NameService,
    dialog: &mut dyn Dialog,
    master: &ResolvedHost,
    fleet: &mut Fleet<'_>,
) -> Result<BTreeMap<String, bool>, WizardError> {
    let site = CurrentConfig::read(paths)?;
    let trust = Trust::read(paths);
    let mut interfaces = names.interfaces();
    interfaces.retain(|address| !address.is_loopback());
    let master_key = KeyStore::at(paths.ppkeys())
        .load_local()
        .ok()
        .map_or_default(|key| key.public().pem());

    let leaving: Vec<String> = fleet.members.iter().map(|member| member.host.name.clone()).collect();
    let stays_client = |name: &&str| {
        let is_leaving = leaving.iter().any(|other| other == name);
        !is_leaving && site.clients.iter().any(|client| client == name)
    };
    // The result: for each client that is still this master's, whether an earlier removal has stopped its scheduled runs.
    let mut own = BTreeMap::new();
    let mut notes = Vec::new();
    // For each client of another master: this master, with the addresses at which that client may still trust it.
    let mut to_distrust = BTreeMap::new();
    fleet.run_and_store(
        |member| Ok(client::standing(&member.host.name, master, &interfaces, &master_key)),
        |member, (standing, key)| {
            let name = &member.host.name;
            // If another listed client has this host's key, the host was renamed.
            let new_name = key.and_then(|key| trust.other_owner(name, &key)).filter(stays_client);
            match (standing, new_name) {
                (Standing::Follows(other_master, addresses), _) => {
                    to_distrust.insert(
                        name.clone(),
                        ResolvedHost {
                            addresses,
                            ..master.clone()
                        },
                    );
                    notes.push(format!(
                        "The system {name} is set to fetch from {other_master}, which is not an address of this master. \
                         Its policy, cfservd and scheduled runs are left as they are."
                    ));
                }
                (_, Some(new_name)) => notes.push(format!("The system {name} is now the client {new_name}, and stays one.")),
                (Standing::Own { was_scheduled }, None) => {
                    own.insert(name.clone(), was_scheduled);
                }
            }
        },
    );

    // A client of another master stops trusting this one.
    let distrust = |member: &Member| {
        let former_master = to_distrust.get(&member.host.name)?;
        Some(client::distrust(&member.host.name, former_master))
    };
    fleet.run_optional(|member| Ok(distrust(member)), |_, ()| {});
    for note in &notes {
        dialog.note(note);
    }
    Ok(own)
}

/// Says what is left of each client, and remembers those that were not cleaned.
pub(crate) fn report_removed(
    env: Environment<'_>,
    dialog: &mut dyn Dialog,
    fleet: &Fleet<'_>,
) -> Result<(), WizardError> {
    let site = CurrentConfig::read(env.paths)?;
    let mut uncleaned = uncleaned(env);
    for Member {
        host,
        fault,
        is_unconfigured,
        ..
    } in &fleet.members
    {
        let name = &host.name;
        uncleaned.retain(|other| other != name);
        dialog.say(&text::removed(name))?;
        if let Some(fault) = fault {
            uncleaned.push(name.clone());
            dialog.say(&format!(
                "It could not be cleaned: {fault}. 'csync_wizard --remove {name}' tries that again."
            ))?;
        }
        for line in leftovers::report(env.paths, &site, name, *is_unconfigured) {
            dialog.line(&line)?;
        }
    }

    let file = uncleaned_file(env.paths);
    if uncleaned.is_empty() {
        local::remove(&file)
    } else {
        let text: String = uncleaned
            .iter()
            .map(|name| format!("{}\n", env.remote.login(name)))
            .collect();
        local::write(&file, text.as_bytes(), 0o600)
    }
}

fn uncleaned_file(paths: &Paths) -> PathBuf {
    paths.wizard_answers().with_file_name("csync_wizard_uncleaned.txt")
}

/// The removed clients that still have their policy. Their recorded ssh users and ports are used from now on, unless others are set.
pub(crate) fn uncleaned(env: Environment<'_>) -> Vec<String> {
    let text = std::fs::read_to_string(uncleaned_file(env.paths)).unwrap_or_default();
    let hosts: Vec<_> = text.lines().filter_map(logins::parse).collect();
    for host in &hosts {
        logins::use_recorded_login(env.names, env.remote, host.clone());
    }
    hosts.into_iter().map(|host| host.name).collect()
}

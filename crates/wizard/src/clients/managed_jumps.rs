//! Jump hosts that are clients themselves. Their policy may purge the keys of any account but that of links, so the keys move there.

use std::collections::{BTreeMap, HashMap};

use super::jumps::{self, KEYS_PER_CALL};
use super::links::{self, ACCOUNT, Records, hops_at};
use crate::context::Environment;
use crate::dialog::prompt::Prompt;
use crate::error::WizardError;
use crate::remote::route_steps::{self, Survey};
use crate::site::current_config::CurrentConfig;
use dsau_base::hosts::HostName;
use dsau_setup::dialog::Dialog;
use dsau_transfer::keys::KeyStore;
use dsau_transfer::route::Hop;

/// Moves the keys on each jump host that is among `clients`, if it or a host behind it is among those that this run has `configured`.
/// Keys stay where they are unless a login with the moved ones works.
pub(crate) fn move_keys(
    env: Environment<'_>,
    clients: &[String],
    configured: &[String],
    surveys: &HashMap<String, Survey>,
) -> Result<(), WizardError> {
    let store = KeyStore::at(env.paths.ppkeys());
    let mut records = links::records(env.paths, &store.linked_hosts().unwrap_or_default());
    // One hop for each jump host, and whether this run has configured a host behind it.
    let mut jump_hosts = BTreeMap::new();
    for (name, record) in &records {
        for jump in record.jumps.iter().filter(|jump| jump.user != ACCOUNT) {
            let (_, is_used) = jump_hosts
                .entry(jump.admin_login.clone())
                .or_insert((jump.clone(), false));
            *is_used |= configured.contains(name);
        }
    }

    for (login, (jump, is_used)) in jump_hosts {
        let is_jump = |survey: &Survey| jump.has_host_key(&survey.sshd.host_keys);
        let client = configured
            .iter()
            .find(|name| surveys.get(*name).is_some_and(is_jump))
            .or_else(|| is_used.then(|| client_at(env, clients, &jump))?);

        for (name, record) in client.map_or_default(|client| moved(env, client, &login, &records)) {
            store.store_link(&name, &record)?;
            records.insert(name, record);
        }
        let mut keys = hops_at(&login, &records);
        keys.retain(|(jump, _)| client.is_some() && jump.user == ACCOUNT);
        jumps::revoke_own(&login, &keys);
    }
    Ok(())
}

/// Gives the account of links on `client` the keys of the jumps with this login. Returns the records that work with that account.
fn moved(env: Environment<'_>, client: &str, login: &str, records: &Records) -> Records {
    for keys in hops_at(login, records).chunks(KEYS_PER_CALL) {
        let (lines, public) = jumps::script_arguments(keys);
        if route_steps::allow_jumps(client, lines, public).run(env.remote).is_err() {
            return Records::new();
        }
    }

    let mut moved = Records::new();
    for (name, record) in records {
        let mut new = record.clone();
        for jump in new.jumps.iter_mut().filter(|jump| jump.admin_login == login) {
            jump.user = ACCOUNT.into();
        }
        if new != *record {
            moved.insert(name.clone(), new);
        }
    }
    let failures = links::check_here(env.paths, &moved);
    moved.retain(|name, _| !failures.contains_key(name));
    moved
}

/// The client that is this jump host, by its name and its ssh host key.
fn client_at<'a>(env: Environment<'_>, clients: &'a [String], jump: &Hop) -> Option<&'a String> {
    let is_jump = |name: &str| {
        let survey = route_steps::survey(name).run(env.remote);
        survey.is_ok_and(|survey| jump.has_host_key(&survey.sshd.host_keys))
    };
    clients
        .iter()
        .filter(|name| HostName::new(name).is_alike(&jump.host) || env.remote.target(name).as_ref() == Some(&jump.host))
        .find(|name| is_jump(name))
}

/// Revokes the keys on jump hosts that these earlier records had, and that are no longer used.
pub(crate) fn revoke_unused(env: Environment<'_>, dialog: &mut dyn Dialog, earlier: &Records) {
    for (login, hops) in jumps::by_login(links::unused_jumps(env.paths, earlier)) {
        let revoked = match jumps::revoke(login, &hops) {
            Ok(false) if hops.iter().any(|jump| jump.user == ACCOUNT) => revoke_as_client(env, &hops),
            other => other.map(drop),
        };
        if let Err(why) = revoked {
            dialog.note(&format!(
                "The jump host {login} still has a key with the comment dsau-jump that is no longer used: {why}"
            ));
        }
    }
}

/// The wizard's own login to a client can become root even if that needs a password. All `hops` are on one jump host.
fn revoke_as_client(env: Environment<'_>, hops: &[&Hop]) -> Result<(), String> {
    let site = CurrentConfig::read(env.paths).map_err(|error| error.to_string())?;
    let client = hops
        .first()
        .and_then(|jump| client_at(env, &site.clients, jump))
        .ok_or("only root can remove it from the user cflink")?;
    hops.chunks(KEYS_PER_CALL)
        .try_for_each(|hops| route_steps::revoke_jumps(client, jumps::public_keys(hops)).run(env.remote))
        .map_err(|error| error.to_string())
}

//! Tells machines apart that share a name or an address, as those behind one router do.

use std::collections::HashMap;

use super::resolve::{SSH_PORT, has_other_sshd, resolve_client};
use crate::context::Environment;
use crate::error::ClientError;
use crate::names::ResolvedHost;
use crate::remote::fleet::Fleet;
use crate::remote::logins;
use crate::remote::route_steps::{self, Survey};
use dsau_base::hosts::HostName;
use dsau_base::text::same_host;
use dsau_transfer::keys::KeyStore;

/// Another machine among `clients` that has an address of this host.
pub(super) fn sharing_address<'a>(
    env: Environment<'_>,
    host: &ResolvedHost,
    clients: &'a [String],
) -> Option<&'a String> {
    let has_address = |client: &str| {
        resolve_client(env, client)
            .is_ok_and(|other| other.addresses.iter().any(|address| host.addresses.contains(address)))
    };
    clients
        .iter()
        .find(|client| !same_host(client, &host.name) && has_address(client) && has_other_sshd(env, client, &host.name))
}

/// Refuses each machine that would take the name, and thus the private files, of a client at another ssh port.
///
/// A client that was installed anew may come back at another port, and has another key too. It is accepted if it has the host name of the
/// client, and the client does not answer at its old port.
pub(super) fn refuse_other_machines(env: Environment<'_>, fleet: &mut Fleet<'_>, surveys: &HashMap<String, Survey>) {
    let store = KeyStore::at(env.paths.ppkeys());
    let recorded: HashMap<_, _> = logins::recorded_logins(env.paths)
        .into_iter()
        .map(|login| (login.host.name.clone(), login))
        .collect();
    for member in fleet.members.iter_mut().filter(|member| member.was_managed) {
        let name = &member.host.name;
        let (Some(survey), Some(old)) = (surveys.get(name), recorded.get(name)) else {
            continue;
        };
        let Some(key) = store
            .key_of(name, &member.host.addresses)
            .filter(|key| survey.key != Some(*key))
        else {
            continue;
        };

        let old_port = old.host.port.unwrap_or(SSH_PORT);
        let port = env.remote.port(name).unwrap_or(SSH_PORT);
        let has_other_alias = old.alias.is_some() && old.alias != env.remote.alias(name);
        if port == old_port && !has_other_alias {
            continue;
        }

        // If this machine is refused, the recorded login stays in force for the answer file and the list of retries.
        let alias = env.remote.alias(name);
        let use_login = |port, alias: &Option<String>| {
            env.remote.set_port(name, port);
            if let Some(alias) = alias {
                env.remote.set_alias(name, alias);
            }
        };
        use_login(old_port, &old.alias);
        let is_old_there = || {
            route_steps::survey(name)
                .run(env.remote)
                .is_ok_and(|old| old.key == Some(key))
        };
        if HostName::new(&survey.name).is_alike(name) && !is_old_there() {
            use_login(port, &alias);
        } else {
            let login = old.alias.clone().unwrap_or_else(|| format!("port {old_port}"));
            member.fault = Some(ClientError::OtherMachine(login));
        }
    }
}

//! Resolves the names of clients, and refuses hosts that cannot be clients.

use std::collections::HashMap;
use std::net::IpAddr;

use dsau_base::hosts::{Host, HostName};
use dsau_setup::dialog::Dialog;
use dsau_transfer::keys::Location;

use crate::cluster::lookup;
use crate::context::Environment;
use crate::error::WizardError;
use crate::names::{self, NameError, ResolvedHost};
use crate::remote::fleet::Member;
use crate::remote::{client, logins};
use crate::site::current_config::CurrentConfig;
use crate::site::package_settings::package_of;
use crate::site::trust;
use dsau_transfer::keys::KeyStore;
use dsau_transfer::route::Route;

pub(super) const SSH_PORT: u16 = 22;

/// Whether ssh reaches two names at different ports or through different proxies. They are then two machines, even at one address.
pub(super) fn has_other_sshd(env: Environment<'_>, one: &str, other: &str) -> bool {
    let way = |name: &str| match env.remote.ssh_config(name) {
        Some(config) => (config.port, config.jumps, config.proxy_command),
        None => (env.remote.port(name).unwrap_or(SSH_PORT), Vec::new(), None),
    };
    way(one) != way(other)
}

/// The owner of each address. Two names for one address are one system, unless ssh reaches them in different ways.
struct AddressOwners(HashMap<IpAddr, String>);

impl AddressOwners {
    fn of(master: &ResolvedHost) -> Self {
        AddressOwners(
            master
                .addresses
                .iter()
                .map(|address| (*address, master.name.clone()))
                .collect(),
        )
    }

    /// Records the host as the owner of its addresses. Fails, and records none, if one of them has an owner.
    fn take(&mut self, env: Environment<'_>, host: &ResolvedHost) -> Result<(), WizardError> {
        for address in &host.addresses {
            if let Some(owner) = self.0.get(address)
                && !has_other_sshd(env, owner, &host.name)
            {
                return Err(WizardError::AddressTaken {
                    name: host.name.clone(),
                    address: *address,
                    owner: owner.clone(),
                });
            }
        }
        for address in &host.addresses {
            self.0.insert(*address, host.name.clone());
        }
        Ok(())
    }
}

/// Resolves a client whose addresses no other system has.
pub(crate) fn free_host<'a>(
    env: Environment<'_>,
    name: &str,
    master: &ResolvedHost,
    taken: impl Iterator<Item = &'a ResolvedHost>,
) -> Result<ResolvedHost, WizardError> {
    let host = client_host(env, name, master)?;
    let mut addresses = AddressOwners::of(master);
    for other in taken.filter(|other| other.name != host.name) {
        // A conflict between the other hosts is no reason to refuse this one.
        let _ = addresses.take(env, other);
    }
    addresses.take(env, &host)?;
    Ok(host)
}

/// Finds the addresses of a client. With roaming, where the master knows clients by their keys, a name that only ssh_config(5) knows is
/// enough: cfrun finds the host by the addresses of its key. A client on the route ssh needs no address at all.
pub(super) fn resolve_client(env: Environment<'_>, name: &str) -> Result<ResolvedHost, NameError> {
    if let Some(address) = logins::moved_to(env.paths, name) {
        let name = name.to_string();
        let addresses = vec![address];
        return Ok(ResolvedHost { name, addresses });
    }

    let found = names::find(env.names, name, false);
    if !matches!(found, Err(NameError::Unknown(_))) {
        return found;
    }

    // The name service does not know the name, but ssh may: `target` is the host that ssh would connect to.
    let target = env
        .remote
        .target(name)
        .map(|target| names::find(env.names, &target, false));
    let is_proxied = || env.remote.ssh_config(name).is_some_and(|config| config.proxied);
    let addresses = match target {
        Some(Ok(host)) if trust::is_roaming(env.paths) => host.addresses,
        // A port of this system leads there, as to a virtual machine or through a tunnel.
        Some(Err(NameError::Loopback(_))) => Vec::new(),
        _ if is_proxied() || KeyStore::at(env.paths.ppkeys()).route(name) == Route::Ssh => Vec::new(),
        _ => return found,
    };
    let name = name.trim_end_matches('.').to_ascii_lowercase();
    Ok(ResolvedHost { name, addresses })
}

/// If `name` is the address of one of `clients`, returns the name of that client; otherwise returns `name`.
///
/// Addresses are reused, so this fails unless the name service and the client's last connection agree. An ssh user or port that was
/// typed with the address is used for the client from now on.
pub(crate) fn listed_name(env: Environment<'_>, clients: &[String], name: &str) -> Result<String, NameError> {
    let Ok(address) = name.parse::<IpAddr>().map(|address| address.to_canonical()) else {
        return Ok(name.to_string());
    };
    if let Some(client) = clients.iter().find(|client| client.parse() == Ok(address)) {
        return Ok(client.clone());
    }

    // A client matches if its name resolves to the address, or if it last connected from there.
    let mut found = Vec::new();
    let mut is_certain = true;
    for client in clients {
        let addresses = match resolve_client(env, client) {
            Ok(host) if names::is_name(client) => host.addresses,
            _ => Vec::new(),
        };
        let last_address = Location::read(env.paths, client).map(|location| location.address);
        if addresses.contains(&address) || last_address == Some(address) {
            // The match is doubtful if the client last connected from an address to which its name does not resolve.
            let sources_agree = last_address.is_none_or(|last_address| addresses.contains(&last_address));
            is_certain &= sources_agree;
            found.push(client.clone());
        }
    }

    match &found[..] {
        [] => Ok(name.to_string()),
        [client] if is_certain => {
            let login = Host {
                name: client.clone(),
                ..env.remote.login(name)
            };
            Ok(logins::take_login(env.names, env.remote, &login.to_string()))
        }
        _ => Err(NameError::MaybeClient {
            address: name.to_string(),
            clients: found,
        }),
    }
}

/// As [`client_host`], but refuses to list a machine both by a name and by an address. `known`: the clients that are listed already.
fn host_to_add(
    env: Environment<'_>,
    name: &str,
    master: &ResolvedHost,
    known: &[String],
) -> Result<ResolvedHost, WizardError> {
    let listed = listed_name(env, known, name)?;
    let host = client_host(env, &listed, master)?;
    // An address was typed, and belongs to a client that is listed by name. The machine there must confirm that name: a new machine at the
    // address of a scrapped client must not get that client's files and secrets.
    if listed != name && names::is_name(&listed) {
        let reported_name = client::host_name(&host.name).run(env.remote);
        if !reported_name.is_ok_and(|reported| HostName::new(&reported).is_alike(&host.name)) {
            let address = name.to_string();
            let clients = vec![listed];
            return Err(NameError::MaybeClient { address, clients }.into());
        }
    }

    // The reverse case: a new name resolves to an address under which a client is listed, and that client has not moved away.
    let is_address_of_host = |client: &&String| {
        client.parse().is_ok_and(|address| host.addresses.contains(&address))
            && logins::moved_to(env.paths, client).is_none()
            && !has_other_sshd(env, client, &host.name)
    };
    if !known.contains(&host.name)
        && let Some(client) = known.iter().find(is_address_of_host).cloned()
    {
        return Err(NameError::ListedByAddress {
            name: host.name,
            client,
        }
        .into());
    }
    Ok(host)
}

/// The names that are worth recording as answers. A name in `unusable` is left out, unless it has only failed to resolve, and so may work
/// on a later attempt.
pub(crate) fn without_refused(env: Environment<'_>, names: &[String], unusable: &[String]) -> Vec<String> {
    names
        .iter()
        .filter(|name| !unusable.contains(name) || may_resolve(env, name))
        .cloned()
        .collect()
}

/// Resolves the name of a client.
pub(crate) fn client_host(
    env: Environment<'_>,
    name: &str,
    master: &ResolvedHost,
) -> Result<ResolvedHost, WizardError> {
    let host = resolve_client(env, name)?;
    if name != host.name {
        env.remote.set_alias(&host.name, name);
    }

    // Neither the master nor a member of its cluster can be a client: the members have the master's key, and are configured together with
    // the master.
    if host.name == master.name {
        return Err(WizardError::MasterItself(host.name));
    }
    if package_of(env.paths, master).is_some() && lookup::is_node(env.paths, env.names, &host.name) {
        return Err(WizardError::ClusterMember(host.name));
    }

    // A client with the master's short name is refused, unless it is listed already: then it must still get new keys.
    if host.is_mistakable_for(master) && !CurrentConfig::read(env.paths)?.clients.contains(&host.name) {
        let client = host.name;
        let master = master.name.clone();
        return Err(NameError::LikeMaster { client, master }.into());
    }
    Ok(host)
}

/// Resolves clients. Returns them and the names that cannot be used, which are reported here.
pub(crate) fn resolve_all(
    env: Environment<'_>,
    dialog: &mut dyn Dialog,
    wanted: &[String],
    master: &ResolvedHost,
    known: &[String],
) -> Result<(Vec<Member>, Vec<String>), WizardError> {
    let mut members: Vec<Member> = Vec::new();
    let mut unusable = Vec::new();
    let mut taken = AddressOwners::of(master);
    for name in wanted {
        let found = host_to_add(env, name, master, known).and_then(|host| {
            let is_repeated = members.iter().any(|member| member.host.name == host.name);
            if is_repeated {
                return Ok(None);
            }
            taken.take(env, &host)?;
            Ok(Some(host))
        });
        match found {
            Ok(None) => {}
            Ok(Some(host)) => {
                let was_managed = known.contains(&host.name);
                members.push(Member {
                    typed_name: (*name != host.name).then(|| name.clone()),
                    ..Member::new(host, was_managed)
                });
            }
            // Administrators may list the master in cfrun.hosts, so that cfrun reaches it too. It is not a client.
            Err(WizardError::MasterItself(own) | WizardError::ClusterMember(own)) if known.contains(&own) => {}
            Err(error) => {
                unusable.push(name.clone());
                dialog.say(&format!("The client {name} could not be configured: {error}."))?;
            }
        }
    }
    Ok((members, unusable))
}

/// Whether a name is valid but unknown to the name service, so that it may resolve later.
pub(super) fn may_resolve(env: Environment<'_>, name: &str) -> bool {
    matches!(resolve_client(env, name), Err(NameError::Unknown(_)))
}

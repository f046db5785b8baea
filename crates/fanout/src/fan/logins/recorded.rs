//! Finds the recorded logins of hosts, and leaves out what the user has chosen otherwise.

use std::cell::LazyCell;
use std::collections::HashMap;

use crate::ssh::{Ssh, user_config};
use dsau_base::hosts::{Host, HostName};
use dsau_base::text::same_host;

/// How csync_wizard logs in to a client.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Recorded {
    pub host: Host,
    /// The name as it was typed, if ssh_config(5) knows the host by that name.
    pub alias: Option<String>,
}

/// The hosts with their recorded aliases, users and ports, unless the user has chosen others.
pub fn with_recorded(hosts: &[Host], clients: &[Recorded], ssh: &Ssh) -> Vec<Host> {
    let (hosts, clients) = by_alias(hosts, clients);
    let recorded: HashMap<_, _> = candidates(&hosts, &clients, ssh).into_iter().collect();
    hosts
        .iter()
        .map(|host| recorded.get(host).unwrap_or(host).clone())
        .collect()
}

/// The hosts and the clients under the names that ssh is to get. An alias is used only if this user's ssh_config(5) has a section for it
/// that the name of the host lacks.
pub(super) fn by_alias(hosts: &[Host], clients: &[Recorded]) -> (Vec<Host>, Vec<Host>) {
    let config = LazyCell::new(user_config::read);
    let mut aliases = HashMap::new();
    let mut renamed = Vec::from_iter(clients.iter().map(|client| client.host.clone()));
    for Recorded { host, alias } in clients {
        if let Some(alias) = alias.as_ref().filter(|alias| config.has_own_section(alias, &host.name)) {
            aliases.insert(host.name.to_ascii_lowercase(), alias);
            // An alias that is the short name finds the client already.
            if !HostName::new(&host.name).is_alike(alias) {
                renamed.push(Host {
                    name: alias.clone(),
                    ..host.clone()
                });
            }
        }
    }

    let rename = |host: &Host| match aliases.get(&host.name.to_ascii_lowercase()) {
        Some(alias) if !config.has_own_section(&host.name, alias) => Host {
            name: alias.to_string(),
            ..host.clone()
        },
        _ => host.clone(),
    };
    (hosts.iter().map(rename).collect(), renamed)
}

/// The hosts to which their line in cfrun.hosts (`clients`) adds a user or port. Each is paired with a copy that has these additions.
pub(super) fn candidates<'a>(hosts: &'a [Host], clients: &[Host], ssh: &Ssh) -> Vec<(&'a Host, Host)> {
    if clients
        .iter()
        .all(|client| client.user.is_none() && client.port.is_none())
    {
        return Vec::new();
    }

    let label = |host: &Host| HostName::new(&host.name).short().to_ascii_lowercase();
    let mut by_label: HashMap<String, Vec<&Host>> = HashMap::new();
    for client in clients {
        by_label.entry(label(client)).or_default().push(client);
    }

    let config = LazyCell::new(user_config::read);
    let candidate = |host: &'a Host| {
        let client = find(by_label.get(&label(host))?, &host.name)?;
        let is_unset = |keyword| !ssh.has_option(keyword) && !config.sets(keyword, &host.name);
        let mut recorded = host.clone();
        if client.user.is_some() && ssh.user.is_none() && is_unset("user") {
            recorded.user = recorded.user.or(client.user.clone());
        }
        if client.port.is_some() && is_unset("port") {
            recorded.port = recorded.port.or(client.port);
        }
        (recorded != *host).then_some((host, recorded))
    };
    hosts.iter().filter_map(candidate).collect()
}

/// The client that `name` means. A short name that fits several clients with different logins means none of them.
fn find<'a>(clients: &[&'a Host], name: &str) -> Option<&'a Host> {
    let exact = clients.iter().copied().find(|client| same_host(&client.name, name));
    let mut alike = clients
        .iter()
        .copied()
        .filter(|client| HostName::new(&client.name).is_alike(name));
    let first = alike.next()?;
    let is_unambiguous = alike.all(|other| other.user == first.user && other.port == first.port);
    exact.or(is_unambiguous.then_some(first))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn login_of_another_host_is_never_taken() {
        let clients =
            ["a@web.one.example", "b@web.two.example", "c@db.one.example"].map(|text| Host::parse(text).unwrap());
        let user = |name| find(&clients.each_ref(), name)?.user.as_deref();
        let names = ["WEB.two.example", "db", "web", "db.two.example"];
        assert_eq!(names.map(user), [Some("b"), Some("c"), None, None]);
    }
}

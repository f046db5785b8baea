//! Finds the recorded logins of hosts, and leaves out what the user has chosen otherwise.

use std::cell::LazyCell;
use std::collections::HashMap;

use crate::ssh::{Ssh, user_config};
use dsau_base::hosts::{Host, HostName};
use dsau_base::text::same_host;

/// The hosts to which their line in cfrun.hosts adds a user or port, each with the result.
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
        let user = client.user.clone().filter(|_| ssh.user.is_none() && is_unset("user"));
        let recorded = Host {
            name: host.name.clone(),
            user: host.user.clone().or(user),
            port: host.port.or(client.port.filter(|_| is_unset("port"))),
        };
        (recorded != *host).then_some((host, recorded))
    };
    hosts.iter().filter_map(candidate).collect()
}

/// A short name that fits several clients with different logins means none of them.
fn find<'a>(clients: &[&'a Host], name: &str) -> Option<&'a Host> {
    let exact = clients.iter().copied().find(|client| same_host(&client.name, name));
    let mut alike = clients
        .iter()
        .copied()
        .filter(|client| HostName::new(&client.name).is_alike(name));
    let first = alike.next()?;
    exact.or(alike
        .all(|other| other.user == first.user && other.port == first.port)
        .then_some(first))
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

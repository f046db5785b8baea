//! The ssh logins of clients that are reached as a user other than root, or at another port.
//!
//! The administrator names such a client as `USER@HOST:PORT` once. User and port are then kept as comments on the client's line in
//! cfrun.hosts, where `HOST:PORT` itself means the port of cfservd. Another comment keeps the *alias*: the name as it was typed, if
//! ssh_config(5) knows the host by that name.

use std::collections::HashMap;
use std::fs;
use std::net::IpAddr;

use bstr::ByteSlice;
use dsau_base::hosts::Host;
use dsau_base::sys::Paths;
use dsau_setup::remote::ScriptRunner;
use dsau_transfer::keys::Location;

use crate::names::NameError;
use crate::names::{self, NameService, is_name};
use dsau_fanout::fan::logins::Recorded as Login;

const HOST_COMMENT: &str = " # ssh host ";
const USER_COMMENT: &str = " # ssh user ";
const PORT_COMMENT: &str = " # ssh port ";

/// Parses `[USER@]HOST[:PORT]`, where the host is a name or an address.
pub(crate) fn parse(client: &str) -> Option<Host> {
    let mut host = Host::parse(client).ok()?;
    host.name.truncate(host.name.trim_end_matches('.').len());
    // These characters need no quoting in an answer file.
    let is_plain = |byte: u8| byte.is_ascii_alphanumeric() || b"._-@".contains(&byte);
    let has_valid_user = host.user.as_ref().is_none_or(|user| user.bytes().all(is_plain));
    let has_valid_name = is_name(&host.name) || host.name.parse::<IpAddr>().is_ok();
    (has_valid_user && has_valid_name).then_some(host)
}

/// Parses a line of cfrun.hosts. Returns the line without its login comments and its line end, and the login that it describes.
fn parse_line(line: &[u8]) -> Option<(&str, Login)> {
    fn split<'a>(line: &'a str, comment: &str) -> (&'a str, Option<&'a str>) {
        match line.rsplit_once(comment) {
            Some((rest, value)) if !value.contains(' ') => (rest, Some(value)),
            _ => (line, None),
        }
    }

    // The comments are taken off from the right: `web1.example.com # ssh host web1 # ssh user admin # ssh port 2222`.
    let (rest, port) = split(line.to_str().ok()?.trim_end(), PORT_COMMENT);
    let (rest, user) = split(rest, USER_COMMENT);
    let (rest, alias) = split(rest, HOST_COMMENT);
    let host = Host {
        user: user.map(String::from),
        port: port.map(str::parse).transpose().ok()?,
        ..parse(rest.split_whitespace().next()?)?
    };
    // Parsing the whole login validates the user.
    let host = parse(&host.to_string())?;
    let alias = alias.filter(|alias| is_name(alias)).map(String::from);
    Some((rest, Login { host, alias }))
}

/// Rewrites the login comments in the text of cfrun.hosts, for the hosts for which `login_of` returns a login.
fn annotate(text: &[u8], login_of: impl Fn(&str) -> Option<Login>) -> Vec<u8> {
    let mut out = Vec::with_capacity(text.len());
    for line in text.lines_with_terminator() {
        let changed = parse_line(line).and_then(|(rest, old)| {
            let new = login_of(&old.host.name).filter(|new| *new != old)?;
            let mut text = rest.to_string();
            let port = new.host.port.map(|port| port.to_string());
            for (comment, value) in [
                (HOST_COMMENT, new.alias),
                (USER_COMMENT, new.host.user),
                (PORT_COMMENT, port),
            ] {
                if let Some(value) = value {
                    text.push_str(&format!("{comment}{value}"));
                }
            }
            Some(text)
        });
        match changed {
            Some(changed) => {
                let line_end = &line[line.trim_end().len()..];
                out.extend([changed.as_bytes(), line_end].concat());
            }
            None => out.extend_from_slice(line),
        }
    }
    out
}

/// The clients in the cfrun.hosts of this machine, with their logins.
pub fn recorded_logins(paths: &Paths) -> Vec<Login> {
    let text = fs::read(paths.master().join("inputs/cfrun.hosts"))
        // A cluster member that is not the master has a copy, which it needs to recover a run.
        .or_else(|_| fs::read(paths.inputs().join("cfrun.hosts")))
        .unwrap_or_default();
    logins_in(&text)
}

/// The same for the text of any cfrun.hosts.
pub fn logins_in(text: &[u8]) -> Vec<Login> {
    text.lines().filter_map(parse_line).map(|(_, login)| login).collect()
}

/// The clients in cfrun.hosts, with their users and ports.
pub fn remembered_logins(paths: &Paths) -> Vec<Host> {
    recorded_logins(paths).into_iter().map(|login| login.host).collect()
}

/// If a client is named by an address, but has last connected from another one, returns that other address. Returns `None` if the
/// client's key alternates between two addresses, because the other one may then belong to a clone.
pub(crate) fn moved_to(paths: &Paths, name: &str) -> Option<IpAddr> {
    let own = name.parse::<IpAddr>().ok()?;
    let location = Location::read(paths, name)?;
    let is_certain = location.alternations(jiff::Timestamp::now().as_second()) == 0;
    (is_certain && location.address != own).then_some(location.address)
}

/// Uses the logins in cfrun.hosts from now on, where no other user or port is in use yet.
pub(crate) fn load_logins(paths: &Paths, names: &dyn NameService, remote: &dyn ScriptRunner) {
    for Login { host, alias } in recorded_logins(paths) {
        if let Some(alias) = alias
            && remote.alias(&host.name).is_none()
        {
            remote.set_alias(&host.name, &alias);
        }
        use_recorded_login(names, remote, host);
    }
}

/// Uses the user and the port of `host` from now on, each unless another one is in use already.
pub(crate) fn use_recorded_login(names: &dyn NameService, remote: &dyn ScriptRunner, mut host: Host) {
    if host.user.is_some() || host.port.is_some() {
        host.user = remote.user(&host.name).or(host.user);
        host.port = remote.port(&host.name).or(host.port);
        use_login(names, remote, &host);
    }
}

/// Fails if one name comes with two ports. Those are two machines, and each needs a name of its own.
pub(crate) fn refuse_two_ports(clients: &[String]) -> Result<(), NameError> {
    let mut ports = HashMap::new();
    for host in clients.iter().filter_map(|client| parse(client)) {
        if let Some(port) = host.port
            && ports
                .insert(host.name.to_ascii_lowercase(), port)
                .is_some_and(|other| other != port)
        {
            return Err(NameError::TwoPorts(host.name));
        }
    }
    Ok(())
}

/// Returns the name in `[USER@]HOST[:PORT]`, and uses user and port from now on. Anything else is returned whole, and fails as a
/// host name.
pub(crate) fn take_login(names: &dyn NameService, remote: &dyn ScriptRunner, client: &str) -> String {
    let Some(host) = parse(client) else {
        return client.to_string();
    };
    if host.user.is_some() || host.port.is_some() {
        use_login(names, remote, &host);
    }
    host.name
}

/// Sets the user and the port of `host` under each of its spellings: in lower case, as typed, and fully qualified.
fn use_login(names: &dyn NameService, remote: &dyn ScriptRunner, host: &Host) {
    let full = names::find(names, &host.name, false).map(|found| found.name);
    for name in [host.name.to_ascii_lowercase(), host.name.clone()].iter().chain(&full) {
        if let Some(port) = host.port {
            remote.set_port(name, port);
        }
        if let Some(user) = &host.user {
            remote.set_user(name, user);
        }
    }
}

/// Reaches clients that are named by an address at the one that they have moved to.
pub(crate) fn follow_moves(paths: &Paths, remote: &dyn ScriptRunner, clients: &[String]) {
    for name in clients {
        if let Some(address) = moved_to(paths, name) {
            remote.set_address(name, address);
        }
    }
}

/// `[USER@]HOST[:PORT]`, for an answer file.
pub(crate) fn with_login(names: &dyn NameService, remote: &dyn ScriptRunner, name: &str) -> String {
    let mut login = remote.login(name);
    // A login that was loaded from a journal is known only under the host's full name, so that name is tried too.
    if login.user.is_none()
        && login.port.is_none()
        && let Ok(full) = names::find(names, name, false)
    {
        login.user = remote.user(&full.name);
        login.port = remote.port(&full.name);
    }
    login.name = remote.alias(name).unwrap_or(login.name);
    login.to_string()
}

/// Adds the logins of the `reached` clients, which are known to work, to the text of cfrun.hosts.
pub(crate) fn note_logins(remote: &dyn ScriptRunner, text: &[u8], reached: &[String]) -> Vec<u8> {
    let is_reached = |host: &str| reached.iter().any(|name| name == host);
    annotate(text, |host| {
        is_reached(host).then(|| Login {
            host: remote.login(host),
            alias: remote.alias(host),
        })
    })
}

/// Makes `alias` the name by which ssh reaches a host in the text of cfrun.hosts.
pub(crate) fn note_alias(text: &[u8], name: &str, alias: &str) -> Vec<u8> {
    let mut logins = logins_in(text);
    logins.retain(|login| login.host.name == name);
    annotate(text, |host| {
        let old = logins.iter().find(|login| login.host.name == host)?;
        Some(Login {
            alias: Some(alias.into()),
            ..old.clone()
        })
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn login_is_added_replaced_and_removed() {
        let text = b"# c1\nc1 -v # mine\r\nc2:5309 # ssh port 2200\nc3\nc4. # ssh user old\n::2\n";
        let logins = ["c1:2222", "admin@c2:2222", "c4", "admin@::2"].map(|login| parse(login).unwrap());
        let login_of = |name: &str| {
            let host = logins.iter().find(|login| login.name == name)?.clone();
            Some(Login {
                host,
                alias: (name == "c2").then(|| "two".into()),
            })
        };
        let new = annotate(text, login_of);
        let expected = "# c1\nc1 -v # mine # ssh port 2222\r\nc2:5309 # ssh host two # ssh user admin # ssh port 2222\nc3\nc4.\n\
                        ::2 # ssh user admin\n";
        assert_eq!(new.as_bstr(), expected);
        assert_eq!(annotate(&new, |_| None), new);
        assert_eq!(
            parse_line(new.lines().nth(2).unwrap()).unwrap().1,
            login_of("c2").unwrap()
        );
    }

    #[test]
    fn invalid_logins_are_refused() {
        for client in [
            "c1:0", "c1:", "c1:70000", "c1:ssh", "@c1", "-o@c1", "a$b@c1", "a b@c1", "a@",
        ] {
            assert_eq!(parse(client), None, "{client}");
        }
    }
}

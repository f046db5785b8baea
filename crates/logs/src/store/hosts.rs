//! The host list. It is also the collector's known_hosts file, so one rename changes a host and its pinned key together:
//!
//! ```text
//! web1 ssh-ed25519 AAAA... address=web1.example.com port=22 relay
//! ```

use dsau_base::hosts::Host;
use dsau_fanout::ssh::known_hosts::PublicKey;

use super::{SSH_PORT, Store};
use crate::Error;

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct HostEntry {
    /// The name of its directory and in its lines.
    pub name: String,
    pub key: PublicKey,
    pub address: String,
    pub port: u16,
    /// The host may deliver messages of syslog devices under their names.
    pub relay: bool,
}

impl HostEntry {
    /// Everything that a login depends on.
    pub fn endpoint(&self) -> String {
        format!("{} {} {}", self.address, self.port, self.key)
    }
}

/// Whether a name is safe as a directory name, as a word of a line and as an argument of ssh.
pub fn is_valid_name(name: &str) -> bool {
    let allowed = |byte: u8| byte.is_ascii_alphanumeric() || b"-_.:".contains(&byte);
    name.bytes().all(allowed) && Host::named(name).is_ok()
}

fn parse(line: &str) -> Result<HostEntry, &'static str> {
    let mut words = line.split_whitespace();
    let name = words
        .next()
        .filter(|name| is_valid_name(name))
        .ok_or("invalid host name")?;
    let key = words.by_ref().take(2).collect::<Vec<_>>().join(" ");
    let mut host = HostEntry {
        name: name.to_string(),
        key: PublicKey::parse(&key).ok_or("invalid host key")?,
        address: name.to_string(),
        port: SSH_PORT,
        relay: false,
    };

    for word in words {
        match word.split_once('=') {
            Some(("address", address)) if Host::named(address).is_ok() => host.address = address.to_string(),
            Some(("port", port)) => host.port = port.parse().map_err(|_| "invalid port")?,
            None if word == "relay" => host.relay = true,
            _ => return Err("expected address=HOST, port=NUMBER or relay"),
        }
    }
    Ok(host)
}

impl Store {
    /// The hosts to collect from.
    pub fn hosts(&self) -> Result<Vec<HostEntry>, Error> {
        let path = self.config("hosts");
        let text = std::fs::read_to_string(&path).map_err(Error::io("read", &path))?;
        let mut hosts: Vec<HostEntry> = Vec::new();
        let mut names = std::collections::HashSet::new();
        for (index, line) in text.lines().map(str::trim).enumerate() {
            if line.is_empty() || line.starts_with('#') {
                continue;
            }
            let invalid = |problem| Error::HostList {
                path: path.clone(),
                line: index + 1,
                problem,
            };
            let host = parse(line).map_err(invalid)?;
            if !names.insert(host.name.to_ascii_lowercase()) {
                return Err(invalid("duplicate host name"));
            }
            hosts.push(host);
        }
        Ok(hosts)
    }

    /// Whether there is a host list that `clog_wizard --disable` has not emptied.
    pub fn is_in_use(&self) -> bool {
        self.config("hosts").exists() && !self.hosts().is_ok_and(|hosts| hosts.is_empty())
    }

    pub fn save_hosts(&self, hosts: &[HostEntry]) -> Result<(), Error> {
        let mut text = String::from("# The hosts that clogd(8) collects from; clog_wizard(1) maintains this file.\n");
        for host in hosts {
            let HostEntry {
                name,
                key,
                address,
                port,
                ..
            } = host;
            let relay = if host.relay { " relay" } else { "" };
            text.push_str(&format!("{name} {key} address={address} port={port}{relay}\n"));
        }
        let path = self.config("hosts");
        dsau_base::sys::replace(&path, text.as_bytes(), 0o644).map_err(Error::io("write", &path))?;
        self.keep_jumps_of(hosts);
        Ok(())
    }
}

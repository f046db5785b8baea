//! The identity of a host: the names, addresses and roles that the master of a strict site has for it. The file is fetched with the
//! values, so it follows the revision, and can be read without the master.
//!
//! The master makes this file from its registry. The file has names, not groups, so the agent finds its groups by evaluating the same
//! policy as the master.

use std::net::IpAddr;
use std::path::{Path, PathBuf};

use crate::values::directory::values_beside;
use dsau_base::hosts::HostName;

/// The name of the file in the directory `values`.
pub const IDENTITY_FILE: &str = ".host";

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Identity {
    /// The name of the host in `cfrun.hosts`, which may be an address.
    pub name: String,
    pub aliases: Vec<String>,
    /// The classes that are made from the aliases of the host, without those that already mean something else on this site.
    pub classes: Vec<String>,
    pub addresses: Vec<IpAddr>,
    /// The roles that the host may have. The host fetches their rules and defaults with its policy.
    pub roles: Vec<String>,
    /// The policy has ranges in its groups, and the master expands them.
    pub expands_ranges: bool,
}

impl Identity {
    /// The file that belongs to the policy in `inputs`.
    pub fn file(inputs: &Path) -> Option<PathBuf> {
        Some(values_beside(&inputs.join("cfagent.conf"))?.join(IDENTITY_FILE))
    }

    /// The stored identity of this host.
    pub fn read(inputs: &Path) -> Option<Identity> {
        Identity::parse(&std::fs::read(Identity::file(inputs)?).ok()?)
    }

    /// Lines of a keyword and a value. Unknown keywords are for later versions.
    pub fn parse(text: &[u8]) -> Option<Identity> {
        let mut identity = Identity::default();
        for (keyword, value) in str::from_utf8(text)
            .ok()?
            .lines()
            .filter_map(|line| line.split_once(' '))
        {
            match keyword {
                "name" => identity.name = value.into(),
                "alias" => identity.aliases.push(value.into()),
                "class" => identity.classes.push(value.into()),
                "address" => identity.addresses.extend(value.parse::<IpAddr>()),
                "role" => identity.roles.push(value.into()),
                "ranges" => identity.expands_ranges = value == "on",
                _ => {}
            }
        }
        (!identity.name.is_empty()).then_some(identity)
    }

    pub fn names(&self) -> impl Iterator<Item = &str> {
        [&self.name].into_iter().chain(&self.aliases).map(String::as_str)
    }

    /// The name for `$(fqhost)`. `machine_name` is the name that the machine has for itself. Addresses and `localhost` are not usable as
    /// a name. The first usable one of these is chosen:
    ///
    /// 1. the name in `cfrun.hosts`;
    /// 2. an alias that equals `machine_name` up to the first dot;
    /// 3. any other alias;
    /// 4. `machine_name`, which always counts as usable.
    pub(super) fn full_name<'a>(&'a self, machine_name: &'a str) -> &'a str {
        let usable_names = || {
            self.names()
                .filter(|name| name.parse::<IpAddr>().is_err() && HostName::new(name).short() != "localhost")
        };
        let listed = usable_names().next().filter(|name| *name == self.name);
        let like_machine_name = || {
            usable_names().find(|name| {
                HostName::new(name)
                    .short()
                    .eq_ignore_ascii_case(HostName::new(machine_name).short())
            })
        };
        let Some(chosen) = listed.or_else(like_machine_name).or_else(|| usable_names().next()) else {
            return machine_name;
        };

        // Prefer an alias that adds a domain to the chosen name.
        let in_domain = || {
            usable_names()
                .find(|name| name.contains('.') && HostName::new(name).short() == HostName::new(chosen).short())
        };
        let full = if chosen.contains('.') {
            chosen
        } else {
            in_domain().unwrap_or(chosen)
        };
        // The master has names in lower case, so keep the spelling of the machine.
        if full.eq_ignore_ascii_case(machine_name) {
            machine_name
        } else {
            full
        }
    }
}

impl std::fmt::Display for Identity {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        writeln!(f, "name {}", self.name)?;
        self.aliases.iter().try_for_each(|alias| writeln!(f, "alias {alias}"))?;
        self.classes.iter().try_for_each(|class| writeln!(f, "class {class}"))?;
        self.roles.iter().try_for_each(|role| writeln!(f, "role {role}"))?;
        if self.expands_ranges {
            writeln!(f, "ranges on")?;
        }
        self.addresses
            .iter()
            .try_for_each(|address| writeln!(f, "address {address}"))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn listed_name_comes_before_the_own_one() {
        for (text, expected) in [
            ("name web1.a.b\nalias box.x", "web1.a.b"),
            ("name web1\nalias mail.a.b\nalias web1.a.b", "web1.a.b"),
            ("name box.x", "Box.x"),
            ("name 192.0.2.1\nalias a\nalias box\nalias box.y", "box.y"),
            ("name 192.0.2.1\nalias web1.a.b", "web1.a.b"),
            ("name localhost\naddress 127.0.0.1", "Box.x"),
        ] {
            let identity = Identity::parse(text.as_bytes()).unwrap();
            assert_eq!(identity.full_name("Box.x"), expected, "{text}");
            assert_eq!(identity.to_string().trim_end(), text);
        }
    }
}

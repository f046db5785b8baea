//! One host as ssh names it: `user@name:port`, `[2001:db8::1]:22`.

use std::cmp::Ordering;
use std::fmt;
use std::hash::{Hash, Hasher};
use std::net::Ipv6Addr;

use crate::text::{normalized_host_name, same_host, visible};

/// The limit for the number of hosts in one list.
pub const HOST_LIMIT: usize = 1_000_000;

/// A target of a fan-out. Two hosts are equal if their names differ only in case or a final dot.
#[derive(Clone, Debug)]
pub struct Host {
    /// The name or address, without brackets. Never empty, never begins with `-`: it becomes an argument of ssh.
    pub name: String,
    /// `None`: the default of ssh.
    pub user: Option<String>,
    /// `None`: the default of ssh.
    pub port: Option<u16>,
}

#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum InvalidHost {
    #[error("'{0}' is not a host name or address")]
    Name(String),
    #[error("invalid user name '{0}' in '{1}'")]
    User(String, String),
    #[error("invalid port in '{0}': must be from 1 to 65535")]
    Port(String),
}

impl Host {
    /// A host without user and port.
    pub fn named(name: &str) -> Result<Self, InvalidHost> {
        if is_target(name) || is_ipv6(name) {
            return Ok(Host {
                name: name.to_string(),
                user: None,
                port: None,
            });
        }
        Err(InvalidHost::Name(visible(name.as_bytes()).to_string()))
    }

    /// The host alone, without user and port.
    pub(super) fn without_login(&self) -> Host {
        Host {
            name: self.name.clone(),
            user: None,
            port: None,
        }
    }

    /// Whether the login (user and port) of this host includes that of `other`. A host without a login stands for all logins: `web1` covers
    /// `root@web1:22`. Otherwise both must be equal. The names are not compared.
    pub(super) fn covers_login(&self, other: &Host) -> bool {
        (self.user.is_none() && self.port.is_none()) || (self.user == other.user && self.port == other.port)
    }

    /// Parses `user@name:port` without ranges; [`super::expand`] reads those.
    pub fn parse(text: &str) -> Result<Self, InvalidHost> {
        Host::from_parts(&HostParts::split(text)?)
    }

    pub(super) fn from_parts(parts: &HostParts<'_>) -> Result<Self, InvalidHost> {
        let name = match parts.name.strip_circumfix('[', ']') {
            Some(inside) if is_ipv6(inside) => inside,
            _ => parts.name,
        };
        Ok(Host {
            user: parts.user.map(str::to_string),
            port: parts.port,
            ..Host::named(name)?
        })
    }
}

impl PartialEq for Host {
    fn eq(&self, other: &Self) -> bool {
        let same_name = self.name == other.name || same_host(&self.name, &other.name);
        same_name && self.port == other.port && self.user == other.user
    }
}

impl Eq for Host {}

impl Hash for Host {
    fn hash<H: Hasher>(&self, state: &mut H) {
        // Equal hosts must have equal hashes, so the name is hashed in lower case and without a final dot. It is copied to the stack,
        // because an allocation for each of up to a million hosts would be slow. No name is longer than 253 characters.
        let mut key = [0; 256];
        let length = self.name.len().min(key.len());
        let name = &mut key[..length];
        name.copy_from_slice(&self.name.as_bytes()[..length]);
        name.make_ascii_lowercase();
        name.trim_suffix(b".").hash(state);
        (&self.user, self.port).hash(state);
    }
}

impl PartialOrd for Host {
    fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

impl Ord for Host {
    fn cmp(&self, other: &Self) -> Ordering {
        let names = normalized_host_name(&self.name).cmp(&normalized_host_name(&other.name));
        names.then_with(|| (&self.user, self.port).cmp(&(&other.user, other.port)))
    }
}

impl fmt::Display for Host {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if let Some(user) = &self.user {
            write!(f, "{user}@")?;
        }
        match (self.port, self.name.contains(':')) {
            (Some(port), true) => write!(f, "[{}]:{port}", self.name),
            (Some(port), false) => write!(f, "{}:{port}", self.name),
            (None, _) => f.write_str(&self.name),
        }
    }
}

/// The parts of `user@name:port`; the name may contain ranges.
pub(super) struct HostParts<'a> {
    pub user: Option<&'a str>,
    pub name: &'a str,
    pub port: Option<u16>,
}

impl<'a> HostParts<'a> {
    pub fn split(text: &'a str) -> Result<Self, InvalidHost> {
        let (user, rest) = match text.rsplit_once('@') {
            Some((user, rest)) if is_user(user) => (Some(user), rest),
            Some((user, _)) => return Err(InvalidHost::User(user.into(), text.into())),
            None => (None, text),
        };
        if !rest.contains(':') || is_ipv6(rest) {
            return Ok(HostParts {
                user,
                name: rest,
                port: None,
            });
        }

        // Colons inside brackets belong to an IPv6 address.
        let after = rest.rfind(']').map_or(0, |at| at + 1);
        let Some(colon) = rest[after..].find(':').map(|at| at + after) else {
            return Ok(HostParts {
                user,
                name: rest,
                port: None,
            });
        };

        match rest[colon + 1..].parse::<u16>() {
            Ok(port @ 1..) => Ok(HostParts {
                user,
                name: &rest[..colon],
                port: Some(port),
            }),
            _ => Err(InvalidHost::Port(text.into())),
        }
    }
}

fn is_user(text: &str) -> bool {
    !text.is_empty()
        && text.len() <= 256
        && !text.starts_with('-')
        && text
            .bytes()
            .all(|b| b.is_ascii_alphanumeric() || matches!(b, b'-' | b'_' | b'.' | b'+' | b'\\' | b'@' | b'$'))
}

/// An IPv6 address, perhaps with a zone: `fe80::1%eth0` (RFC 4007).
fn is_ipv6(text: &str) -> bool {
    // An address without a zone gets the valid zone `0`, so that one check serves both forms.
    let (address, zone) = text.split_once('%').unwrap_or((text, "0"));
    let is_zone = |b: u8| b.is_ascii_alphanumeric() || matches!(b, b'.' | b'-' | b'_');
    address.parse::<Ipv6Addr>().is_ok() && !zone.is_empty() && zone.len() <= 15 && zone.bytes().all(is_zone)
}

/// Whether a name may be passed to ssh: letters, digits and `. - _`, and nothing that ssh could read as an option.
fn is_target(text: &str) -> bool {
    !text.is_empty()
        && text.len() <= 253
        && !text.starts_with(['-', '.'])
        && text
            .bytes()
            .all(|b| b.is_ascii_alphanumeric() || matches!(b, b'-' | b'_' | b'.'))
        && !is_invalid_ipv4(text)
}

/// Four numbers that are not an IPv4 address, such as `10.1.0.256`. As a name they would only hide a typing error.
fn is_invalid_ipv4(text: &str) -> bool {
    text.as_bytes()[0].is_ascii_digit()
        && text.bytes().all(|b| b.is_ascii_digit() || b == b'.')
        && text.split('.').count() == 4
        && text.split('.').any(|part| part.parse::<u8>().is_err())
}

//! How the master logs in to a host on the route ssh: `ppkeys/ssh-link@NAME`. A host is on that route while the file exists.
//!
//! The file is JSON, and has all that the login needs, so it works on each node of a cluster, and whatever root's ssh_config says.

use std::fs;
use std::io;
use std::net::IpAddr;
use std::path::PathBuf;

use serde::{Deserialize, Serialize};

use super::Route;
use crate::keys::{KeyError, KeyStore, host_file_name};
use dsau_base::sys;

/// The start of the name of a record's file.
pub const RECORD_PREFIX: &str = "ssh-link@";

/// One ssh login. It has no `Debug`, because of its private key.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Hop {
    pub user: String,
    /// A name or an address, which the machine before this one resolves.
    pub host: String,
    pub port: u16,
    /// The pinned keys of its sshd, each as `TYPE BASE64`.
    pub host_keys: Vec<String>,
    /// A key for this login alone, in the format of ssh-keygen(1).
    pub private_key: String,
    /// As `TYPE BASE64`.
    pub public_key: String,
    /// For a jump host: how the administrator logs in there, as in `ProxyJump`. The wizard needs that to revoke the key.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub admin_login: String,
}

#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct LinkRecord {
    /// The login on the host.
    pub login: Hop,
    /// The jump hosts, beginning with the one that the master reaches itself.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub jumps: Vec<Hop>,
    /// The `ProxyCommand` that reaches the first of all hops.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub proxy_command: Option<String>,
    /// The address of the host for access rules and templates; `None` if it has none that tells it from other hosts.
    #[serde(default)]
    pub address: Option<IpAddr>,
}

impl Hop {
    /// Whether its sshd has one of these keys, and thus is that machine.
    pub fn has_host_key(&self, keys: &[String]) -> bool {
        self.host_keys.iter().any(|key| keys.contains(key))
    }
}

impl LinkRecord {
    /// The jump hosts, and then the host.
    pub fn hops(&self) -> impl Iterator<Item = &Hop> {
        self.jumps.iter().chain([&self.login])
    }
}

impl KeyStore {
    /// `None` for an invalid name.
    pub fn link_file(&self, host: &str) -> Option<PathBuf> {
        Some(self.dir().join(format!("{RECORD_PREFIX}{}", host_file_name(host)?)))
    }

    /// A host whose record is damaged stays on the route ssh, where the damage is reported.
    pub fn route(&self, host: &str) -> Route {
        if self.link_file(host).is_some_and(|file| file.exists()) {
            Route::Ssh
        } else {
            Route::Direct
        }
    }

    /// `None` for a host on the route direct.
    pub fn link(&self, host: &str) -> Result<Option<LinkRecord>, KeyError> {
        let Some(file) = self.link_file(host) else {
            return Ok(None);
        };
        let text = match fs::read(&file) {
            Ok(text) => text,
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
            Err(error) => return Err(KeyError::Io { file, error }),
        };

        let expected = "a valid record of a link; add the host again with csync_wizard";
        serde_json::from_slice(&text).map_err(|_| KeyError::Format { file, expected })
    }

    /// Creates or replaces the record.
    pub fn store_link(&self, host: &str, record: &LinkRecord) -> Result<(), KeyError> {
        let file = self.link_file(host).ok_or_else(|| KeyError::Host(host.into()))?;
        serde_json::to_vec_pretty(record)
            .map_err(io::Error::from)
            .and_then(|text| sys::replace(&file, &text, 0o600))
            .map_err(|error| KeyError::Io { file, error })
    }

    /// The names of the hosts on the route ssh, sorted.
    pub fn linked_hosts(&self) -> io::Result<Vec<String>> {
        let mut names = Vec::new();
        for entry in fs::read_dir(self.dir())? {
            let file = entry?.file_name();
            let name = file.to_str().and_then(|file| file.strip_prefix(RECORD_PREFIX));
            names.extend(name.and_then(host_file_name));
        }
        names.sort();
        Ok(names)
    }
}

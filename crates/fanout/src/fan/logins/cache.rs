//! Remembers the logins that probes have found. After a few refused logins in a row, sshd locks the client's address out
//! (`PerSourcePenalties` in sshd_config(5)). If the file is lost or cannot be written, the hosts are probed again.

use std::collections::BTreeMap;
use std::fs;
use std::path::PathBuf;

use serde::{Deserialize, Serialize};

use super::Login;
use crate::ssh::Ssh;
use crate::ssh::multiplex::socket_dir::{make_private, socket_dir};
use dsau_base::digest::{hex, sha256};
use dsau_base::hosts::Host;
use dsau_base::sys::{self, Paths, clock};

/// The name of the cache, in the directory of the control sockets.
const FILE: &str = "logins";
const LIFETIME_SECONDS: i64 = 24 * 3600;

#[derive(Serialize, Deserialize)]
struct Entry {
    login: Login,
    /// Seconds since the epoch.
    found_at: i64,
}

pub(super) struct Cache {
    path: Option<PathBuf>,
    /// A digest of what else decides whether a login works, such as the agent with its keys.
    context: String,
    entries: BTreeMap<String, Entry>,
    has_changed: bool,
}

impl Cache {
    pub fn read(paths: &Paths, ssh: &Ssh, gateways: &[Host]) -> Cache {
        let path = socket_dir(paths)
            .filter(|dir| make_private(dir).is_ok())
            .map(|dir| dir.join(FILE));
        let bytes = path.as_ref().and_then(|path| fs::read(path).ok()).unwrap_or_default();
        let mut entries: BTreeMap<String, Entry> = serde_json::from_slice(&bytes).unwrap_or_default();
        let now = clock::seconds();
        entries.retain(|_, entry| (now - LIFETIME_SECONDS..=now).contains(&entry.found_at));

        let settings = (
            &ssh.program,
            &ssh.user,
            &ssh.options,
            gateways,
            std::env::var_os("SSH_AUTH_SOCK"),
        );
        let mut context = hex(&sha256(format!("{settings:?}").as_bytes()));
        context.truncate(16);

        Cache {
            path,
            context,
            entries,
            has_changed: false,
        }
    }

    fn key(&self, host: &Host, fallback: &Host) -> String {
        format!("{host} {fallback} {}", self.context)
    }

    pub fn get(&self, host: &Host, fallback: &Host) -> Option<Login> {
        self.entries
            .get(&self.key(host, fallback))
            .map(|entry| entry.login.clone())
    }

    /// Stores a login, unless it is the one that would be tried first anyway: the cached one, or else that of `host` itself.
    pub fn insert(&mut self, host: &Host, fallback: &Host, login: &Login) {
        if *login != self.get(host, fallback).unwrap_or_else(|| Login::of(host)) {
            let entry = Entry {
                login: login.clone(),
                found_at: clock::seconds(),
            };
            self.entries.insert(self.key(host, fallback), entry);
            self.has_changed = true;
        }
    }

    pub fn write(self) {
        if self.has_changed
            && let Some(path) = self.path
            && let Ok(bytes) = serde_json::to_vec(&self.entries)
        {
            let _ = sys::replace(&path, &bytes, 0o600);
        }
    }
}

/// Makes this user's next command probe all of its hosts again.
pub fn forget(paths: &Paths) {
    if let Some(dir) = socket_dir(paths) {
        let _ = fs::remove_file(dir.join(FILE));
    }
}

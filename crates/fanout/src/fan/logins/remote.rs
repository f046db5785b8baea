//! The recorded logins of a master on another machine, as it exports them, and a copy that spares most commands the question.

use std::collections::BTreeMap;
use std::fs;
use std::path::PathBuf;
use std::time::Duration;

use super::Recorded;
use crate::ssh::multiplex::socket_dir::{make_private, socket_dir};
use dsau_base::digest::{hex, sha256};
use dsau_base::hosts::Host;
use dsau_base::sys::{self, Paths};

/// How long a copy is used.
const LIFETIME: Duration = Duration::from_secs(300);

/// For each `[USER@]HOST[:PORT]`, its alias.
pub type LoginTable = BTreeMap<String, Option<String>>;

/// Leaves out the clients that have nothing but a name.
pub fn to_table(clients: &[Recorded]) -> LoginTable {
    clients
        .iter()
        .filter(|client| client.alias.is_some() || client.host.user.is_some() || client.host.port.is_some())
        .map(|client| (client.host.to_string(), client.alias.clone()))
        .collect()
}

/// Leaves out what is not a valid host.
pub fn from_table(table: &LoginTable) -> Vec<Recorded> {
    let recorded = |(login, alias): (&String, &Option<String>)| {
        Some(Recorded {
            host: Host::parse(login).ok()?,
            alias: alias.clone().filter(|alias| Host::named(alias).is_ok()),
        })
    };
    table.iter().filter_map(recorded).collect()
}

fn path(paths: &Paths, master: &Host) -> Option<PathBuf> {
    let dir = socket_dir(paths).filter(|dir| make_private(dir).is_ok())?;
    Some(dir.join(format!(
        "logins-of-{}",
        hex(&sha256(master.to_string().as_bytes())[..8])
    )))
}

/// The copy, whatever its age, and whether it is recent.
pub fn read_copy(paths: &Paths, master: &Host) -> Option<(LoginTable, bool)> {
    let path = path(paths, master)?;
    let is_recent = path
        .metadata()
        .ok()?
        .modified()
        .ok()?
        .elapsed()
        .is_ok_and(|age| age < LIFETIME);
    Some((serde_json::from_slice(&fs::read(path).ok()?).ok()?, is_recent))
}

/// After an error, the next command asks the master again.
pub fn write_copy(paths: &Paths, master: &Host, table: &LoginTable) {
    if let Some(path) = path(paths, master)
        && let Ok(json) = serde_json::to_vec(table)
    {
        let _ = sys::replace(&path, &json, 0o600);
    }
}

//! The keys that the master still trusts after the lines of their hosts were deleted or renamed by hand.
//!
//! No push revokes such a key, because a site that is not strict may rely on hosts that it does not list.

use std::collections::BTreeSet;
use std::net::IpAddr;

use super::{Registry, lines};
use crate::Master;
use crate::history::{CLIENTS, MAX_POLICY};
use dsau_base::hosts::CfrunHosts;
use dsau_base::sys::Paths;
use dsau_base::sys::names::addresses_of;
use dsau_base::text::{normalized_host_name, read_file, same_host};
use dsau_transfer::keys::KeyStore;

/// A trusted key whose name is not in `cfrun.hosts`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct UnlistedKey {
    pub name: String,
    /// The listed host that has this key: its line was renamed, and its key file was not.
    pub new_name: Option<String>,
}

impl UnlistedKey {
    /// The key that is trusted for `name`, unless that is one of the `listed` hosts or has the key of the master.
    pub fn find(
        paths: &Paths,
        name: &str,
        listed: &[String],
        addresses_of: &dyn Fn(&str) -> Vec<IpAddr>,
    ) -> Option<UnlistedKey> {
        let store = KeyStore::at(paths.ppkeys());
        let key_of = |host: &str| match store.named(host) {
            Some(named) => Some(named.key),
            None => store.key_of(host, &addresses_of(host)),
        };
        if listed.iter().any(|host| same_host(host, name)) {
            return None;
        }
        let key = key_of(name)?;
        if store.load_local().is_ok_and(|own| own.public() == key) {
            return None;
        }

        // A key that is only trusted at an address of the name may be that of any host.
        let new_name = listed.iter().find(|host| key_of(host) == Some(key)).cloned();
        let is_named = || store.all_named().iter().any(|named| named.key == key);
        if store.named(name).is_none() && (new_name.is_some() || is_named()) {
            return None;
        }
        Some(UnlistedKey {
            name: name.into(),
            new_name,
        })
    }

    /// The keys of the hosts that have left `cfrun.hosts` since the last push. `registry` must not know of that yet.
    pub(crate) fn since_last_push(master: &Master, registry: Option<&Registry>) -> Vec<UnlistedKey> {
        let Ok(listed) = lines(master) else { return Vec::new() };
        let mut gone = hosts_of_last_push(master).unwrap_or_default();
        gone.extend(registry.iter().flat_map(|registry| registry.identities.keys().cloned()));
        gone.retain(|name| !listed.contains_key(name));

        let addresses = |name: &str| match registry.and_then(|registry| registry.identities.get(name)) {
            Some(record) => record.addresses.clone(),
            None => addresses_of(name),
        };
        let listed = Vec::from_iter(listed.into_keys());
        gone.iter()
            .filter_map(|name| UnlistedKey::find(master.paths(), name, &listed, &addresses))
            .collect()
    }
}

fn hosts_of_last_push(master: &Master) -> Option<BTreeSet<String>> {
    let log = master.push_log().ok()?;
    let tree = log.newest().ok()?;
    let text = log.contents.text(&tree.get(CLIENTS.as_bytes())?.digest, MAX_POLICY)?;
    let list = CfrunHosts::parse(&master.tree().join(CLIENTS), &text, &mut |name, _| read_file(name)).ok()?;
    let names = list
        .hosts
        .iter()
        .map(|host| normalized_host_name(&host.name).into_owned());
    Some(names.collect())
}

//! The public keys of clients that the master trusts.
//!
//! Each key is stored for the addresses of its client. With *roaming*, it is also stored under the client's name, and is then accepted
//! from any address. The key of a client on the route ssh is stored only under its name.

use std::cell::OnceCell;
use std::fs;
use std::net::IpAddr;
use std::path::PathBuf;

use dsau_base::hosts::{CfrunHosts, HostName};
use dsau_base::sys::Paths;
use dsau_base::text::same_host;
use dsau_transfer::keys::{KeyStore, Location, Machine, NamedKey, PublicKey, TrustedKey};

use super::local::{self, USER};
use crate::error::WizardError;
use crate::names::ResolvedHost;
use crate::remote::logins;
use dsau_transfer::route::Route;

/// The prefix of trusted keys in a backup.
pub(crate) const KEY_PREFIX: &str = "key_";

pub(crate) struct Trust<'a> {
    paths: &'a Paths,
    pub store: KeyStore,
    is_roaming: bool,
    /// The valid keys by name.
    named: Vec<NamedKey>,
    /// The keys by address, as they were when they were first needed.
    trusted: OnceCell<Vec<TrustedKey>>,
}

impl<'a> Trust<'a> {
    pub fn read(paths: &'a Paths) -> Self {
        let store = KeyStore::at(paths.ppkeys());
        let stored = store.all_named();
        Trust {
            paths,
            is_roaming: is_roaming(paths),
            named: stored.iter().filter_map(|named| store.named(&named.name)).collect(),
            trusted: OnceCell::new(),
            store,
        }
    }

    /// The name of a host other than `name` under which this key is stored.
    pub fn other_owner(&self, name: &str, key: &PublicKey) -> Option<&str> {
        self.named
            .iter()
            .find(|named| named.key == *key && !same_host(&named.name, name))
            .map(|named| named.name.as_str())
    }

    /// Trusts a key that came over ssh, in the place of the host's earlier one.
    pub fn add(&mut self, host: &ResolvedHost, key: &PublicKey) -> Result<(), WizardError> {
        let is_linked = self.store.route(&host.name) == Route::Ssh;
        let host = &self.with_own_addresses(host);

        // Another host may have had one of these addresses before. It loses the address, and keeps its key under its name.
        for other in self
            .named
            .iter_mut()
            .filter(|other| !same_host(&other.name, &host.name))
        {
            if other.addresses.iter().any(|address| host.addresses.contains(address)) {
                other.addresses.retain(|address| !host.addresses.contains(address));
                self.store.store_named(other)?;
            }
        }

        let earlier_addresses = self.take_from_list(&host.name).map_or_default(|named| named.addresses);
        // Forget where and on which machine the host was last seen. But a client that has moved to another address keeps its recorded
        // location, because that record is the only way to find it.
        if logins::moved_to(self.paths, &host.name).is_none() {
            Location::forget(self.paths, &host.name);
        }

        let failed = WizardError::io(format!("cannot reset the recorded machine of {}", host.name));
        Machine::forget(self.paths, &host.name).map_err(failed)?;
        local::trust(&self.store, &host.addresses, key)?;
        // With roaming, the key is stored by name too, unless it is the master's own: all members of its cluster share that.
        if (self.is_roaming || is_linked) && self.store.load_local()?.public() != *key {
            self.add_name(host, key)?;
        } else {
            self.remove_name(&host.name)?;
        }

        // End the trust at the addresses that the host had before and has no longer.
        let abandoned: Vec<IpAddr> = earlier_addresses
            .into_iter()
            .filter(|old| !host.addresses.contains(old))
            .collect();
        local::distrust(&self.store, &abandoned)
    }

    /// The name of a host on the route ssh may resolve to the address of a router, or of another host.
    fn with_own_addresses(&self, host: &ResolvedHost) -> ResolvedHost {
        let mut host = host.clone();
        if self.store.route(&host.name) == Route::Ssh {
            host.addresses.clear();
        }
        host
    }

    /// Takes a host off the route ssh. Its link ends, and the private keys of its logins are gone.
    pub fn remove_link(&self, name: &str) -> Result<(), WizardError> {
        self.store.link_file(name).map_or(Ok(()), |file| local::remove(&file))
    }

    /// Removes the link and the key of a host, both under its name and for its addresses. An address of the host that another host's
    /// named key lists is left alone.
    pub fn remove(&mut self, host: &ResolvedHost) -> Result<(), WizardError> {
        let host = &self.with_own_addresses(host);
        let mut addresses = self.addresses_of(&host.name);
        self.take_from_list(&host.name);
        let is_free = |address: &&IpAddr| self.named.iter().all(|other| !other.addresses.contains(address));
        addresses.extend(host.addresses.iter().filter(is_free));
        local::distrust(&self.store, &addresses)?;
        self.remove_name(&host.name)
    }

    /// All addresses for which the key with this name is stored.
    fn addresses_of(&self, name: &str) -> Vec<IpAddr> {
        let Some(named) = self.named.iter().find(|named| same_host(&named.name, name)) else {
            return Vec::new();
        };
        let trusted = self
            .trusted
            .get_or_init(|| self.store.all_trusted().unwrap_or_default());
        trusted
            .iter()
            .filter(|entry| entry.user == USER && entry.key == named.key)
            .map(|entry| entry.address)
            .collect()
    }

    /// The files on which the keys of these hosts depend.
    pub fn needed_files(&self, names: &[String]) -> Vec<PathBuf> {
        let mut files = Vec::new();
        for named in self.named.iter().filter(|named| names.contains(&named.name)) {
            files.extend(self.store.named_file(&named.name));
            files.extend(self.store.link_file(&named.name));
            let file = |address: &IpAddr| self.store.trusted_file(USER, *address).ok();
            files.extend(named.addresses.iter().filter_map(file));
        }
        files
    }

    pub fn has_name(&self, name: &str) -> bool {
        self.named.iter().any(|named| same_host(&named.name, name))
    }

    /// The name of the stored key that a full or short name can mean; `None` unless there is exactly one.
    pub fn name_like(&self, name: &str) -> Option<String> {
        let mut alike = self
            .named
            .iter()
            .filter(|named| HostName::new(name).can_mean(&named.name));
        match (alike.next(), alike.next()) {
            (Some(named), None) => Some(named.name.clone()),
            _ => None,
        }
    }

    /// Stores the key of a host, and what is known about its machine, under a further name.
    pub fn copy_name(&mut self, old: &str, new: &str) -> Result<(), WizardError> {
        for directory in [Location::directory(self.paths), Machine::directory(self.paths)] {
            // A failure does no harm, because the client's next connection writes these records again.
            let _ = fs::copy(directory.join(old), directory.join(new));
        }

        let Some(NamedKey { key, addresses, .. }) =
            self.named.iter().find(|named| same_host(&named.name, old)).cloned()
        else {
            return Ok(());
        };

        if let Some(link) = self.store.link(old)? {
            self.store.store_link(new, &link)?;
        }
        let host = ResolvedHost {
            name: new.into(),
            addresses,
        };
        self.add_name(&host, &key)
    }

    /// Removes a named key from the list in memory, and leaves its files.
    fn take_from_list(&mut self, name: &str) -> Option<NamedKey> {
        let position = self.named.iter().position(|named| same_host(&named.name, name))?;
        Some(self.named.swap_remove(position))
    }

    /// Stores a key under the name of its host.
    pub fn add_name(&mut self, host: &ResolvedHost, key: &PublicKey) -> Result<(), WizardError> {
        let named = NamedKey {
            name: host.name.clone(),
            key: *key,
            addresses: host.addresses.clone(),
        };
        self.store.store_named(&named)?;
        self.named.push(named);
        Ok(())
    }

    /// Removes the key that is stored under a name, and the host's link and last location. The key stays trusted for its addresses.
    pub fn remove_name(&mut self, name: &str) -> Result<(), WizardError> {
        self.remove_link(name)?;
        self.take_from_list(name);
        Location::forget(self.paths, name);
        self.store.named_file(name).map_or(Ok(()), |file| local::remove(&file))
    }

    /// The files that may change when hosts with these names and addresses are added or removed: name in a backup, path.
    pub fn files(&self, names: &[String], addresses: &[IpAddr]) -> Result<Vec<(String, PathBuf)>, WizardError> {
        let mut all_names = names.to_vec();
        let mut all_addresses = addresses.to_vec();
        for named in &self.named {
            if names.iter().any(|name| same_host(name, &named.name)) {
                all_addresses.extend(self.addresses_of(&named.name));
            } else if named.addresses.iter().any(|address| addresses.contains(address)) {
                // This other host is about to lose an address, which changes its file too.
                all_names.push(named.name.clone());
            }
        }

        let named = |name: &String| Some((format!("{KEY_PREFIX}@{name}"), self.store.named_file(name)?));
        let mut files: Vec<_> = all_names.iter().filter_map(named).collect();
        let link = |name: &String| Some((format!("{KEY_PREFIX}link@{name}"), self.store.link_file(name)?));
        files.extend(names.iter().filter_map(link));
        for address in all_addresses {
            files.push((
                format!("{KEY_PREFIX}{address}"),
                self.store.trusted_file(USER, address)?,
            ));
        }
        files.sort();
        files.dedup();
        Ok(files)
    }
}

/// Whether clients get keys by name. They do on a master that is not set up yet, because the template says so.
pub(crate) fn is_roaming(paths: &Paths) -> bool {
    let file = paths.master().join("inputs/cfrun.hosts");
    !file.exists() || CfrunHosts::read(&file).is_ok_and(|list| list.host_name_keys)
}

//! A cache of confirmed host names of clients.

use std::collections::HashMap;
use std::net::IpAddr;
use std::sync::{Mutex, PoisonError};
use std::time::{Duration, Instant};

use dsau_base::sys::Paths;
use dsau_transfer::sync::MasterAddress;

/// How long a name is cached. Short, because access rules depend on it.
const MAX_AGE: Duration = Duration::from_secs(60);
/// Addresses in the cache; when it is full it is emptied.
const MAX_ADDRESSES: usize = 10_000;

#[derive(Default)]
pub(super) struct ClientNames(Mutex<HashMap<IpAddr, (Instant, Vec<String>)>>);

impl ClientNames {
    /// The names of an address that lead back to it, see [`dsau_transfer::dns::names_of`]. If it is the address at which the agent of this
    /// host has reached its master, the name that the agent has used for the master is added.
    pub fn of(&self, address: IpAddr, timeout: Duration) -> Vec<String> {
        let cache = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some((looked_up, names)) = cache.get(&address)
            && looked_up.elapsed() < MAX_AGE
        {
            return names.clone();
        }

        // The look-up may take seconds: other clients must not wait for it.
        drop(cache);
        let mut names = dsau_transfer::dns::names_of(address, timeout).confirmed;
        if let Some(master) = MasterAddress::read(&Paths::from_env())
            && master.address == address
            && !names.contains(&master.name)
        {
            names.push(master.name);
        }

        let mut cache = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        if cache.len() >= MAX_ADDRESSES {
            cache.clear();
        }

        // An empty answer may be a temporary failure of DNS, so it is not cached.
        if !names.is_empty() {
            cache.insert(address, (Instant::now(), names.clone()));
        }
        names
    }
}

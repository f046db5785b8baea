//! What all connections of one `cfrun` have in common, so that none of them has to read it or ask a name server.

use std::collections::HashMap;
use std::net::IpAddr;

use dsau_base::hosts::CfrunHost;
use dsau_transfer::sync::{self, CredentialsCache};

pub struct Connector {
    pub(super) credentials: CredentialsCache,
    /// The port of the hosts whose line in `cfrun.hosts` names none.
    pub(super) port: u16,
    addresses: HashMap<String, Vec<IpAddr>>,
}

impl Connector {
    /// `hosts` are names of `cfrun.hosts`, each with the addresses to which it has just resolved.
    pub fn new<'a>(hosts: impl IntoIterator<Item = (&'a str, &'a [IpAddr])>) -> Connector {
        let hosts = hosts.into_iter();
        Connector {
            credentials: CredentialsCache::default(),
            port: sync::port(),
            addresses: hosts.map(|(name, addresses)| (name.into(), addresses.into())).collect(),
        }
    }

    /// Where a host is tried first. The master itself is called at its own address.
    pub(super) fn addresses_of(&self, host: &CfrunHost) -> Vec<IpAddr> {
        if host.own_address.is_some() {
            return Vec::new();
        }
        self.addresses.get(&host.name).cloned().unwrap_or_default()
    }
}

//! The master whose link a host has: `link/master` in the work directory. The host is on the route ssh while the file exists.

use std::fs;
use std::net::IpAddr;

use dsau_base::hosts::HostName;
use dsau_base::sys::Paths;

/// The file has one line: the name of the master, and its addresses.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Uplink {
    /// The key of the master is stored under this name.
    pub name: String,
    /// As the master knows them. They serve rules by address, and need not be reachable from this host.
    pub addresses: Vec<IpAddr>,
}

impl Uplink {
    pub fn read(paths: &Paths) -> Option<Uplink> {
        let text = fs::read_to_string(paths.link().join("master")).ok()?;
        let mut words = text.split_whitespace();
        Some(Uplink {
            name: words.next()?.into(),
            addresses: words.filter_map(|word| word.parse().ok()).collect(),
        })
    }

    /// The uplink, if `server` is the name, the short name or an address of its master.
    pub fn to(paths: &Paths, server: &str) -> Option<Uplink> {
        Uplink::read(paths).filter(|uplink| match server.parse() {
            Ok(address) => uplink.addresses.contains(&address),
            Err(_) => HostName::new(server).can_mean(&uplink.name),
        })
    }
}

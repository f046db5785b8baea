//! The address at which this host has last reached its master. It stands in for a line of /etc/hosts that cloud-init has dropped.

use std::fs;
use std::io;
use std::net::IpAddr;

use dsau_base::sys::{self, Paths};
use dsau_base::text::same_host;

/// The file has one line: the address, and the name.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct MasterAddress {
    pub address: IpAddr,
    pub name: String,
}

impl MasterAddress {
    pub fn read(paths: &Paths) -> Option<MasterAddress> {
        let text = fs::read_to_string(paths.master_address()).ok()?;
        let (address, name) = text.trim().split_once(' ')?;
        Some(MasterAddress {
            address: address.parse().ok()?,
            name: name.into(),
        })
    }

    /// The recorded address, if `server` is the name of the master.
    pub fn of(paths: &Paths, server: &str) -> Option<IpAddr> {
        MasterAddress::read(paths)
            .filter(|master| same_host(&master.name, server))
            .map(|master| master.address)
    }

    /// Records the server from which the policy was fetched, unless it was named by its address or others cannot reach that address.
    pub fn record(paths: &Paths, name: &str, address: IpAddr) -> io::Result<()> {
        let is_useful = sys::names::is_reachable_by_others(address) && name.parse::<IpAddr>().is_err();
        if !is_useful || MasterAddress::of(paths, name) == Some(address) {
            return Ok(());
        }
        sys::replace(&paths.master_address(), format!("{address} {name}\n").as_bytes(), 0o644)
    }
}

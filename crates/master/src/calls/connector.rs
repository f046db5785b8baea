//! How `cfrun` connects to a host. What all its connections have in common is kept, so that none has to read it or ask a name server.

use std::collections::HashMap;
use std::net::IpAddr;

use dsau_base::hosts::CfrunHost;
use dsau_base::sys::Paths;
use dsau_transfer::fsx::SourceError;
use dsau_transfer::sync::{self, CredentialsCache, MasterAddress, Options, Remote};
use dsau_transfer::wire::KEY_NOT_ACCEPTED;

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

/// Connects to the `cfservd` of a host.
///
/// A client stores the key of a highly available master for the address of the package, and for those of the nodes that the cluster had
/// when the client was set up. A node that was added later is therefore accepted only from the address of the package. That address
/// is not tried first, because the `admit` rules and the firewall of a host may name only the nodes.
pub(super) fn connect(name: &str, options: Options) -> Result<Remote, SourceError> {
    sync::connect(name, &options).or_else(|error| {
        let is_unknown_here = matches!(&error, SourceError::Authentication(why) if why.ends_with(KEY_NOT_ACCEPTED));
        if is_unknown_here
            && options.bind.is_none()
            && let Some(address) = package_address(&options.paths)
        {
            let bind = Some(address);
            return sync::connect(name, &Options { bind, ..options }).or(Err(error));
        }
        Err(error)
    })
}

/// The address of the master, if it runs as a package. Its tree is then a link to the file system of that package.
fn package_address(paths: &Paths) -> Option<IpAddr> {
    if !paths.master().is_symlink() {
        return None;
    }
    MasterAddress::read(paths).map(|master| master.address)
}

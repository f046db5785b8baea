//! The master among the hosts of `cfrun.hosts`: it is a client of itself, and a push reaches it like the others.

use std::net::IpAddr;

use bstr::BString;

use crate::tools::cf::policy_check;
use dsau_base::hosts::{CfrunHost, CfrunHosts, HostName, ThisMachine};
use dsau_base::sys::Paths;
use dsau_master::names::{has_own_key, this_machine};
use dsau_policy::facts::HostFacts;
use dsau_transfer::keys::KeyStore;
use dsau_wizard::names::{self, NameService, ResolvedHost, SystemNameService};

/// Adds this machine to the list if csync_wizard has made it a master and it is not listed. On a site that was set up by hand,
/// only listed hosts are called.
pub fn add(list: &mut CfrunHosts, paths: &Paths) {
    if let Some(master) = unlisted_master(list, paths) {
        list.hosts.push(master);
    }
}

fn unlisted_master(list: &CfrunHosts, paths: &Paths) -> Option<CfrunHost> {
    let by_wizard = paths.wizard_answers().exists();
    if list.hosts.is_empty() || !by_wizard || !policy_check::is_master(paths) {
        return None;
    }

    let names = SystemNameService;
    let is_this_system = true;
    let mut this_host = names::find(&names, &names.own()?, is_this_system).ok()?;
    if HostName::new(&this_host.name).domain().is_none() {
        // DNS may be down. The agent remembers the full name of its host for that case, so use that name.
        this_host.name = HostFacts::detect().full.to_ascii_lowercase();
    }

    let machine = ThisMachine {
        name: this_host.name.clone(),
        addresses: names.interfaces(),
        has_own_key: Some(has_own_key),
    };
    let is_loopback = |host: &CfrunHost| host.name.parse().is_ok_and(|address: IpAddr| address.is_loopback());
    let is_listed = list
        .hosts
        .iter()
        .any(|host| HostName::new(&host.name).is_this_machine(&machine) || is_loopback(host));
    if is_listed {
        return None;
    }

    Some(CfrunHost {
        own_address: Some(trusted_address(&this_host, paths)?),
        written: this_host.name.clone(),
        name: this_host.name,
        port: None,
        options: BString::default(),
        aliases: Vec::new(),
        ssh_user: None,
        file: paths.cfrun_hosts(),
        line: 0,
    })
}

/// The position of this machine in `hosts`: the entry that [`add`] has made (it has `own_address`), or else one that names this machine.
pub fn position(hosts: &[&CfrunHost]) -> Option<usize> {
    hosts.iter().position(|host| host.own_address.is_some()).or_else(|| {
        let machine = this_machine(&HostFacts::detect());
        hosts
            .iter()
            .position(|host| HostName::new(&host.name).is_this_machine(&machine))
    })
}

/// An address of this machine for which it has stored its own public key as trusted.
fn trusted_address(this_host: &ResolvedHost, paths: &Paths) -> Option<IpAddr> {
    let store = KeyStore::at(paths.ppkeys());
    let key = store.load_local().ok()?.public();
    let is_trusted = |address: &&IpAddr| matches!(store.trusted("root", **address), Ok(Some(known)) if known == key);
    // A router may not pass a connection to the translated address of the machine that it comes from.
    let interfaces = SystemNameService.interfaces();
    let own = this_host
        .addresses
        .iter()
        .filter(|address| interfaces.contains(address));
    own.chain(&interfaces)
        .chain(&this_host.addresses)
        .find(is_trusted)
        .copied()
}

//! Finds out which of the listed hosts is the master itself.

use std::collections::BTreeSet;

use super::names::is_address;
use super::{Listed, Record, Registry, lines};
use crate::Master;
use crate::names::{single, this_machine};
use dsau_base::hosts::{HostName, ThisMachine};
use dsau_base::sys::names::addresses_of;
use dsau_base::text::{FileError, normalized_host_name, same_host};
use dsau_policy::KnownHost;
use dsau_policy::facts::HostFacts;

impl Registry {
    /// Whether a listed name means this machine. While the name does not resolve, its recorded addresses tell a namesake from this machine.
    fn is_own(&self, name: &str, machine: &ThisMachine) -> bool {
        HostName::new(name).is_machine(machine, &|name| {
            let current = addresses_of(name);
            if current.is_empty() {
                self.known_host(name).addresses.to_vec()
            } else {
                current
            }
        })
    }

    /// The listed host that this machine is, and whose revision and private files it gets. Four tests are tried in turn: the same name,
    /// a shared address, the name `localhost`, and [`Registry::is_own`]. The first test that matches exactly one host decides.
    pub(crate) fn own_name(&self, machine: &ThisMachine) -> Option<&str> {
        let only =
            |fits: &dyn Fn(&KnownHost<'_>) -> bool| single(self.known_hosts().filter(fits)).map(|host| host.name);
        let is_localhost = |host: &KnownHost<'_>| HostName::new(host.name).is_localhost();
        only(&|host| same_host(host.name, &machine.name))
            .or_else(|| only(&|host| host.addresses.iter().any(|address| machine.addresses.contains(address))))
            .or_else(|| only(&is_localhost))
            .or_else(|| only(&|host| !is_address(host.name) && !is_localhost(host) && self.is_own(host.name, machine)))
    }

    /// The listed hosts that are this master: by their names, or by the key that the members of a cluster share.
    pub(crate) fn masters(&self) -> BTreeSet<&str> {
        let machine = this_machine(&HostFacts::detect());
        let matched_by_name: Vec<_> = self
            .identities
            .iter()
            .filter(|(name, _)| self.is_own(name, &machine))
            .collect();
        let is_master = |(name, record): &(&String, &Record)| {
            matched_by_name
                .iter()
                .any(|(master_name, master)| master_name == name || !master.keys.is_disjoint(&record.keys))
        };
        self.identities
            .iter()
            .filter(is_master)
            .map(|(name, _)| name.as_str())
            .collect()
    }

    /// The hosts of `cfrun.hosts`, and the master itself.
    pub(crate) fn listed_hosts(&self, master: &Master) -> Result<Listed, FileError> {
        let mut listed = lines(master)?;
        let machine = this_machine(&HostFacts::detect());
        if !listed.keys().any(|name| self.is_own(name, &machine)) {
            // The master is listed under the name that it already has in the registry, if any.
            let known = self.identities.keys().find(|name| self.is_own(name, &machine));
            listed.insert(
                normalized_host_name(known.unwrap_or(&machine.name)).into_owned(),
                Vec::new(),
            );
        }
        Ok(listed)
    }
}

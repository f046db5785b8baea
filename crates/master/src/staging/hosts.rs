//! How the master recognizes its hosts, and which directories belong to them.

use std::collections::BTreeSet;
use std::net::IpAddr;

use serde::{Deserialize, Serialize};

use super::catalog::is_localhost;
use super::frozen::directories;
use super::targets::Targets;
use super::view::{class_name, host_classes};
use super::{Review, Staging, StagingError};
use crate::groups::addresses_of;
use crate::pushes::{Contents, TreeState};
use dsau_base::hosts::CfrunHosts;
use dsau_base::text::normalized_host_name;
use dsau_policy::Outline;
use dsau_policy::facts::HostFacts;
use dsau_transfer::keys::KeyStore;

/// How the master recognizes a host. Nothing that a client says about itself counts.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Identity {
    /// The addresses of its name.
    pub addresses: Vec<IpAddr>,
    /// The fingerprints of the keys that are trusted for them.
    pub keys: BTreeSet<String>,
}

impl Staging<'_> {
    /// Makes `managed` the known hosts. Addresses and keys are looked up for new ones and for those in `called`.
    pub fn register(&mut self, managed: &[&str], called: &[&str]) {
        let normalized = |names: &[&str]| -> BTreeSet<String> {
            names
                .iter()
                .map(|name| normalized_host_name(name).into_owned())
                .collect()
        };
        let (managed, called) = (normalized(managed), normalized(called));
        let Targets { identities, hosts, .. } = &mut self.targets;
        identities.retain(|name, _| managed.contains(name));
        hosts.retain(|name, _| managed.contains(name));
        let store = KeyStore::at(self.master.paths().ppkeys());
        for name in managed {
            if identities.contains_key(&name) && !called.contains(&name) {
                continue;
            }
            let addresses = addresses_of(&name);
            let keys = addresses
                .iter()
                .filter_map(|address| store.trusted("root", *address).ok().flatten());
            let keys = keys.map(|key| key.fingerprint()).collect();
            let known = identities.entry(name).or_default();
            // A name server that is down does not make a host a stranger.
            if !addresses.is_empty() {
                *known = Identity { addresses, keys };
            }
        }
    }

    fn outline(&self, tree: &TreeState) -> Outline {
        tree.outline("cfagent.conf", &Contents::of(&self.master.records().join("pushes")))
    }

    /// Notes which directories of a tree belong to a host or group.
    pub(super) fn protect(&mut self, tree: &TreeState) {
        let groups = self.outline(tree).groups();
        let hosts = self.targets.identities.keys().flat_map(|name| host_classes(name));
        let owners: BTreeSet<String> = hosts
            .chain(groups.iter().map(|group| class_name(group.as_bytes())))
            .collect();
        self.targets
            .private
            .extend(directories(tree).filter(|name| name != "all" && owners.contains(name)));
    }

    /// Compares a frozen tree with the default revision.
    pub fn review(&self, frozen: &TreeState) -> Result<Review, StagingError> {
        let old = self
            .master
            .push_log()?
            .tree(self.targets.default.revision)
            .ok()
            .flatten();
        Ok(Review::of(
            &old.unwrap_or_default(),
            frozen,
            &self.outline(frozen),
            &self.targets,
        ))
    }

    /// Registers the hosts of `cfrun.hosts` and the master itself, and protects their directories.
    pub(super) fn register_listed(&mut self) -> Result<(), StagingError> {
        let file = self.master.tree().join("inputs/cfrun.hosts");
        let list = if file.exists() {
            CfrunHosts::read(&file)?.hosts
        } else {
            Vec::new()
        };
        let mut names: Vec<String> = list.into_iter().map(|host| host.name).collect();
        let own = HostFacts::detect();
        let is_own = |name: &&String| {
            let is_own_address = own
                .interfaces
                .iter()
                .any(|interface| name.parse() == Ok(interface.address));
            is_own_address || is_localhost(name) || host_classes(name)[1] == class_name(own.short.as_bytes())
        };
        if !names.iter().any(|name| is_own(&name)) {
            // Under the name that cfrun has given it.
            names.push(self.targets.identities.keys().find(is_own).unwrap_or(&own.full).clone());
        }
        let names: Vec<&str> = names.iter().map(String::as_str).collect();
        self.register(&names, &names);
        for revision in self.targets.current() {
            if let Some(tree) = self.master.push_log()?.tree(revision)? {
                self.protect(&tree);
            }
        }
        Ok(())
    }
}

//! How the master recognizes its hosts, and which directories belong to them.

pub(super) mod access;
mod addresses;
mod aliases;
pub(super) mod group_members;
pub(super) mod names;
mod server_policy;

use std::cell::LazyCell;
use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;

use bstr::ByteSlice;
use serde::{Deserialize, Serialize};

use super::catalog::is_localhost;
use super::frozen::{private_files, top_names, value_classes};
use super::targets::Targets;
use super::view::{class_name, host_classes};
use super::{Staging, StagingError};
use crate::Master;
use crate::pushes::{Contents, TreeState};
use access::{is_address_class, network_key};
use dsau_base::hosts::CfrunHosts;
use dsau_base::sys::Paths;
use dsau_base::text::normalized_host_name;
use dsau_policy::Outline;
use dsau_policy::facts::HostFacts;
use dsau_transfer::keys::KeyStore;
use names::{is_in_domain_or_network, own_directories};

/// The directories of `master_files` from which the shipped examples copy single files and trees.
pub(super) const MACHINE_DIRECTORIES: [&str; 3] = ["etc", "home", "opt"];

/// How the master recognizes a host. Nothing that a client says about itself counts.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Identity {
    /// The addresses of its name.
    pub addresses: Vec<IpAddr>,
    /// The fingerprints of the keys that are trusted for the name, or else for the addresses.
    pub keys: BTreeSet<String>,
    /// The name under which its key is stored, if `cfrun.hosts` has given it another one since.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub key_name: Option<String>,
    /// The other names of the addresses, forward-confirmed. `None` until they are looked up.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub aliases: Option<Vec<String>>,
    /// The names that it has had before. It can get them back, until another host gains one.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub former_aliases: BTreeSet<String>,
    /// The aliases that another host has gained since they were confirmed for this one. It cannot get them back.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub contested: BTreeSet<String>,
    /// Confirmed names whose directory has belonged to another host. They give it nothing, but can exclude it from a group.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub withheld: BTreeSet<String>,
    /// When it was listed, the directory of its short name belonged to an alias of another host. It never gets that directory.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub lacks_short_name: bool,
}

/// Removed hosts that are remembered.
const MAX_FORMER: usize = 256;

/// A host that was taken out of `cfrun.hosts`. It keeps its target, as one that is off does: it may come back, and must then revert
/// what was withdrawn.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct FormerHost {
    pub name: String,
    keys: BTreeSet<String>,
    /// As it was at the removal.
    #[serde(default)]
    last: Identity,
}

impl Targets {
    /// See [`Staging::register`].
    pub(super) fn register_hosts(&mut self, paths: &Paths, managed: &[&str], called: &[&str]) {
        let normalized = |names: &[&str]| -> BTreeSet<String> {
            names
                .iter()
                .map(|name| normalized_host_name(name).into_owned())
                .collect()
        };
        let (managed, called) = (normalized(managed), normalized(called));
        self.retire_unlisted(&managed);
        let renamed = self.renamed(
            paths,
            managed
                .iter()
                .filter(|name| called.contains(*name) || !self.identities.contains_key(*name)),
        );
        if !renamed.is_empty() {
            self.retire_unlisted(&(&managed - &renamed));
        }
        let known = |name: &String| self.identities.get(name);
        let added = Vec::from_iter(managed.iter().filter(|name| known(name).is_none()).cloned());
        let is_due = |name: &String| known(name).is_none_or(|known| known.aliases.is_none()) || called.contains(name);
        let due = managed.into_iter().filter(is_due).collect();
        let stale = self.resolve(paths, due);
        self.assign_names(&added, &stale, &names::look_up_names);
        added.iter().for_each(|name| self.follow_rename(name));
        self.former.drain(..self.former.len().saturating_sub(MAX_FORMER));
        let former = |name: &String| self.former.iter().any(|host| host.name == *name);
        self.hosts
            .retain(|name, _| self.identities.contains_key(name) || former(name));
    }

    /// The listed names that have passed from one machine to another together with a key file, as far as `names` lead to them. What is
    /// known about a machine follows its key.
    fn renamed<'n>(&self, paths: &Paths, names: impl Iterator<Item = &'n String>) -> BTreeSet<String> {
        let store = KeyStore::at(paths.ppkeys());
        let key_of = |name: &str| store.named(name).map(|named| named.key.fingerprint());
        let by_key = LazyCell::new(|| {
            let hosts = self.identities.iter();
            BTreeMap::from_iter(hosts.flat_map(|(name, known)| known.keys.iter().map(move |key| (key, name))))
        });
        let (mut renamed, mut pending) = (BTreeSet::new(), Vec::from_iter(names.cloned()));
        while let Some(name) = pending.pop() {
            let is_new = |key: &String| self.identities.get(&name).is_none_or(|known| !known.keys.contains(key));
            if let Some(key) = key_of(&name).filter(is_new)
                && let Some(&old) = by_key.get(&key)
                && key_of(old) != Some(key)
            {
                pending.extend(renamed.insert(old.clone()).then(|| old.clone()));
                renamed.insert(name);
            }
        }
        renamed
    }

    fn retire_unlisted(&mut self, managed: &BTreeSet<String>) {
        let is_listed = |(name, _): &(String, Identity)| managed.contains(name);
        let (listed, removed): (BTreeMap<_, _>, _) =
            std::mem::take(&mut self.identities).into_iter().partition(is_listed);
        self.identities = listed;
        for (name, mut last) in removed {
            last.former_aliases.insert(name.clone());
            self.former.retain(|host| host.name != name);
            let keys = last.keys.clone();
            self.former.push(FormerHost { name, keys, last });
        }
    }

    /// Gives a new name the target of the former host that had its key.
    fn follow_rename(&mut self, name: &str) {
        let Some(new) = self.identities.get(name) else { return };
        let with_key = self.former.iter().rposition(|host| !new.keys.is_disjoint(&host.keys));
        let Some(at) = with_key.filter(|at| self.former[*at].name != name) else {
            return;
        };
        let namesakes = self.former.iter().enumerate().filter(|(_, host)| host.name == name);
        // The machine that had the name may come back too. No host is called like a fingerprint.
        let mut renames =
            Vec::from_iter(namesakes.map(|(at, host)| (at, host.keys.first().cloned().unwrap_or_default())));
        renames.push((at, name.into()));
        for (at, name) in renames {
            let old = std::mem::replace(&mut self.former[at].name, name.clone());
            if let Some(target) = self.hosts.remove(&old).filter(|_| !name.is_empty()) {
                self.hosts.insert(name, target);
            }
        }
    }

    /// Whether a host was taken out of `cfrun.hosts`, and has not come back.
    pub(super) fn is_removed(&self, name: &str) -> bool {
        !self.identities.contains_key(name) && self.former.iter().any(|host| host.name == name)
    }

    /// Notes which directories of a tree belong to a host or group. Those of a domain or network count if they have private files.
    pub(super) fn protect_directories(&mut self, tree: &TreeState, outline: &Outline) {
        let groups = outline.groups();
        let groups = groups.iter().map(|group| class_name(group.as_bytes()));
        let listed: BTreeSet<String> = self
            .identities
            .keys()
            .flat_map(|name| host_classes(name))
            .chain(groups)
            .collect();
        let spellings: BTreeSet<String> = self.known_hosts().flat_map(own_directories).collect();
        let private_files = private_files(tree);
        for name in top_names(tree).chain(value_classes(tree)) {
            let (name, class) = (name.as_bstr(), class_name(&name));
            let has_private_files = private_files.contains_key(name);
            // An alias is a weaker claim than a line in `cfrun.hosts`: `home` or `debian` in /etc/hosts does not take that directory.
            let is_public = MACHINE_DIRECTORIES.contains(&class.as_str()) || outline.is_declared_public(name);
            let is_system = Outline::is_hard_class(name) && !is_address_class(name) && !has_private_files;
            if class == "all" {
                continue;
            }
            if listed.contains(&class) || spellings.contains(&class) && !is_public && !is_system {
                self.private.insert(class);
            } else if has_private_files
                && !is_public
                && self.known_hosts().any(|host| is_in_domain_or_network(host, &class))
            {
                self.private.insert(network_key(&class));
            }
        }
    }
}

/// Whether a name of `cfrun.hosts` is that of this machine.
fn is_own_name(name: &str, own: &HostFacts) -> bool {
    let is_own_address = own
        .interfaces
        .iter()
        .any(|interface| name.parse() == Ok(interface.address));
    is_own_address || is_localhost(name) || host_classes(name)[1] == class_name(own.short.as_bytes())
}

/// The hosts of `cfrun.hosts` and the master itself.
pub(super) fn listed_hosts(master: &Master, targets: &Targets) -> Result<Vec<String>, StagingError> {
    let file = master.tree().join("inputs/cfrun.hosts");
    let list = if file.exists() {
        CfrunHosts::read(&file)?.hosts
    } else {
        Vec::new()
    };
    let mut names: Vec<String> = list.into_iter().map(|host| host.name).collect();
    let own = HostFacts::detect();
    let is_own = |name: &&String| is_own_name(name, &own);
    if !names.iter().any(|name| is_own(&name)) {
        // Under the name that cfrun has given it.
        names.push(targets.identities.keys().find(is_own).unwrap_or(&own.full).clone());
    }
    Ok(names)
}

impl Staging<'_> {
    /// Makes `managed` the known hosts. Addresses, names and keys are looked up for new ones and for those in `called`.
    pub fn register(&mut self, managed: &[&str], called: &[&str]) {
        self.targets.register_hosts(self.master.paths(), managed, called);
    }

    /// Notes which directories of a tree are private.
    pub(super) fn protect(&mut self, tree: &TreeState) {
        let outline = tree.outline("cfagent.conf", &Contents::of(&self.master.records().join("pushes")));
        self.targets.protect_directories(tree, &outline);
    }

    /// Registers the hosts of `cfrun.hosts` and the master itself, and protects their directories.
    pub(super) fn register_listed(&mut self) -> Result<(), StagingError> {
        let names = listed_hosts(self.master, &self.targets)?;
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

//! Decides which directories of `master_files` and which roles a host is served. The server, the review and `cfshow` all ask here.

use std::cell::RefCell;
use std::collections::{BTreeSet, HashMap};

use bstr::{BStr, BString, ByteSlice};

use super::names::{is_in_domain_or_network, own_directories};
use super::{MACHINE_DIRECTORIES, Registry};
use crate::history::{TreeState, class_name, private_files, top_names, value_classes};
use dsau_base::hosts::HostName;
use dsau_policy::facts::Identity;
use dsau_policy::role_paths::RolePath;
use dsau_policy::{KnownHost, Membership, Memberships, Outline, canonify};

/// The policy of one revision, and the hosts of the master.
pub(crate) struct Site<'a> {
    pub outline: &'a Outline,
    pub groups: &'a BTreeSet<String>,
    pub registry: &'a Registry,
    /// Caches [`Site::address_class`].
    known_networks: RefCell<HashMap<BString, bool>>,
}

/// The directories and groups of one host, in one revision.
pub(crate) struct Access {
    /// Its own directories, as class names in lower case.
    pub own: Vec<String>,
    pub groups: Memberships,
}

impl Registry {
    /// What is known about a host. An empty name is a host that the master does not recognize.
    pub(crate) fn known_host<'a>(&'a self, name: &'a str) -> KnownHost<'a> {
        let identity = self.identities.get(name);
        identity.map_or(
            KnownHost {
                name,
                ..KnownHost::default()
            },
            |identity| identity.host(name),
        )
    }

    pub(crate) fn known_hosts(&self) -> impl Iterator<Item = KnownHost<'_>> {
        self.identities.iter().map(|(name, identity)| identity.host(name))
    }

    /// Notes which directories of a tree belong to a host or group. Those of a domain or network count if they have private files.
    pub(crate) fn protect_directories(&mut self, tree: &TreeState, outline: &Outline) {
        let groups = outline.groups();
        let groups = groups.iter().map(|group| class_name(group.as_bytes()));
        let listed: BTreeSet<String> = self
            .identities
            .keys()
            .flat_map(|name| HostName::new(name).own_classes())
            .chain(groups)
            .collect();

        let spellings: BTreeSet<String> = self.known_hosts().flat_map(own_directories).collect();
        let private_files = private_files(tree);
        for name in top_names(tree).chain(value_classes(tree)) {
            let class = class_name(&name);
            let name = name.as_bstr();
            let has_private_files = private_files.contains_key(name);
            let is_public = MACHINE_DIRECTORIES.contains(&class.as_str()) || outline.is_declared_public(name);
            let is_system = Outline::is_hard_class(name) && !is_address_class(name) && !has_private_files;
            if class == "all" {
                continue;
            }

            // A listed host or a group always owns the directory of its name. An alias or address is a weaker claim: `home` or `debian` in
            // /etc/hosts does not take that directory.
            let is_claimed_by_alias = spellings.contains(&class) && !is_public && !is_system;
            if listed.contains(&class) || is_claimed_by_alias {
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

impl<'a> Site<'a> {
    pub fn new(outline: &'a Outline, groups: &'a BTreeSet<String>, registry: &'a Registry) -> Self {
        Site {
            outline,
            groups,
            registry,
            known_networks: RefCell::default(),
        }
    }

    /// Decides a class such as `ipv4_10_1` for a host that has no recorded address in that network. If another host has one, the master
    /// can see the network, and the answer is no. Otherwise hosts may have interfaces there that the master cannot see, and the result is
    /// `None`, as for a class that is no address.
    pub fn address_class(&self, class: &BStr) -> Option<Membership> {
        if !is_address_class(class) {
            return None;
        }
        let is_known = || self.registry.known_hosts().any(|host| host.has_address_class(class));
        let mut known = self.known_networks.borrow_mut();
        let has_known_host = *known.entry(class.into()).or_insert_with(is_known);
        has_known_host.then_some(Membership::No)
    }

    /// Whether a directory is served only to the hosts that own it, as `web1` owns `master_files/web1`; see [`Access::own`].
    pub fn is_for_owners(&self, directory: &BStr) -> bool {
        let is_group = self.groups.contains(&*canonify(directory).to_str_lossy());
        directory != "all"
            && !is_group
            && is_of_host(directory, self.outline, self.registry)
            && !self.outline.is_declared_public(directory)
    }

    /// The aliases of a host, together with the names that it was refused as aliases because of a conflict. Returns `None` if it was
    /// refused no name.
    fn all_aliases(&self, host: KnownHost<'_>) -> Option<Vec<String>> {
        let conflicts = &self.registry.identities.get(host.name)?.conflicts;
        (!conflicts.is_empty()).then(|| host.aliases.iter().chain(conflicts).cloned().collect())
    }

    pub fn has_class(&self, host: KnownHost<'_>, class: &BStr) -> Membership {
        let decide_class = |class: &BStr| self.address_class(class);
        let with = |aliases: &[String]| {
            self.outline
                .classes_with(KnownHost { aliases, ..host }, &decide_class)
                .has(class)
        };
        // A name that the host was refused gives it no class, but can exclude it from one.
        match self.all_aliases(host).map(|aliases| with(&aliases)) {
            Some(Membership::No) => Membership::No,
            _ => with(host.aliases),
        }
    }

    /// What a strict site tells a host about itself.
    pub fn identity(&self, host: KnownHost<'_>, access: &Access) -> Identity {
        let classes = self.outline.classes_with(host, &|_| None);
        let own = classes.by_alias().filter(|class| !is_shared(class, self.outline));
        Identity {
            name: host.name.into(),
            aliases: host.aliases.to_vec(),
            classes: Vec::from_iter(BTreeSet::from_iter(own.map(ToString::to_string))),
            addresses: host.addresses.to_vec(),
            roles: access.roles(self.outline).cloned().collect(),
            expands_ranges: self.outline.has_ranges(),
        }
    }

    /// The groups and directories of a host.
    pub fn access(&self, host: KnownHost<'_>) -> Access {
        let decide_class = |class: &BStr| self.address_class(class);
        let classes = self.outline.classes_with(host, &decide_class);
        let mut groups = classes.memberships();
        if let Some(certain) = self.outline.classes_without_variable_imports(host, &decide_class) {
            // Whether the host reads a file that is imported by a variable is unknown. Such a file does not make the host a possible member
            // of a group from which the other files exclude it.
            for (group, membership) in classes.memberships().possible() {
                if membership == Membership::Unknown && certain.group(group) == Some(Membership::No) {
                    groups.set(group, Membership::No);
                }
            }
        }

        // A name that the host was refused gives it no group, but can exclude it from one.
        if let Some(aliases) = &self.all_aliases(host) {
            let with_all = self.outline.classes_with(KnownHost { aliases, ..host }, &decide_class);
            for (group, _) in classes.memberships().possible() {
                if with_all.group(group) == Some(Membership::No) {
                    groups.set(group, Membership::No);
                }
            }
        }

        let mut own = own_directories(host);
        if self
            .registry
            .identities
            .get(host.name)
            .is_some_and(|known| known.lacks_short_name)
        {
            let [_, short] = HostName::new(host.name).own_classes();
            own.retain(|class| *class != short);
        }
        Access { own, groups }
    }
}

impl Access {
    /// Whether the host has a role, or may find that it has.
    pub fn may_have_role(&self, role: &str) -> bool {
        self.groups
            .get(role)
            .is_some_and(|membership| membership != Membership::No)
    }

    pub fn roles<'o>(&self, outline: &'o Outline) -> impl Iterator<Item = &'o String> {
        outline.roles().iter().filter(|role| self.may_have_role(role))
    }

    /// Whether the host gets the secrets of a class. It must be a listed one, and have the class for certain.
    pub fn is_entrusted(&self, class: &BStr, host: KnownHost<'_>) -> bool {
        let is_member = match self.groups.get(canonify(class)) {
            Some(membership) => {
                membership == Membership::Yes || HostName::new(host.name).own_classes().contains(&class_name(class))
            }
            None => class == "all" || self.own.contains(&class_name(class)),
        };
        is_member && !host.name.is_empty()
    }

    /// Whether `host`, for which this value was made, is served a name in `master_files`, or `roles/NAME`.
    pub fn is_served(&self, directory: &BStr, host: KnownHost<'_>, outline: &Outline, registry: &Registry) -> bool {
        if directory == "all" {
            return true;
        }
        if let Some(path) = RolePath::of(directory) {
            return self.may_have_role(path.role);
        }

        let class = class_name(directory);
        // The directory of a group is served to its possible members, and to a host that has the name of the group.
        if let Some(membership) = self.groups.get(canonify(directory)) {
            return membership != Membership::No || HostName::new(host.name).own_classes().contains(&class);
        }

        // The directory of a host is served to that host, and a private one of a domain or network to the hosts in it. The rest is for all.
        let is_entitled = if is_of_host(directory, outline, registry) {
            self.own.contains(&class)
        } else {
            !registry.private.contains(&network_key(&class)) || is_in_domain_or_network(host, &class)
        };
        is_entitled || outline.is_declared_public(directory)
    }
}

/// Whether a name that is no group belongs or belonged to a host.
fn is_of_host(directory: &BStr, outline: &Outline, registry: &Registry) -> bool {
    registry.private.contains(&class_name(directory)) || is_named_host(directory, outline)
}

/// Whether a strict policy has this name as a host in a group. Its files are private before the host is added.
pub(crate) fn is_named_host(directory: &BStr, outline: &Outline) -> bool {
    outline.site_rules().names_from_master && outline.names_host(directory) && !is_shared(directory, outline)
}

/// Whether a directory is for all hosts, even if one has such an alias.
fn is_shared(directory: &BStr, outline: &Outline) -> bool {
    MACHINE_DIRECTORIES.iter().any(|name| directory == name) || outline.is_declared_public(directory)
}

/// The key of the directory of a domain or network in the set of private directories. The dot keeps it apart from the key of a host with
/// the same name: the directory of the host `b.c` must not be served to `a.b.c`, as that of the domain `b.c` would be.
pub(crate) fn network_key(class: &str) -> String {
    format!(".{class}")
}

/// Whether a class has the form of an address or network, such as `ipv4_10_1` or `10_1_2`.
pub(crate) fn is_address_class(class: &BStr) -> bool {
    let is_number = |part: &[u8]| !part.is_empty() && part.iter().all(u8::is_ascii_digit);
    match class.strip_prefix(b"ipv4_") {
        Some(numbers) => numbers.split_str("_").all(is_number),
        None => class.split_str("_").count() >= 3 && class.split_str("_").all(is_number),
    }
}

/// The groups that a host certainly has.
pub(crate) fn groups_of(outline: &Outline, registry: &Registry, host: KnownHost<'_>) -> Vec<String> {
    let names = outline.groups();
    let groups = Site::new(outline, &names, registry).access(host).groups;
    names
        .into_iter()
        .filter(|group| groups.get(group) == Some(Membership::Yes))
        .collect()
}

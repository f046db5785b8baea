//! Finds the owner of each directory of `master_files`, and the doubts about it.
//!
//! The *owner* is what the name of the directory stands for, such as a host or a group. It decides which hosts are served the directory. A
//! file is *private* if not every user may read it.

use std::cell::{LazyCell, OnceCell};
use std::collections::{BTreeMap, BTreeSet};

use bstr::{BStr, BString, ByteSlice};
use serde::Serialize;

use super::Warning;
use super::refusal::{AudienceRefusal, Cause};
use crate::history::{
    Inputs, ObjectKind, TreeState, VALUES, class_name, path_of, private_files, top_names, value_classes,
};
use crate::registry::MACHINE_DIRECTORIES;
use crate::registry::access::{Access, Site, is_address_class, is_named_host, network_key};
use crate::registry::names::{is_in_domain_or_network, is_nameless, own_directories};
use crate::staging::frozen::below;
use dsau_base::hosts::HostName;
use dsau_base::sys::names::addresses_of;
use dsau_policy::role_paths::ROLES;
use dsau_policy::{KnownHost, Membership, Outline, canonify};

/// What the name of a directory stands for.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "snake_case")]
pub enum Owner {
    /// `all`, a directory of the shipped examples, one in `PublicDirectories`, or a domain or network without private files.
    Public,
    Host,
    Group,
    /// A domain or network, such as `example_com` or `ipv4_10_1`.
    Network,
    /// A class that only hosts can evaluate, such as `debian`.
    HardClass,
    /// A host or group that no longer exists.
    Removed,
    Unknown,
}

/// What the master concludes about one directory.
pub(super) struct DirectoryVerdict {
    pub directory: BString,
    pub owner: Owner,
    pub private_files: usize,
    pub warning: Option<Warning>,
    pub refusal: Option<AudienceRefusal>,
}

impl DirectoryVerdict {
    /// `checked` is a result of [`Privacy::check`]: an optional warning, or the cause of a refusal.
    fn new(
        directory: BString,
        owner: Owner,
        private_files: usize,
        checked: Result<Option<Warning>, Cause>,
    ) -> DirectoryVerdict {
        let (warning, cause) = match checked {
            Ok(warning) => (warning, None),
            Err(cause) => (None, Some(cause)),
        };
        DirectoryVerdict {
            refusal: cause.map(|cause| AudienceRefusal {
                directory: directory.clone(),
                cause,
            }),
            directory,
            owner,
            private_files,
            warning,
        }
    }
}

/// Judges who may read the directories of one tree, by its policy and the registry of hosts.
pub(super) struct Privacy<'a> {
    tree: &'a TreeState,
    pub site: Site<'a>,
    inputs: &'a Inputs<'a>,
    /// The directories of all hosts, as class names in lower case.
    host_directories: BTreeSet<String>,
    /// The short names that several listed hosts have.
    shared_names: BTreeSet<String>,
    access: OnceCell<Vec<(KnownHost<'a>, Access)>>,
    /// See [`Privacy::find_open_groups`].
    open_groups: OnceCell<BTreeMap<String, Cause>>,
    /// By group: the result of [`Privacy::vague_host`].
    vague_groups: OnceCell<BTreeMap<BString, &'a str>>,
}

impl<'a> Privacy<'a> {
    /// `inputs` has read the policy of `site`.
    pub fn new(tree: &'a TreeState, site: Site<'a>, inputs: &'a Inputs<'a>) -> Self {
        let mut seen = BTreeSet::new();
        let short_names = site
            .registry
            .known_hosts()
            .map(|host| HostName::new(host.name).own_classes())
            .map(|[_, short]| short);
        Privacy {
            tree,
            shared_names: short_names.filter(|name| !seen.insert(name.clone())).collect(),
            host_directories: site.registry.known_hosts().flat_map(own_directories).collect(),
            site,
            inputs,
            access: OnceCell::new(),
            open_groups: OnceCell::new(),
            vague_groups: OnceCell::new(),
        }
    }

    /// The known hosts with their access. It is evaluated once for each host, however many directories there are.
    pub fn hosts(&self) -> &[(KnownHost<'a>, Access)] {
        let hosts = self.site.registry.known_hosts();
        self.access
            .get_or_init(|| hosts.map(|host| (host, self.site.access(host))).collect())
    }

    /// The first host whose membership of a group the master cannot determine. It is found for all groups at once.
    fn vague_host(&self, group: &[u8]) -> Option<&str> {
        let find = || {
            let mut vague = BTreeMap::new();
            for host in self.site.registry.known_hosts() {
                for (group, membership) in self.site.access(host).groups.possible() {
                    if membership == Membership::Unknown {
                        vague.entry(group.into()).or_insert(host.name);
                    }
                }
            }
            vague
        };
        self.vague_groups.get_or_init(find).get(group).copied()
    }

    /// The verdicts about the directories of `master_files`, and about the roles.
    pub fn findings(&self) -> Vec<DirectoryVerdict> {
        let mut private = private_files(self.tree);
        let is_directory = |name: &BString| {
            let object = self.tree.get(&[b"master_files/", name.as_slice()].concat());
            object.is_some_and(|object| object.kind == ObjectKind::Dir)
        };
        let finding = |directory: BString| {
            let files = private.remove(&directory).unwrap_or_default();
            let owner = self.owner(directory.as_bstr());
            let checked = self.check(directory.as_bstr(), owner, &files);
            DirectoryVerdict::new(directory, owner, files.len(), checked)
        };
        top_names(self.tree)
            .filter(is_directory)
            .map(finding)
            .chain(
                self.site
                    .outline
                    .roles()
                    .iter()
                    .map(|role| self.finding_about_role(role)),
            )
            .collect()
    }

    /// A role is served like the directory of its group, and to no host if there is no such group.
    fn finding_about_role(&self, role: &str) -> DirectoryVerdict {
        let directory = format!("{ROLES}/{role}");
        let inside = self.tree.below(&directory);
        let files: Vec<_> = inside
            .objects
            .keys()
            .map(|key| path_of(&format!("{directory}/{key}")))
            .filter(|path| self.tree.is_private(path))
            .collect();
        let checked = self.check(role.into(), Owner::Group, &files);
        DirectoryVerdict::new(directory.into(), Owner::Group, files.len(), checked)
    }

    /// As [`Privacy::findings`], for `values/CLASS.toml`, or else `values/CLASS`.
    pub fn findings_about_values(&self) -> Vec<DirectoryVerdict> {
        value_classes(self.tree)
            .into_iter()
            .filter_map(|class| self.finding_about_values(class))
            .collect()
    }

    fn finding_about_values(&self, class: BString) -> Option<DirectoryVerdict> {
        let plain_file = BString::from(format!("{VALUES}/{class}.toml"));
        let secrets = BString::from(format!("{VALUES}/{class}"));
        let has_plain = self.tree.get(&plain_file).is_some();
        if !has_plain && self.tree.get(&secrets)?.kind != ObjectKind::Dir {
            return None;
        }

        let file = if has_plain { plain_file } else { secrets };
        let mut private = Vec::new();
        if has_plain && self.tree.is_private(&file) {
            private.push(file.clone());
        }

        let owner = self.owner(class.as_bstr());
        // `values/CLASS.toml` has the plain values, and the directory `values/CLASS` the secrets.
        let is_confidential = !has_plain || !private.is_empty();
        let checked = match owner {
            _ if class.starts_with(b".") => return None,
            Owner::Removed => Ok(Some(Warning::AbandonedValues(file))),
            Owner::Host if self.shared_names.contains(&class_name(&class)) && is_confidential => {
                Ok(Some(Warning::Namesakes(file)))
            }
            // `doubt_about_secrets` judges the secrets of all other owners.
            _ if !has_plain && owner != Owner::Host => return None,
            Owner::Unknown if !private.is_empty() => Err(Cause::UnknownOwner(file)),
            // The policy uses this class, so the name is no mistake.
            Owner::Unknown if self.site.outline.asks_for(canonify(&class).as_bstr()) => Ok(None),
            Owner::Unknown => Ok(Some(Warning::UnownedValues(file))),
            _ => self.check(class.as_bstr(), owner, &private).map(|warning| {
                let is_miscased = owner == Owner::Host && self.is_miscased(&class);
                warning.or(is_miscased.then_some(Warning::MiscasedValues(file)))
            }),
        };
        Some(DirectoryVerdict::new(class, owner, private.len(), checked))
    }

    /// A warning if a host would get other directories or groups with these aliases.
    pub fn other_names(&self, name: &str, aliases: &[String]) -> Option<Warning> {
        let recorded = self.site.registry.known_host(name);
        let [old, new] = [recorded, KnownHost { aliases, ..recorded }].map(|host| self.site.access(host));
        let mut directories = top_names(self.tree)
            .chain(value_classes(self.tree))
            .map(|name| class_name(&name))
            .filter(|class| old.own.contains(class) != new.own.contains(class));
        let mut groups = self
            .site
            .groups
            .iter()
            .filter(|group| old.groups.get(group) != new.groups.get(group));
        let class = directories.next().or_else(|| groups.next().cloned())?;
        Some(Warning::OtherNames {
            host: name.into(),
            class,
        })
    }

    /// Whether a name has capitals that no host has. The master serves it, but classes are case-sensitive.
    fn is_miscased(&self, name: &BString) -> bool {
        let class = canonify(name);
        class.iter().any(u8::is_ascii_uppercase)
            && !self
                .hosts()
                .iter()
                .any(|(host, _)| canonify(host.name.as_bytes()).starts_with(&class))
    }

    /// Why the master cannot tell which hosts get the secrets of a class; `None` if it can tell.
    pub fn doubt_about_secrets(&self, class: &BStr) -> Option<String> {
        let group = canonify(class).to_string();
        match self.owner(class) {
            _ if class == "all" => None,
            Owner::Host | Owner::Removed => None,
            Owner::Group => match self.vague_host(group.as_bytes()) {
                Some(host) => Some(format!("only {host} can tell whether it has the class {class}")),
                None => {
                    let open_groups = self.open_groups.get_or_init(|| self.find_open_groups());
                    let refusal = AudienceRefusal {
                        directory: class.into(),
                        cause: open_groups.get(&group)?.clone(),
                    };
                    Some(refusal.to_string().replace("master_files/", ""))
                }
            },
            _ => Some(format!(
                "{class} is neither a listed host nor a group that the master can evaluate"
            )),
        }
    }

    fn owner(&self, directory: &BStr) -> Owner {
        let Site {
            outline,
            groups,
            registry,
            ..
        } = &self.site;
        let class = canonify(directory);
        let lower = class_name(directory);
        let is_restricted = registry.private.contains(&lower);
        // The registry keeps a directory private after its host has gone, so a private directory belongs to a host only if a listed host
        // has its name. Any other directory belongs to a host if a strict policy has that name as a member of a group.
        let is_of_host = || {
            if is_restricted {
                self.host_directories.contains(&lower)
            } else {
                is_named_host(directory, outline)
            }
        };

        if directory == "all" {
            Owner::Public
        } else if groups.contains(&*class.to_str_lossy()) {
            Owner::Group
        } else if is_of_host() {
            Owner::Host
        } else if outline.is_declared_public(directory) {
            Owner::Public
        } else if is_restricted {
            Owner::Removed
        } else if registry.private.contains(&network_key(&lower)) {
            Owner::Network
        } else if registry.known_hosts().any(|host| is_in_domain_or_network(host, &lower))
            || MACHINE_DIRECTORIES.iter().any(|name| directory == name)
        {
            Owner::Public
        } else if Outline::is_hard_class(class.as_bstr()) && !is_address_class(class.as_bstr()) {
            Owner::HardClass
        } else {
            Owner::Unknown
        }
    }

    /// Returns a warning about a directory, or the cause for which it must not be pushed. `files` are its private files.
    fn check(&self, directory: &BStr, owner: Owner, files: &[BString]) -> Result<Option<Warning>, Cause> {
        let outline = self.site.outline;
        let class = canonify(directory);
        // The warning for a private file in the directory of a class that only the hosts can evaluate.
        let client_class = |file: &BString| Warning::ClientClass {
            class: class.clone(),
            file: file.clone(),
        };
        match owner {
            Owner::Host | Owner::Group if outline.is_declared_public(directory) => Err(Cause::Contradiction),
            Owner::Group if !files.is_empty() => {
                let group = class.to_str_lossy();
                if let Some(cause) = self.open_groups.get_or_init(|| self.find_open_groups()).get(&*group) {
                    return Err(cause.clone());
                }
                if self.vague_host(&class).is_none() {
                    return Ok(None);
                }
                Ok(files.first().map(client_class))
            }
            Owner::Host if self.shared_names.contains(&class_name(directory)) => {
                Ok(files.first().cloned().map(Warning::Namesakes))
            }
            Owner::HardClass => Ok(files.first().map(client_class)),
            Owner::Unknown => self.check_unknown(directory, files),
            _ => Ok(None),
        }
    }

    /// As [`Privacy::check`], for a directory whose name the master cannot attribute.
    fn check_unknown(&self, directory: &BStr, files: &[BString]) -> Result<Option<Warning>, Cause> {
        let outline = self.site.outline;
        // An import that the master cannot read may define a group of this name, whose directory is private whatever its modes are.
        if let Some(import) = outline.unread_imports().first() {
            return Err(Cause::UnreadImport(import.clone()));
        }

        // Files that a rule copies to all hosts are meant for all, even if they are private.
        let common: Vec<BString> = outline
            .common_sources()
            .filter_map(|source| {
                let start = source.find("/master_files/")? + 1;
                Some(BString::from(source[start..].trim_end_with(|c| c == '/')))
            })
            .filter(|source| source != "master_files")
            .collect();
        let is_common = |file: &BString| {
            common
                .iter()
                .any(|source| below(source.as_bstr(), file.as_bstr()).is_some())
        };
        let files: Vec<&BString> = files.iter().filter(|file| !is_common(file)).collect();
        let Some(first) = files.first() else {
            return Ok(None);
        };

        // The directory may be meant for a host or class that the master does not know, so its private files are refused. A warning is
        // enough only if three things show that it is no such directory:
        // - No private file is nested deeper than `master_files/DIRECTORY/FILE`.
        // - The directories of classes are copied to `/`, where nobody would install such a file.
        // - Nothing suggests that the name is that of a host or class.
        let nested = files.iter().find(|file| file.find_iter("/").count() > 2);
        if nested.is_some() || !outline.class_dirs_map_to_root() || self.may_be_host_or_class(directory) {
            return Err(Cause::UnknownOwner((*nested.unwrap_or(first)).clone()));
        }
        Ok(Some(Warning::Unowned((*first).clone())))
    }

    /// Whether anything suggests that the name stands for some hosts only. The text of the policy is searched, because classes
    /// also come from rules, `AddClasses` and modules.
    fn may_be_host_or_class(&self, directory: &BStr) -> bool {
        let class = class_name(directory);
        // A module can define any class, so the mere use of one is a hint.
        let is_hint = |word: &[u8]| {
            let word = class_name(word);
            word == class || word == "module" || word == "prepmodule"
        };
        let policy_has_hint = || {
            self.inputs
                .texts
                .values()
                .flat_map(|text| text.lines())
                .filter(|line| !line.trim_start().starts_with(b"#"))
                .flat_map(|line| line.split(|byte| !byte.is_ascii_alphanumeric() && !b"_-".contains(byte)))
                .any(is_hint)
        };
        directory.contains(&b'.')
            || is_address_class(directory)
            || self.site.registry.known_hosts().any(is_nameless)
            || policy_has_hint()
            || !addresses_of(&directory.to_str_lossy()).is_empty()
    }

    /// The *open* groups, each with its cause: those in which the master may count a host only because it lacks some information. For
    /// example, `!db1` holds for a host whose name is unknown, although that host may be `db1`. Private files of such a group are refused.
    fn find_open_groups(&self) -> BTreeMap<String, Cause> {
        let Site { outline, groups, .. } = &self.site;
        let mut open = BTreeMap::new();
        // First, the groups that only a file with a variable in its import name defines. Such a group is open if it may contain even
        // `stranger`, a host about which nothing is known.
        let stranger = KnownHost::default();
        let by_address = |class: &BStr| self.site.address_class(class);
        if let Some(certain) = outline.classes_without_variable_imports(stranger, &by_address) {
            for (group, membership) in self.site.access(stranger).groups.possible() {
                if membership == Membership::Unknown && certain.group(group).is_none() {
                    open.insert(group.to_string(), Cause::VariableImport);
                }
            }
        }

        for host in self.site.registry.known_hosts() {
            // Second, the master may not know all classes of a listed host: the host has no name, or an import cannot be read.
            let cause = match outline.unread_imports().first() {
                _ if is_nameless(host) => Cause::NamelessHost(host.name.into()),
                Some(import) => Cause::UnreadImport(import.clone()),
                None => continue,
            };

            // Evaluate the groups of this host again, cautiously: a class that is neither a group nor a listed host counts as unknown.
            // A group is open if the host is in it by the normal evaluation, but not certainly by the cautious one.
            let unattributed = |class: &BStr| {
                let is_known =
                    groups.contains(&*class.to_str_lossy()) || self.host_directories.contains(&class_name(class));
                by_address(class).or((!is_known).then_some(Membership::Unknown))
            };
            // This is evaluated only if needed, because it goes through every member of every group.
            let cautious = LazyCell::new(|| outline.classes_with(host, &unattributed));
            for (group, membership) in self.site.access(host).groups.possible() {
                let is_new = membership == Membership::Yes && !open.contains_key(&*group.to_str_lossy());
                if is_new && cautious.has(group) != Membership::Yes {
                    open.entry(group.to_string()).or_insert_with(|| cause.clone());
                }
            }
        }
        open
    }
}

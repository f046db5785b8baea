//! Finds what a push takes from a host: groups and roles, and secrets that the host has already read.

use std::collections::{BTreeMap, BTreeSet};

use bstr::{BStr, BString, ByteSlice};

use super::{Warning, files_of_classes, golden_files};
use crate::history::{ObjectKind, SECRET_SUFFIX, TreeState, class_of};
use crate::registry::access::Site;
use dsau_policy::role_paths::ROLES;
use dsau_policy::{KnownHost, Membership, canonify};

/// One side of a comparison: the old or the new tree, with its policy.
pub(super) struct Side<'a> {
    tree: &'a TreeState,
    site: Site<'a>,
    /// The digests of the secrets, by their paths.
    secrets: BTreeMap<BString, &'a str>,
}

impl<'a> Side<'a> {
    pub fn new(tree: &'a TreeState, site: Site<'a>) -> Self {
        let secrets = files_of_classes(tree, |key, _| key.ends_with(SECRET_SUFFIX));
        Side { tree, site, secrets }
    }

    /// The roles of a host. `least` is the lowest certainty that counts.
    pub fn roles_of(&self, host: KnownHost<'_>, least: Membership) -> BTreeSet<&'a str> {
        let outline = self.site.outline;
        let address_class = |class: &BStr| self.site.address_class(class);
        let classes = outline.classes_with(host, &address_class);
        let roles = outline.roles().iter().map(String::as_str);
        roles
            .filter(|role| outline.uses_role(role) && classes.has((*role).into()) >= least)
            .collect()
    }
}

/// A group of one of these hosts that is no longer defined, although its directory remains. It was probably renamed in one place only.
pub(super) fn lost_group([old, new]: [&Side<'_>; 2], hosts: &[KnownHost<'_>]) -> Option<String> {
    let mut undefined = old.site.groups.difference(new.site.groups);
    let has_directory = |group: &str| {
        let is_below = |path: &BString| class_of(path.as_bstr()).is_some_and(|class| canonify(class) == group);
        golden_files(new.tree).keys().any(is_below)
    };
    let is_lost = |group: &str, host: &KnownHost<'_>| {
        old.site.has_class(*host, group.into()) == Membership::Yes
            && new.site.has_class(*host, group.into()) != Membership::Yes
    };
    undefined
        .find(|group| hosts.iter().any(|host| is_lost(group, host)) && has_directory(group))
        .cloned()
}

/// A role that has lost its `role.cf`, but not its other files. They would no longer be private.
pub(super) fn lost_role([old, new]: [&Side<'_>; 2]) -> Option<String> {
    let has_files = |role: &&String| {
        let inside = new.tree.below(&format!("{ROLES}/{role}"));
        inside.objects.values().any(|object| object.kind != ObjectKind::Dir)
    };
    old.site
        .outline
        .roles()
        .difference(new.site.outline.roles())
        .find(has_files)
        .cloned()
}

/// The roles that some of these hosts may have had, and no longer have. Each comes with the hosts that had it for certain.
pub(super) fn leaving_roles([old, new]: [&Side<'_>; 2], hosts: &[KnownHost<'_>]) -> BTreeMap<String, BTreeSet<String>> {
    let mut leaving = BTreeMap::<_, BTreeSet<_>>::new();
    if old.site.outline.roles().is_empty() {
        return leaving;
    }

    for host in hosts {
        let possible = old.roles_of(*host, Membership::Unknown);
        let kept = new.roles_of(*host, Membership::Unknown);
        if possible.is_subset(&kept) {
            continue;
        }

        let certain = old.roles_of(*host, Membership::Yes);
        for role in possible.difference(&kept) {
            let hosts = leaving.entry(role.to_string()).or_default();
            if certain.contains(role) {
                hosts.insert(host.name.into());
            }
        }
    }
    leaving
}

/// The secrets that stay in use, and that one of these hosts may no longer read.
pub(super) fn lost_secrets([old, new]: [&Side<'_>; 2], hosts: &[KnownHost<'_>]) -> Vec<Warning> {
    let unchanged: Vec<_> = old
        .secrets
        .iter()
        .filter(|(path, digest)| new.secrets.get(*path) == Some(digest))
        .collect();
    if unchanged.is_empty() {
        return Vec::new();
    }

    let mut lost = BTreeMap::<&BString, BTreeSet<String>>::new();
    for host in hosts {
        let [before, after] = [old, new].map(|side| side.site.access(*host));
        for (path, _) in &unchanged {
            let class = class_of(path.as_bstr()).unwrap_or_default();
            if before.is_entrusted(class, *host) && !after.is_entrusted(class, *host) {
                lost.entry(path).or_default().insert(host.name.into());
            }
        }
    }

    let warning = |(file, hosts): (&BString, BTreeSet<String>)| Warning::KnownSecret {
        file: file.clone(),
        hosts: hosts.into_iter().collect(),
    };
    lost.into_iter().map(warning).collect()
}

/// The secrets from commands for which one of these hosts gets an older text than it has.
pub(super) fn returning_secrets([old, new]: [&Side<'_>; 2], hosts: &[KnownHost<'_>]) -> Vec<Warning> {
    let is_returning = |path: &&BString| {
        let (Some(before), Some(after)) = (old.tree.get(path), new.tree.get(path)) else {
            return false;
        };
        let class = class_of(path.as_bstr()).unwrap_or_default();
        before.is_from_command
            && after.mtime < before.mtime
            && !after.has_content_of(before)
            && hosts
                .iter()
                .any(|host| new.site.access(*host).is_entrusted(class, *host))
    };
    let paths = new.secrets.keys().filter(is_returning);
    paths
        .filter_map(|path| Some(Warning::OldSecret(path.strip_suffix(SECRET_SUFFIX.as_bytes())?.into())))
        .collect()
}

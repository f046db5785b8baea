//! Finds what a push takes from a host: files that its login needs, groups and roles, and secrets that the host has already read.

use std::collections::{BTreeMap, BTreeSet};

use bstr::{BStr, BString, ByteSlice};

use super::{Warning, files_of_classes, golden_files};
use crate::history::{Contents, MAX_POLICY, ObjectKind, SECRET_SUFFIX, TreeState, class_of, place_of};
use crate::registry::access::Site;
use dsau_policy::data::TEMPLATE_SUFFIX;
use dsau_policy::footprint::below_site;
use dsau_policy::role_paths::ROLES;
use dsau_policy::{KnownHost, Membership, canonify};

/// Groups through which distributions grant sudo.
const ADMIN_GROUPS: [&str; 4] = ["%sudo", "%wheel", "%admin", "%adm"];

const SUDOERS: &str = "/etc/sudoers";
const AUTHORIZED_KEYS: &str = "/authorized_keys";

/// One side of a comparison: the old or the new tree, with its policy.
pub(super) struct Side<'a> {
    tree: &'a TreeState,
    site: Site<'a>,
    /// The files of keys and of sudo in class directories: their paths on a host, and in the tree.
    login_files: Vec<(BString, BString)>,
    /// The digests of the secrets, by their paths.
    secrets: BTreeMap<BString, &'a str>,
}

fn is_login_file(path: &[u8]) -> bool {
    path.starts_with(SUDOERS.as_bytes()) || path.contains_str(AUTHORIZED_KEYS)
}

impl<'a> Side<'a> {
    pub fn new(tree: &'a TreeState, site: Site<'a>) -> Self {
        let files = files_of_classes(tree, |key, _| key.contains(SUDOERS) || key.contains(AUTHORIZED_KEYS));
        let on_host = |path: &BString| {
            Some((
                place_of(path).filter(|place| is_login_file(place))?.into(),
                path.clone(),
            ))
        };
        let login_files = files.keys().filter_map(on_host).collect();
        let secrets = files_of_classes(tree, |key, _| key.ends_with(SECRET_SUFFIX));
        Side {
            tree,
            site,
            login_files,
            secrets,
        }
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

    /// The files of keys and of sudo that a host gets, each with its source in the tree. `least` is the lowest certainty that counts.
    fn login_files_of(&self, host: KnownHost<'_>, least: Membership) -> BTreeMap<BString, BString> {
        let outline = self.site.outline;
        let classes = outline.classes_with(host, &|_| None);
        let has = |class: &BStr| class == "all" || classes.has(canonify(class).as_bstr()) >= least;
        let golden = self
            .login_files
            .iter()
            .filter(|(_, source)| self.tree.class_of(source).is_some_and(has));
        let copied = outline
            .rules_of(&classes)
            .filter(|(_, applies)| *applies >= least)
            .filter_map(|(rule, _)| {
                let destination = outline.expand(rule.destination()?);
                if !is_login_file(&destination) {
                    return None;
                }
                let source = outline.expand(rule.promiser.as_bstr());
                Some((destination, below_site(&source).into()))
            });
        golden.cloned().chain(copied).collect()
    }

    /// Whether a file may be the one by which a user logs in or becomes root.
    fn serves_login(&self, (path, source): (&BString, &BString), user: &str, contents: &Contents) -> bool {
        // A file of keys belongs to the user whose name is in its path, as in `/home/ann/.ssh/authorized_keys`.
        if !path.starts_with(SUDOERS.as_bytes()) {
            return path.split_str("/").any(|name| name == user.as_bytes());
        }
        let is_plain = !source.ends_with(TEMPLATE_SUFFIX) && !source.ends_with(SECRET_SUFFIX.as_bytes());
        // A file whose text is not known is taken to grant sudo.
        let text = match self.tree.get(source) {
            Some(file) if is_plain => contents.text(&file.digest, MAX_POLICY),
            _ => None,
        };
        let grants = |word: &[u8]| word == user.as_bytes() || ADMIN_GROUPS.iter().any(|group| word == group.as_bytes());
        user != "root" && text.is_none_or(|text| text.fields_with(|c| c.is_whitespace() || c == ',').any(grants))
    }
}

/// The first file by which `user` logs in to a host, and that the host no longer gets.
pub(super) fn lost_login_file(
    [old, new]: [&Side<'_>; 2],
    host: KnownHost<'_>,
    user: &str,
    contents: &Contents,
) -> Option<BString> {
    // A file is lost only if the host certainly had it, and certainly does not get it any more.
    let mut had = old.login_files_of(host, Membership::Yes);
    had.retain(|path, source| old.serves_login((path, source), user, contents));
    if !had.is_empty() {
        let kept = new.login_files_of(host, Membership::Unknown);
        had.retain(|path, _| !kept.contains_key(path));
    }
    had.into_keys().next()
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

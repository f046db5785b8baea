//! What an administrator should know before a frozen tree is pushed.

mod audience;
mod directories;
mod logins;
mod losses;
mod modes;
mod refusal;
#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::fmt;

use bstr::{BStr, BString, ByteSlice};

use super::decrypted::Decrypted;
use super::frozen::below;
use super::targets::Targets;
use super::{Staging, StagingError};
use crate::history::{
    GOLDEN, Inputs, ObjectKind, SECRET_SUFFIX, TreeState, WORLD_READ, class_name, class_of, path_of, place_of,
};
use crate::registry::access::{Site, network_key};
pub use audience::Owner;
use audience::Privacy;
pub use directories::Directory;
use dsau_base::hosts::{CfrunHost, CfrunHosts};
use dsau_base::sys::accounts::PersonalIds;
use dsau_base::template::{GoldenTemplate, TemplateError};
use dsau_base::text::normalized_host_name;
use dsau_policy::data::{Layer, TEMPLATE_SUFFIX};
use dsau_policy::download::DOWNLOAD_SUFFIX;
use dsau_policy::role_paths::RolePath;
use dsau_policy::{KnownHost, Membership};
use logins::{Leftovers, LoginChange, Logins};
pub use modes::PrivateFiles;
pub use refusal::AudienceRefusal;

/// A push that deletes more than half of the golden files needs a confirmation if they are at least this many.
const MANY_DELETIONS: usize = 10;

/// A file that is less protected than it seems. In the variants, "it" is that file, and *private* means not readable by every user.
#[derive(Debug, PartialEq, Eq)]
pub enum Warning {
    /// Its mode now lets everybody read it.
    Readable(BString),
    /// Its mode lets everybody read it on the master, but a rule keeps it private on the hosts.
    ReadableOnMaster(BString),
    /// A file of values whose name is that of no host and no class.
    UnownedValues(BString),
    /// A file of values whose name differs from that of a host only in case.
    MiscasedValues(BString),
    /// Values or secrets of a former host or group.
    AbandonedValues(BString),
    /// It has moved from a private directory to one that all hosts get.
    Published { from: BString, to: BString },
    /// As `Published`, but with other content, such as a secret that was encrypted anew.
    Replaced { from: BString, to: BString },
    /// It lies below a class that only clients can evaluate.
    ClientClass { class: BString, file: BString },
    /// It lies directly in a directory whose name is that of no host and no class.
    Unowned(BString),
    /// Its directory has the short name of several listed hosts.
    Namesakes(BString),
    /// On a site that is not strict: the first golden file that has come to belong to a person.
    Personal(BString),
    /// The name servers now give a host other names, by which it would get another directory or group.
    OtherNames { host: String, class: String },
    /// These hosts have had a secret, and no longer get it.
    KnownSecret { file: BString, hosts: Vec<String> },
    /// It is a secret from a command, named without its suffix, and goes back to an earlier text.
    OldSecret(BString),
    /// These hosts no longer have a role.
    LeftRole { role: String, hosts: Vec<String> },
}

impl fmt::Display for Warning {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Warning::Readable(path) => write!(f, "{path} was private and will become readable by every user"),
            Warning::ReadableOnMaster(path) => write!(
                f,
                "{path} stays private on the hosts, but is now readable by the users of this master"
            ),
            Warning::UnownedValues(file) => write!(
                f,
                "{file} is named after no known host or class; every host gets it, and probably none uses it"
            ),
            Warning::AbandonedValues(file) => write!(
                f,
                "{file} belongs to no current host or group, so no host gets it; rename or remove it"
            ),
            Warning::MiscasedValues(file) => write!(
                f,
                "{file} differs in case from the name of its host, which probably does not use it"
            ),
            Warning::Unowned(file) => write!(
                f,
                "{file} is private, but is served to every host: its directory belongs to no host or group"
            ),
            Warning::Namesakes(file) => write!(
                f,
                "{file} is served to several hosts that have this short name; use a full name, or define a group"
            ),
            Warning::Personal(file) => write!(
                f,
                "{file} belongs to a person's account, and keeps that owner on the hosts; use chown, or 'csync_wizard --enable strict'"
            ),
            Warning::OtherNames { host, class } => write!(
                f,
                "DNS or /etc/hosts now differs from the recorded names of {host}, which decide about {class}; 'csync_wizard {host}' adopts the new ones"
            ),
            Warning::KnownSecret { file, hosts } => write!(
                f,
                "rotate {file}: it is no longer for {}, which had it",
                hosts.join(", ")
            ),
            Warning::OldSecret(secret) => write!(
                f,
                "the old text of {secret} returns, and may no longer be valid; the next push of the site runs its command again"
            ),
            Warning::LeftRole { role, hosts } => write!(f, "the role {role} is taken from {}", hosts.join(", ")),
            Warning::Published { from, to } => {
                write!(f, "{to} has the same content as {from}, and is served to every host")
            }
            Warning::Replaced { from, to } => write!(f, "{to} takes the place of {from}, and is served to every host"),
            Warning::ClientClass { class, file } => write!(
                f,
                "{file} is private, but may be served to hosts outside the class {class}, which only clients can evaluate"
            ),
        }
    }
}

/// The findings about a tree, compared with those that it replaces.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct Review {
    pub warnings: Vec<Warning>,
    /// Doubts about who may read a directory. With any, the tree must be neither pushed nor previewed.
    pub refusals: Vec<AudienceRefusal>,
    /// If all or most golden files are deleted: the number of the deleted ones, and of all. If the tree replaces several revisions, these
    /// are the numbers of the revision that loses most.
    pub mass_deletion: Option<(usize, usize)>,
    /// The tree is not strict, and replaces a revision that is.
    pub ends_strict: bool,
    /// On a site that is strict or adopts paths: the first host that loses the keys or the sudoers file of its recorded login, and that file.
    pub lost_login: Option<(String, BString)>,
    /// On a strict site: a group that is no longer defined, while its directory still has files.
    pub lost_group: Option<String>,
    /// A directory that is no longer a role.
    pub lost_role: Option<String>,
    /// The roles that the hosts of the push lose, and that the tree gives to no host.
    pub emptied_roles: Vec<String>,
    /// The files and directories for hosts that every user could read, and that their own modes now close.
    pub closed: BTreeSet<BString>,
    /// The files that have become readable on the master, and that a rule keeps private on the hosts. At first the set has the files that
    /// the last push recorded as such. [`Review::opened`] then brings it up to date for this push.
    private_by_rule: BTreeSet<BString>,
    /// Those of `private_by_rule` that are new paths, and have the content of a file that only a rule has ever kept private.
    only_ruled: BTreeSet<BString>,
}

/// The golden files and the files of values, with their digests. `is_wanted` gets the escaped path and the digest.
fn files_of_classes(tree: &TreeState, is_wanted: impl Fn(&str, &str) -> bool) -> BTreeMap<BString, &str> {
    tree.objects
        .iter()
        .filter(|(key, object)| object.kind == ObjectKind::File && is_wanted(key, &object.digest))
        .map(|(key, object)| (path_of(key), object.digest.as_str()))
        .filter(|(path, _)| tree.class_of(path).is_some())
        .collect()
}

fn golden_files(tree: &TreeState) -> BTreeMap<BString, &str> {
    files_of_classes(tree, |key, _| tree.is_golden(key.as_bytes()))
}

/// `None` unless the path is a plain file.
fn digest_at<'t>(tree: &'t TreeState, path: &[u8]) -> Option<&'t str> {
    let file = tree.get(path).filter(|object| object.kind == ObjectKind::File);
    file.map(|file| file.digest.as_str())
}

/// See [`Review::mass_deletion`]. `gone` are the files that only `old` has.
fn mass_deletion(old: &TreeState, new: &TreeState, gone: &BTreeSet<BString>) -> Option<(usize, usize)> {
    if gone.is_empty() {
        return None;
    }

    let before = golden_files(old);
    let after = golden_files(new);
    // A file that has moved is not lost.
    let kept: BTreeSet<&str> = after.values().copied().collect();
    let deleted = gone
        .iter()
        .filter_map(|path| before.get(path))
        .filter(|digest| !kept.contains(*digest))
        .count();
    let is_most = deleted >= MANY_DELETIONS && deleted * 2 > before.len();
    let is_all = deleted > 0 && after.is_empty();
    (is_most || is_all).then_some((deleted, before.len()))
}

/// The first golden file that belongs to a person in `new`, and did not have that owner in `old`.
fn newly_personal(old: &TreeState, new: &TreeState, persons: &PersonalIds) -> Option<BString> {
    new.objects
        .iter()
        .filter(|(key, object)| object.kind == ObjectKind::File && key.starts_with("master_files/"))
        .find(|(key, file)| persons.has_user(file.uid) && old.objects.get(*key).is_none_or(|old| old.uid != file.uid))
        .map(|(key, _)| path_of(key))
}

/// What follows the directory of the class: `etc/motd` for `master_files/web/etc/motd`. The whole path if it has no such directory.
fn below_class(path: &BString) -> &[u8] {
    match RolePath::of(path).and_then(|path| path.place()) {
        Some(place) => &place[1..],
        None => path.splitn_str(3, "/").nth(2).unwrap_or(path),
    }
}

/// The name below `master_files` in a path.
fn directory(path: &BString) -> Option<&BStr> {
    below(GOLDEN.into(), path.as_bstr())?
        .split_str("/")
        .next()
        .map(ByteSlice::as_bstr)
}

impl Review {
    /// Removes each [`Warning::OldSecret`], and returns its path.
    pub(crate) fn take_old_secrets(&mut self) -> Vec<BString> {
        let mut paths = Vec::new();
        self.warnings.retain(|warning| {
            let Warning::OldSecret(path) = warning else { return true };
            paths.push(path.clone());
            false
        });
        paths
    }

    /// What hosts lose, and what becomes less private, when `new` replaces `old`.
    fn of_change(old: &TreeState, new: &TreeState, targets: &Targets, known: &PrivateFiles) -> Review {
        let mut review = Review::of_modes(old, new, known);
        // The files that have a new content, and the paths that are no longer files.
        let mut written = Vec::new();
        let mut gone = BTreeSet::new();
        for (path, _) in old
            .changes(new)
            .into_iter()
            .filter(|(path, _)| old.class_of(path).or(new.class_of(path)).is_some())
        {
            if let (Some(before), Some(after)) = (old.get(&path), new.get(&path))
                && before.mode & !after.mode & WORLD_READ != 0
                && place_of(&path).is_some()
                && !path.ends_with(SECRET_SUFFIX.as_bytes())
            {
                review.closed.insert(path.clone());
            }
            match [old, new].map(|tree| digest_at(tree, &path)) {
                [before, Some(after)] if before != Some(after) => written.push((path, after)),
                [Some(_), None] => {
                    gone.insert(path);
                }
                _ => {}
            }
        }

        // A file is not deleted if a download now provides a directory above it.
        let is_in_download = |path: &BString| {
            path.find_iter("/")
                .any(|end| new.get(&[&path[..end], DOWNLOAD_SUFFIX.as_bytes()].concat()).is_some())
        };
        let deleted = gone.iter().filter(|path| !is_in_download(path)).cloned().collect();
        review.mass_deletion = mass_deletion(old, new, &deleted);

        // Find the private files that have moved from a *restricted* directory, which only some hosts get, to one that all hosts get.
        let is_restricted_class = |class: String| {
            targets.registry.private.contains(&class) || targets.registry.private.contains(&network_key(&class))
        };
        let is_restricted = |path: &BString| {
            old.role_path(path).or(new.role_path(path)).is_some()
                || class_of(path.as_bstr()).is_some_and(|name| is_restricted_class(class_name(name)))
        };
        let is_secret =
            |path: &BString| old.is_private(path) || path.ends_with(SECRET_SUFFIX.as_bytes()) || known.has(path);
        written.retain(|(path, _)| !is_restricted(path));

        // A private file that has moved or was copied is recognized by its content.
        let digests: BTreeSet<_> = written.iter().map(|(_, digest)| *digest).collect();
        let twins = files_of_classes(old, |_, digest| digests.contains(digest));
        let by_digest: HashMap<&str, &BString> = twins
            .iter()
            .filter(|(path, _)| is_secret(path) && is_restricted(path))
            .map(|(path, digest)| (*digest, path))
            .collect();

        // Encrypting a secret again never gives the same file, so a moved secret is recognized by its place.
        let by_place: HashMap<&[u8], &BString> = gone
            .iter()
            .filter(|path| is_secret(path) && is_restricted(path))
            .map(|path| (below_class(path), path))
            .collect();
        for (path, digest) in &written {
            if let Some(&from) = by_digest.get(digest) {
                review.warnings.push(Warning::Published {
                    from: from.clone(),
                    to: path.clone(),
                });
            } else if let Some(&from) = by_place.get(below_class(path))
                && digest_at(old, path).is_none()
            {
                review.warnings.push(Warning::Replaced {
                    from: from.clone(),
                    to: path.clone(),
                });
            }
        }
        review
    }
}

impl Staging<'_> {
    /// Fails if the master cannot decrypt a secret, or cannot tell who may get it.
    pub(super) fn check_secrets(&self, frozen: &TreeState) -> Result<(), StagingError> {
        let secrets = Decrypted::of(self.master, frozen);
        if secrets.0.is_empty() {
            return Ok(());
        }

        let contents = self.master.contents();
        let mut inputs = Inputs::frozen(frozen, &contents);
        let outline = inputs.outline("cfagent.conf");
        let groups = outline.groups();
        let privacy = Privacy::new(frozen, Site::new(&outline, &groups, &self.targets.registry), &inputs);
        for (path, content) in &secrets.0 {
            let class = class_of(path.as_bstr()).unwrap_or_default();
            // A secret must decrypt. If it holds values or a template, it must also parse.
            let cause = match content {
                Err(cause) => Some(format!("cannot decrypt it: {cause}")),
                Ok(text) if path.starts_with(b"values/") => {
                    Layer::secret("", &[], Some(text)).err().map(|error| error.message)
                }
                // The message of a template error could quote the secret, so only the line is reported.
                Ok(text) if path.ends_with(TEMPLATE_SUFFIX) => match GoldenTemplate::compile("", text) {
                    Ok(_) => None,
                    Err(TemplateError::Bad { line, .. }) => Some(format!("the template has an error in line {line}")),
                    Err(_) => Some("the template is invalid".into()),
                },
                Ok(_) => None,
            };

            if let Some(cause) = privacy.doubt_about_secrets(class).or(cause) {
                let hosts = privacy
                    .hosts()
                    .iter()
                    .filter(|(host, access)| access.is_entrusted(class, *host))
                    .map(|(host, _)| host.name.into())
                    .collect();
                let path = format!("{path}{SECRET_SUFFIX}").into();
                return Err(StagingError::Secret { path, cause, hosts });
            }
        }
        Ok(())
    }

    /// Warns of the secrets that stay in use, and that `hosts` lose by returning from one revision to another.
    pub(crate) fn review_return(&self, revisions: [u64; 2], hosts: &[&str]) -> Result<Review, StagingError> {
        let log = self.master.push_log()?;
        let sites = revisions.map(|number| {
            let tree = log.tree_or_empty(number);
            let outline = tree.outline("cfagent.conf", &log.contents);
            (tree, outline.groups(), outline)
        });
        let sides = sites
            .each_ref()
            .map(|(tree, groups, outline)| losses::Side::new(tree, Site::new(outline, groups, &self.targets.registry)));
        let names: Vec<_> = hosts.iter().map(|host| normalized_host_name(host)).collect();
        let hosts: Vec<_> = names
            .iter()
            .map(|name| self.targets.registry.known_host(name))
            .collect();
        let mut warnings = losses::lost_secrets(sides.each_ref(), &hosts);
        warnings.extend(losses::returning_secrets(sides.each_ref(), &hosts));
        Ok(Review {
            warnings,
            ..Review::default()
        })
    }

    /// Compares a frozen tree with each revision that one of `hosts` has, or with the default revision if there are none. Doubts
    /// about privacy do not depend on `hosts`.
    pub fn review(&self, frozen: &TreeState, hosts: &[&str], leftovers: Leftovers<'_>) -> Result<Review, StagingError> {
        let targets = &self.targets;
        let mut revisions: BTreeSet<u64> = hosts.iter().map(|host| targets.revision_of(host).number).collect();
        if hosts.is_empty() {
            // No host has the empty name, so it gives the default revision.
            revisions.insert(targets.revision_of("").number);
        }

        let log = self.master.push_log()?;
        let mut review = Review::default();
        let known = PrivateFiles::read(self.master)?;
        let contents = self.master.contents();
        let mut inputs = Inputs::frozen(frozen, &contents);
        let outline = inputs.outline("cfagent.conf");
        let mut seen = BTreeSet::new();
        let persons = PersonalIds::read(self.master.paths());
        let groups = outline.groups();
        let new = losses::Side::new(frozen, Site::new(&outline, &groups, &targets.registry));
        let rules = outline.site_rules();

        // The login of each host, for the check that it keeps the files which that login needs.
        let list = CfrunHosts::read(&self.master.tree().join("inputs/cfrun.hosts")).unwrap_or_default();
        let users = HashMap::<_, _>::from_iter(
            list.hosts
                .iter()
                .map(|host| (normalized_host_name(&host.name), host.ssh_user.as_deref())),
        );

        let names: Vec<_> = hosts.iter().map(|host| normalized_host_name(host)).collect();
        let listed: Vec<_> = list.hosts.iter().map(|host| host.name.clone()).collect();
        let new_logins = Logins::new(self.master, frozen, &outline, &listed);
        let mut leaving = BTreeMap::<String, BTreeSet<String>>::new();
        for number in revisions {
            // A lost revision counts as an empty tree. A push is the remedy for the loss, so the loss must not prevent the push.
            let old = log.tree(number).ok().flatten().unwrap_or_default();
            let mut change = Review::of_change(&old, frozen, targets, &known);
            let old_outline = old.outline("cfagent.conf", &contents);
            let old_groups = old_outline.groups();
            let sides = [
                &losses::Side::new(&old, Site::new(&old_outline, &old_groups, &targets.registry)),
                &new,
            ];

            // What the hosts with this revision lose.
            let moving: Vec<_> = names
                .iter()
                .filter(|name| targets.target_of(name).revision == number)
                .map(|name| targets.registry.known_host(name))
                .collect();
            change.warnings.extend(losses::lost_secrets(sides, &moving));
            change.warnings.extend(losses::returning_secrets(sides, &moving));
            if rules.confirms_losses || outline.has_adoption() || old_outline.has_adoption() {
                let logins = LoginChange::new(Logins::new(self.master, &old, &old_outline, &listed), &new_logins);
                let lost = |host: &KnownHost<'_>| {
                    let user = users.get(host.name)?.unwrap_or("root");
                    let file = logins.lost_file(*host, user, leftovers)?;
                    Some((host.name.into(), file))
                };
                review.lost_login = review.lost_login.or_else(|| moving.iter().find_map(lost));
            }
            if rules.confirms_losses {
                review.lost_role = review.lost_role.or_else(|| losses::lost_role(sides));
                review.lost_group = review.lost_group.or_else(|| losses::lost_group(sides, &moving));
                for (role, hosts) in losses::leaving_roles(sides, &moving) {
                    leaving.entry(role).or_default().extend(hosts);
                }
            }

            review.ends_strict |= old_outline.site_rules().is_strict() && !rules.is_strict();
            if !rules.owners_by_name {
                change
                    .warnings
                    .extend(newly_personal(&old, frozen, &persons).map(Warning::Personal));
            }

            // Merge the findings. Several revisions may cause the same warning.
            review.mass_deletion = review.mass_deletion.max(change.mass_deletion);
            review.private_by_rule.extend(change.private_by_rule);
            review.only_ruled.extend(change.only_ruled);
            review.closed.extend(change.closed);
            review.warnings.extend(
                change
                    .warnings
                    .into_iter()
                    .filter(|warning| seen.insert(warning.to_string())),
            );
        }

        for (role, hosts) in leaving {
            let has_role = |host: &CfrunHost| {
                let name = normalized_host_name(&host.name);
                new.roles_of(targets.registry.known_host(&name), Membership::Unknown)
                    .contains(&*role)
            };
            if !list.hosts.iter().any(has_role) {
                review.emptied_roles.push(role.clone());
            }
            if !hosts.is_empty() {
                let hosts = Vec::from_iter(hosts);
                review.warnings.push(Warning::LeftRole { role, hosts });
            }
        }

        // Who may read each directory depends only on the new tree.
        let privacy = Privacy::new(frozen, Site::new(&outline, &groups, &targets.registry), &inputs);
        for finding in privacy.findings().into_iter().chain(privacy.findings_about_values()) {
            review.warnings.extend(finding.warning);
            review.refusals.extend(finding.refusal);
        }
        review.warnings.extend(
            self.findings
                .changed_names
                .iter()
                .filter_map(|(host, aliases)| privacy.other_names(host, aliases)),
        );
        Ok(review)
    }
}

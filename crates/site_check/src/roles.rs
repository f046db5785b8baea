//! The findings about the directories of roles. Their rules, defaults and files are checked with those of the site.

use bstr::ByteSlice;

use crate::Purpose;
use crate::Site;
use crate::host::own_classes;
use crate::problem::site_error;
use crate::tree::{ENCRYPTED, Tree};
use dsau_base::text::is_typo;
use dsau_policy::role_paths::{ROLE_DESCRIPTION, ROLE_RULES, ROLES, RolePart, RolePath, rules_of_role};
use dsau_policy::{Finding, Outline, Severity, SiteNames, canonify};
use dsau_rules::BytesPath;
use dsau_transfer::fsx::{Entry, Kind};

/// The one warning about a role that stays a warning: taking a role from its last host is no mistake.
pub(super) const UNUSED_ROLE: &str = "unused-role";

/// Names that mean something else at the top of the values.
const RESERVED: [&str; 9] = [
    "all", "members", "role", "host", "fqhost", "domain", "global", "main", "update",
];

impl Site {
    pub(super) fn role_findings(&self, purpose: Purpose<'_>) -> Vec<Finding> {
        let mut found: Vec<_> = self
            .tree
            .roles
            .iter()
            .filter_map(|role| self.judge_name(role))
            .collect();
        for (name, path, entry) in Tree::below(&self.tree.entries, ROLES.as_bytes()) {
            let is_linked_role = entry.kind == Kind::Link
                && !name.contains(&b'/')
                && self.tree.dir.join(path.as_path()).join(ROLE_RULES).exists();
            let mistake = match self.tree.role_path(path) {
                Some(place) => layout_mistake(place, entry),
                None if is_linked_role => Some(("a role cannot be a link".into(), "copy the directory with 'cp -r'")),
                None => None,
            };
            found.extend(mistake.map(|(message, hint)| self.role_error(path, message, hint)));
        }

        let dir = self.tree.dir.join(ROLES);
        let is_role = |group: &String| dir.join(group).join(ROLE_RULES).exists();
        if dir.is_symlink() && self.groups.iter().any(is_role) {
            found.push(self.role_error(
                ROLES.as_bytes(),
                "the directory of the roles cannot be a link".into(),
                "move or copy the roles here",
            ));
        }
        for mut finding in self.roles_without_rules() {
            // The push that takes the rules from a role needs a confirmation.
            if matches!(purpose, Purpose::FirstPush) && self.outline.site_rules().confirms_losses {
                finding.severity = Severity::Error;
            }
            found.push(finding);
        }
        found
    }

    pub(super) fn role_error(&self, path: &[u8], message: String, hint: &str) -> Finding {
        site_error(self.tree.error(path, message).with_hint(Some(hint.into())))
    }

    /// The name of a role must be that of a group, and of nothing else.
    fn judge_name(&self, role: &str) -> Option<Finding> {
        let path = rules_of_role(role);
        let error = |message: String, hint: &str| Some(self.role_error(path.as_bytes(), message, hint));
        let is_host = |name: &String| own_classes(name).contains(&role.to_ascii_lowercase().into());
        if !self.outline.site_rules().has_roles {
            return error(
                "roles need a strict site".into(),
                "'csync_wizard --enable strict' makes it one",
            );
        }

        if canonify(role) != role {
            let hint = format!("rename the directory to {}", canonify(role));
            return error(
                format!("{role} cannot be the name of a class, so no host can have the role"),
                &hint,
            );
        }
        if self.known_names.iter().any(is_host) {
            return error(format!("the role {role} has the name of a host"), "rename the role");
        }

        if RESERVED.contains(&role) || Outline::is_hard_class(role.into()) {
            return error(
                format!("the role {role} has the name of a built-in class or value"),
                "rename the role",
            );
        }
        if self.groups.contains(role) {
            return None;
        }

        let message = format!("no group is named {role}, so no host has the role");
        // A group with a similar name is probably meant, if neither a rule nor a golden file uses it.
        let is_misspelled = |group: &&String| {
            is_typo(group, role) && !self.outline.asks_for(group.as_str().into()) && !self.has_golden_files(group)
        };
        if let Some(group) = self.groups.iter().find(is_misspelled) {
            return error(message, &format!("is the group '{group}' meant to be '{role}'?"));
        }
        if self.defines_class(role.into()) {
            return error(message, "only a line of 'classes:' gives hosts a role");
        }

        Some(Finding::warning(
            UNUSED_ROLE,
            &self.tree.pos(path.as_bytes(), 1),
            message,
            None,
        ))
    }

    /// Finds the directories in `roles` that have the name of a group, but no `role.cf`. Such a directory is reported if it looks like
    /// an unfinished role: it is empty, or has `defaults.toml`, `role.toml` or `files`. It is not reported if a rule copies from it, because it is
    /// then used as a plain directory.
    fn roles_without_rules(&self) -> Vec<Finding> {
        let mut found = Vec::new();
        let copied = self.copied.borrow();
        for group in self.groups.difference(&self.tree.roles) {
            let dir = format!("{ROLES}/{group}");
            let has = |name| self.tree.entries.contains_key(format!("{dir}/{name}").as_bytes());
            let is_copied = || {
                copied
                    .sources
                    .iter()
                    .any(|source| source.starts_with(dir.as_bytes()) || source == ROLES)
            };

            let is_empty = self
                .tree
                .entries
                .get(dir.as_bytes())
                .is_some_and(|entry| entry.kind == Kind::Dir)
                && Tree::below(&self.tree.entries, dir.as_bytes()).next().is_none();
            if (is_empty || has("defaults.toml") || has("role.toml") || has("files")) && !is_copied() {
                let message = format!("{dir} has no {ROLE_RULES}, so it is not a role");
                let hint = Some(format!(
                    "create {dir}/{ROLE_RULES}, which may be empty; for a submodule, run 'git submodule update --init'"
                ));
                found.push(Finding::warning(
                    UNUSED_ROLE,
                    &self.tree.pos(dir.as_bytes(), 1),
                    message,
                    hint,
                ));
            }
        }
        found
    }
}

/// A message and a hint for an object of a role that no host would use as it is meant.
fn layout_mistake(place: RolePath<'_>, entry: &Entry) -> Option<(String, &'static str)> {
    if entry.kind != Kind::Dir && entry.path.ends_with(ENCRYPTED) {
        let hint = "secrets belong to the site: use values/GROUP/ROLE/NAME.age, or master_files";
        return Some(("a role cannot have a secret".into(), hint));
    }
    if place.is_policy() || place.is_class_directory() {
        let (kind, name) = if place.is_policy() {
            (Kind::File, "plain file")
        } else {
            (Kind::Dir, "directory")
        };
        if entry.kind != kind {
            return Some((
                format!("this must be a {name}"),
                "a link does not work here; copy its target",
            ));
        }

        // A variant must be named after a hard class. Without a variant, or with such a name, there is no mistake.
        let class = place
            .variant
            .filter(|class| canonify(class) != *class || !Outline::is_hard_class((*class).into()))?;
        let hint =
            "use one such as debian_13 or aarch64; what differs by host or group belongs in values or master_files";
        return Some((format!("{class} is not a class of the system"), hint));
    }

    // `place()` is the path on the host. A file directly in `/`, with no slash after the first, is hardly intended.
    if let Some(path) = place
        .place()
        .filter(|path| entry.kind == Kind::File && !path[1..].contains(&b'/'))
    {
        let hint = "files/ is laid out like a host, as in files/etc/motd; what a rule copies belongs in templates/";
        return Some((format!("the file would be installed as {}", path.as_bstr()), hint));
    }
    if place.place() == Some(b"/all") {
        return Some((
            "the files in it would be installed below /all".into(),
            "a role has no class directories; move them up into files/",
        ));
    }

    // The path is `roles/ROLE/NAME`.
    let name = entry
        .path
        .splitn_str(3, "/")
        .nth(2)?
        .to_str_lossy()
        .to_ascii_lowercase();
    let stem = name.split(['.', '_', '-']).next()?;
    // Names that suggest a part of a role, here or in Ansible.
    let looks_like_part = [
        "default", "defaults", "file", "files", "handlers", "tasks", "values", "vars",
    ]
    .contains(&stem)
        || is_typo(stem, "defaults")
        || is_typo(&name, ROLE_DESCRIPTION)
        || name.ends_with(".cf");
    let hint = "a role has role.cf, role.toml, defaults.toml, files/ and templates/; see cfroles(5)";
    (place.part == RolePart::Other && looks_like_part && !name.contains('/'))
        .then(|| ("no host reads this".into(), hint))
}

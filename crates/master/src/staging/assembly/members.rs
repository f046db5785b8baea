//! Writes the names and addresses of the members of groups into a frozen tree, for the templates and rules that use `members.GROUP`. The
//! lists come from the registry of the master alone, so a host that is switched off stays listed.

use std::collections::{BTreeMap, BTreeSet};

use crate::history::{MAX_POLICY, MEMBERS, ObjectKind, TreeState};
use crate::registry::access::Site;
use crate::staging::decrypted::Decrypted;
use crate::staging::{Staging, StagingError};
use dsau_policy::data::{Member, TEMPLATE_SUFFIX, looks_up_members, member_groups, members_file};
use dsau_policy::role_paths::RolePart;
use dsau_policy::{Membership, Outline};

impl Staging<'_> {
    /// The words by which templates and rules may name a group, directly or through the values of a role.
    fn named_groups(&self, tree: &TreeState, outline: &Outline) -> BTreeSet<String> {
        let contents = self.master.contents();
        let mut named = BTreeSet::new();
        let mut roles_with_groups = BTreeSet::new();
        let mut value_files = Vec::new();
        let files = tree
            .objects
            .iter()
            .filter(|(_, object)| object.kind == ObjectKind::File);
        for (key, object) in files {
            let is_template = key.as_bytes().ends_with(TEMPLATE_SUFFIX);
            let in_role = tree.role_path(key.as_bytes());
            let is_part = |part| in_role.is_some_and(|path| path.part == part);
            if in_role.is_some_and(|path| !outline.uses_role(path.role)) {
                continue;
            }

            if is_template || key.starts_with("inputs/") || is_part(RolePart::Rules) {
                let text = contents.text(&object.digest, MAX_POLICY).unwrap_or_default();
                named.extend(member_groups(&text, is_template));
                if let Some(path) = in_role
                    && looks_up_members(&text, is_template)
                {
                    roles_with_groups.insert(path.role);
                }
            } else if (key.starts_with("values/") && key.ends_with(".toml")) || is_part(RolePart::Defaults) {
                value_files.push(key);
            }
        }

        for layer in value_files
            .iter()
            .filter_map(|key| tree.derived_values_in(key, &contents))
        {
            let is_template = true;
            named.extend(
                layer
                    .formula_texts()
                    .flat_map(|text| member_groups(text.as_bytes(), is_template)),
            );
        }

        // A role may look up members by a value instead of by a fixed name. Any text among the values of that role may then be a group.
        if !roles_with_groups.is_empty() {
            for layer in value_files.into_iter().filter_map(|key| tree.values_in(key, &contents)) {
                named.extend(roles_with_groups.iter().flat_map(|role| layer.texts_below(role)));
            }
        }

        // Templates that are secrets must be decrypted first.
        let has_secret_templates = tree.objects.keys().any(|key| key.ends_with(".cftemplate.age"));
        if has_secret_templates {
            for (path, text) in Decrypted::of(self.master, tree).0 {
                if path.ends_with(TEMPLATE_SUFFIX)
                    && let Ok(text) = text
                {
                    let is_template = true;
                    named.extend(member_groups(&text, is_template));
                }
            }
        }
        named
    }

    /// Adds the file with the members of the groups that templates and rules name. A group whose members cannot be determined is left out,
    /// and the reason for the first such group is returned.
    pub(super) fn add_members(&self, tree: &mut TreeState, outline: &Outline) -> Result<Option<String>, StagingError> {
        let contents = self.master.contents();
        let mut named = self.named_groups(tree, outline);
        let groups = outline.groups();
        named.retain(|name| name == "all" || groups.contains(name));
        tree.objects.remove(MEMBERS);
        if named.is_empty() {
            return Ok(None);
        }

        let site = Site::new(outline, &groups, &self.targets.registry);
        let (members, doubt) = list_members(&site, &named);

        let batch = contents.batch(0)?;
        let content = batch.add(&mut members_file(&members).as_bytes())?;
        batch.commit()?;

        // The new file takes its other attributes from a file that every tree has.
        let model = tree.get(b"inputs/cfagent.conf").ok_or(StagingError::NoPolicy)?;
        let mut object = model.with_content(content);
        object.kind = ObjectKind::File;
        object.mode = 0o644;
        object.uid = 0;
        object.gid = 0;
        object.target.clear();
        tree.objects.insert(MEMBERS.into(), object);
        Ok(doubt)
    }
}

/// The members of each of the `named` groups. Also returns why the first group that is missing from the result had to be left out.
fn list_members(site: &Site<'_>, named: &BTreeSet<String>) -> (BTreeMap<String, Vec<Member>>, Option<String>) {
    let mut members: BTreeMap<String, Vec<Member>> = named.iter().map(|name| (name.clone(), Vec::new())).collect();
    let mut doubt = None;
    for host in site.registry.known_hosts() {
        let access = site.access(host);
        let name = host.name;
        // IPv4 is preferred to IPv6, and a loopback address comes last.
        let address = host
            .addresses
            .iter()
            .min_by_key(|address| (address.is_loopback(), address.is_ipv6(), **address));
        // Add the host to its groups, and drop each group for which it has a problem. `all` is no group of the policy, and has every host.
        members.retain(|group, members| {
            let problem = match (access.groups.get(group).unwrap_or(Membership::Yes), address) {
                (Membership::No, _) => return true,
                (Membership::Unknown, _) => format!("only {name} can tell whether it is a member"),
                (Membership::Yes, None) => format!("{name} has no address"),
                (Membership::Yes, Some(address)) if address.is_loopback() => {
                    format!("{name} has only the address {address}; check /etc/hosts")
                }
                (Membership::Yes, Some(address)) => {
                    members.push(Member {
                        name: name.into(),
                        address: address.to_string(),
                    });
                    return true;
                }
            };
            doubt.get_or_insert(format!("cannot determine members.{group}: {problem}"));
            false
        });
    }

    (members, doubt)
}

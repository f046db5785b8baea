//! Writes the members of groups into a frozen tree. They come from the master alone, so a host that is off stays listed.

use std::collections::{BTreeMap, BTreeSet};

use crate::history::{MAX_POLICY, MEMBERS, ObjectKind, TreeState};
use crate::registry::access::Site;
use crate::staging::decrypted::Decrypted;
use crate::staging::{Staging, StagingError};
use dsau_policy::data::{Member, TEMPLATE_SUFFIX, member_groups, members_file};
use dsau_policy::{Membership, Outline};

impl Staging<'_> {
    /// Adds the groups that templates and rules name. Returns why one of them had to be left out.
    pub(super) fn add_members(&self, tree: &mut TreeState, outline: &Outline) -> Result<Option<String>, StagingError> {
        let contents = self.master.contents();
        let mut named = BTreeSet::new();
        for (key, object) in tree
            .objects
            .iter()
            .filter(|(_, object)| object.kind == ObjectKind::File)
        {
            let is_template = key.as_bytes().ends_with(TEMPLATE_SUFFIX);
            if is_template || key.starts_with("inputs/") {
                let text = contents.text(&object.digest, MAX_POLICY).unwrap_or_default();
                named.extend(member_groups(&text, is_template));
            }
        }
        if tree.objects.keys().any(|key| key.ends_with(".cftemplate.age")) {
            for (path, text) in Decrypted::of(self.master, tree).0 {
                if let (true, Ok(text)) = (path.ends_with(TEMPLATE_SUFFIX), text) {
                    named.extend(member_groups(&text, true));
                }
            }
        }
        let groups = outline.groups();
        named.retain(|name| name == "all" || groups.contains(name));
        tree.objects.remove(MEMBERS);
        if named.is_empty() {
            return Ok(None);
        }
        let site = Site::new(outline, &groups, &self.targets.registry);
        let mut members: BTreeMap<String, Vec<Member>> = named.iter().map(|name| (name.clone(), Vec::new())).collect();
        let mut doubt = None;
        for host in self.targets.registry.known_hosts() {
            let (access, name) = (site.access(host), host.name);
            let address = host
                .addresses
                .iter()
                .min_by_key(|address| (address.is_loopback(), address.is_ipv6(), **address));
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
        let mut batch = contents.batch(0)?;
        let content = batch.add(&mut members_file(&members).as_bytes())?;
        batch.commit()?;
        let model = tree.get(b"inputs/cfagent.conf").ok_or(StagingError::NoPolicy)?;
        let mut object = model.with_content(content);
        (object.kind, object.mode, object.uid, object.gid) = (ObjectKind::File, 0o644, 0, 0);
        object.target.clear();
        tree.objects.insert(MEMBERS.into(), object);
        Ok(doubt)
    }
}

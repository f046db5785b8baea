//! The value `members`: the hosts of each group that a template or a rule names.

use std::collections::{BTreeMap, BTreeSet};

use bstr::ByteSlice;
use serde_json::Value;

use dsau_base::hosts::HostName;

/// A host as the master knows it.
pub struct Member {
    /// As `cfrun.hosts` has it.
    pub name: String,
    pub address: String,
}

/// The groups that follow `members.` in the tags of a template, or in the references of a policy.
pub fn member_groups(text: &[u8], is_template: bool) -> BTreeSet<String> {
    let text = dsau_base::text::read(text).unwrap_or_default();
    let is_name = |byte: u8| byte.is_ascii_alphanumeric() || byte == b'_';
    let group = |at: usize| {
        let (before, rest) = (&text[..at], &text[at + "members".len()..]);
        let is_used = if is_template {
            before.rfind("{{") > before.rfind("}}") && !before.last().is_some_and(|byte| is_name(*byte))
        } else {
            before.ends_with(b"$(") || before.ends_with(b"${")
        };
        let name = [".[", ".", "["]
            .iter()
            .find_map(|start| rest.strip_prefix(start.as_bytes()))?;
        let length = name.iter().take_while(|byte| is_name(**byte)).count();
        (is_used && length > 0).then(|| name[..length].to_str_lossy().into_owned())
    };
    text.find_iter("members").filter_map(group).collect()
}

/// The content of [`super::directory::MEMBERS_FILE`].
pub fn members_file(groups: &BTreeMap<String, Vec<Member>>) -> String {
    let mut toml = String::from("[members]\n");
    for (group, members) in groups {
        toml += &format!("{group} = [\n");
        for Member { name, address } in members {
            let [short, name, address] = [HostName::new(name).short(), name, address].map(Value::from);
            toml += &format!("  {{ host = {short}, fqhost = {name}, address = {address} }},\n");
        }
        toml += "]\n";
    }
    toml
}

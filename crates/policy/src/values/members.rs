//! The value `members`: the hosts of each group that a template or a rule names.

use std::collections::{BTreeMap, BTreeSet};

use bstr::ByteSlice;
use serde_json::Value;

use super::layer::{Kind, Layer};
use dsau_base::hosts::HostName;

/// A host as the master knows it.
pub struct Member {
    /// As `cfrun.hosts` has it.
    pub name: String,
    pub address: String,
}

/// One entry for each use of `members` in the tags of a template, or in the references of a policy. It is the name of the group, as
/// `web` for `members.web`, or `None` if no name is spelled out.
fn uses(text: &[u8], is_template: bool) -> Vec<Option<String>> {
    // A file that cannot be decoded is refused when it is parsed.
    let (_, text) = dsau_base::text::TextFormat::decode(text).unwrap_or_default();
    let is_name = |byte: &u8| byte.is_ascii_alphanumeric() || *byte == b'_';
    let mut found = Vec::new();
    for at in text.find_iter("members") {
        let before = &text[..at];
        let rest = &text[at + "members".len()..];
        let is_used = if is_template {
            // The word is within a tag if the last `{{` before it comes after the last `}}`; `None` is less than any position.
            // It must not be the end of a longer name, such as `old_members`.
            before.rfind("{{") > before.rfind("}}") && !before.last().is_some_and(is_name)
        } else {
            before.ends_with(b"$(") || before.ends_with(b"${")
        };
        if is_used && !rest.first().is_some_and(is_name) {
            // The group follows as `members.[web]`, `members.web` or `members[web]`.
            let name = [".[", ".", "["]
                .iter()
                .find_map(|start| rest.strip_prefix(start.as_bytes()))
                .unwrap_or_default();
            let length = name.iter().take_while(|byte| is_name(byte)).count();
            found.push((length > 0).then(|| name[..length].to_str_lossy().into_owned()));
        }
    }
    found
}

/// The groups that follow `members.` in a template or a policy.
pub fn member_groups(text: &[u8], is_template: bool) -> BTreeSet<String> {
    uses(text, is_template).into_iter().flatten().collect()
}

/// Whether a template or a policy uses `members` without spelling out the group, and so may take its name from a value.
/// In a role, the group may then be any string among the values of that role; see [`Layer::texts_below`].
pub fn looks_up_members(text: &[u8], is_template: bool) -> bool {
    uses(text, is_template).contains(&None)
}

impl Layer {
    /// The strings at and below a top-level name.
    pub fn texts_below(&self, name: &str) -> Vec<String> {
        let mut texts = Vec::new();
        let mut pending = Vec::from_iter(self.table.get(name));
        while let Some(node) = pending.pop() {
            match &node.kind {
                Kind::Single(Value::String(text)) => texts.push(text.clone()),
                Kind::List(list) => pending.extend(list.iter()),
                Kind::Table(table) => pending.extend(table.values()),
                _ => {}
            }
        }
        texts
    }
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

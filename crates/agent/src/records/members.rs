//! The members of downloads that a copy does not install again. Paths are absolute, and escaped by `key_of`.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::path::Path;

use serde::{Deserialize, Serialize};

use dsau_policy::Rule;
use dsau_transfer::state::Store;
use dsau_transfer::state::files::MEMBERS;

/// A member that a rule of `tidy:` has removed.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Tidied {
    /// See [`digest_of_rule`].
    pub rule: String,
    /// The digest that the ledger had for it; `None` for a directory.
    pub digest: Option<String>,
}

#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct MemberRecords {
    /// The initial members that this host has got, or had already.
    pub initial: BTreeSet<String>,
    pub tidied: BTreeMap<String, Tidied>,
}

impl MemberRecords {
    pub fn read(state: &Path) -> MemberRecords {
        Store::load(&state.join(MEMBERS))
    }

    pub fn update(store: &Store, change: impl FnOnce(&mut MemberRecords)) -> io::Result<()> {
        store.update(MEMBERS, change)
    }
}

/// Identifies a rule by its text, wherever in the policy it is.
pub fn digest_of_rule(rule: &Rule) -> String {
    let attributes = Vec::from_iter(rule.attrs.0.iter().map(|attr| (attr.name, &attr.value)));
    let text = format!("{:?}", (rule.class.text(), &rule.promiser, attributes));
    super::short_digest(blake3::hash(text.as_bytes()).as_bytes())
}

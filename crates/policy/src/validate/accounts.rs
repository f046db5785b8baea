//! Rules of `users:`: their attributes, and two rules that want different things of one account.

use std::collections::BTreeSet;

use bstr::{BString, ByteSlice};

use super::is_one_of;
use crate::{Context, Rule};

/// A rule of `users:`, with the context in which its attributes are expanded.
#[derive(Clone, Copy)]
pub struct AccountRule<'a> {
    pub rule: &'a Rule,
    pub context: &'a Context,
}

impl AccountRule<'_> {
    pub fn value(&self, name: &str) -> Option<BString> {
        let attr = self.rule.attrs.get(name)?;
        Some(self.context.expand(attr.value.as_bstr()))
    }

    pub fn values(&self, name: &str) -> Vec<BString> {
        self.rule
            .attrs
            .all(name)
            .map(|attr| self.context.expand(attr.value.as_bstr()))
            .collect()
    }

    /// Whether an attribute has this keyword.
    pub fn is(&self, name: &str, word: &str) -> bool {
        self.value(name)
            .is_some_and(|value| value.eq_ignore_ascii_case(word.as_bytes()))
    }

    pub fn is_on(&self, name: &str) -> bool {
        self.value(name)
            .is_some_and(|value| is_one_of(value.as_bstr(), &["true", "on", "yes"]))
    }

    /// The names of `groups=`.
    pub fn groups(&self) -> BTreeSet<BString> {
        let lists = self.values("groups");
        let is_separator = |byte: &u8| b",: ".contains(byte) || *byte == self.context.split();
        lists
            .iter()
            .flat_map(|list| list.split(is_separator))
            .filter(|name| !name.is_empty())
            .map(BString::from)
            .collect()
    }

    /// Why two rules for the same account contradict each other, if they do. SSH keys are not compared. The reason names only the attribute
    /// and not its value, because a value may be a password hash.
    pub fn conflict(&self, other: &AccountRule<'_>) -> Option<String> {
        let state = |rule: &AccountRule<'_>| rule.value("state").map(|state| state.to_ascii_lowercase());
        // A rule without `state=` agrees with any state but `absent`.
        let only_one_removes = self.is("state", "absent") != other.is("state", "absent");
        if only_one_removes || state(self).zip(state(other)).is_some_and(|(a, b)| a != b) {
            return Some("state= differs".into());
        }
        // If both rules remove the account, only its home directory matters.
        if self.is("state", "absent") {
            return (self.is_on("deletehome") != other.is_on("deletehome")).then(|| "deletehome= differs".into());
        }

        // An attribute conflicts only if both rules set it.
        for name in ["uid", "group", "shell", "home", "comment", "password", "passwordfile"] {
            if self.value(name).zip(other.value(name)).is_some_and(|(a, b)| a != b) {
                return Some(format!("{name}= differs"));
            }
        }

        // These checks are not symmetric, so they are made in both directions.
        [(self, other), (other, self)].into_iter().find_map(|(a, b)| {
            if a.value("password").is_some() && b.value("passwordfile").is_some() {
                return Some("both set the password".into());
            }
            let purges = a.is_on("purgegroups") && !b.groups().is_subset(&a.groups());
            purges.then(|| "purgegroups= of one removes a group of the other".into())
        })
    }
}

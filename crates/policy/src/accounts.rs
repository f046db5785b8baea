//! Rules of `users:`: password hashes, and two rules that want different things of one account.

use std::collections::BTreeSet;

use bstr::{BString, ByteSlice};

use crate::{Context, Rule, check};

/// Whether a value has the form `$ID$...` of crypt(5). This keeps a plain password out of shadow(5).
pub fn is_password_hash(value: &[u8]) -> bool {
    let last = value.rsplit_str("$").next().unwrap_or_default().len();
    // A hash that was cut off matches no password.
    let is_whole = match value.split_str("$").nth(1).unwrap_or_default() {
        b"1" => last == 22,
        b"2a" | b"2b" | b"2y" => last == 53,
        b"5" | b"7" | b"y" | b"gy" => last == 43,
        b"6" => last == 86,
        _ => last > 0,
    };
    value.starts_with(b"$")
        && value.split_str("$").count() >= 4
        && is_whole
        && value
            .iter()
            .all(|byte| byte.is_ascii_alphanumeric() || b"$./=,+-".contains(byte))
}

/// A rule of `users:` with its variables.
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
        let attrs = self.rule.attrs.all(name);
        attrs.map(|attr| self.context.expand(attr.value.as_bstr())).collect()
    }

    /// Whether an attribute has this keyword.
    pub fn is(&self, name: &str, word: &str) -> bool {
        self.value(name)
            .is_some_and(|value| value.eq_ignore_ascii_case(word.as_bytes()))
    }

    pub fn is_on(&self, name: &str) -> bool {
        self.value(name)
            .is_some_and(|value| check::is_one_of(value.as_bstr(), &["true", "on", "yes"]))
    }

    /// The names of `groups=`.
    pub fn groups(&self) -> BTreeSet<BString> {
        let lists = self.values("groups");
        let is_separator = |byte: &u8| b",: ".contains(byte) || *byte == self.context.split();
        let names = lists.iter().flat_map(|list| list.split(is_separator));
        names.filter(|name| !name.is_empty()).map(BString::from).collect()
    }

    /// Why both rules cannot be kept, apart from their keys. The text has no values, because one may be a password hash.
    pub fn conflict(&self, other: &AccountRule<'_>) -> Option<String> {
        let state = |rule: &AccountRule<'_>| rule.value("state").map(|state| state.to_ascii_lowercase());
        if self.is("state", "absent") != other.is("state", "absent")
            || state(self).zip(state(other)).is_some_and(|(a, b)| a != b)
        {
            return Some("state= differs".into());
        }
        if self.is("state", "absent") {
            return (self.is_on("deletehome") != other.is_on("deletehome")).then(|| "deletehome= differs".into());
        }
        for name in ["uid", "group", "shell", "home", "comment", "password", "passwordfile"] {
            if self.value(name).zip(other.value(name)).is_some_and(|(a, b)| a != b) {
                return Some(format!("{name}= differs"));
            }
        }
        [(self, other), (other, self)].into_iter().find_map(|(a, b)| {
            if a.value("password").is_some() && b.value("passwordfile").is_some() {
                return Some("both set the password".into());
            }
            let purges = a.is_on("purgegroups") && !b.groups().is_subset(&a.groups());
            purges.then(|| "purgegroups= of one removes a group of the other".into())
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn plain_passwords_are_not_hashes() {
        for (start, length) in [("$6$rounds=9000$salt$a./Z", 82), ("$y$j9T$salt$", 43)] {
            let hash = format!("{start}{}", "x".repeat(length));
            assert!(is_password_hash(hash.as_bytes()), "{hash}");
            assert!(!is_password_hash(&hash.as_bytes()[..hash.len() - 1]), "{hash}");
        }
        for text in [
            "",
            "secret",
            "$ecret",
            "$6$salt$",
            "$9$a$b:c",
            "$9$a$b\nroot",
            "$(a)$(b)$(c)",
        ] {
            assert!(!is_password_hash(text.as_bytes()), "{text}");
        }
    }
}

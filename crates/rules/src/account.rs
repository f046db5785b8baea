//! The names of accounts, and what is wrong with a rule of `users:` on any machine.

use bstr::{BString, ByteSlice};

use crate::key::Key;
use dsau_policy::{Context, Rule, Section};

/// Whether a user or group name is safe for the tools and their files. The tools may be stricter.
pub fn is_name(name: &[u8]) -> bool {
    let name = name.trim_suffix(b"$");
    name.iter()
        .all(|byte| byte.is_ascii_alphanumeric() || b"._-@".contains(byte))
        && name.first().is_some_and(|first| !b".-@".contains(first))
        && !name.iter().all(u8::is_ascii_digit)
}

/// What is wrong on any machine with the name or the keys that values have given to a rule.
pub fn error(rule: &Rule, context: &Context) -> Option<String> {
    if rule.origin.is_none() || rule.section != Section::Users {
        return None;
    }

    let is_known = |text: &BString| !text.contains_str("$(") && !text.contains_str("${");
    let names = context.iterate(rule.promiser.as_bstr());
    if let Some(name) = names.iter().find(|name| is_known(name) && !is_name(name)) {
        return Some(format!("user {name}: invalid user name"));
    }

    let why = rule
        .attrs
        .all("sshkey")
        .map(|attr| context.expand(attr.value.as_bstr()))
        .filter(is_known)
        .find_map(|line| Key::parse_named(&line).err())?;
    Some(format!("user {}: sshkey: {why}", names.first()?))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_cannot_be_options_or_paths() {
        for name in ["deploy", "_apt", "www-data", "j.doe", "host$", "Debian-exim", "3com"] {
            assert!(is_name(name.as_bytes()), "{name}");
        }
        for name in ["", "-r", "..", "a/b", "a:b", "a b", "1000", "$(name)", "a\n", "$"] {
            assert!(!is_name(name.as_bytes()), "{name}");
        }
    }
}

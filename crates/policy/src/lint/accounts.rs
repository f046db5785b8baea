//! Rules of `users:` that want different things of one account and may be active together.

use std::collections::BTreeMap;

use bstr::{BString, ByteSlice};

use super::{Lint, Severity};
use crate::classes::satisfy;
use crate::{AccountRule, Section};

/// Limit of rules compared for one account.
const MAX_RULES: usize = 50;

pub(super) fn check(lint: &mut Lint<'_>) {
    let context = &lint.program.context;
    // The rules of each account, without those that only warn and so change nothing.
    let mut accounts: BTreeMap<BString, Vec<AccountRule<'_>>> = BTreeMap::new();
    for rule in lint
        .program
        .section(Section::Users)
        .filter(|rule| !rule.has_conditions())
    {
        let account = AccountRule { rule, context };
        if !account.is("action", "warn") {
            for name in context.iterate(rule.promiser.as_bstr()) {
                accounts.entry(name).or_default().push(account);
            }
        }
    }

    let mut by_uid = BTreeMap::new();
    for (name, rules) in &accounts {
        // Two accounts must not share an ID. Only rules for all hosts are compared, because other accounts may never meet on a host.
        // A `uid=` with `$` is not known yet. `insert` returns the account that has claimed the ID before.
        let present = rules
            .iter()
            .find(|one| one.rule.class.is_any() && !one.is("state", "absent"));
        if let Some(account) = present
            && lint.program.is_survey
            && let Some(uid) = account.value("uid").filter(|uid| !uid.contains(&b'$'))
            && let Some(other) = by_uid.insert(uid.clone(), name)
        {
            let message = format!("the users {other} and {name} both have uid={uid}");
            lint.warn(
                "contradiction",
                &account.rule.pos,
                message,
                "give each account an ID of its own",
            );
        }

        for (at, second) in rules.iter().enumerate().take(MAX_RULES) {
            for first in &rules[..at] {
                compare(lint, name, first, second);
            }
        }
    }
}

/// Reports `second` if it conflicts with the earlier rule `first` for the account `name`, and the classes of both can hold together.
fn compare(lint: &mut Lint<'_>, name: &BString, first: &AccountRule<'_>, second: &AccountRule<'_>) {
    let why = first.conflict(second).or_else(|| {
        let purges = purges_keys_of(first, second) || purges_keys_of(second, first);
        purges.then(|| "purgekeys= of one removes the keys of the other".into())
    });
    let a = &first.rule.class;
    let b = &second.rule.class;
    let Some(why) = why else { return };
    if !satisfy::together(a, b) {
        return;
    }

    // If neither predicate implies the other, perhaps no host has both, so it is only a note.
    let severity = if satisfy::implies(a, b) || satisfy::implies(b, a) {
        Severity::Warning
    } else {
        Severity::Note
    };
    let message = format!("user {name} conflicts with the rule at {}: {why}", first.rule.pos);
    let hint = "merge the rules, or give them classes that exclude each other";
    lint.say("contradiction", severity, &second.rule.pos, message, Some(hint.into()));
}

/// Whether `one` has `purgekeys=`, and lacks a key that `other` installs.
fn purges_keys_of(one: &AccountRule<'_>, other: &AccountRule<'_>) -> bool {
    let lacks = |name: &&str| other.values(name).iter().any(|key| !one.values(name).contains(key));
    one.is_on("purgekeys") && ["sshkey", "sshkeyfile"].iter().any(lacks)
}

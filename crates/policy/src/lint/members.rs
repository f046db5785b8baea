//! Members of groups that are neither hosts nor classes.

use std::collections::BTreeSet;

use bstr::{BStr, BString, ByteSlice};

use super::Lint;
use super::known_classes::{is_known, near};
use crate::classes::hard_classes::{self, Shape};
use crate::program::uses;
use crate::syntax::ast::Value;
use crate::{Pos, Program, canonify};
use dsau_base::hosts::HostName;
use dsau_base::text::distance;

pub(super) struct Member<'p> {
    group: &'p BString,
    name: &'p BStr,
    pub pos: &'p Pos,
}

/// The members of all groups that could be host names. A word such as `web1,-web2` gives `web1` and `web2`.
pub(super) fn plain(program: &Program) -> impl Iterator<Item = Member<'_>> {
    let groups = program.assignments().filter(|one| one.groups);
    let words = groups.flat_map(|group| {
        group.values.iter().filter_map(move |value| match value {
            Value::Word(word, pos)
                if word
                    .iter()
                    .all(|byte| byte.is_ascii_alphanumeric() || b"-_.,".contains(byte)) =>
            {
                Some((&group.name, word, pos))
            }
            _ => None,
        })
    });
    words.flat_map(|(group, word, pos)| {
        word.split_str(",")
            .map(|name| name.trim_with(|c| c == '-' || c == '.').as_bstr())
            .filter(|name| !name.is_empty())
            .map(move |name| Member { group, name, pos })
    })
}

/// Reports the members that name neither a host nor a class. If no member of a group exists or resembles a known name, the hosts of the
/// group are probably not listed yet, and the finding is `empty-group`.
pub(super) fn check(lint: &mut Lint<'_>, hosts: &[String]) {
    if hosts.is_empty() {
        return;
    }

    let without_domain: BTreeSet<_> = hosts
        .iter()
        .filter(|host| !host.contains('.'))
        .map(String::as_bytes)
        .collect();
    let is_class = |name: &[u8]| {
        let class = canonify(name);
        is_known(lint, class.as_bstr())
            || lint.host_classes.contains(class.to_ascii_lowercase().as_bstr())
            || matches!(hard_classes::shape(class.as_bstr()), Shape::Possible | Shape::Never(_))
    };
    // A member exists as a class, as a conjunction `a.b` of classes, or as the full name of a host that is listed by its short name.
    let exists = |member: &Member<'_>| {
        let parts = || member.name.split_str(".");
        is_class(member.name) || parts().all(is_class) || parts().take(1).any(|short| without_domain.contains(short))
    };
    let (known, unknown): (Vec<_>, Vec<_>) = plain(lint.program).partition(exists);
    // The groups with at least one member that exists.
    let populated: BTreeSet<_> = known.iter().map(|member| member.group).collect();

    // `resembling` suggests a listed host whose short name differs in at most one character. Names of one or two characters are all
    // alike, so a host with such a name is suggested only if it is in no group yet.
    let in_some_group: BTreeSet<_> = known
        .iter()
        .filter_map(|member| member.name.split_str(".").next())
        .collect();
    let resembling = |name: &BStr| {
        let name = name.split_str(".").next()?;
        let host = hosts.iter().map(|host| HostName::new(host).short()).find(|host| {
            distance(name, host.as_bytes()) <= 1 && (host.len() > 2 || !in_some_group.contains(host.as_bytes()))
        })?;
        Some(format!("list it in cfrun.hosts, or remove it; did you mean '{host}'?"))
    };

    // The classes that predicates test.
    let mut asked = BTreeSet::new();
    if lint.is_closed && !unknown.is_empty() {
        uses::predicates(lint.program, &mut |class, _, _| {
            asked.extend(class.names().into_iter().map(BString::from))
        });
    }

    for Member { group, name, pos } in unknown.into_iter().take(super::MAX_FINDINGS) {
        // A group matters if the site has values or golden files for it, or if a predicate tests it and some of its members exist.
        // In a survey that lacks some files or hosts (not `is_closed`), the member may be among them, so no group matters.
        let has_values = (lint.is_closed || !lint.program.is_survey) && lint.site.needs_members(&group.to_string());
        let has_content = has_values || (lint.is_closed && lint.site.has_golden_files(&group.to_string()));
        let matters = has_content || (asked.contains(group) && populated.contains(group));

        // A member that resembles a known class is always reported. Any other member is reported only if its group matters.
        let mut similar = near(lint, canonify(name).as_bstr());
        if similar.is_none() && matters {
            similar = resembling(name);
        }
        let awaits_hosts = lint.program.is_survey && similar.is_none() && !populated.contains(group);
        let unlisted = || matters.then(|| format!("list it in cfrun.hosts, or remove it from '{group}'"));
        if let Some(hint) = similar.or_else(unlisted) {
            let check = if awaits_hosts { "empty-group" } else { "unknown-class" };
            lint.warn(check, pos, format!("no host or class is named '{name}'"), &hint);
        }
    }
}

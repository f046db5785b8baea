//! Members of groups that are written as patterns of an inventory or of the fan-out tools. They would name no host.

use std::collections::HashSet;
use std::net::Ipv6Addr;

use bstr::{BString, ByteSlice};

use crate::canonify;
use crate::classes::members::{MAX_NAMES, expanded, written_members};
use crate::lint::Lint;
use crate::lint::known_classes::is_known;
use crate::syntax::ast::{Assignment, Value};

pub(super) fn check(lint: &mut Lint<'_>) {
    let program = lint.program;
    let lists_names =
        |line: &&Assignment| line.groups && line.values.iter().all(|value| matches!(value, Value::Word(..)));
    let groups: HashSet<_> = program
        .assignments()
        .filter(lists_names)
        .map(|line| line.name.as_slice())
        .collect();
    for line in program.assignments().filter(|line| line.groups) {
        for value in &line.values {
            let Value::Word(word, pos) = value else { continue };
            let word = program.context.expand(word.as_bstr());
            if word.starts_with(b"/") || word.contains(&b'$') {
                continue;
            }

            for member in written_members(&word) {
                let excluded = member
                    .strip_prefix(b"!")
                    .filter(|name| lint.host_classes.contains(&canonify(name)) || groups.contains(name));
                if let Some(host) = excluded
                    && (line.values.len() > 1 || member.len() < word.len())
                {
                    let host = host.as_bstr();
                    let message = format!(
                        "!{host} in the group {} adds all other hosts, and removes none",
                        line.name
                    );
                    lint.warn("group-pattern", pos, message, &format!("write -{host} to take it out"));
                }
                if let Some(hint) = hint_for(lint, member) {
                    let message = format!("'{}' in the group {} names no host", member.as_bstr(), line.name);
                    lint.warn("group-pattern", pos, message, &hint);
                    break;
                }
            }
        }
    }
}

/// Whether a name is a class, a conjunction of classes, or the full name of a host that is listed by its short name.
fn is_host_or_class(lint: &Lint<'_>, name: &[u8]) -> bool {
    let is_class = |name: &[u8]| {
        let class = canonify(name);
        is_known(lint, class.as_bstr()) || lint.host_classes.contains(class.to_ascii_lowercase().as_bstr())
    };
    let short = name.split_str(".").next().unwrap_or_default();
    let prefix = format!("{}_", canonify(short.to_ascii_lowercase()));
    let has_domain = || {
        lint.host_classes
            .iter()
            .any(|class| class.starts_with(prefix.as_bytes()))
    };
    is_class(name) || name.split_str(".").all(is_class) || (is_class(short) && !has_domain())
}

/// What to write instead of a member. `None` if the member is in order.
fn hint_for(lint: &Lint<'_>, member: &[u8]) -> Option<String> {
    if let Some(names) = expanded(member) {
        // A range may leave room for further hosts, so one of them is enough.
        let exists = |name: &BString| is_host_or_class(lint, name);
        let is_unknown = lint.is_closed && !member.starts_with(b"-") && !names.iter().any(exists);
        return is_unknown.then(|| "list its hosts in cfrun.hosts, or correct the range; leading zeros count".into());
    }

    let has = |bytes: &[u8]| member.find_byteset(bytes).is_some();
    Some(match member {
        // A netgroup.
        [b'+', ..] | [b'-', b'@', ..] => return None,
        [b'@', group @ ..] => format!("write {} for a group of the policy", group.as_bstr()),
        _ if has(b"*?~") => "members have no wildcards; write a range such as web[1-9]".into(),
        _ if has(b"[{") => format!("write a range of up to {MAX_NAMES} numbers as web[1-3] or web[01-03,07]"),
        _ if has(b":") && member.to_str_lossy().parse::<Ipv6Addr>().is_err() => {
            "separate members by spaces; write web.prod for both groups, and -db1 to take a host out".into()
        }
        _ => return None,
    })
}

//! Keys that nothing reads. Such a key is a likely mistake if there is a name that it was meant to have, and otherwise a note.

use std::collections::{BTreeMap, BTreeSet};

use super::catalog::{ELEMENT, Key};
use crate::Finding;
use crate::values::layer::{Node, UNSET, top_key};
use dsau_base::text::is_typo;

/// Limits the quadratic searches: the elements of a table that are compared, and the unused keys for which a similar name is sought.
const MAX_COMPARED: usize = 1000;

/// What a push knows about the dotted names of values.
#[derive(Default)]
pub struct Changes<'a> {
    /// The names that the previous revision had.
    pub former: BTreeSet<&'a str>,
    /// The names that have gone from one of their files.
    pub lost: BTreeSet<&'a str>,
}

/// Reports the unused keys. `missing` are the dotted names that templates ask for, but that no file sets.
///
/// `roles` says of each role whether it has hosts. An unused key of a role with hosts is always a mistake. The keys of a role without
/// hosts are not reported, because nothing shows which of them it uses.
pub(super) fn find(
    root: &Key<'_>,
    missing: &BTreeSet<String>,
    changes: &Changes<'_>,
    roles: &BTreeMap<&str, bool>,
) -> Vec<Finding> {
    // Walk down the used keys. `unused` gets the topmost unused keys, each with its table and the last word of its name. `read` gets the
    // used keys that were asked for by name, or that have keys below them; a misplaced key may have been meant as one of these.
    let mut tables = vec![root];
    let mut unused = Vec::new();
    let mut read = Vec::new();
    while let Some(table) = tables.pop() {
        if table.is_wholly_used.get() {
            continue;
        }
        for (word, key) in &table.children {
            if key.is_used.get() || *word == ELEMENT {
                if table.asked.borrow().contains(*word) || !key.children.is_empty() {
                    read.push(key);
                }
                tables.push(key);
            } else {
                // `None` if the key does not belong to a role.
                let role_has_hosts = roles.get(top_key(&key.name));
                if role_has_hosts != Some(&false) {
                    unused.push((table, *word, key));
                }
            }
        }
    }

    // The hint at the name that an unused key was probably meant to have. There are four guesses, which are tried in the order of the
    // last line: misspelled, unprefixed, misplaced, renamed.
    let meant = |table: &Key<'_>, word: &str, key: &Key<'_>| {
        let asked = table.asked.borrow();
        let is_new = !changes.former.contains(key.name.as_str());
        let misspelled = asked
            .iter()
            .map(String::as_str)
            .chain([UNSET])
            .find(|asked| is_typo(word, asked));

        // A used key at another level, as `sshd.port` for `port`. It must be in other files, because a file does not override itself.
        let is_meant_to_override =
            |other: &&&Key<'_>| is_at_other_level(&key.name, &other.name) && files(key).is_disjoint(&files(other));
        let misplaced = || Some(read.iter().find(is_meant_to_override)?.name.as_str());
        // The key was renamed, but a template still asks for the old name. That name either resembles the key, or has vanished in the same
        // push in which the key has appeared.
        let renamed = || {
            missing
                .iter()
                .map(String::as_str)
                .find(|name| shares_words(word, name) || (is_new && changes.former.contains(name)))
        };

        // The site has left out the name of a role: it sets `port`, and a template misses `nginx.port`.
        let unprefixed = || {
            missing.iter().map(String::as_str).find(|name| {
                name.split_once('.')
                    .is_some_and(|(top, rest)| roles.contains_key(top) && rest == key.name)
            })
        };
        Some(format!(
            "did you mean '{}'?",
            misspelled.or_else(unprefixed).or_else(misplaced).or_else(renamed)?
        ))
    };

    // Report each unused key in every file that sets it, with the best hint.
    let mut found = Vec::new();
    for (at, (table, word, key)) in unused.into_iter().enumerate() {
        let stale = || {
            changes
                .lost
                .contains(key.name.as_str())
                .then(|| "another file has lost this key: rename or remove it here too".into())
        };
        let of_role = || {
            let (role, _) = roles.get_key_value(top_key(&key.name))?;
            let known: Vec<_> = table.asked.borrow().iter().cloned().collect();
            Some(if table.name.is_empty() || known.is_empty() {
                format!("the role {role} has no such value")
            } else {
                format!("the role {role} knows these keys here: {}", known.join(", "))
            })
        };
        let similar = if at < MAX_COMPARED {
            meant(table, word, key)
        } else {
            None
        };
        let hint = similar.or_else(stale).or_else(of_role);

        // The "effective" files are those that set a used key of this table. If a file has only unused keys in the table, it was probably
        // meant to override one of the used keys. The top level has no nodes, and gets no such hint.
        let effective: BTreeSet<_> = if table.nodes.is_empty() {
            BTreeSet::new()
        } else {
            table
                .children
                .values()
                .take(MAX_COMPARED)
                .filter(|key| key.is_used.get())
                .flat_map(|key| files(key))
                .collect()
        };
        let is_effective = |node: &Node| effective.contains(&*node.pos.file);
        for node in &key.nodes {
            let mut hint = hint.clone();
            if hint.is_none()
                && !is_effective(node)
                && let Some(overridden) = table.nodes.iter().find(|other| is_effective(other))
            {
                hint = Some(format!("it overrides no key of the table in {}", overridden.place()));
            }
            let message = format!("no rule or template uses {}", key.name);
            found.push(match hint {
                Some(hint) => Finding::warning("unused-value", &node.pos, message, Some(hint)),
                None => Finding::note("unused-value", &node.pos, message),
            });
        }
    }
    found
}

fn files<'l>(key: &Key<'l>) -> BTreeSet<&'l str> {
    key.nodes.iter().map(|node| &*node.pos.file).collect()
}

/// Whether two dotted names differ only in their nesting, as `port` or `sshd_port` differ from `sshd.port`.
fn is_at_other_level(one: &str, other: &str) -> bool {
    let ends_with = |long: &str, short: &str| long.strip_suffix(short).is_some_and(|rest| rest.ends_with('.'));
    ends_with(one, other) || ends_with(other, one) || one.split(['.', '_']).eq(other.split(['.', '_']))
}

/// Whether the key has all words of the last part of a dotted name, or the other way round: `allow_from` and `vhosts.allow`.
fn shares_words(key: &str, dotted: &str) -> bool {
    let [one, other] =
        [key, dotted.rsplit('.').next().unwrap_or(dotted)].map(|name| BTreeSet::from_iter(name.split(['_', '-'])));
    one.is_subset(&other) || other.is_subset(&one)
}

/// Finds elements of a table that were meant to override an element of another file, but misspell its name. If `web.toml` sets only
/// `users.alcie.shell`, it does not change `users.alice`: it adds an element, which lacks a field that all others have.
pub(super) fn misspelled_elements(table: &Key<'_>) -> Vec<Finding> {
    let finding = |(word, key): (&&str, &Key<'_>)| {
        // Only an element that a single file sets is suspect.
        let [node] = key.nodes[..] else { return None };
        // Whether all other elements have the field, and this element does not.
        let only_this_lacks = |field: &&str| {
            table
                .children
                .iter()
                .all(|(name, element)| element.children.contains_key(field) == (name != word))
        };
        let (_, meant) = table.children.iter().take(MAX_COMPARED).find(|(name, other)| {
            // The suspect has at least one of the fields of `other`, but not all of them, and no further field.
            let has_some_of_its_fields = (1..other.children.len()).contains(&key.children.len())
                && key.children.keys().all(|field| other.children.contains_key(field));
            let is_in_other_files = || other.nodes.iter().all(|other| other.pos.file != node.pos.file);
            has_some_of_its_fields
                && is_in_other_files()
                && is_typo(word, name)
                && other.children.keys().any(only_this_lacks)
        })?;

        let message = format!("{} overrides nothing, and adds an element", key.name);
        Some(Finding::warning(
            "unknown-name",
            &node.pos,
            message,
            Some(format!("did you mean '{}'?", meant.name)),
        ))
    };
    table.children.iter().filter_map(finding).collect()
}

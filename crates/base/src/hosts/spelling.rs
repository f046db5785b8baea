//! The spellings of a host name. `web1`, `WEB1` and `web1.example.com.` name one host, for every operator of a list.

use std::collections::HashMap;

use super::host::Host;
use super::name::{HostName, NameKind};
use super::set::HostSet;
use super::sources::ListSources;
use crate::text::normalized_host_name;

fn kind(name: &str) -> NameKind {
    HostName::new(name).kind()
}

/// Whether one set has short names and the other full ones. Large ranges are not expanded to find out.
fn may_differ_in_spelling(one: &HostSet, other: &HostSet) -> bool {
    let mixed = |short: &HostSet, full: &HostSet| full.has_kind(NameKind::Full) && short.has_kind(NameKind::Short);
    mixed(one, other) || mixed(other, one)
}

/// Pairs each host of `set` with the hosts of `other` that have its name in the opposite spelling: `web1` with `web1.example.com`,
/// and `web1.example.com` with `web1`.
fn pairs<'a>(set: &'a HostSet, other: &'a HostSet) -> Vec<(&'a Host, &'a Host)> {
    if !may_differ_in_spelling(set, other) {
        return Vec::new();
    }

    // Hosts are indexed by their short name and by whether they are written in full.
    let key = |host: &'a Host, kind| {
        (
            normalized_host_name(HostName::new(&host.name).short()),
            kind == NameKind::Full,
        )
    };
    let mut by_label: HashMap<_, Vec<&Host>> = HashMap::new();
    for host in other.iter().filter(|host| kind(&host.name) != NameKind::Address) {
        by_label.entry(key(host, kind(&host.name))).or_default().push(host);
    }

    let mut found = Vec::new();
    for host in set.iter() {
        let opposite = match kind(&host.name) {
            NameKind::Short => NameKind::Full,
            NameKind::Full => NameKind::Short,
            NameKind::Address => continue,
        };
        if let Some(others) = by_label.get(&key(host, opposite)) {
            found.extend(others.iter().map(|&other| (host, other)));
        }
    }
    found
}

fn same_login(one: &Host, other: &Host) -> bool {
    (&one.user, one.port) == (&other.user, other.port)
}

fn same_machine(one: &Host, other: &Host, sources: &mut dyn ListSources) -> bool {
    match kind(&one.name) {
        NameKind::Short => sources.same_machine(&one.name, &other.name),
        _ => sources.same_machine(&other.name, &one.name),
    }
}

/// The hosts of `set` that `other` names in another spelling. Where `set` has both spellings, they may be two machines, and
/// `sources` decides.
pub(super) fn named_otherwise(set: &HostSet, other: &HostSet, sources: &mut dyn ListSources) -> HostSet {
    let mut found = HostSet::new();
    for (host, named) in pairs(set, other) {
        // `named` is the name in `other`. With a different user or port it does not mean this host. A host that `other` has literally is
        // skipped too, because the caller finds it anyway.
        if !named.covers_login(host) || other.contains(host) {
            continue;
        }
        let has_both_spellings = set.contains(named);
        if !has_both_spellings || same_machine(host, named, sources) {
            found.insert(host.clone());
        }
    }
    found
}

/// Keeps the first spelling of each host that is in the set under its short and its full name.
pub fn merge_spellings(set: &mut HostSet, sources: &mut dyn ListSources) {
    if sources.names_as_written() {
        return;
    }
    // Each pair appears twice, once from each side, in the order of the set. `first` has the spellings that stay, and `repeated` those that
    // are dropped. `is_new` skips the second appearance of a pair, and a host that has been merged already.
    let mut first = HostSet::new();
    let mut repeated = HostSet::new();
    for (host, other) in pairs(set, set) {
        let is_new = !repeated.contains(host) && !first.contains(other) && !first.contains(host);
        if is_new && same_login(host, other) && same_machine(host, other, sources) {
            first.insert(host.clone());
            repeated.insert(other.clone());
        }
    }
    set.minus(&repeated);
}

/// The symmetric difference, in which a host may have another spelling on each side.
pub fn symmetric_difference(set: &mut HostSet, other: &HostSet, sources: &mut dyn ListSources) {
    let mut common = HostSet::new();
    if !sources.names_as_written() {
        for (host, named) in pairs(set, other) {
            // If one side has both spellings, they may be two machines, and `sources` decides.
            let ambiguous = set.contains(named) || other.contains(host);
            if same_login(host, named) && (!ambiguous || same_machine(host, named, sources)) {
                common.insert(host.clone());
                common.insert(named.clone());
            }
        }
    }
    set.xor(other);
    set.minus(&common);
}

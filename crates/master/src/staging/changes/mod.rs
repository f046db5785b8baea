//! What a plan changes on each host, as far as the master can tell from the two revisions. Hosts with the same changes are one *kind*.
//!
//! A change is named by its source, not by its result, so a template is one change on all hosts. A changed value is not followed to the
//! rules and templates that use it: it is one change for each combination of groups.

mod change;
mod difference;
mod side;

use std::collections::{BTreeSet, HashMap};
use std::hash::Hash;

use super::Plan;
use crate::Master;
pub(crate) use change::{Evidence, SiteChange, name_of_rule};
use difference::{Acts, Difference, fixed_class};
use dsau_policy::{HostClasses, KnownHost, Membership};

/// Numbers the changes and the kinds of the hosts that it is asked about.
pub(crate) struct Changes<'a> {
    master: &'a Master,
    plan: &'a Plan,
    /// The number of changes that a report can name.
    max_named: usize,
    /// By the numbers of the old and the new revision.
    differences: HashMap<(u64, u64), Difference>,
    /// The kinds that were found, by the two revisions and the [`profile`] of a host.
    known_kinds: HashMap<(u64, u64, String), usize>,
    /// The position of each change in `all`.
    numbers: HashMap<SiteChange, usize>,
    pub all: Vec<SiteChange>,
    /// The position of each kind in `kinds`.
    kind_numbers: HashMap<Vec<usize>, usize>,
    /// For each kind: the numbers of its changes, in order.
    pub kinds: Vec<Vec<usize>>,
}

impl<'a> Changes<'a> {
    pub fn new(master: &'a Master, plan: &'a Plan, max_named: usize) -> Self {
        Changes {
            master,
            plan,
            max_named,
            differences: HashMap::new(),
            known_kinds: HashMap::new(),
            numbers: HashMap::new(),
            all: Vec::new(),
            kind_numbers: HashMap::new(),
            kinds: Vec::new(),
        }
    }

    /// The kind of a host, if it went from the old revision of `model` to the new one. `model` is usually the host itself.
    pub fn kind_of(&mut self, host: &str, model: &str) -> usize {
        let from = self.plan.revision_before(model).number;
        let to = self.plan.revision_of(model).number;
        let targets = &self.plan.wanted;
        let difference = self
            .differences
            .entry((from, to))
            .or_insert_with(|| Difference::of(self.master, targets, from, to));

        let name = dsau_base::text::normalized_host_name(host);
        let host = targets.registry.known_host(&name);
        let sides = [&difference.old, &difference.new].map(|side| side.outline.classes_with(host, &fixed_class));
        let key = (from, to, profile(difference, host, &sides));
        if let Some(kind) = self.known_kinds.get(&key) {
            return *kind;
        }

        let groups = groups_of(&sides[1]);
        let mut numbers = BTreeSet::new();
        difference.list(host, &sides, self.max_named, &mut |name, evidence, applies, acts| {
            let change = SiteChange {
                name,
                evidence,
                is_certain: applies == Membership::Yes,
                revision: to,
                groups: match acts {
                    Acts::Directly => String::new(),
                    Acts::Indirectly => groups.clone(),
                },
            };
            numbers.insert(intern(change, &mut self.numbers, &mut self.all));
        });

        let kind = intern(numbers.into_iter().collect(), &mut self.kind_numbers, &mut self.kinds);
        self.known_kinds.insert(key, kind);
        kind
    }

    /// The listed hosts that already had, before the plan, the revision that the plan gives to the host `model`.
    pub fn holders(&self, model: &str) -> impl Iterator<Item = &'a str> + use<'a> {
        let before = &self.plan.before;
        let wanted = self.plan.wanted.target_of(model).origin();
        before
            .registry
            .identities
            .keys()
            .map(String::as_str)
            .filter(move |name| before.target_of(name).origin() == wanted)
    }
}

/// The groups that a host has or may have, as a text to compare. It is never empty.
fn groups_of(classes: &HostClasses<'_>) -> String {
    format!("{:?}", Vec::from_iter(classes.groups().possible()))
}

/// All facts about a host on which its changes depend, as a text to compare. Its name counts only if the policy asks for it, so that
/// large sites have few profiles.
fn profile(difference: &Difference, host: KnownHost<'_>, sides: &[HostClasses<'_>; 2]) -> String {
    let [before, after] = sides;
    let outlines = [&difference.old.outline, &difference.new.outline];
    let names: BTreeSet<_> = after
        .own()
        .chain(after.by_alias())
        .filter(|class| outlines.iter().any(|outline| outline.asks_for(class)))
        .collect();
    let uses_addresses = !host.addresses.is_empty() && outlines.iter().any(|outline| outline.asks_for_addresses());
    let addresses = if uses_addresses { host.addresses } else { &[] };
    let classes = difference.classes(host, sides);
    format!(
        "{} {} {names:?} {addresses:?} {classes:?}",
        groups_of(before),
        groups_of(after)
    )
}

/// The position of a value in a list without duplicates, to which it is added if necessary.
fn intern<T: Clone + Eq + Hash>(value: T, positions: &mut HashMap<T, usize>, list: &mut Vec<T>) -> usize {
    *positions.entry(value).or_insert_with_key(|value| {
        list.push(value.clone());
        list.len() - 1
    })
}

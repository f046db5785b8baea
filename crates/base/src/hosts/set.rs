//! An ordered set of hosts.
//!
//! A set has two forms: a plain set of hosts, or the steps that build it from *words* such as `n[1-5000]`. In the second form it is
//! counted and folded by `product`, without writing the names out.

use std::collections::BTreeMap;
use std::sync::OnceLock;

use indexmap::IndexSet;

use super::fold::{FoldStyle, Set, fold_parts, write_products};
use super::host::Host;
use super::name::{HostName, NameKind};
use super::numbers::split_numbers;
use super::product::{self, Combination, Member, Operator, Spans};
use super::range::Pattern;
use crate::text::same_host;

/// The most words that a set keeps unexpanded.
const MAX_WORDS: usize = 256;

/// A set of hosts in insertion order. Equality ignores the order.
///
/// A set with a large range is kept as the steps that build it. They are counted and folded as products; the hosts are
/// expanded only when they are needed one by one.
#[derive(Clone, Debug, Default)]
pub struct HostSet {
    /// The operations that build the set. They are cleared once `hosts` is changed directly.
    steps: Vec<Step>,
    /// The result of the steps, if it was needed.
    hosts: OnceLock<IndexSet<Host>>,
}

/// Combines the result of the earlier steps with the union of `words`.
#[derive(Clone, Debug)]
pub(super) struct Step {
    pub operator: Operator,
    pub words: Vec<HostPattern>,
}

/// A *word*: one host, or many hosts that are written as one name with ranges.
#[derive(Clone, Debug)]
pub(super) struct HostPattern {
    /// The host; with `ranged`, its name contains ranges.
    pub host: Host,
    pub ranged: bool,
    /// The texts around the numbers of the name.
    pub texts: Vec<String>,
    pub numbers: Vec<Spans>,
}

impl HostPattern {
    fn of(host: &Host) -> HostPattern {
        let mut texts = Vec::new();
        let mut numbers = Vec::new();
        split_numbers(&host.name, &mut |text, number| {
            texts.push(text.to_string());
            if let Some((value, digits)) = number {
                numbers.push(vec![(digits, value, value)]);
            }
        });
        HostPattern {
            host: host.clone(),
            ranged: false,
            texts,
            numbers,
        }
    }

    fn count(&self) -> u128 {
        self.numbers.iter().map(product::count).product()
    }

    /// Whether both may name the same host in two spellings: `N1` and `n1.`.
    fn is_other_spelling_of(&self, other: &HostPattern) -> bool {
        // The texts differ, but give the same host if the same number, here 0, is put at each place.
        self.texts != other.texts
            && self.numbers.len() == other.numbers.len()
            && same_host(&self.texts.join("0"), &other.texts.join("0"))
    }

    fn hosts(&self) -> Vec<Host> {
        let names = match Pattern::parse(&self.host.name) {
            Ok(pattern) if self.ranged => pattern.names(),
            _ => vec![self.host.name.clone()],
        };
        let host = |name| Host {
            name,
            user: self.host.user.clone(),
            port: self.host.port,
        };
        names.into_iter().map(host).collect()
    }
}

fn apply(set: &mut IndexSet<Host>, operator: Operator, other: &IndexSet<Host>) {
    match operator {
        Operator::Union => set.extend(other.iter().cloned()),
        Operator::Difference if other.is_empty() => {}
        Operator::Difference => set.retain(|host| !other.contains(host)),
        Operator::Intersection => set.retain(|host| other.contains(host)),
        Operator::SymmetricDifference => {
            let right: Vec<Host> = other.iter().filter(|host| !set.contains(*host)).cloned().collect();
            set.retain(|host| !other.contains(host));
            set.extend(right);
        }
    }
}

/// The numbers one by one, in the order of [`Set`].
fn written_out(spans: &Spans) -> Set {
    let mut set: Set = product::numbers(spans).collect();
    set.sort_unstable();
    set
}

/// The result of the steps as products, for each group of names that differ only in numbers. Each group comes with one of its words,
/// which gives the texts, user and port.
fn combined<'a>(steps: &'a [Step], style: &FoldStyle) -> Vec<(&'a HostPattern, Vec<Vec<Spans>>)> {
    let operators: Vec<Operator> = steps.iter().map(|step| step.operator).collect();
    let mut groups: BTreeMap<_, (&HostPattern, Vec<Member<'a>>)> = BTreeMap::new();
    for (step, Step { words, .. }) in steps.iter().enumerate() {
        for word in words {
            let key = (&word.texts, &word.host.user, word.host.port);
            let (_, members) = groups.entry(key).or_insert_with(|| (word, Vec::new()));
            members.push(Member {
                step,
                numbers: &word.numbers,
            });
        }
    }

    let products = |(word, members): (&'a HostPattern, Vec<Member<'a>>)| {
        let places = word.numbers.len();
        let combination = Combination {
            steps: &operators,
            members: &members,
            places,
            folds: &|place| style.folds(place, places),
        };
        (word, combination.products())
    };
    groups.into_values().map(products).collect()
}

/// Whether the last step names hosts of earlier steps in another spelling.
fn has_other_spellings(steps: &[Step]) -> bool {
    let Some((last, before)) = steps.split_last() else {
        return false;
    };
    let differs = |word: &HostPattern| {
        before
            .iter()
            .flat_map(|step| &step.words)
            .any(|other| word.is_other_spelling_of(other))
    };
    last.words.iter().any(differs)
}

/// Carries out the steps on single hosts.
fn write_out(steps: &[Step]) -> IndexSet<Host> {
    let mut set = IndexSet::new();
    for step in steps {
        let hosts = step.words.iter().flat_map(HostPattern::hosts);
        match step.operator {
            Operator::Union => set.extend(hosts),
            operator => apply(&mut set, operator, &hosts.collect()),
        }
    }
    set
}

impl HostSet {
    pub fn new() -> Self {
        HostSet::default()
    }

    /// Whether the set exists only as steps, and its hosts have not been written out.
    fn is_unexpanded(&self) -> bool {
        !self.steps.is_empty() && self.hosts.get().is_none()
    }

    fn hosts(&self) -> &IndexSet<Host> {
        self.hosts.get_or_init(|| write_out(&self.steps))
    }

    /// Writes the hosts out if necessary, and changes them directly.
    fn change(&mut self, change: impl FnOnce(&mut IndexSet<Host>)) {
        let mut hosts = self.hosts.take().unwrap_or_else(|| write_out(&self.steps));
        self.steps.clear();
        change(&mut hosts);
        self.hosts = OnceLock::from(hosts);
    }

    /// A host that is already in the set keeps its place.
    pub fn insert(&mut self, host: Host) {
        if self.is_unexpanded() {
            self.add(&HostSet::from_iter([host]))
        } else {
            self.change(|hosts| {
                hosts.insert(host);
            })
        }
    }

    /// Adds all hosts of a word.
    pub(super) fn insert_word(&mut self, word: HostPattern) {
        self.add(&HostSet {
            steps: vec![Step {
                operator: Operator::Union,
                words: vec![word],
            }],
            hosts: OnceLock::new(),
        });
    }

    pub fn contains(&self, host: &Host) -> bool {
        self.hosts().contains(host)
    }

    pub fn contains_all(&self, other: &HostSet) -> bool {
        if !self.is_unexpanded() && !other.is_unexpanded() {
            return other.hosts().is_subset(self.hosts());
        }
        let mut rest = other.clone();
        rest.minus(self);
        rest.is_empty()
    }

    pub fn len(&self) -> usize {
        if self.is_unexpanded() {
            let size = |sets: &Vec<Spans>| sets.iter().map(product::count).product::<u128>();
            let names = combined(&self.steps, &FoldStyle::default());
            let count: u128 = names.iter().flat_map(|(_, products)| products).map(size).sum();
            count.try_into().unwrap_or(usize::MAX)
        } else {
            self.hosts().len()
        }
    }

    /// An upper bound of [`HostSet::len`] that costs nothing.
    pub(super) fn len_at_most(&self) -> usize {
        if !self.is_unexpanded() {
            return self.hosts().len();
        }
        let adds = |step: &&Step| matches!(step.operator, Operator::Union | Operator::SymmetricDifference);
        self.steps
            .iter()
            .filter(adds)
            .flat_map(|step| &step.words)
            .map(HostPattern::count)
            .sum::<u128>()
            .try_into()
            .unwrap_or(usize::MAX)
    }

    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }

    pub fn iter(&self) -> indexmap::set::Iter<'_, Host> {
        self.hosts().iter()
    }

    /// As [`fold_parts`] of the hosts.
    pub fn fold_parts(&self, style: &FoldStyle) -> Vec<String> {
        if self.is_unexpanded() {
            let mut written = Vec::new();
            for (word, products) in combined(&self.steps, style) {
                let texts: Vec<&str> = word.texts.iter().map(String::as_str).collect();
                let sets = products
                    .iter()
                    .map(|sets| sets.iter().map(written_out).collect())
                    .collect();
                written.extend(write_products(&word.host, &texts, sets, style));
            }
            written
        } else {
            fold_parts(self.iter(), style)
        }
    }

    /// The names of a set with unexpanded ranges, as plain strings, which is faster than building its hosts. With `fold_order` they
    /// have the order of [`super::in_fold_order`], and otherwise that in which they were named.
    ///
    /// `None` if this shortcut does not apply, and the caller has to use [`HostSet::iter`].
    pub fn texts(&self, fold_order: bool) -> Option<Vec<String>> {
        if !self.is_unexpanded() {
            return None;
        }

        let lists = match (fold_order, self.steps.as_slice()) {
            (true, _) => self.fold_parts(&FoldStyle::node_set()),
            // The original order is simple only for a set of a single word.
            (false, [Step { words, .. }]) if words.len() == 1 => vec![words[0].host.to_string()],
            _ => return None,
        };
        let mut texts = Vec::new();
        for list in lists {
            // A user, a port or an IPv6 address is more than `Pattern` can read.
            if list.contains([':', '@']) {
                return None;
            }
            texts.extend(Pattern::parse(&list).ok()?.names());
        }
        // Ranges such as `[1-3,2]` name a host twice. The shortcut does not remove duplicates, so it does not apply then.
        (texts.len() == self.len()).then_some(texts)
    }

    /// Words whose union is this set. `None` if the set is unexpanded and has a step other than a union, or if it is written out and has
    /// more than [`MAX_WORDS`] hosts.
    fn words(&self) -> Option<Vec<HostPattern>> {
        if self.is_unexpanded() {
            let plain = self.steps.iter().all(|step| step.operator == Operator::Union);
            return plain.then(|| self.steps.iter().flat_map(|step| step.words.clone()).collect());
        }
        let hosts = self.hosts();
        (hosts.len() <= MAX_WORDS).then(|| hosts.iter().map(HostPattern::of).collect())
    }

    /// Applies an operator to this set and `other`. If one of them has unexpanded ranges, and both can be described by a few words,
    /// the operation is only recorded as a further step. Otherwise it is carried out on the hosts.
    fn combine(&mut self, operator: Operator, other: &HostSet) {
        if (self.is_unexpanded() || other.is_unexpanded())
            && let Some(words) = other.words()
        {
            let mut steps = if self.is_unexpanded() {
                std::mem::take(&mut self.steps)
            } else {
                // The hosts of this set become the first step, unless they are too many.
                match self.words() {
                    Some(words) if !words.is_empty() => vec![Step {
                        operator: Operator::Union,
                        words,
                    }],
                    Some(_) => Vec::new(),
                    None => return self.change(|hosts| apply(hosts, operator, other.hosts())),
                }
            };
            steps.push(Step { operator, words });

            let count: usize = steps.iter().map(|step| step.words.len()).sum();
            // Products compare texts byte by byte, so they would take `N1` and `n1` for two hosts.
            let writes_out = count > MAX_WORDS || has_other_spellings(&steps);
            self.steps = steps;
            self.hosts = OnceLock::new();
            if writes_out {
                // An empty change writes the hosts out.
                self.change(|_| {});
            }
            return;
        }

        // A union with an empty set is a copy, which keeps the ranges of `other` unexpanded.
        if operator == Operator::Union && !self.is_unexpanded() && self.hosts().is_empty() {
            *self = other.clone();
            return;
        }
        self.change(|hosts| apply(hosts, operator, other.hosts()));
    }

    /// Union.
    pub fn add(&mut self, other: &HostSet) {
        self.combine(Operator::Union, other);
    }

    /// Difference.
    pub fn minus(&mut self, other: &HostSet) {
        if other.is_unexpanded() || !other.hosts().is_empty() {
            self.combine(Operator::Difference, other);
        }
    }

    /// Whether the predicate holds for a host, or for a word that is not expanded yet.
    fn any_word(&self, holds: impl Fn(&Host) -> bool) -> bool {
        if self.is_unexpanded() {
            self.steps
                .iter()
                .flat_map(|step| &step.words)
                .any(|word| holds(&word.host))
        } else {
            self.hosts().iter().any(holds)
        }
    }

    /// Whether a host has a user or port of its own.
    pub(super) fn has_logins(&self) -> bool {
        self.any_word(|host| host.user.is_some() || host.port.is_some())
    }

    pub(super) fn has_kind(&self, kind: NameKind) -> bool {
        self.any_word(|host| HostName::new(&host.name).kind() == kind)
    }

    /// Intersection.
    pub fn and(&mut self, other: &HostSet) {
        self.combine(Operator::Intersection, other);
    }

    /// Symmetric difference.
    pub fn xor(&mut self, other: &HostSet) {
        self.combine(Operator::SymmetricDifference, other);
    }

    pub fn keep(&mut self, wanted: impl Fn(&Host) -> bool) {
        self.change(|hosts| hosts.retain(wanted));
    }
}

impl PartialEq for HostSet {
    fn eq(&self, other: &Self) -> bool {
        self.hosts() == other.hosts()
    }
}

impl FromIterator<Host> for HostSet {
    fn from_iter<T: IntoIterator<Item = Host>>(hosts: T) -> Self {
        HostSet {
            steps: Vec::new(),
            hosts: OnceLock::from(hosts.into_iter().collect::<IndexSet<Host>>()),
        }
    }
}

impl IntoIterator for HostSet {
    type Item = Host;
    type IntoIter = indexmap::set::IntoIter<Host>;
    fn into_iter(mut self) -> Self::IntoIter {
        self.hosts.take().unwrap_or_else(|| write_out(&self.steps)).into_iter()
    }
}

//! Products of number ranges, such as `n[1-5000]c[1-200]`: combined, counted and folded without writing the names out.
//!
//! A product has a set of numbers for each *place*, which is the position of a number in the name, and stands for all combinations. A
//! host set is built in *steps*, each of which applies an operator to the result so far and to some products, the *members*.
//!
//! The result is found place by place. The numbers at a place are divided by which members contain them, and each such group is
//! followed into the next place with only those members. After the last place, the remaining members decide whether the names are in
//! the result.
//!
//! Take `r[1-2]n[1-3]` minus `r2n3`. At the first place, 1 is only in the first member, and 2 is in both. After `r1` all of `n[1-3]` is
//! in the result, and after `r2` only `n[1-2]`. So the result has two products, `r1n[1-3]` and `r2n[1-2]`.

use std::collections::{BTreeMap, HashMap};

use super::numbers::Number;

/// `(digits, first, last)`: consecutive numbers with the same count of digits. `1-12` is two spans, and `01-12` is one.
pub(super) type Span = (u8, u64, u64);

/// Sorted spans that neither overlap nor touch, so that equal sets are equal lists.
pub(super) type Spans = Vec<Span>;

/// How a set is combined with the result of the steps before it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Operator {
    Union,
    Difference,
    Intersection,
    SymmetricDifference,
}

/// A product and the step that it belongs to.
pub(super) struct Member<'a> {
    pub step: usize,
    /// A set for each number in the name.
    pub numbers: &'a [Spans],
}

/// The input of [`Combination::products`]. All members belong to names with the same texts.
pub(super) struct Combination<'a> {
    pub steps: &'a [Operator],
    pub members: &'a [Member<'a>],
    /// How many numbers each name has.
    pub places: usize,
    /// Whether the numbers at a place may be merged into ranges. Otherwise each number gets a product of its own.
    pub folds: &'a dyn Fn(usize) -> bool,
}

impl Combination<'_> {
    /// The result of all steps, as disjoint products.
    pub fn products(&self) -> Vec<Vec<Spans>> {
        let all: Vec<usize> = (0..self.members.len()).collect();
        self.products_from(0, &all)
    }

    /// The products of the numbers from `place` on, for names whose earlier numbers are in exactly these members.
    fn products_from(&self, place: usize, members: &[usize]) -> Vec<Vec<Spans>> {
        if place == self.places {
            // No place is left. One empty product means that the name is in the result, and no product that it is not.
            return if self.selects(members) {
                vec![Vec::new()]
            } else {
                Vec::new()
            };
        }

        // Numbers that are followed by the same product at the later places are merged into one set.
        let mut merged: HashMap<Vec<Spans>, Spans> = HashMap::new();
        for (containing, spans) in self.segments(place, members) {
            for rest in self.products_from(place + 1, &containing) {
                merged.entry(rest).or_default().extend(&spans);
            }
        }

        let mut products = Vec::with_capacity(merged.len());
        for (rest, spans) in merged {
            let mut add = |numbers: Spans| products.push([vec![numbers], rest.clone()].concat());
            if (self.folds)(place) {
                add(joined(spans))
            } else {
                for (value, digits) in numbers(&spans) {
                    add(vec![(digits, value, value)]);
                }
            }
        }
        products
    }

    /// Groups the numbers at a place by the members that contain them.
    ///
    /// Each span gives an event at its first number and one after its last. Between two events in sorted order, the same members are
    /// open.
    fn segments(&self, place: usize, members: &[usize]) -> BTreeMap<Vec<usize>, Spans> {
        // An event has the number, the member, and whether its span begins there (`true`) or has ended.
        let mut events = Vec::new();
        for &member in members {
            for &(digits, first, last) in &self.members[member].numbers[place] {
                events.push(((digits, first), member, true));
                events.push(((digits, last + 1), member, false));
            }
        }
        events.sort_unstable();

        let mut found: BTreeMap<Vec<usize>, Spans> = BTreeMap::new();
        // The number of open spans of each member.
        let mut open: BTreeMap<usize, usize> = BTreeMap::new();
        for (index, &((digits, value), member, begins)) in events.iter().enumerate() {
            let count = open.entry(member).or_default();
            // An end sorts before a beginning at the same number, so the count is never below zero.
            *count = if begins { *count + 1 } else { count.saturating_sub(1) };
            if *count == 0 {
                open.remove(&member);
            }

            // After the last event at this number, the numbers up to the next event belong to the open members.
            if let Some(&((_, next), ..)) = events.get(index + 1)
                && !open.is_empty()
                && next > value
            {
                let containing = open.keys().copied().collect();
                found.entry(containing).or_default().push((digits, value, next - 1));
            }
        }
        found
    }

    /// Whether a name belongs to the result, given that exactly these members contain it. The steps are replayed for that one name.
    fn selects(&self, members: &[usize]) -> bool {
        let mut present = vec![false; self.steps.len()];
        for &member in members {
            present[self.members[member].step] = true;
        }
        self.steps
            .iter()
            .zip(present)
            .fold(false, |selected, (operator, present)| match operator {
                Operator::Union => selected || present,
                Operator::Difference => selected && !present,
                Operator::Intersection => selected && present,
                Operator::SymmetricDifference => selected != present,
            })
    }
}

/// Sorts spans and joins those that touch or overlap.
pub(super) fn joined(mut spans: Spans) -> Spans {
    spans.sort_unstable();
    let mut all: Spans = Vec::with_capacity(spans.len());
    for (digits, first, last) in spans {
        match all.last_mut() {
            Some((previous_digits, _, end)) if *previous_digits == digits && first <= *end + 1 => *end = last.max(*end),
            _ => all.push((digits, first, last)),
        }
    }
    all
}

pub(super) fn numbers(spans: &Spans) -> impl Iterator<Item = Number> + '_ {
    let of_span = |&(digits, first, last): &Span| (first..=last).map(move |value| (value, digits));
    spans.iter().flat_map(of_span)
}

pub(super) fn count(spans: &Spans) -> u128 {
    spans.iter().map(|(_, first, last)| u128::from(last - first) + 1).sum()
}

//! The groups of one host. They are numbered, so that a master can hold them for all its hosts.

use std::collections::HashMap;
use std::sync::Arc;

use bstr::{BStr, BString, ByteSlice};

use crate::ClassExpr;

/// How many unknown classes of one expression are tried in all combinations. An expression with more is unknown itself.
const MAX_UNKNOWN: usize = 8;

/// Whether a class holds on a host. The order is `No < Unknown < Yes`, so `min` is a logical "and", and `max` an "or".
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub enum Membership {
    No,
    /// Only the host can tell.
    Unknown,
    Yes,
}

impl Membership {
    pub fn of(holds: bool) -> Self {
        if holds { Membership::Yes } else { Membership::No }
    }

    /// Evaluates an expression with every combination of its unknown classes. The result is certain if all agree, as for `a|!a`.
    pub fn of_expression(class: &ClassExpr, value: &dyn Fn(&BStr) -> Membership) -> Self {
        let mut unknown = class.names();
        unknown.retain(|name| value(name) == Membership::Unknown);
        if unknown.len() > MAX_UNKNOWN {
            return Membership::Unknown;
        }

        // Bit `n` of `bits` is the value of `unknown[n]`, so counting from 0 up to `1 << unknown.len()` gives every combination.
        let holds_with = |bits: u32| {
            class.eval(&|name| match unknown.iter().position(|other| *other == name) {
                Some(at) => (bits >> at) & 1 == 1,
                None => value(name) == Membership::Yes,
            })
        };
        let first = holds_with(0);
        if (1..1 << unknown.len()).all(|bits| holds_with(bits) == first) {
            Membership::of(first)
        } else {
            Membership::Unknown
        }
    }

    pub(super) fn not(self) -> Self {
        match self {
            Membership::No => Membership::Yes,
            Membership::Unknown => Membership::Unknown,
            Membership::Yes => Membership::No,
        }
    }
}

/// The groups of a policy, in the order of their first lines.
#[derive(Debug, Default)]
pub(super) struct GroupNames {
    names: Vec<BString>,
    numbers: HashMap<BString, usize>,
}

impl GroupNames {
    /// Returns the number of the group.
    pub fn add(&mut self, name: &BString) -> usize {
        *self.numbers.entry(name.clone()).or_insert_with(|| {
            self.names.push(name.clone());
            self.names.len() - 1
        })
    }

    pub fn number(&self, name: &[u8]) -> Option<usize> {
        self.numbers.get(name.as_bstr()).copied()
    }
}

/// Whether a host belongs to each group.
#[derive(Clone)]
pub struct Memberships {
    names: Arc<GroupNames>,
    /// By the number of the group. `None` as long as no assignment of the group has been evaluated.
    pub(super) values: Vec<Option<Membership>>,
}

impl Memberships {
    pub(super) fn new(names: &Arc<GroupNames>) -> Self {
        Memberships {
            names: Arc::clone(names),
            values: vec![None; names.names.len()],
        }
    }

    /// `None` if the class is not a group.
    pub fn get(&self, class: impl AsRef<[u8]>) -> Option<Membership> {
        self.values[self.names.number(class.as_ref())?]
    }

    /// Does nothing if the class is not a group.
    pub fn set(&mut self, class: &[u8], membership: Membership) {
        if let Some(number) = self.names.number(class) {
            self.values[number] = Some(membership);
        }
    }

    /// The groups to which the host belongs or may belong.
    pub fn possible(&self) -> impl Iterator<Item = (&BStr, Membership)> {
        self.names
            .names
            .iter()
            .zip(&self.values)
            .filter_map(|(name, value)| Some((name.as_bstr(), value.filter(|is| *is != Membership::No)?)))
    }
}

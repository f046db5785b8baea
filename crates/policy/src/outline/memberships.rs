//! The groups of one host. They are numbered, so that a master can hold them for all its hosts.

use std::collections::HashMap;
use std::sync::Arc;

use bstr::{BStr, BString, ByteSlice};

use crate::ClassExpr;

/// Classes of one expression that only the client can evaluate. With more, the expression counts as such a class.
const MAX_UNKNOWN: usize = 8;

/// Whether a class holds on a host.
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

    /// Evaluates an expression for every value of the classes that are unknown.
    pub fn of_expression(class: &ClassExpr, value: &dyn Fn(&BStr) -> Membership) -> Self {
        let mut unknown = class.names();
        unknown.retain(|name| value(name) == Membership::Unknown);
        if unknown.len() > MAX_UNKNOWN {
            return Membership::Unknown;
        }

        // Each bit of `bits` is the value of one unknown class.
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
    /// `None` before the first line of the group.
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

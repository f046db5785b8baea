//! The groups of one host. They are numbered, so that a master can hold them for all its hosts.

use std::collections::HashMap;
use std::sync::Arc;

use bstr::{BStr, BString, ByteSlice};

use super::Membership;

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
        let all = self.names.names.iter().zip(&self.values);
        all.filter_map(|(name, value)| Some((name.as_bstr(), value.filter(|is| *is != Membership::No)?)))
    }
}

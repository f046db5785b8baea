//! Why a site is checked, and what it is compared with.

use std::collections::BTreeSet;
use std::path::Path;

use bstr::BString;

use dsau_policy::data::ValueNames;

/// Why a site is checked.
#[derive(Clone, Copy)]
pub enum Purpose<'a> {
    /// A check without a push. The site may be a clone, and the master may be missing from its list of hosts.
    Check,
    /// As `Check`, but each finding counts as one that a push introduces.
    FirstPush,
    Push {
        former: Former<'a>,
        /// Files that need not be read, because the push has seen that no check can find anything in their contents.
        harmless: &'a [BString],
    },
    /// The site has been pushed before, so a likely mistake must not block the way back.
    Rollback,
}

impl<'a> Purpose<'a> {
    /// Whether the site is a directory that no master has completed.
    pub(crate) fn is_without_master(self) -> bool {
        matches!(self, Purpose::Check | Purpose::FirstPush)
    }

    /// What decides which findings are new; `None` if none is.
    pub(crate) fn former(self) -> Option<Former<'a>> {
        static NO_VALUES: ValueNames = ValueNames::new();
        static NO_PATHS: BTreeSet<BString> = BTreeSet::new();
        match self {
            Purpose::Push { former, .. } => Some(former),
            Purpose::FirstPush => Some(Former {
                values: &NO_VALUES,
                removed: &NO_PATHS,
                visit: &|visitor| visitor(None),
            }),
            Purpose::Check | Purpose::Rollback => None,
        }
    }
}

pub type Visitor<'a> = dyn FnMut(Option<&Path>) + 'a;

/// The revisions that a push replaces.
#[derive(Clone, Copy)]
pub struct Former<'a> {
    pub values: &'a ValueNames,
    /// The golden files that those revisions have and the site no longer has, by their paths on the hosts.
    pub removed: &'a BTreeSet<BString>,
    /// Calls the visitor with the directory of each of those revisions, or with `None` if that directory is not available. The visitor
    /// finds out which findings are new. It is never called on a master without staging. Nor is it called if the pushed tree is an
    /// existing revision, because giving a revision to further hosts must not make any finding new.
    pub visit: &'a dyn Fn(&mut Visitor<'_>),
}

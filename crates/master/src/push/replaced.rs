//! What the hosts of a push have now, for the checks that compare a site with it.

use std::collections::BTreeSet;
use std::io;
use std::path::Path;

use bstr::BString;

use super::{Kind, Origin, Request, Source};
use crate::Master;
use crate::history::{Outcome, Snapshot, TreeChange, TreeState, place_of};
use crate::staging::Staging;
use dsau_policy::data::ValueNames;

/// The revisions that a push replaces on its hosts. A revision that cannot be read is left out, because a push is the remedy for a lost
/// revision.
pub struct Replaced<'a> {
    master: &'a Master,
    /// The names of the values in the replaced revisions.
    pub values: ValueNames,
    /// The paths on the hosts of the golden files that the push removes.
    pub removed: BTreeSet<BString>,
    /// The trees that [`Replaced::visit`] shows. Only a staged push of a new tree has any: not the promotion of a revision, a rollback or a
    /// rerun.
    trees: Vec<TreeState>,
}

impl<'a> Replaced<'a> {
    /// For a push without staging, which replaces the tree of the last push.
    pub(super) fn by_live_push(master: &'a Master, request: &Request<'_>) -> Option<Self> {
        let pushes = master.push_log().and_then(|log| log.pushes()).unwrap_or_default();
        let last = pushes.iter().rfind(|push| push.outcome != Outcome::Draft);
        let mut replaced = Replaced::read(master, request, last.map(|push| push.tree))?;
        replaced.trees.clear();
        Some(replaced)
    }

    /// `frozen` is the tree of the source.
    pub(super) fn by_staged_push(
        staging: &'a Staging<'_>,
        source: &Source,
        frozen: &TreeState,
        request: &Request<'_>,
    ) -> Option<Self> {
        let revisions = staging.targets().revisions_before_push(request.hosts);
        let mut replaced = Replaced::read(staging.master(), request, revisions)?;
        for (path, change) in replaced.trees.iter().flat_map(|tree| tree.changes(frozen)) {
            if change == TreeChange::Removed {
                replaced.removed.extend(place_of(&path).map(BString::from));
            }
        }
        if request.kind != Kind::Push || matches!(source.origin(), Origin::Revision(_)) {
            replaced.trees.clear();
        }
        Some(replaced)
    }

    /// Reads the trees of `revisions`. Returns `None` for a rollback, unless it goes to a saved draft, which has never been pushed.
    fn read(master: &'a Master, request: &Request<'_>, revisions: impl IntoIterator<Item = u64>) -> Option<Self> {
        let log = master.push_log().ok();
        let pushes = log.as_ref().and_then(|log| log.pushes().ok()).unwrap_or_default();
        let is_draft = |number: Option<u64>| {
            pushes
                .iter()
                .any(|push| push.outcome == Outcome::Draft && Some(push.number) == number)
        };
        if let Kind::Rollback(to) = request.kind
            && !is_draft(to)
        {
            return None;
        }

        let read = |number| log.as_ref()?.tree(number).ok()?;
        let trees: Vec<_> = revisions.into_iter().filter_map(read).collect();
        let mut values = ValueNames::new();
        for tree in &trees {
            tree.add_value_names(&master.contents(), &mut values);
        }

        Some(Replaced {
            master,
            values,
            removed: BTreeSet::new(),
            trees,
        })
    }

    /// Calls `look` with a copy of each revision that a new tree replaces, or with `None` if that copy cannot be made.
    pub fn visit(&self, look: &mut dyn FnMut(Option<&Path>)) {
        for tree in &self.trees {
            let export = || -> io::Result<Snapshot> {
                let mut snapshot = Snapshot::empty(self.master.records())?;
                snapshot.update(tree.clone(), Some(&self.master.contents()))?;
                Ok(snapshot)
            };
            look(export().ok().as_ref().map(Snapshot::dir));
        }
    }
}

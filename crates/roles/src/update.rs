//! What an update changes, and when it is refused.

use std::collections::BTreeSet;

use bstr::BString;

use crate::base::Base;
use crate::error::RoleError;
use crate::record::{Record, Upstream};
use crate::site::SiteRole;
use crate::tree::{Change, Object, Tree, changes};

/// A path at which a copy differs from upstream.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Difference {
    pub path: BString,
    /// From the copy to upstream.
    pub change: Change,
    /// From the base to the copy.
    pub edit: Option<Change>,
    /// The path would differ without a local edit too.
    pub is_update: bool,
}

/// What an update does with local edits.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum OnEdits<'a> {
    Refuse,
    /// They stay. Upstream must not have changed the same path, unless that is one of these, which were merged by hand.
    Merge {
        resolved: &'a [BString],
    },
    /// The copy is saved beside the role, and replaced.
    Replace,
}

/// An update that is not refused.
pub struct Update {
    /// From the copy to the new version.
    pub changes: Vec<(Change, BString)>,
    /// The local edits that the new version has too.
    pub kept_edits: Vec<(Change, BString)>,
    /// The new version lacks local edits, so the copy must be saved.
    pub saves_copy: bool,
    /// False if neither a file nor the record changes.
    pub is_needed: bool,
    pub(crate) tree: Tree,
    pub(crate) record: Record,
}

fn edits<'a>(differences: impl Iterator<Item = &'a Difference>) -> Vec<(Change, BString)> {
    differences
        .filter_map(|difference| Some((difference.edit?, difference.path.clone())))
        .collect()
}

impl SiteRole {
    /// A local edit that upstream has made too is no difference.
    pub fn differences(&self, upstream: &Upstream) -> Result<Vec<Difference>, RoleError> {
        let base = self.base.as_ref().ok_or(RoleError::Own)?;
        let new = &upstream.record.digests;
        let new_line_ends = self.new_line_ends(base, upstream);
        let mut changes = changes(&self.digests, new);
        for path in &new_line_ends {
            changes.entry(path.clone()).or_insert(Change::Changed);
        }

        let difference = |(path, change): (BString, Change)| Difference {
            edit: base.edits.get(&path).copied(),
            is_update: base.record.digests.get(&path) != new.get(&path)
                || base.leftovers.contains(&path)
                || new_line_ends.contains(&path),
            change,
            path,
        };
        Ok(changes.into_iter().map(difference).collect())
    }

    /// The files whose line ends the source has changed, and which the copy does not have in that form.
    fn new_line_ends(&self, base: &Base, upstream: &Upstream) -> BTreeSet<BString> {
        let new = &upstream.record;
        let mut old = base.record.crlf.clone();
        // A record of version 0.7 lacks the line ends. An unedited file still has them, unless git has converted the whole clone.
        let is_converted = self.directory.record.as_ref().is_none_or(|text| text.contains(&b'\r'));
        if old.is_empty() && !is_converted && base.record.git != new.git {
            old = self.tree().crlf_digests();
            old.retain(|path, _| !base.edits.contains_key(path));
        }

        old.keys()
            .chain(new.crlf.keys())
            .filter(|path| old.get(*path) != new.crlf.get(*path))
            .filter(|path| self.tree().objects.get(*path) != upstream.tree.objects.get(*path))
            .cloned()
            .collect()
    }

    /// Fails for a role that no update applies to. This needs no upstream version, so the caller can ask before it fetches one.
    pub fn check_updatable(&self) -> Result<(), RoleError> {
        self.updatable().map(drop)
    }

    pub fn plan(&self, upstream: Upstream, on_edits: OnEdits<'_>, allows_older: bool) -> Result<Update, RoleError> {
        self.check_updatable()?;
        let differences = self.differences(&upstream)?;
        let local_edits = edits(differences.iter());
        let has_update = differences.iter().any(|difference| difference.is_update);
        let keeps_edits = on_edits != OnEdits::Replace;
        let changes: Vec<_> = differences
            .iter()
            .filter(|difference| !keeps_edits || difference.edit.is_none())
            .map(|difference| (difference.change, difference.path.clone()))
            .collect();
        let is_needed = has_update || !changes.is_empty() || self.has_outdated_record(&upstream.record);

        if is_needed && !allows_older {
            self.refuse_older(&upstream)?;
        }
        if on_edits == OnEdits::Refuse && has_update && !local_edits.is_empty() {
            return Err(RoleError::Edited(local_edits));
        }

        let Upstream { mut tree, record, .. } = upstream;
        if is_needed {
            tree.description()?;
        }
        if is_needed && keeps_edits {
            let resolved = match on_edits {
                OnEdits::Merge { resolved } => resolved,
                _ => &[],
            };
            self.merge(&differences, resolved, &mut tree)?;
        }

        Ok(Update {
            changes,
            saves_copy: !keeps_edits && !local_edits.is_empty(),
            kept_edits: if keeps_edits { local_edits } else { Vec::new() },
            is_needed,
            tree,
            record,
        })
    }

    /// A commit that changes nothing in the role is no reason to change the site.
    fn has_outdated_record(&self, new: &Record) -> bool {
        let source = |record: &Record| record.git.clone().map(|git| (git.address, git.reference, git.path));
        self.recorded
            .as_ref()
            .is_some_and(|old| old.digests != new.digests || source(old) != source(new))
    }

    /// Repeats the local edits in `tree`. Whole files are merged, never lines, because only the digests of the base are known.
    fn merge(&self, differences: &[Difference], resolved: &[BString], tree: &mut Tree) -> Result<(), RoleError> {
        let edited = || differences.iter().filter(|difference| difference.edit.is_some());
        for difference in edited() {
            match self.tree().objects.get(&difference.path) {
                Some(object) => tree.objects.insert(difference.path.clone(), object.clone()),
                None => tree.objects.remove(&difference.path),
            };
        }

        let is_conflict = |difference: &&Difference| match tree.objects.get(&difference.path) {
            _ if difference.is_update && !resolved.contains(&difference.path) => true,
            Some(object) => *object == Object::Unread || tree.obstructs(difference.path.as_ref()),
            None => false,
        };
        let conflicts = edits(edited().filter(is_conflict));
        if !conflicts.is_empty() {
            return Err(RoleError::Conflict(conflicts));
        }
        Ok(())
    }
}

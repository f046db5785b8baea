//! Whether a checkout or a revision has the commit of an earlier push.
//!
//! A shallow clone still names the parents of its oldest commits, and the push history records the ancestors that earlier pushes found for
//! those commits. So a job that deploys every commit from a clone of depth 1 loses nothing.

use super::git::Repository;
use super::lineage::Lineage;
use crate::history::Push;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Ancestry {
    Contained,
    /// The commit is not contained, or the earlier push had uncommitted edits, or git cannot tell.
    Missing,
    /// The history of a shallow clone ends before it can tell.
    CutOff,
}

/// The abbreviated hash in the title of a commit; `None` for a dirty one.
pub(crate) fn hash_of(title: &str) -> Option<&str> {
    let hash = title.split(' ').next()?;
    (!hash.is_empty() && hash.bytes().all(|byte| byte.is_ascii_hexdigit())).then_some(hash)
}

/// The title of a commit without the mark of uncommitted edits.
pub(crate) fn base_of(title: &str) -> String {
    match title.split_once(' ') {
        Some((hash, subject)) => format!("{} {subject}", hash.trim_end_matches("-dirty")),
        None => title.into(),
    }
}

/// Compares two abbreviated hashes. Clones abbreviate to different lengths.
fn is_same(one: &[u8], other: &[u8]) -> bool {
    !one.is_empty() && !other.is_empty() && (one.starts_with(other) || other.starts_with(one))
}

fn has_ancestor(push: &Push, hash: &str) -> bool {
    push.ancestors
        .iter()
        .any(|ancestor| is_same(ancestor.as_bytes(), hash.as_bytes()))
}

/// Whether `revision` contains the commit of the revision `earlier`, judged by the history alone. One revision can be pushed several times,
/// from clones of different depths. Returns `None` unless the first push of `revision` has recorded that commit as missing.
pub(crate) fn recorded_ancestry(pushes: &[Push], revision: u64, earlier: u64) -> Option<Ancestry> {
    let pushes_of_revision = || pushes.iter().filter(|push| push.tree == revision);
    let first = pushes_of_revision().next()?;
    if !first.lacks.contains(&earlier) {
        return None;
    }

    // A later push of the same revision, from a deeper clone, may have found the commit after all.
    let hash = pushes
        .iter()
        .find(|push| push.tree == earlier)
        .and_then(|push| hash_of(&push.commit));
    if hash.is_some_and(|hash| pushes_of_revision().any(|push| has_ancestor(push, hash))) {
        return Some(Ancestry::Contained);
    }

    // The commit is certainly missing only if a clone that was deep enough has failed to find it.
    let is_certain = pushes_of_revision().any(|push| push.lacks.contains(&earlier) && !push.cut_off.contains(&earlier));
    Some(if is_certain {
        Ancestry::Missing
    } else {
        Ancestry::CutOff
    })
}

impl Repository {
    /// How the last commit relates to the one with this title. `pushes` is the history.
    pub fn ancestry(&self, title: &str, pushes: &[Push]) -> Ancestry {
        let Some(hash) = hash_of(title) else {
            return Ancestry::Missing;
        };
        if self.holds(&["merge-base", "--is-ancestor", hash, "HEAD"]) == Ok(true) {
            return Ancestry::Contained;
        }

        // Git has not found the commit. That is final, unless the clone is shallow and the commit may lie beyond its oldest ones.
        if self.is_shallow() != Ok(true) {
            return Ancestry::Missing;
        }
        self.lineage()
            .map_or(Ancestry::Missing, |lineage| lineage.ancestry(title, pushes))
    }
}

impl Lineage {
    /// As [`Repository::ancestry`].
    pub fn ancestry(&self, title: &str, pushes: &[Push]) -> Ancestry {
        let Some(hash) = hash_of(title) else {
            return Ancestry::Missing;
        };
        let is_known = |hash: &str| {
            self.commits
                .iter()
                .any(|commit| is_same(commit.as_bytes(), hash.as_bytes()))
        };
        if is_known(hash) {
            return Ancestry::Contained;
        }
        if !self.is_cut_off {
            return Ancestry::Missing;
        }

        // An earlier push can bridge the gap: the pushed commit is an ancestor of HEAD, and `hash` is a recorded ancestor of that commit.
        let is_proof = |push: &Push| {
            // The title of a commit is `HASH Subject` or `HASH-dirty Subject`.
            let pushed_hash = push.commit.split([' ', '-']).next();
            has_ancestor(push, hash) && pushed_hash.is_some_and(is_known)
        };
        if pushes.iter().any(is_proof) {
            Ancestry::Contained
        } else {
            Ancestry::CutOff
        }
    }
}
